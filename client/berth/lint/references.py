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
Key = tuple[str, str, str]


Found = tuple[Object, Finding]


def cross_checks(objects: Iterable[Object]) -> Iterator[Found]:
    """Yield each inconsistency between the objects, with the object that it concerns."""
    everything = [one for one in objects if _concerned(one)]
    by_key: dict[Key, Object] = {}
    for one in everything:
        name = value_at(one.body, "metadata", "name")
        if not isinstance(name, str) or not name:
            continue
        first = by_key.setdefault(_key(one, one.kind, name), one)
        if first is not one:
            place = f"{first.document.source}:{first.line_of()}"
            yield _found(one, "metadata.name", f"the same object is in {place}", "warning")
    yield from _groups_and_members(everything, by_key)


def _groups_and_members(everything: list[Object], by_key: dict[Key, Object]) -> Iterator[Found]:
    pods: dict[Key, int] = {}
    named_by_jobs: set[Key] = set()
    for one in everything:
        if one.kind in ("PodGroup", "CompositePodGroup"):
            yield from _group(one, by_key)
        group, count = _members(one)
        if group:
            key = _key(one, "PodGroup", group)
            pods[key] = pods.get(key, 0) + count
            if one.kind == "Job":
                named_by_jobs.add(key)
            if key not in by_key and one.kind in ("Pod", "Job"):
                yield _found(one, _LINKS[one.kind], f"PodGroup {group} is not in the input", "warning")
        if one.kind == "Job":
            yield from _gang_of_job(one)
    for key in sorted(named_by_jobs & by_key.keys()):
        least = value_at(by_key[key].body, "spec", "schedulingPolicy", "gang", "minCount")
        if isinstance(least, int) and pods[key] < least:
            yield _found(
                by_key[key],
                "spec.schedulingPolicy.gang.minCount",
                f"needs {least} Pods at once, but the input creates only {pods[key]}",
            )


def _concerned(one: Object) -> bool:
    """Return whether these checks apply. Other projects also have kinds named PodGroup and Workload."""
    if not isinstance(one.body, dict):
        return False
    prefix = f"{GROUP}/" if one.kind in _IN_GROUP else ""
    return str(one.body.get("apiVersion")).startswith(prefix)


_IN_GROUP: Final = ("Workload", "PodGroup", "CompositePodGroup")
_LINKS: Final = {
    "Pod": "spec.schedulingGroup.podGroupName",
    "Job": "spec.template.spec.schedulingGroup.podGroupName",
}


def _group(one: Object, by_key: dict[Key, Object]) -> Iterator[Found]:
    spec = value_at(one.body, "spec")
    parent = value_at(spec, "parentCompositePodGroupName")
    if isinstance(parent, str) and parent and _key(one, "CompositePodGroup", parent) not in by_key:
        yield _found(
            one, "spec.parentCompositePodGroupName", f"CompositePodGroup {parent} is not in the input", "warning"
        )
    name = value_at(spec, "workloadRef", "workloadName")
    template = value_at(spec, "workloadRef", "templateName")
    if not isinstance(name, str) or not isinstance(template, str) or not name or not template:
        return
    workload = by_key.get(_key(one, "Workload", name))
    if workload is None:
        yield _found(one, "spec.workloadRef.workloadName", f"Workload {name} is not in the input", "warning")
        return
    field = "podGroupTemplates" if one.kind == "PodGroup" else "compositePodGroupTemplates"
    templates = {
        value_at(template, "name"): template for template in _templates(value_at(workload.body, "spec"), field)
    }
    if template not in templates:
        yield _found(
            one, "spec.workloadRef.templateName", f"Workload {name} has no template {template} for a {one.kind}"
        )
        return
    for differing in _differing(spec, templates[template]):
        yield _found(one, f"spec.{differing}", f"differs from template {template} of Workload {name}", "warning")


def _differing(spec: Any, template: Any) -> Iterator[str]:
    ours = value_at(spec, "schedulingPolicy")
    theirs = value_at(template, "schedulingPolicy")
    if isinstance(ours, dict) and isinstance(theirs, dict) and ours.keys() != theirs.keys():
        yield "schedulingPolicy"
    # Compare only the fields that the template sets, so that defaults do not count as differences.
    yield from (
        name for name in _COPIED if value_at(template, name) and value_at(spec, name) != value_at(template, name)
    )


def _templates(spec: Any, field: str) -> Iterator[Any]:
    pending = [spec]
    while pending:
        part = pending.pop()
        below = value_at(part, field)
        yield from below if isinstance(below, list) else ()
        deeper = value_at(part, "compositePodGroupTemplates")
        pending += deeper if isinstance(deeper, list) else ()


def _members(one: Object) -> tuple[str, int]:
    """Return the PodGroup of an object's Pods, and how many Pods the object runs at once."""
    match one.kind:
        case "Pod":
            group = value_at(one.body, "spec", "schedulingGroup", "podGroupName")
            count = 1
        case "Job":
            group = value_at(one.body, "spec", "template", "spec", "schedulingGroup", "podGroupName")
            count = _parallelism(one)
        case "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController":
            group = value_at(one.body, "spec", "template", "spec", "schedulingGroup", "podGroupName")
            replicas = value_at(one.body, "spec", "replicas")
            count = replicas if isinstance(replicas, int) else 1
        case _:
            return "", 0
    return (group, count) if isinstance(group, str) else ("", 0)


def _parallelism(one: Object) -> int:
    at_once = value_at(one.body, "spec", "parallelism")
    in_all = value_at(one.body, "spec", "completions")
    count = at_once if isinstance(at_once, int) else 1
    return min(count, in_all) if isinstance(in_all, int) else count


def _gang_of_job(one: Object) -> Iterator[Found]:
    """Report a Job whose minCount exceeds its parallelism, which Kubernetes rejects (feature gate WorkloadWithJob)."""
    least = value_at(one.body, "spec", "scheduling", "schedulingPolicy", "gang", "minCount")
    at_once = value_at(one.body, "spec", "parallelism")
    most = at_once if isinstance(at_once, int) else 1
    if isinstance(least, int) and least > most:
        field = "spec.scheduling.schedulingPolicy.gang.minCount"
        yield _found(one, field, f"may not exceed the parallelism, {most}")


def _key(one: Object, kind: str, name: str) -> Key:
    namespace = value_at(one.body, "metadata", "namespace")
    return kind, namespace if isinstance(namespace, str) and namespace else "default", name


def _found(one: Object, field: str, message: str, severity: Severity = "error") -> Found:
    return one, finding(one, field, message, severity)
