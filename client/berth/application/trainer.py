"""Builds the JobSet that Kubeflow Trainer 2.4 creates from a TrainJob and its runtime.

A runtime (a TrainingRuntime or a ClusterTrainingRuntime) has the template of a JobSet. A TrainJob names a runtime, and
overrides the number and the resources of the training Pods. Trainer calls each of those Pods a *node*.

The JobSet lists *replicated Jobs*, of which one is the *trainer*. Which Job has the nodes depends on the runtime's
`mlPolicy`. For a TrainJob with `numNodes: 4`:

- Without MPI, the trainer gets 4 Pods and the TrainJob's resources.
- With MPI, the trainer is the launcher, and the Job named `node` gets the 4 Pods and the resources.
- With MPI and `runLauncherAsNode`, the launcher is one of the nodes. `node` gets 3 Pods, and both get the resources.
"""

from collections.abc import Sequence
from typing import Any, Final

from berth.application.scope import Scope
from berth.application.values import JSON, api_group, get, mapping, put, sequence, text

GROUP: Final = "trainer.kubeflow.org"
_CLUSTER_RUNTIME: Final = "ClusterTrainingRuntime"
RUNTIMES: Final = (_CLUSTER_RUNTIME, "TrainingRuntime")
_ROLE_LABEL: Final = f"{GROUP}/trainjob-ancestor-step"
"""The label that gives a replicated Job its role. The value `trainer` marks the Job that trains."""
_POD_SPEC: Final = ("template", "spec", "template", "spec")
"""The path of the Pod spec in a replicated Job."""
_NODE: Final = "node"
"""The name of the replicated Job, and of the container, that a TrainJob overrides."""
_NUM_NODES: Final = "spec.trainer.numNodes"
_DEFAULT_REPLICATED_JOB: Final[JSON] = put({"name": _NODE}, _POD_SPEC, {"containers": [{"name": _NODE}]})
"""The replicated Job that is assumed if the runtime is not in the input."""
_CAVEAT_BY_FIELD: Final = {
    "spec.podTemplateOverrides": "its Pod overrides",
    "spec.podSpecOverrides": "its Pod overrides",
    "spec.trainer.resourceClaimsPerNode": "its resourceClaimsPerNode",
}


def job_set(train_job: Scope, runtimes: Sequence[Any]) -> tuple[JSON, bool]:
    """Return the JobSet of a TrainJob, and whether its Pods are a gang. This adds caveats to the TrainJob's origin."""
    runtime = _find_runtime(train_job, runtimes)
    template = _patched_template(runtime, train_job)

    train_job.add_caveats_of_set_fields(_CAVEAT_BY_FIELD)
    runtime_scope = Scope(runtime, (), train_job.origin)  # the TrainJob gets the runtime's caveats too
    runtime_scope.add_caveats_of_set_fields({"spec.scheduling": "the scheduling policy of its runtime"})

    ml_policy = Scope(get(runtime, "spec", "mlPolicy"), (), train_job.origin)
    replicated_jobs = sequence(template, "spec", "replicatedJobs")
    trainer = _find_trainer(replicated_jobs)
    overridden_jobs = [
        _apply_overrides(replicated_job, train_job, ml_policy, is_trainer=replicated_job is trainer)
        for replicated_job in replicated_jobs
    ]
    is_gang = bool(get(runtime, "spec", "podGroupPolicy"))
    return put(template, ("spec", "replicatedJobs"), overridden_jobs), is_gang


def _find_runtime(train_job: Scope, runtimes: Sequence[Any]) -> Any:
    """Return the runtime that a TrainJob names. If the input lacks it, add a caveat and return None."""
    kind = text(train_job.value, "spec", "runtimeRef", "kind") or _CLUSTER_RUNTIME
    name = text(train_job.value, "spec", "runtimeRef", "name")
    for runtime in runtimes:
        if api_group(runtime) != GROUP or runtime["kind"] != kind or text(runtime, "metadata", "name") != name:
            continue
        if kind == _CLUSTER_RUNTIME or text(runtime, "metadata", "namespace") in ("", train_job.origin.namespace):
            return runtime
    train_job.origin.caveats.append(f"its {kind} {name}, which is not in the input; add it with -f")
    return None


def _patched_template(runtime: Any, train_job: Scope) -> Any:
    """Return the runtime's template of a JobSet, with the `runtimePatches` of the TrainJob."""
    template = mapping(runtime, "spec", "template") or {"spec": {"replicatedJobs": [_DEFAULT_REPLICATED_JOB]}}
    for patch in sequence(train_job.value, "spec", "runtimePatches"):
        template = _merge(template, mapping(patch, "trainingRuntimeSpec", "template"))
    return template


def _find_trainer(replicated_jobs: Sequence[Any]) -> Any:
    """Return the replicated Job with the role `trainer`, or else the one named `node`, or None."""
    for replicated_job in replicated_jobs:
        if text(replicated_job, "template", "metadata", "labels", _ROLE_LABEL) == "trainer":
            return replicated_job
    for replicated_job in replicated_jobs:
        if text(replicated_job, "name") == _NODE:
            return replicated_job
    return None


def _apply_overrides(replicated_job: Any, train_job: Scope, ml_policy: Scope, *, is_trainer: bool) -> Any:
    """Give one replicated Job of the runtime the count and the resources that the TrainJob asks for."""
    if not isinstance(replicated_job, dict):
        return replicated_job
    is_mpi = ml_policy.at("mpi").value is not None
    is_job_of_nodes = (text(replicated_job, "name") == _NODE) if is_mpi else is_trainer
    if is_job_of_nodes:
        return _override_job_of_nodes(replicated_job, train_job, ml_policy, is_trainer=is_trainer)
    if is_trainer:
        return _override_mpi_launcher(replicated_job, train_job, ml_policy)
    return replicated_job


def _override_job_of_nodes(replicated_job: JSON, train_job: Scope, ml_policy: Scope, *, is_trainer: bool) -> Any:
    if train_job.at(_NUM_NODES).value is not None:
        pod_count = train_job.number(_NUM_NODES, default=1)
        if _launcher_is_node(ml_policy):
            pod_count = max(pod_count - 1, 1)  # even with `numNodes: 1`, this Job keeps a Pod beside the launcher
        replicated_job = _with_pod_count(replicated_job, pod_count, train_job)
    elif is_trainer:
        replicated_job = _with_count_of_runtime(replicated_job, train_job, ml_policy)
    return _with_resources_per_node(replicated_job, train_job)


def _override_mpi_launcher(launcher: JSON, train_job: Scope, ml_policy: Scope) -> Any:
    launcher = _with_count_of_runtime(launcher, train_job, ml_policy)
    if _launcher_is_node(ml_policy):
        return _with_resources_per_node(launcher, train_job)
    return launcher


def _launcher_is_node(ml_policy: Scope) -> bool:
    return bool(ml_policy.at("mpi.runLauncherAsNode").value)


def _with_count_of_runtime(trainer: JSON, train_job: Scope, ml_policy: Scope) -> Any:
    """Give the trainer the `numNodes` of the runtime's `mlPolicy`. Kubeflow does that even for the launcher of MPI."""
    if ml_policy.value is None:
        return trainer
    return _with_pod_count(trainer, ml_policy.number("numNodes", default=1), train_job)


def _with_pod_count(replicated_job: JSON, pod_count: int, train_job: Scope) -> Any:
    """Return the replicated Job with `pod_count` Pods in all, divided evenly among its replicas. Raises InputError."""
    stated_replicas = Scope(replicated_job, (), train_job.origin).number("replicas", default=1)
    replicas = max(stated_replicas, 1)
    if pod_count % replicas != 0:
        raise train_job.at(_NUM_NODES).error(f"must be a multiple of the {replicas} replicas in the runtime")
    pods_per_replica = pod_count // replicas
    job_spec = {"parallelism": pods_per_replica, "completions": pods_per_replica}
    return _merge(replicated_job, {"template": {"spec": job_spec}})


def _with_resources_per_node(replicated_job: JSON, train_job: Scope) -> Any:
    """Return the replicated Job with the TrainJob's resources, if it states any, in the container named `node`."""
    resources = mapping(train_job.value, "spec", "trainer", "resourcesPerNode")
    if not resources:
        return replicated_job
    containers = []
    for container in sequence(replicated_job, *_POD_SPEC, "containers"):
        if text(container, "name") == _NODE:
            containers.append(_merge(container, {"resources": resources}))
        else:
            containers.append(container)
    return put(replicated_job, (*_POD_SPEC, "containers"), containers)


def _merge(base: Any, patch: Any) -> Any:
    """Merge objects by key, and lists of named objects by name. Any other value is replaced."""
    if isinstance(base, dict) and isinstance(patch, dict):
        merged = dict(base)
        for key, value in patch.items():
            merged[key] = _merge(base.get(key), value)
        return merged
    if _is_list_of_named_objects(base) and _is_list_of_named_objects(patch):
        base_by_name = {entry["name"]: entry for entry in base}
        patch_by_name = {entry["name"]: entry for entry in patch}
        return list(_merge(base_by_name, patch_by_name).values())
    return patch


def _is_list_of_named_objects(value: Any) -> bool:
    return isinstance(value, list) and all(text(entry, "name") for entry in value)
