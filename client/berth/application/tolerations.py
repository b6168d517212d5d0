"""Imitates the admission plugin ExtendedResourceToleration, which many managed clusters run.

In such a cluster, a Pod that asks for `nvidia.com/gpu` gets a toleration for the taint of that name. A simulation
without that toleration would say that the Pod fits on no GPU Node.
"""

from typing import Any

from berth.amounts import is_extended
from berth.application.values import JSON, TEMPLATES, mapping, put, sequence


def tolerate_extended_resources(manifest: JSON) -> Any:
    """Return the manifest with a toleration for the NoSchedule taint named like each of its extended resources."""
    kind = manifest["kind"]
    if kind not in TEMPLATES:
        return manifest
    if kind == "DaemonSet":  # its controller chooses the Nodes before admission adds anything
        return manifest

    spec_path = (*TEMPLATES[kind], "spec")
    pod_spec = mapping(manifest, *spec_path)
    tolerations = sequence(pod_spec, "tolerations")
    missing = []
    for resource in _extended_resources(pod_spec):
        toleration = {"key": resource, "operator": "Exists", "effect": "NoSchedule"}
        if toleration not in tolerations:
            missing.append(toleration)

    if not missing:
        return manifest
    if not isinstance(pod_spec.get("tolerations"), list | None):  # left for the server to report
        return manifest
    return put(manifest, (*spec_path, "tolerations"), [*tolerations, *missing])


def _extended_resources(pod_spec: JSON) -> list[str]:
    """Return the extended resources of all containers. Reading the limits is enough, because each must have one."""
    resources: set[str] = set()
    for container in (*sequence(pod_spec, "containers"), *sequence(pod_spec, "initContainers")):
        resources.update(mapping(container, "resources", "limits"))
    return sorted(resource for resource in resources if is_extended(resource))
