"""Checks that the objects that a group, Pod or Job refers to exist in the input and are consistent with it.

An object missing from the input is only a warning, because it may exist in the cluster. An API server makes none of
these checks: it accepts the objects, and the Pods wait forever.
"""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from berth.lint.findings import Finding, Severity
from berth.lint.judge import finding
from berth.manifests.objects import Object
from berth.manifests.places import value_at
from berth.workload.versions import GROUP

_COPIED: Final = ("schedulingConstraints", "disruptionMode", "resourceClaims", "priorityClassName")
"""The fields of a group that should equal those of its template in the Workload."""
Key = tuple[str, str, str]
"""The kind, namespace and name of an object."""


Found = tuple[Object, Finding]
"""An object, and a finding about that object."""


def cross_checks(objects: Iterable[Object]) -> Iterator[Found]:
    """Yield each inconsistency between the objects, with the object that it concerns."""
    everything = [manifest for manifest in objects if _concerned(manifest)]
    by_key: dict[Key, Object] = {}
    for manifest in everything:
        name = value_at(manifest.body, "metadata", "name")
        if not isinstance(name, str) or not name:
            continue
        first = by_key.setdefault(_key(manifest, manifest.kind, name), manifest)
        if first is not manifest:
            place = f"{first.document.source}:{first.line_of()}"
            yield _found(manifest, "metadata.name", f"the same object is in {place}", "warning")
    yield from _groups_and_members(everything, by_key)


def _groups_and_members(everything: list[Object], by_key: dict[Key, Object]) -> Iterator[Found]:
    """Check each group and Job, that the PodGroup of each member exists, and that gangs of Jobs get enough Pods."""
    pod_counts: dict[Key, int] = {}
    named_by_jobs: set[Key] = set()
    for manifest in everything:
        if manifest.kind in ("PodGroup", "CompositePodGroup"):
            yield from _group(manifest, by_key)
        group, count = _members(manifest)
        if group:
            key = _key(manifest, "PodGroup", group)
            pod_counts[key] = pod_counts.get(key, 0) + count
            if manifest.kind == "Job":
                named_by_jobs.add(key)
            if key not in by_key and manifest.kind in ("Pod", "Job"):
                yield _found(manifest, _LINKS[manifest.kind], f"PodGroup {group} is not in the input", "warning")
        if manifest.kind == "Job":
            yield from _gang_of_job(manifest)
    for key in sorted(named_by_jobs & by_key.keys()):
        min_count = value_at(by_key[key].body, "spec", "schedulingPolicy", "gang", "minCount")
        if isinstance(min_count, int) and pod_counts[key] < min_count:
            yield _found(
                by_key[key],
                "spec.schedulingPolicy.gang.minCount",
                f"needs {min_count} Pods at once, but the input creates only {pod_counts[key]}",
            )


def _concerned(manifest: Object) -> bool:
    """Return whether these checks apply. Other projects also have kinds named PodGroup and Workload."""
    if not isinstance(manifest.body, dict):
        return False
    if manifest.kind not in _IN_GROUP:
        return True
    return str(manifest.body.get("apiVersion")).startswith(f"{GROUP}/")


_IN_GROUP: Final = ("Workload", "PodGroup", "CompositePodGroup")
_LINKS: Final = {
    "Pod": "spec.schedulingGroup.podGroupName",
    "Job": "spec.template.spec.schedulingGroup.podGroupName",
}
"""By kind: the field that names the PodGroup."""


def _group(manifest: Object, by_key: dict[Key, Object]) -> Iterator[Found]:
    """Check that a group's parent, Workload and template exist, and that the group agrees with that template."""
    spec = value_at(manifest.body, "spec")
    parent = value_at(spec, "parentCompositePodGroupName")
    if isinstance(parent, str) and parent and _key(manifest, "CompositePodGroup", parent) not in by_key:
        yield _found(
            manifest, "spec.parentCompositePodGroupName", f"CompositePodGroup {parent} is not in the input", "warning"
        )
    name = value_at(spec, "workloadRef", "workloadName")
    template = value_at(spec, "workloadRef", "templateName")
    if not isinstance(name, str) or not isinstance(template, str) or not name or not template:
        return
    workload = by_key.get(_key(manifest, "Workload", name))
    if workload is None:
        yield _found(manifest, "spec.workloadRef.workloadName", f"Workload {name} is not in the input", "warning")
        return
    field = "podGroupTemplates" if manifest.kind == "PodGroup" else "compositePodGroupTemplates"
    templates = {value_at(entry, "name"): entry for entry in _templates(value_at(workload.body, "spec"), field)}
    if template not in templates:
        yield _found(
            manifest,
            "spec.workloadRef.templateName",
            f"Workload {name} has no template {template} for a {manifest.kind}",
        )
        return
    for differing in _differing(spec, templates[template]):
        yield _found(manifest, f"spec.{differing}", f"differs from template {template} of Workload {name}", "warning")


def _differing(spec: Any, template: Any) -> Iterator[str]:
    """Yield the names of the fields in which a group's spec differs from its template."""
    # Only the choice of `basic` or `gang` is compared, because a group's count may change.
    group_policy = value_at(spec, "schedulingPolicy")
    template_policy = value_at(template, "schedulingPolicy")
    if (
        isinstance(group_policy, dict)
        and isinstance(template_policy, dict)
        and group_policy.keys() != template_policy.keys()
    ):
        yield "schedulingPolicy"
    # Compare only the fields that the template sets, so that defaults do not count as differences.
    yield from (
        name for name in _COPIED if value_at(template, name) and value_at(spec, name) != value_at(template, name)
    )


def _templates(spec: Any, field: str) -> Iterator[Any]:
    """Yield the templates in each list named `field` of a Workload's spec, also inside composite templates."""
    pending = [spec]
    while pending:
        part = pending.pop()
        below = value_at(part, field)
        yield from below if isinstance(below, list) else ()
        deeper = value_at(part, "compositePodGroupTemplates")
        pending += deeper if isinstance(deeper, list) else ()


def _members(manifest: Object) -> tuple[str, int]:
    """Return the PodGroup of an object's Pods, and how many Pods the object runs at once. ("", 0) if there is none."""
    match manifest.kind:
        case "Pod":
            group = value_at(manifest.body, "spec", "schedulingGroup", "podGroupName")
            count = 1
        case "Job":
            group = value_at(manifest.body, "spec", "template", "spec", "schedulingGroup", "podGroupName")
            count = _parallelism(manifest)
        case "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController":
            group = value_at(manifest.body, "spec", "template", "spec", "schedulingGroup", "podGroupName")
            replicas = value_at(manifest.body, "spec", "replicas")
            count = replicas if isinstance(replicas, int) else 1
        case _:
            return "", 0
    return (group, count) if isinstance(group, str) else ("", 0)


def _parallelism(manifest: Object) -> int:
    """Return how many Pods a Job runs at once: its parallelism, or its completions if those are fewer."""
    at_once = value_at(manifest.body, "spec", "parallelism")
    in_all = value_at(manifest.body, "spec", "completions")
    count = at_once if isinstance(at_once, int) else 1
    return min(count, in_all) if isinstance(in_all, int) else count


def _gang_of_job(manifest: Object) -> Iterator[Found]:
    """Report a Job whose minCount exceeds its parallelism, which Kubernetes rejects (feature gate WorkloadWithJob)."""
    min_count = value_at(manifest.body, "spec", "scheduling", "schedulingPolicy", "gang", "minCount")
    at_once = value_at(manifest.body, "spec", "parallelism")
    parallelism = at_once if isinstance(at_once, int) else 1
    if isinstance(min_count, int) and min_count > parallelism:
        field = "spec.scheduling.schedulingPolicy.gang.minCount"
        yield _found(manifest, field, f"may not exceed the parallelism, {parallelism}")


def _key(manifest: Object, kind: str, name: str) -> Key:
    """Return the key of the object with this kind and name in the namespace of `manifest`."""
    namespace = value_at(manifest.body, "metadata", "namespace")
    return kind, namespace if isinstance(namespace, str) and namespace else "default", name


def _found(manifest: Object, field: str, message: str, severity: Severity = "error") -> Found:
    return manifest, finding(manifest, field, message, severity)
