"""Builds the JobSet that Kubeflow Trainer 2.4 creates from a TrainJob and its runtime.

A runtime (a TrainingRuntime or a ClusterTrainingRuntime) has the template of a JobSet. A TrainJob names a runtime, and
overrides the number and the resources of the training Pods. Trainer calls each of those Pods a *node*.
"""

from collections.abc import Sequence
from typing import Any, Final

from berth.application.pod_sets import Scope
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text

GROUP: Final = "trainer.kubeflow.org"
_CLUSTER_RUNTIME: Final = "ClusterTrainingRuntime"
RUNTIMES: Final = (_CLUSTER_RUNTIME, "TrainingRuntime")
_STEP: Final = f"{GROUP}/trainjob-ancestor-step"
"""The label that gives a replicated Job its role. The value `trainer` marks the Job that trains."""
_POD: Final = ("template", "spec", "template", "spec")
"""The path of the Pod spec in a replicated Job."""
_NODE: Final = "node"
_NUM_NODES: Final = "spec.trainer.numNodes"
_BARE: Final[JSON] = put({"name": _NODE}, _POD, {"containers": [{"name": _NODE}]})
"""The replicated Job that is assumed if the runtime is not in the input."""
_CAVEATS: Final = {
    "spec.podTemplateOverrides": "its Pod overrides",
    "spec.podSpecOverrides": "its Pod overrides",
    "spec.trainer.resourceClaimsPerNode": "its resourceClaimsPerNode",
}


def job_set(job: Scope, manifests: Sequence[Any]) -> tuple[JSON, bool]:
    """Return the JobSet, and whether its Pods are a gang. The runtime is looked up in `manifests`."""
    runtime = _runtime(job, manifests)
    template = mapping(runtime, "spec", "template") or {"spec": {"replicatedJobs": [_BARE]}}
    for patch in sequence(job.value, "spec", "runtimePatches"):
        template = _merged(template, mapping(patch, "trainingRuntimeSpec", "template"))
    # A `Scope` is a part of an input object. `note` adds the caveat of each of these fields that is set.
    job.note(_CAVEATS)
    Scope(runtime, (), job.origin).note({"spec.scheduling": "the scheduling policy of its runtime"})
    policy = Scope(get(runtime, "spec", "mlPolicy"), (), job.origin)
    jobs = sequence(template, "spec", "replicatedJobs")
    # The trainer is the replicated Job with that role's label or, if none has it, the one named `node`.
    named = next((each for each in jobs if text(each, "name") == _NODE), None)
    labelled = next((each for each in jobs if text(each, "template", "metadata", "labels", _STEP) == "trainer"), None)
    jobs = [
        _for_job(replicated, job, policy, is_trainer=replicated is (labelled or named))
        if isinstance(replicated, dict)
        else replicated
        for replicated in jobs
    ]
    return put(template, ("spec", "replicatedJobs"), jobs), bool(get(runtime, "spec", "podGroupPolicy"))


def _runtime(job: Scope, manifests: Sequence[Any]) -> Any:
    """Return the runtime that a TrainJob names. If the input lacks it, add a caveat and return None."""
    kind = text(job.value, "spec", "runtimeRef", "kind") or _CLUSTER_RUNTIME
    name = text(job.value, "spec", "runtimeRef", "name")
    wanted = GROUP, kind, name
    for runtime in manifests:
        is_visible = kind == _CLUSTER_RUNTIME or text(runtime, "metadata", "namespace") in ("", job.origin.namespace)
        if is_visible and (api_group(runtime), runtime["kind"], text(runtime, "metadata", "name")) == wanted:
            return runtime
    job.origin.caveats.append(f"its {kind} {name}, which is not in the input; add it with -f")
    return None


def _for_job(replicated: JSON, job: Scope, policy: Scope, *, is_trainer: bool) -> Any:
    """Give one replicated Job of the runtime the count and the resources that the TrainJob asks for.

    `policy` is the runtime's `mlPolicy`. With `runLauncherAsNode`, the launcher of MPI counts as one of the training
    Pods.
    """
    is_mpi = policy.at("mpi").value is not None
    launcher_works = bool(policy.at("mpi.runLauncherAsNode").value)
    # With MPI the launcher is the trainer, and the Job named `node` has the other training Pods.
    has_nodes = text(replicated, "name") == _NODE if is_mpi else is_trainer
    if has_nodes and job.at(_NUM_NODES).value is not None:
        nodes = job.number(_NUM_NODES, 1)
        replicated = _with_count(replicated, max(nodes - 1, 1) if launcher_works else nodes, job)
    elif is_trainer and policy.value is not None:
        replicated = _with_count(replicated, policy.number("numNodes", 1), job)
    resources = mapping(job.value, "spec", "trainer", "resourcesPerNode")
    has_training_pods = has_nodes or (is_trainer and launcher_works)
    if not resources or not has_training_pods:
        return replicated
    containers = [
        _merged(container, {"resources": resources}) if text(container, "name") == _NODE else container
        for container in sequence(replicated, *_POD, "containers")
    ]
    return put(replicated, (*_POD, "containers"), containers)


def _with_count(replicated: JSON, pods: int, job: Scope) -> Any:
    """Return the replicated Job with `pods` Pods in all, divided evenly among its replicas. Raises InputError."""
    replicas = Scope(replicated, (), job.origin).number("replicas", default=1) or 1  # 0 replicas count as 1
    if pods % replicas:
        raise job.at(_NUM_NODES).error(f"must be a multiple of the {replicas} replicas in the runtime")
    return _merged(replicated, {"template": {"spec": dict.fromkeys(("parallelism", "completions"), pods // replicas)}})


def _merged(base: Any, patch: Any) -> Any:
    """Merge objects by key, and lists of named objects by name. Any other value is replaced."""
    if isinstance(base, dict) and isinstance(patch, dict):
        return {**base, **{key: _merged(base.get(key), value) for key, value in patch.items()}}
    if isinstance(base, list) and isinstance(patch, list) and all(text(entry, "name") for entry in (*base, *patch)):
        base_by_name = {entry["name"]: entry for entry in base}
        patch_by_name = {entry["name"]: entry for entry in patch}
        return list(_merged(base_by_name, patch_by_name).values())
    return patch
