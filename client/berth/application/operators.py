"""Adds to an object the containers and labels that its operator adds to its Pods.

For example, KubeRay adds an autoscaler container to the head Pod, whose requests a simulation must count.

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
"""The labels that KubeRay gives each Pod. A template can override them."""


def _container(name: str, requests: tuple[str, str], limits: tuple[str, str]) -> JSON:
    """Return a container. `requests` and `limits` are each (cpu, memory)."""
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
    return body  # the operators of other objects add nothing that Berth knows of


def _ray_cluster(spec: JSON) -> JSON:
    """Return the spec of a RayCluster with KubeRay's containers and labels in the head and in each worker group."""
    collector_options = get(spec, "historyServerOptions", "collectorOptions")
    of_all_pods = [] if collector_options is None else [_configured(_COLLECTOR, collector_options)]
    of_head = [_configured(_AUTOSCALER, spec.get("autoscalerOptions"))] if spec.get("enableInTreeAutoscaling") else []
    spec = _of_type(_appended(spec, _HEAD, "containers", *of_head, *of_all_pods), _HEAD, "head")
    workers = []
    for group in sequence(spec, "workerGroupSpecs"):
        with_init_container = _appended(group, ("template",), "initContainers", _WAIT_FOR_HEAD)
        with_sidecars = _appended(with_init_container, ("template",), "containers", *of_all_pods)
        workers.append(_of_type(with_sidecars, ("template",), "worker"))
    return spec | {"workerGroupSpecs": workers} if workers else spec


def _configured(container: JSON, options: Any) -> JSON:
    """Return the container with the `resources` of the user's options, if any. They replace the defaults as a whole."""
    resources = get(options, "resources")
    return container if resources is None else container | {"resources": resources}


def _appended(parent: Any, template: tuple[str, ...], field: str, *containers: JSON) -> Any:
    """Return `parent` with entries appended to the list `field` in the spec of the Pod template at `template`.

    If that spec is missing or the field is no list, `parent` is returned unchanged.
    """
    spec = mapping(parent, *template, "spec")
    if not spec or not isinstance(spec.get(field), list | None):
        return parent
    return put(parent, (*template, "spec", field), [*sequence(spec, field), *containers])


def _of_type(parent: Any, template: tuple[str, ...], node_type: str) -> Any:
    """Return `parent` with KubeRay's labels in the Pod template at `template`. `node_type` is `head` or `worker`."""
    if not mapping(parent, *template):
        return parent
    path = (*template, "metadata", "labels")
    of_group = mapping(parent, *template[:-1], "labels")  # the head or worker group has `labels` beside its template
    return put(parent, path, _RAY_LABELS | mapping(parent, *path) | of_group | {"ray.io/node-type": node_type})


def selects_own_nodes(owner: Any) -> bool:
    """Whether a JobSet, or one of its Jobs, keeps its topology exclusive by labels and taints on Nodes."""
    annotations = mapping(owner, "metadata", "annotations")
    return f"{_JOB_SET}exclusive-topology" in annotations and f"{_JOB_SET}node-selector" in annotations


def on_own_nodes(template: JSON, namespace: str, job: str) -> Any:
    """Add the selector and the toleration for the Nodes that were labelled for one Job. See `selects_own_nodes`."""
    toleration = {"key": f"{_JOB_SET}no-schedule", "operator": "Exists", "effect": "NoSchedule"}
    selecting = put(template, ("spec", "nodeSelector", f"{_JOB_SET}namespaced-job"), f"{namespace}_{job}")
    return _appended(selecting, (), "tolerations", toleration)
