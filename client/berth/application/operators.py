"""Adds to an object the containers and labels that its operator adds to its Pods.

The amounts are those of KubeRay 1.8 and of the Kubeflow training operator 1.9. Containers are appended, so that the
paths of the user's own containers stay valid for messages.
"""

from typing import Any, Final

from berth.application.values import JSON, api_group, get, mapping, put, sequence, text

_HEAD: Final = ("headGroupSpec", "template")
_JOB_SET: Final = "alpha.jobset.sigs.k8s.io/"
_RAY_LABELS: Final = {
    "ray.io/is-ray-node": "yes",
    "app.kubernetes.io/name": "kuberay",
    "app.kubernetes.io/created-by": "kuberay-operator",
}
"""A template can override these."""


def _container(name: str, requests: tuple[str, str], limits: tuple[str, str]) -> JSON:
    """The amounts are (cpu, memory)."""
    amounts = {"requests": requests, "limits": limits}
    resources = {field: {"cpu": cpu, "memory": memory} for field, (cpu, memory) in amounts.items()}
    return {"name": name, "resources": resources}


_AUTOSCALER: Final = _container("autoscaler", ("500m", "512Mi"), ("500m", "512Mi"))
_COLLECTOR: Final = _container("collector", ("50m", "64Mi"), ("200m", "256Mi"))
_SUBMITTER: Final = _container("ray-job-submitter", ("500m", "200Mi"), ("1", "1Gi"))
_WAIT_FOR_HEAD: Final = _container("wait-gcs-ready", ("200m", "256Mi"), ("200m", "256Mi"))
_WAIT_FOR_MASTER: Final = _container("init-pytorch", ("50m", "10Mi"), ("100m", "20Mi"))


def completed(body: JSON) -> Any:
    """Return the object with the additions of its operator. An invalid part is left for the caller to report."""
    match api_group(body), text(body, "kind"):
        case "ray.io", "RayCluster":
            return put(body, ("spec",), _ray_cluster(mapping(body, "spec")))
        case "ray.io", "RayJob" if text(body, "spec", "submissionMode") == "SidecarMode":
            return _appended(body, ("spec", "rayClusterSpec", *_HEAD), "containers", _SUBMITTER)
        case "kubeflow.org", "PyTorchJob" if get(body, "spec", "pytorchReplicaSpecs", "Master"):
            worker = ("spec", "pytorchReplicaSpecs", "Worker", "template")
            return _appended(body, worker, "initContainers", _WAIT_FOR_MASTER)
    return body


def _ray_cluster(spec: JSON) -> JSON:
    collector_options = get(spec, "historyServerOptions", "collectorOptions")
    everywhere = [] if collector_options is None else [_configured(_COLLECTOR, collector_options)]
    of_head = [_configured(_AUTOSCALER, spec.get("autoscalerOptions"))] if spec.get("enableInTreeAutoscaling") else []
    spec = _of_type(_appended(spec, _HEAD, "containers", *of_head, *everywhere), _HEAD, "head")
    workers = []
    for group in sequence(spec, "workerGroupSpecs"):
        waiting = _appended(group, ("template",), "initContainers", _WAIT_FOR_HEAD)
        workers.append(_of_type(_appended(waiting, ("template",), "containers", *everywhere), ("template",), "worker"))
    return spec | {"workerGroupSpecs": workers} if workers else spec


def _configured(container: JSON, options: Any) -> JSON:
    """The resources in the options replace the defaults as a whole."""
    resources = get(options, "resources")
    return container if resources is None else container | {"resources": resources}


def _appended(parent: Any, template: tuple[str, ...], field: str, *containers: JSON) -> Any:
    spec = mapping(parent, *template, "spec")
    if not spec or not isinstance(spec.get(field), list | None):
        return parent
    return put(parent, (*template, "spec", field), [*sequence(spec, field), *containers])


def _of_type(parent: Any, template: tuple[str, ...], node_type: str) -> Any:
    if not mapping(parent, *template):
        return parent
    path = (*template, "metadata", "labels")
    of_group = mapping(parent, *template[:-1], "labels")
    return put(parent, path, _RAY_LABELS | mapping(parent, *path) | of_group | {"ray.io/node-type": node_type})


def selects_own_nodes(owner: Any) -> bool:
    """Whether a JobSet, or one of its Jobs, keeps its topology exclusive by labels and taints on Nodes."""
    annotations = mapping(owner, "metadata", "annotations")
    return f"{_JOB_SET}exclusive-topology" in annotations and f"{_JOB_SET}node-selector" in annotations


def on_own_nodes(template: JSON, namespace: str, job: str) -> Any:
    """Add to the template of such a Job the selector and the toleration for its Nodes."""
    toleration = {"key": f"{_JOB_SET}no-schedule", "operator": "Exists", "effect": "NoSchedule"}
    selecting = put(template, ("spec", "nodeSelector", f"{_JOB_SET}namespaced-job"), f"{namespace}_{job}")
    return _appended(selecting, (), "tolerations", toleration)
