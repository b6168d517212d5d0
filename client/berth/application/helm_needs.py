"""Warns of Pods that will not start during a Helm upgrade, because an object that they need is not there.

For example, a pre-upgrade Job reads a ConfigMap that Helm creates only after its hooks. A forecast does not see that.

Helm applies the pre-upgrade hooks, then the ordinary resources, and then the post-upgrade hooks. The `events` of a hook
say when it runs.

A `TriedObject` is an object of the release after its dry run. It is *dropped* if the upgrade deletes it, and `live` is
what the cluster has now.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from berth.application.helm_objects import TriedObject
from berth.application.values import JSON, api_group, mapping, sequence, template_of, text
from berth.manifests.faults import shown

NAMED_BY: Final = {
    "ServiceAccount": "serviceAccountName",
    "PriorityClass": "priorityClassName",
    "RuntimeClass": "runtimeClassName",
}
"""The kinds without which the API server refuses a Pod, and the field of the Pod that names one."""
CONFIGURATION_KINDS: Final = {"ConfigMap": "configMap", "Secret": "secret"}
"""The kinds without which the kubelet does not start a Pod, and how the names of the Pod's fields for them begin."""


def warn_of_unmet_needs(objects: Sequence[TriedObject], namespace: str) -> Iterator[str]:
    """Yield a warning for each object that a workload needs and will not find. `objects` are in Helm's order."""
    workloads = {position: tried for position, tried in enumerate(objects) if _is_remaining_workload(tried)}
    for needed_position, needed in enumerate(objects):
        for workload_position, workload in workloads.items():
            if not needs(workload.body, needed.body, namespace):
                continue
            is_hook_before_needed = workload.is_hook and workload_position < needed_position
            problem = _why_unmet(workload, needed, is_hook_before_needed=is_hook_before_needed)
            if problem is not None:
                yield f"{workload.title}: its Pods need {needed.title}, {problem}"


def _is_remaining_workload(tried: TriedObject) -> bool:
    return bool(template_of(tried.body)) and not tried.is_dropped


def _why_unmet(workload: TriedObject, needed: TriedObject, *, is_hook_before_needed: bool) -> str | None:
    """Return why the Pods of `workload` will not find the object `needed`, or None if they will."""
    if needed.is_dropped:
        if workload.events == ["pre-upgrade"]:  # Helm deletes objects only after these hooks have run
            return None
        return "which the upgrade deletes; keep it in the chart"

    if needed.is_new and is_hook_before_needed and _forecast_overlooks_absence(needed):
        return "which Helm creates after this hook; make it a hook too, with a lower weight"
    if needed.is_new and needed.events == ["post-upgrade"] and not workload.is_hook:
        return "which is a post-upgrade hook, so that --wait would hang; make it a pre-upgrade hook"
    if _is_deleted_before_use(needed, workload):
        return "which Helm deletes after its hooks; remove hook-succeeded from its helm.sh/hook-delete-policy"

    if is_hook_before_needed and needed.live:  # the hook still sees the old content
        return _describe_missing_keys(workload, needed.live)
    return _describe_missing_keys(workload, needed.body)


def _forecast_overlooks_absence(needed: TriedObject) -> bool:
    """Whether only this warning can say that a hook runs before `needed` exists.

    A forecast itself reports a claim or a class that comes too late, but only if that is an ordinary resource.
    """
    return needed.body["kind"] in ("ServiceAccount", *CONFIGURATION_KINDS) or needed.is_hook


def _is_deleted_before_use(needed: TriedObject, workload: TriedObject) -> bool:
    """Whether `needed` is a hook that exists only while the hooks of its events run, and `workload` runs outside them.

    For example, a pre-upgrade Secret with `hook-succeeded` serves a pre-upgrade Job, but no Deployment.
    """
    delete_policy = text(needed.body, "metadata", "annotations", "helm.sh/hook-delete-policy")
    is_temporary = needed.is_hook and "hook-succeeded" in delete_policy
    runs_at_other_events = any(event not in needed.events for event in workload.events)
    return is_temporary and (runs_at_other_events or not workload.is_hook)


def _describe_missing_keys(workload: TriedObject, configuration: JSON) -> str | None:
    if text(configuration, "type") == "kubernetes.io/service-account-token":  # Kubernetes fills in its keys later
        return None
    keys = missing_keys(workload.body, configuration)
    if not keys:
        return None
    return shown(f"which has no key {', '.join(keys)}; add it, or correct the reference")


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
