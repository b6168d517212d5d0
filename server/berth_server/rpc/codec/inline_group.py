"""Decodes the manifests of an inline group into the groups and members that applying the manifests would create.

An *inline group* is a tree of groups that a request gives as manifests, and that need not exist in the cluster. Pod
templates are expanded as their controllers would expand them: a Job with `parallelism: 4` and a gang policy becomes a
PodGroup, and one Pod with 4 copies. This module does not read the cluster. Whether the objects form one tree of groups
is checked later, together with the existing groups.
"""

from dataclasses import replace
from typing import Final

from berth.manifests.gangs import COSCHEDULING, OLD_COSCHEDULING
from berth.v1 import group_service_pb2 as pb
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, InlineObject
from berth_server.objects.declarations import FOREIGN_GROUPS, FOREIGN_KINDS
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JSON, TEMPLATES, at
from berth_server.rpc.codec.manifest import DEFAULT_NAMESPACE, POD, RUN, as_item, as_json, as_object
from berth_server.rpc.codec.violations import Violations

MAX_OBJECTS: Final = 1000
_GROUPS: Final = (POD_GROUP, COMPOSITE_POD_GROUP)
_NO_MEMBERS: Final = (*_GROUPS, *FOREIGN_KINDS)
"""The kinds that are groups, including the PodGroups of other projects. Every other object is a member."""
_WORKLOAD: Final = "Workload"
"""Accepted and skipped: a group carries its own copy of everything that placement needs from its Workload."""
_KINDS: Final = (*_GROUPS, _WORKLOAD, RUN, POD, *TEMPLATES)
_JOBS: Final = ("Job", "CronJob")


async def inline_group(inline: pb.InlineGroup, field: str, check: Violations, pause: ShortSteps) -> InlineGroup:
    """Decode the objects of one tree, and record violations in `check`."""
    field = f"{field}.objects"
    if len(inline.objects) > MAX_OBJECTS:
        check.add(field, f"must have at most {MAX_OBJECTS} entries, not {len(inline.objects)}; use count for copies")
        return InlineGroup(DEFAULT_NAMESPACE, ())
    objects: list[InlineObject] = []
    for index, given in enumerate(inline.objects):
        objects += _objects(given, f"{field}[{index}]", check)
        await pause()
    return checked_tree(objects, field, check)


def checked_tree(found: list[InlineObject], field: str, check: Violations) -> InlineGroup:
    """Return the decoded objects as one group. Record a violation if they are none, too many, or in two namespaces."""
    if not found:
        check.add(field, "must hold a group or a member")
        return InlineGroup(DEFAULT_NAMESPACE, ())
    namespace = found[0].what.namespace
    for inline_object in found:
        if inline_object.what.namespace != namespace:
            check.add(
                f"{inline_object.field}.metadata.namespace", f"must be {namespace}: a tree of groups has one namespace"
            )
    members = sum(
        1 if inline_object.copies is None else inline_object.copies
        for inline_object in found
        if inline_object.what.kind not in _NO_MEMBERS
    )
    if members > MAX_MEMBERS:
        check.add(field, f"must expand to at most {MAX_MEMBERS} members, not {members}")
    return InlineGroup(namespace, tuple(found))


def _objects(given: pb.InlineObject, path: str, check: Violations) -> list[InlineObject]:
    """Decode one manifest into the groups and members that it stands for. `path` is its field in the request."""
    field = f"{path}.manifest"
    whole = as_json(given.manifest, field, check)
    whole.pop("status", None)  # the API server drops it on create
    kind = whole.get("kind")
    if kind not in _KINDS:
        check.add(f"{field}.kind", f"must be {', '.join(_KINDS)}")
        return [_group({**whole, "kind": POD_GROUP}, field)]  # a placeholder, so that the tree is not reported as empty
    if given.count < 0 or (given.count and kind in (*_GROUPS, _WORKLOAD)):
        check.add(f"{path}.count", "must be unset, or a positive number of copies of a member")
    if kind == _WORKLOAD:
        return []
    if kind in _GROUPS:
        return [_group(whole, field)]
    # TEMPLATES has the workloads with a Pod template, such as Deployment.
    if kind in TEMPLATES:
        return of_template(whole, given.count, field, check)
    return [InlineObject(field, as_item(whole, field, check), given.count or None)]


def of_template(owner: JSON, count: int, field: str, check: Violations) -> list[InlineObject]:
    """Return the Pods that the controller `owner` would create. For a Job with `spec.scheduling`, also its PodGroup.

    The Pods are one object with a number of copies. A `count` other than 0 overrides the replicas or the parallelism.
    """
    _, template_path = TEMPLATES[owner["kind"]]
    to_spec = template_path[:-1]  # the path of the spec that has the template, such as spec.jobTemplate.spec
    spec = at(owner, *to_spec)
    path = ".".join((field, *to_spec))
    if owner["kind"] not in _JOBS:
        copies = count or _number(spec, "replicas", 1, path, check)
        return [InlineObject(field, as_item(owner, field, check), copies)]
    parallelism = count or _number(spec, "parallelism", 1, path, check)
    # A Job never runs more Pods at once than it needs completions.
    copies = count or min(parallelism, _number(spec, "completions", parallelism, path, check))
    groups = []
    pod = at(spec, "template", "spec")
    # The Job controller creates a PodGroup with the Job's name, unless the template names a group itself.
    if isinstance(spec.get("scheduling"), dict) and "schedulingGroup" not in pod:
        pod["schedulingGroup"] = {"podGroupName": owner["metadata"]["name"]}
        priority = {key: pod[key] for key in ("priorityClassName", "priority") if key in pod}
        scheduling = _with_policy(spec["scheduling"], parallelism) | priority
        groups.append(_group({"kind": POD_GROUP, "metadata": owner["metadata"], "spec": scheduling}, field))
    job = str(owner["metadata"]["name"]) if owner["kind"] == "Job" else ""
    return [
        replace(inline_object, job=job)
        for inline_object in (*groups, InlineObject(field, as_item(owner, field, check), copies))
    ]


def _with_policy(scheduling: JSON, parallelism: int) -> JSON:
    """Apply the Job controller's defaults: the policy is basic, and a gang's minCount is the parallelism."""
    policy = scheduling.get("schedulingPolicy") or {"basic": {}}
    if isinstance(policy, dict) and isinstance(policy.get("gang"), dict):
        policy = {"gang": {"minCount": max(parallelism, 1), **policy["gang"]}}
    return {**scheduling, "schedulingPolicy": policy}


def _group(whole: JSON, field: str) -> InlineObject:
    """Return the manifest of a group as an object. The PodGroup of another scheduler gets a kind of its own."""
    api_group = str(whole.get("apiVersion")).partition("/")[0]
    # The coscheduling plugin has had two API groups, and both mean the same kind.
    foreign = FOREIGN_GROUPS.get(COSCHEDULING if api_group == OLD_COSCHEDULING else api_group)
    return InlineObject(field, as_object(whole, foreign.kind if foreign else whole["kind"]))


def _number(spec: JSON, key: str, default: int, path: str, check: Violations) -> int:
    """Return the count in `spec[key]`, or `default` if it is unset or invalid."""
    value = spec.get(key)
    if type(value) is int and value >= 0:  # `isinstance` would accept a bool
        return value
    if value is not None:
        check.add(f"{path}.{key}", "must be an integer of at least 0")
    return default
