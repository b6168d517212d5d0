"""Finds the objects without which the Pods of a workload cannot be created, placed or started.

`helm` uses this to warn of an upgrade that deletes such an object or creates it too late. For example, a pre-upgrade
Job reads a ConfigMap that Helm creates only after its hooks.
"""

from collections.abc import Iterator
from typing import Final

from berth.application.values import JSON, api_group, mapping, sequence, template_of, text

NAMED_BY: Final = {
    "ServiceAccount": "serviceAccountName",
    "PriorityClass": "priorityClassName",
    "RuntimeClass": "runtimeClassName",
}
"""The kinds without which the API server refuses a Pod, and the field of the Pod that names one."""
CONFIGURATION: Final = {"ConfigMap": "configMap", "Secret": "secret"}
"""The kinds without which the kubelet does not start a Pod, and how the names of the Pod's fields for them begin."""


def needs(workload: JSON, dependency: JSON, default_namespace: str) -> bool:
    """Whether the Pods of a workload need the object `dependency`, such as a claim, a Secret or a ServiceAccount."""
    namespace = text(workload, "metadata", "namespace") or default_namespace
    # An empty namespace is that of a cluster-scoped object, or of one that Helm puts into the release's namespace.
    if text(dependency, "metadata", "namespace") not in ("", namespace):
        return False
    spec = mapping(template_of(workload), "spec")
    kind = dependency["kind"]
    name = text(dependency, "metadata", "name")
    if kind == "PersistentVolumeClaim":
        return any(text(volume, "persistentVolumeClaim", "claimName") == name for volume in sequence(spec, "volumes"))
    if kind in CONFIGURATION and not api_group(dependency):  # of the core group, and no custom kind of that name
        return (kind, name) in required_configuration(workload)
    return kind in NAMED_BY and spec.get(NAMED_BY[kind]) == name


def required_configuration(workload: JSON) -> dict[tuple[str, str], set[str]]:
    """Return the keys that the Pods must find in each ConfigMap and Secret, by its (kind, name).

    An empty set means that the object only has to exist. Optional references are left out.
    """
    spec = mapping(template_of(workload), "spec")
    required: dict[tuple[str, str], set[str]] = {}
    for kind, field in CONFIGURATION.items():
        for reference in _references(spec, field):
            name = text(reference, "name") or text(reference, "secretName")
            if name and not reference.get("optional"):
                # A variable names its key itself, and a volume lists its keys in `items`.
                keys = {text(entry, "key") for entry in (reference, *sequence(reference, "items"))}
                required.setdefault((kind, name), set()).update(keys - {""})
    return required


def missing_keys(workload: JSON, configuration: JSON) -> list[str]:
    """Return the keys that the Pods of a workload need, and a ConfigMap or Secret lacks."""
    wanted = required_configuration(workload).get(
        (configuration["kind"], text(configuration, "metadata", "name")), set()
    )
    present = {key for field in ("data", "stringData", "binaryData") for key in mapping(configuration, field)}
    return sorted(wanted - present)


def _references(spec: JSON, field: str) -> Iterator[JSON]:
    """Yield the references in a Pod's spec to ConfigMaps or to Secrets. `field` is `configMap` or `secret`.

    A place without such a reference yields an empty object. Like the kubelet, this skips volumes that nothing mounts.
    """
    mounted: set[str] = set()
    for container in (*sequence(spec, "initContainers"), *sequence(spec, "containers")):
        yield from (mapping(variable, "valueFrom", f"{field}KeyRef") for variable in sequence(container, "env"))
        yield from (mapping(source, f"{field}Ref") for source in sequence(container, "envFrom"))
        mounted.update(text(mount, "name") for mount in sequence(container, "volumeMounts"))
    for volume in sequence(spec, "volumes"):
        if text(volume, "name") in mounted:
            yield from (mapping(source, field) for source in (volume, *sequence(volume, "projected", "sources")))
