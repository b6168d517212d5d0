"""Adds to an object the containers and labels that its operator adds to its Pods.

For example, KubeRay adds an autoscaler container to the head Pod, whose requests a simulation must count.

The amounts are those of KubeRay 1.8 and of the Kubeflow training operator 1.9. Containers are appended, so that the
paths of the user's own containers stay valid for messages.
"""

from typing import Any, Final

from berth.application.values import JSON, api_group, get, mapping, put, sequence, text

_HEAD_TEMPLATE: Final = ("headGroupSpec", "template")
_WORKER_TEMPLATE: Final = ("template",)
"""The paths of the Pod templates: in the spec of a RayCluster, and in one of its worker groups."""
_JOB_SET_PREFIX: Final = "alpha.jobset.sigs.k8s.io/"
_RAY_LABELS: Final = {
    "ray.io/is-ray-node": "yes",
    "app.kubernetes.io/name": "kuberay",
    "app.kubernetes.io/created-by": "kuberay-operator",
}
"""The labels that KubeRay gives each Pod. A template can override them."""


def _container(name: str, *, requests: JSON, limits: JSON) -> JSON:
    return {"name": name, "resources": {"requests": requests, "limits": limits}}


_AUTOSCALER: Final = _container(
    "autoscaler", requests={"cpu": "500m", "memory": "512Mi"}, limits={"cpu": "500m", "memory": "512Mi"}
)
_COLLECTOR: Final = _container(
    "collector", requests={"cpu": "50m", "memory": "64Mi"}, limits={"cpu": "200m", "memory": "256Mi"}
)
_SUBMITTER: Final = _container(
    "ray-job-submitter", requests={"cpu": "500m", "memory": "200Mi"}, limits={"cpu": "1", "memory": "1Gi"}
)
_WAIT_FOR_HEAD: Final = _container(
    "wait-gcs-ready", requests={"cpu": "200m", "memory": "256Mi"}, limits={"cpu": "200m", "memory": "256Mi"}
)
_WAIT_FOR_MASTER: Final = _container(
    "init-pytorch", requests={"cpu": "50m", "memory": "10Mi"}, limits={"cpu": "100m", "memory": "20Mi"}
)


def with_operators_additions(body: JSON) -> Any:
    """Return the object with the additions of its operator. An invalid part is left for the caller to report."""
    match api_group(body), text(body, "kind"):
        case "ray.io", "RayCluster":
            return put(body, ("spec",), _complete_ray_cluster(mapping(body, "spec")))
        case "ray.io", "RayJob" if text(body, "spec", "submissionMode") == "SidecarMode":
            head = ("spec", "rayClusterSpec", *_HEAD_TEMPLATE)
            return _append_to_pod_spec(body, head, "containers", _SUBMITTER)
        case "kubeflow.org", "PyTorchJob" if get(body, "spec", "pytorchReplicaSpecs", "Master"):
            worker = ("spec", "pytorchReplicaSpecs", "Worker", "template")
            return _append_to_pod_spec(body, worker, "initContainers", _WAIT_FOR_MASTER)
    return body  # the operators of other objects add nothing that Berth knows of


def _complete_ray_cluster(spec: JSON) -> JSON:
    """Return the spec of a RayCluster with KubeRay's containers and labels in the head and in each worker group."""
    sidecars = []
    collector_options = get(spec, "historyServerOptions", "collectorOptions")
    if collector_options is not None:
        sidecars.append(_with_users_resources(_COLLECTOR, collector_options))

    completed_spec: JSON = _complete_ray_head(spec, sidecars)
    worker_groups = [_complete_ray_workers(group, sidecars) for group in sequence(spec, "workerGroupSpecs")]
    if not worker_groups:
        return completed_spec
    return completed_spec | {"workerGroupSpecs": worker_groups}


def _complete_ray_head(cluster_spec: JSON, sidecars: list[JSON]) -> Any:
    containers = []
    if cluster_spec.get("enableInTreeAutoscaling"):
        containers.append(_with_users_resources(_AUTOSCALER, cluster_spec.get("autoscalerOptions")))
    containers += sidecars
    with_containers = _append_to_pod_spec(cluster_spec, _HEAD_TEMPLATE, "containers", *containers)
    return _with_ray_labels(with_containers, _HEAD_TEMPLATE, node_type="head")


def _complete_ray_workers(group: Any, sidecars: list[JSON]) -> Any:
    with_init_container = _append_to_pod_spec(group, _WORKER_TEMPLATE, "initContainers", _WAIT_FOR_HEAD)
    with_sidecars = _append_to_pod_spec(with_init_container, _WORKER_TEMPLATE, "containers", *sidecars)
    return _with_ray_labels(with_sidecars, _WORKER_TEMPLATE, node_type="worker")


def _with_users_resources(container: JSON, options: Any) -> JSON:
    """Return the container with the `resources` of the user's options, if any. They replace the defaults as a whole."""
    resources = get(options, "resources")
    return container if resources is None else container | {"resources": resources}


def _append_to_pod_spec(parent: Any, template_path: tuple[str, ...], field: str, *entries: JSON) -> Any:
    """Return `parent` with entries appended to the list `field` in the spec of its Pod template.

    If that spec is missing or the field is no list, `parent` is returned unchanged.
    """
    spec = mapping(parent, *template_path, "spec")
    if not spec or not isinstance(spec.get(field), list | None):
        return parent
    return put(parent, (*template_path, "spec", field), [*sequence(spec, field), *entries])


def _with_ray_labels(parent: Any, template_path: tuple[str, ...], node_type: str) -> Any:
    """Return `parent` with KubeRay's labels in its Pod template."""
    if not mapping(parent, *template_path):
        return parent
    labels_path = (*template_path, "metadata", "labels")
    group_path = template_path[:-1]
    template_labels = mapping(parent, *labels_path)
    group_labels = mapping(parent, *group_path, "labels")
    labels = _RAY_LABELS | template_labels | group_labels | {"ray.io/node-type": node_type}
    return put(parent, labels_path, labels)


def selects_own_nodes(owner: Any) -> bool:
    """Whether a JobSet, or one of its Jobs, keeps its topology exclusive by labels and taints on Nodes."""
    annotations = mapping(owner, "metadata", "annotations")
    is_exclusive = f"{_JOB_SET_PREFIX}exclusive-topology" in annotations
    return is_exclusive and f"{_JOB_SET_PREFIX}node-selector" in annotations


def on_own_nodes(template: JSON, namespace: str, job: str) -> Any:
    """Add the selector and the toleration for the Nodes that were labelled for one Job. See `selects_own_nodes`."""
    toleration = {"key": f"{_JOB_SET_PREFIX}no-schedule", "operator": "Exists", "effect": "NoSchedule"}
    with_selector = put(template, ("spec", "nodeSelector", f"{_JOB_SET_PREFIX}namespaced-job"), f"{namespace}_{job}")
    return _append_to_pod_spec(with_selector, (), "tolerations", toleration)
