"""Decodes the manifests of an inline group into the groups and members that applying the manifests would create.

The request itself contains the manifests of the tree, so the groups need not exist in the cluster. This module does not
read the cluster. Whether the objects form one tree of groups is checked later, together with the existing groups.
"""

from typing import Final

from berth.manifests.gangs import COSCHEDULING, OLD_COSCHEDULING
from berth.v1 import group_service_pb2 as pb
from berth_server.api.requests import MAX_MEMBERS, InlineGroup, InlineObject
from berth_server.groups.model.objects import API_GROUP
from berth_server.objects.foreign_podgroups import FOREIGN_GROUPS, FOREIGN_KINDS
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.json_values import JSON, at
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import TEMPLATES
from berth_server.rpc.codec.fields import Violations
from berth_server.rpc.codec.manifest import (
    DEFAULT_NAMESPACE,
    POD,
    RUN,
    decode_manifest,
    item_from_manifest,
    wrap_manifest,
)

MAX_OBJECTS: Final = 1000
_GROUP_KINDS: Final = (POD_GROUP, COMPOSITE_POD_GROUP)
_ALL_GROUP_KINDS: Final = (*_GROUP_KINDS, *FOREIGN_KINDS)
"""These include the PodGroups of other projects, such as Volcano."""
_WORKLOAD: Final = "Workload"
_MEMBER_KINDS: Final = (RUN, POD, *TEMPLATES)
"""TEMPLATES has the controllers with a Pod template, such as Deployment."""
_ACCEPTED_KINDS: Final = (*_GROUP_KINDS, _WORKLOAD, *_MEMBER_KINDS)

_JOB_KINDS: Final = ("Job", "CronJob")
_PRIORITY_FIELDS: Final = ("priorityClassName", "priority")


async def inline_group(inline: pb.InlineGroup, field: str, check: Violations, pause: ShortSteps) -> InlineGroup:
    """Decode the objects of one tree, and record violations in `check`."""
    objects_field = f"{field}.objects"
    count = len(inline.objects)
    if count > MAX_OBJECTS:
        check.add(objects_field, f"must have at most {MAX_OBJECTS} entries, not {count}; use count for copies")
        return InlineGroup(DEFAULT_NAMESPACE, ())

    objects: list[InlineObject] = []
    for index, entry in enumerate(inline.objects):
        objects += _decode_entry(entry, f"{objects_field}[{index}]", check)
        await pause()
    return validate_tree(objects, objects_field, check)


def _decode_entry(entry: pb.InlineObject, entry_field: str, check: Violations) -> list[InlineObject]:
    """Decode one manifest into the groups and members that it stands for."""
    field = f"{entry_field}.manifest"
    manifest = decode_manifest(entry.manifest, field, check)
    manifest.pop("status", None)  # the API server drops it on create

    kind = manifest.get("kind")
    if kind not in _ACCEPTED_KINDS:
        check.add(f"{field}.kind", f"must be {', '.join(_ACCEPTED_KINDS)}")
        # Return a placeholder, so that the tree is not also reported as empty.
        return [_group_object({**manifest, "kind": POD_GROUP}, field)]

    copies = entry.count or None  # protobuf gives 0 for an unset count
    if copies is not None and (copies < 0 or kind not in _MEMBER_KINDS):
        check.add(f"{entry_field}.count", "must be unset, or a positive number of copies of a member")

    if kind == _WORKLOAD:
        return []  # a group carries its own copy of everything that placement needs from its Workload
    if kind in _GROUP_KINDS:
        return [_group_object(manifest, field)]
    if kind in TEMPLATES:
        return expand_controller(manifest, field, check, copies)
    return [InlineObject(field, item_from_manifest(manifest, field, check), copies)]


def _group_object(manifest: JSON, field: str) -> InlineObject:
    """Return the manifest of a group as an object. The PodGroup of another project gets a kind of its own."""
    api_group, _, _version = str(manifest.get("apiVersion")).partition("/")
    if api_group == OLD_COSCHEDULING:
        api_group = COSCHEDULING  # the coscheduling plugin has had two API groups, and both mean the same kind

    foreign_group = FOREIGN_GROUPS.get(api_group)
    kind = foreign_group.kind if foreign_group else manifest["kind"]
    return InlineObject(field, wrap_manifest(manifest, kind), is_of_workload_api=api_group == API_GROUP)


def validate_tree(objects: list[InlineObject], field: str, check: Violations) -> InlineGroup:
    """Return the decoded objects as one group. Record a violation if they are none, too many, or in two namespaces."""
    if not objects:
        check.add(field, "must hold a group or a member")
        return InlineGroup(DEFAULT_NAMESPACE, ())

    namespace = objects[0].what.namespace
    for inline_object in objects:
        if inline_object.what.namespace != namespace:
            namespace_field = f"{inline_object.field}.metadata.namespace"
            check.add(namespace_field, f"must be {namespace}: a tree of groups has one namespace")

    member_count = sum(_count_members(inline_object) for inline_object in objects)
    if member_count > MAX_MEMBERS:
        check.add(field, f"must expand to at most {MAX_MEMBERS} members, not {member_count}")
    return InlineGroup(namespace, tuple(objects))


def _count_members(inline_object: InlineObject) -> int:
    if inline_object.what.kind in _ALL_GROUP_KINDS:
        return 0
    if inline_object.copies is None:
        return 1
    return inline_object.copies


def expand_controller(controller: JSON, field: str, check: Violations, count: int | None = None) -> list[InlineObject]:
    """Return the controller's Pods. For a Job with `spec.scheduling`, return its PodGroup before them.

    `field` is the manifest's path in the request. A `count` overrides the replicas or the parallelism. If a Job
    gets a PodGroup, this changes `controller`: its Pod template then names that group.

    The Pods become one object with a number of copies. For example, a Job with `parallelism: 4` and a gang policy
    becomes a PodGroup, and one Pod with 4 copies.
    """
    if controller["kind"] in _JOB_KINDS:
        return _expand_job(controller, field, check, count)

    spec, spec_field = _spec_with_template(controller, field)
    copies = count or _read_count(spec, "replicas", spec_field, check, default=1)
    return [InlineObject(field, item_from_manifest(controller, field, check), copies)]


def _expand_job(job: JSON, field: str, check: Violations, count: int | None) -> list[InlineObject]:
    spec, spec_field = _spec_with_template(job, field)
    parallelism = count or _read_count(spec, "parallelism", spec_field, check, default=1)
    completions = count or _read_count(spec, "completions", spec_field, check, default=parallelism)
    copies = min(parallelism, completions)  # a Job never runs more Pods at once than it needs completions
    job_name = str(job["metadata"]["name"]) if job["kind"] == "Job" else ""  # a CronJob's next Job has no name yet

    objects = []
    if _gets_own_pod_group(spec):
        _join_template_to_group(spec, group_name=job["metadata"]["name"])  # changes `job`, from which `pod` is built
        group = {"kind": POD_GROUP, "metadata": job["metadata"], "spec": _pod_group_spec(spec, parallelism)}
        objects.append(InlineObject(field, wrap_manifest(group, POD_GROUP), job=job_name, is_of_workload_api=True))

    pod = item_from_manifest(job, field, check)
    objects.append(InlineObject(field, pod, copies, job=job_name))
    return objects


def _gets_own_pod_group(job_spec: JSON) -> bool:
    """Whether the Job controller creates a PodGroup with the Job's name. It does not if the template names a group."""
    pod_spec = at(job_spec, "template", "spec")
    return isinstance(job_spec.get("scheduling"), dict) and "schedulingGroup" not in pod_spec


def _join_template_to_group(job_spec: JSON, group_name: str) -> None:
    """Change a Job's Pod template in place, so that its Pods are members of the PodGroup."""
    pod_spec = at(job_spec, "template", "spec")
    pod_spec["schedulingGroup"] = {"podGroupName": group_name}


def _pod_group_spec(job_spec: JSON, parallelism: int) -> JSON:
    """Return the spec of a Job's PodGroup: the Job's `spec.scheduling`, with defaults and the priority of its Pods."""
    scheduling = job_spec["scheduling"]
    # The Job controller's defaults: the policy is basic, and a gang's minCount is the parallelism.
    policy = scheduling.get("schedulingPolicy") or {"basic": {}}
    if isinstance(policy, dict) and isinstance(policy.get("gang"), dict):
        policy = {"gang": {"minCount": max(parallelism, 1), **policy["gang"]}}

    pod_spec = at(job_spec, "template", "spec")
    priority: JSON = {key: pod_spec[key] for key in _PRIORITY_FIELDS if key in pod_spec}
    return {**scheduling, "schedulingPolicy": policy, **priority}


def _spec_with_template(controller: JSON, field: str) -> tuple[JSON, str]:
    """Return the spec that has the Pod template, and its field. In a CronJob, that is `spec.jobTemplate.spec`."""
    _api_version, template_path = TEMPLATES[controller["kind"]]
    spec_path = template_path[:-1]
    return at(controller, *spec_path), ".".join((field, *spec_path))


def _read_count(spec: JSON, key: str, spec_field: str, check: Violations, *, default: int) -> int:
    """Return the count in `spec[key]`, or `default` if it is unset or invalid."""
    value = spec.get(key)
    if type(value) is int and value >= 0:  # `isinstance` would accept a bool
        return value
    if value is not None:
        check.add(f"{spec_field}.{key}", "must be an integer of at least 0")
    return default
