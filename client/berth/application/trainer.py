"""Builds the JobSet that Kubeflow Trainer creates from a TrainJob and its runtime."""

from collections.abc import Sequence
from typing import Any, Final

from berth.application.pod_sets import Scope
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text

GROUP: Final = "trainer.kubeflow.org"
RUNTIMES: Final = ("ClusterTrainingRuntime", "TrainingRuntime")
_STEP: Final = f"{GROUP}/trainjob-ancestor-step"
_POD: Final = ("template", "spec", "template", "spec")
_BARE: Final[JSON] = put({"name": "node"}, _POD, {"containers": [{"name": "node"}]})


def job_set(job: Scope, manifests: Sequence[Any]) -> tuple[JSON, bool]:
    """Return the JobSet, and whether its Pods are a gang. The runtime is looked up in `manifests`."""
    spec = mapping(job.value, "spec")
    wanted = GROUP, text(spec, "runtimeRef", "kind") or RUNTIMES[0], text(spec, "runtimeRef", "name")
    runtime = next((x for x in manifests if (api_group(x), x["kind"], text(x, "metadata", "name")) == wanted), None)
    if runtime is None:
        job.origin.caveats.append(f"its {wanted[1]} {wanted[2]}, which is not in the input; add it with -f")
    template = mapping(runtime, "spec", "template") or {"spec": {"replicatedJobs": [_BARE]}}
    for patch in sequence(spec, "runtimePatches"):
        template = _merged(template, mapping(patch, "trainingRuntimeSpec", "template"))
    job.note(dict.fromkeys(("spec.podTemplateOverrides", "spec.podSpecOverrides"), "its Pod overrides"))
    policy = mapping(runtime, "spec", "mlPolicy")
    nodes = job.number("spec.trainer.numNodes", Scope(policy, (), job.origin).number("numNodes", 1))
    if get(policy, "mpi", "runLauncherAsNode"):
        nodes = max(nodes - 1, 1)
    jobs = sequence(template, "spec", "replicatedJobs")
    # With MPI the launcher has the label, and the Job named `node` has the training Pods.
    labelled = (each for each in jobs if text(each, "template", "metadata", "labels", _STEP) == "trainer")
    main: JSON = next((each for each in jobs if text(each, "name") == "node"), next(labelled, {}))
    resources = mapping(spec, "trainer", "resourcesPerNode")
    jobs = [_trainer(each, nodes, resources) if main and each is main else each for each in jobs]
    return put(template, ("spec", "replicatedJobs"), jobs), bool(get(runtime, "spec", "podGroupPolicy"))


def _trainer(job: JSON, nodes: int, resources: JSON) -> Any:
    containers = [
        {**each, "resources": resources} if resources and text(each, "name") == "node" else each
        for each in sequence(job, *_POD, "containers")
    ]
    counts = {"replicas": 1, "template": {"spec": {"parallelism": nodes, "completions": nodes}}}
    return _merged(put(job, (*_POD, "containers"), containers), counts)


def _merged(base: Any, patch: Any) -> Any:
    """Merge objects by key, and lists of named objects by name. Any other value is replaced."""
    if isinstance(base, dict) and isinstance(patch, dict):
        return {**base, **{key: _merged(base.get(key), value) for key, value in patch.items()}}
    if isinstance(base, list) and isinstance(patch, list) and all(text(each, "name") for each in (*base, *patch)):
        return list(_merged(*({each["name"]: each for each in side} for side in (base, patch))).values())
    return patch
