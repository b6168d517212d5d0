"""Checks that the objects that a group, Pod or Job refers to exist in the input and are consistent with it.

An object missing from the input is only a warning, because it may exist in the cluster. An API server makes none of
these checks: it accepts the objects, and the Pods wait forever.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from berth.lint.findings import Finding, Severity
from berth.lint.judge import finding_at
from berth.manifests.locations import value_at
from berth.manifests.objects import Object
from berth.workload.versions import GROUP

_GROUP_KINDS: Final = ("PodGroup", "CompositePodGroup")
_REPLICATED_KINDS: Final = ("Deployment", "ReplicaSet", "StatefulSet", "ReplicationController")
_FIELDS_COPIED_FROM_TEMPLATE: Final = ("schedulingConstraints", "disruptionMode", "resourceClaims", "priorityClassName")
"""The fields of a group that should equal those of its template in the Workload."""
_GROUP_NAME_FIELDS: Final = {
    "Pod": "spec.schedulingGroup.podGroupName",
    "Job": "spec.template.spec.schedulingGroup.podGroupName",
}
"""The kinds for which a missing PodGroup is reported, each with the field that names the PodGroup."""


class CrossFinding(NamedTuple):
    """A finding, with the object that it is about."""

    manifest: Object
    finding: Finding


class _ManifestKey(NamedTuple):
    kind: str
    namespace: str
    name: str


_Index = dict[_ManifestKey, Object]


def cross_checks(objects: Iterable[Object]) -> Iterator[CrossFinding]:
    """Yield each inconsistency between the objects."""
    manifests = [manifest for manifest in objects if _is_checked(manifest)]

    index: _Index = {}
    for manifest in manifests:
        name = _string_at(manifest.body, "metadata", "name")
        if not name:
            continue
        first = index.setdefault(_key_beside(manifest, manifest.kind, name), manifest)
        if first is not manifest:
            location = f"{first.document.source}:{first.line_of()}"
            yield _report(manifest, "metadata.name", f"the same object is in {location}", "warning")

    for manifest in manifests:
        if manifest.kind in _GROUP_KINDS:
            yield from _check_parent_exists(manifest, index)
            yield from _check_workload_ref(manifest, index)
        if manifest.kind in _GROUP_NAME_FIELDS:
            yield from _check_pod_group_exists(manifest, index)
        if manifest.kind == "Job":
            yield from _check_own_gang_of_job(manifest)

    yield from _check_gangs_get_enough_pods(manifests, index)


def _is_checked(manifest: Object) -> bool:
    """Return whether these checks apply. Other projects also have kinds named PodGroup and Workload."""
    if not isinstance(manifest.body, dict):
        return False
    if manifest.kind == "Workload" or manifest.kind in _GROUP_KINDS:
        return str(manifest.body.get("apiVersion")).startswith(f"{GROUP}/")
    return True


def _check_parent_exists(group: Object, index: _Index) -> Iterator[CrossFinding]:
    parent = _string_at(group.body, "spec", "parentCompositePodGroupName")
    if parent and _key_beside(group, "CompositePodGroup", parent) not in index:
        message = f"CompositePodGroup {parent} is not in the input"
        yield _report(group, "spec.parentCompositePodGroupName", message, "warning")


def _check_workload_ref(group: Object, index: _Index) -> Iterator[CrossFinding]:
    """Check that a group's Workload and template exist, and that the group agrees with that template."""
    spec = value_at(group.body, "spec")
    workload_name = _string_at(spec, "workloadRef", "workloadName")
    template_name = _string_at(spec, "workloadRef", "templateName")
    if not workload_name or not template_name:
        return

    workload = index.get(_key_beside(group, "Workload", workload_name))
    if workload is None:
        message = f"Workload {workload_name} is not in the input"
        yield _report(group, "spec.workloadRef.workloadName", message, "warning")
        return

    templates = _templates_by_name(workload, group.kind)
    if template_name not in templates:
        message = f"Workload {workload_name} has no template {template_name} for a {group.kind}"
        yield _report(group, "spec.workloadRef.templateName", message)
        return

    for field in _differing_fields(spec, templates[template_name]):
        message = f"differs from template {template_name} of Workload {workload_name}"
        yield _report(group, f"spec.{field}", message, "warning")


def _templates_by_name(workload: Object, group_kind: str) -> dict[str, Any]:
    """Return a Workload's templates for one kind of group, also those inside composite templates."""
    field = "podGroupTemplates" if group_kind == "PodGroup" else "compositePodGroupTemplates"
    templates = {}
    unvisited = [value_at(workload.body, "spec")]
    while unvisited:
        parent = unvisited.pop()
        for template in _list_at(parent, field):
            templates[_string_at(template, "name")] = template
        unvisited += _list_at(parent, "compositePodGroupTemplates")
    return templates


def _differing_fields(spec: Any, template: Any) -> Iterator[str]:
    """Yield the names of the fields in which a group's spec differs from its template."""
    # Only the choice of `basic` or `gang` is compared, because a group's count may change.
    group_policy = value_at(spec, "schedulingPolicy")
    template_policy = value_at(template, "schedulingPolicy")
    both_have_policy = isinstance(group_policy, dict) and isinstance(template_policy, dict)
    if both_have_policy and group_policy.keys() != template_policy.keys():
        yield "schedulingPolicy"

    for field in _FIELDS_COPIED_FROM_TEMPLATE:
        template_value = value_at(template, field)
        # Compare only the fields that the template sets, so that defaults do not count as differences.
        if template_value and value_at(spec, field) != template_value:
            yield field


def _check_pod_group_exists(member: Object, index: _Index) -> Iterator[CrossFinding]:
    key = _pod_group_of(member)
    if key is not None and key not in index:
        yield _report(member, _GROUP_NAME_FIELDS[member.kind], f"PodGroup {key.name} is not in the input", "warning")


def _check_own_gang_of_job(job: Object) -> Iterator[CrossFinding]:
    """Report a Job whose minCount exceeds its parallelism, which Kubernetes rejects (feature gate WorkloadWithJob)."""
    min_count = value_at(job.body, "spec", "scheduling", "schedulingPolicy", "gang", "minCount")
    parallelism = _count_in_spec(job, "parallelism")
    if isinstance(min_count, int) and min_count > parallelism:
        field = "spec.scheduling.schedulingPolicy.gang.minCount"
        yield _report(job, field, f"may not exceed the parallelism, {parallelism}")


def _check_gangs_get_enough_pods(manifests: Iterable[Object], index: _Index) -> Iterator[CrossFinding]:
    """Report each gang that a Job names, and for which the input creates fewer Pods than its minimum."""
    pod_counts = Counter[_ManifestKey]()
    groups_of_jobs: set[_ManifestKey] = set()
    for manifest in manifests:
        key = _pod_group_of(manifest)
        if key is None:
            continue
        pod_counts[key] += _pods_at_once(manifest)
        if manifest.kind == "Job" and key in index:
            groups_of_jobs.add(key)

    for key in sorted(groups_of_jobs):
        group = index[key]
        min_count = value_at(group.body, "spec", "schedulingPolicy", "gang", "minCount")
        if isinstance(min_count, int) and pod_counts[key] < min_count:
            message = f"needs {min_count} Pods at once, but the input creates only {pod_counts[key]}"
            yield _report(group, "spec.schedulingPolicy.gang.minCount", message)


def _pod_group_of(manifest: Object) -> _ManifestKey | None:
    """Return the PodGroup that a Pod, or the Pod template of a controller, names."""
    if manifest.kind == "Pod":
        pod = manifest.body
    elif manifest.kind == "Job" or manifest.kind in _REPLICATED_KINDS:
        pod = value_at(manifest.body, "spec", "template")
    else:
        return None
    name = _string_at(pod, "spec", "schedulingGroup", "podGroupName")
    return _key_beside(manifest, "PodGroup", name) if name else None


def _pods_at_once(manifest: Object) -> int:
    """Return how many Pods a Pod or a controller runs at the same time."""
    if manifest.kind == "Pod":
        return 1
    if manifest.kind in _REPLICATED_KINDS:
        return _count_in_spec(manifest, "replicas")
    # A Job runs no more Pods than it needs completions.
    parallelism = _count_in_spec(manifest, "parallelism")
    completions = value_at(manifest.body, "spec", "completions")
    return min(parallelism, completions) if isinstance(completions, int) else parallelism


def _key_beside(manifest: Object, kind: str, name: str) -> _ManifestKey:
    """Return the key of the object with this kind and name in the namespace of `manifest`."""
    namespace = _string_at(manifest.body, "metadata", "namespace") or "default"
    return _ManifestKey(kind, namespace, name)


def _report(manifest: Object, field: str, message: str, severity: Severity = "error") -> CrossFinding:
    return CrossFinding(manifest, finding_at(manifest, field, message, severity))


# The objects have not been validated, so any field may have any type. These functions treat a wrong type as unset.


def _string_at(body: Any, *path: str) -> str:
    value = value_at(body, *path)
    return value if isinstance(value, str) else ""


def _list_at(body: Any, field: str) -> list[Any]:
    value = value_at(body, field)
    return value if isinstance(value, list) else []


def _count_in_spec(manifest: Object, field: str) -> int:
    """Return `replicas` or `parallelism`, whose default is 1."""
    value = value_at(manifest.body, "spec", field)
    return value if isinstance(value, int) else 1
