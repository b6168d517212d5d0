"""Finds the objects without which the Pods of a workload cannot be created, placed or started.

`helm_warnings` uses this to warn of an upgrade that deletes such an object or creates it too late. For example, a
pre-upgrade Job reads a ConfigMap that Helm creates only after its hooks.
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
CONFIGURATION_KINDS: Final = {"ConfigMap": "configMap", "Secret": "secret"}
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
    if kind in CONFIGURATION_KINDS and not api_group(dependency):  # of the core group, and no custom kind of that name
        return (kind, name) in required_configuration(workload)
    field_that_names_kind = NAMED_BY.get(kind)
    return field_that_names_kind is not None and spec.get(field_that_names_kind) == name


def required_configuration(workload: JSON) -> dict[tuple[str, str], set[str]]:
    """Return the keys that the Pods must find in each ConfigMap and Secret, by its (kind, name).

    An empty set means that the object only has to exist. Optional references are left out.
    """
    spec = mapping(template_of(workload), "spec")
    required: dict[tuple[str, str], set[str]] = {}
    for kind, field_prefix in CONFIGURATION_KINDS.items():
        for reference in _references(spec, field_prefix):
            name = text(reference, "name") or text(reference, "secretName")
            if name and not reference.get("optional"):
                keys = required.setdefault((kind, name), set())
                keys.update(_keys_named_by(reference))
    return required


def _references(spec: JSON, field_prefix: str) -> Iterator[JSON]:
    """Yield the references in a Pod's spec to ConfigMaps or to Secrets. `field_prefix` is `configMap` or `secret`.

    A variable or a volume without such a reference yields an empty object.
    """
    containers = [*sequence(spec, "initContainers"), *sequence(spec, "containers")]
    for container in containers:
        for variable in sequence(container, "env"):
            yield mapping(variable, "valueFrom", f"{field_prefix}KeyRef")
        for source in sequence(container, "envFrom"):
            yield mapping(source, f"{field_prefix}Ref")

    for volume in _mounted_volumes(spec, containers):
        yield mapping(volume, field_prefix)
        for source in sequence(volume, "projected", "sources"):
            yield mapping(source, field_prefix)


def _mounted_volumes(spec: JSON, containers: list[JSON]) -> list[JSON]:
    """Return the volumes that a container mounts. The kubelet ignores the others."""
    mounted_names: set[str] = set()
    for container in containers:
        mounted_names.update(text(mount, "name") for mount in sequence(container, "volumeMounts"))
    return [volume for volume in sequence(spec, "volumes") if text(volume, "name") in mounted_names]


def _keys_named_by(reference: JSON) -> set[str]:
    """Return the `key` of a variable's reference, or the keys in the `items` of a volume's."""
    keys = {text(item, "key") for item in sequence(reference, "items")}
    keys.add(text(reference, "key"))
    keys.discard("")
    return keys


def missing_keys(workload: JSON, configuration: JSON) -> list[str]:
    """Return the keys that the Pods of a workload need, and a ConfigMap or Secret lacks."""
    kind_and_name = configuration["kind"], text(configuration, "metadata", "name")
    required_keys = required_configuration(workload).get(kind_and_name, set())
    present_keys: set[str] = set()
    for field in ("data", "stringData", "binaryData"):
        present_keys.update(mapping(configuration, field))
    return sorted(required_keys - present_keys)
