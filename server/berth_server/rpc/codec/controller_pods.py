"""Expands the manifest of a controller, such as a Deployment, into the objects that the controller would create.

The Pods become one object with a number of copies. For example, a Job with `parallelism: 4` and a gang policy becomes a
PodGroup, and one Pod with 4 copies.
"""

from typing import Final

from berth_server.api.requests import InlineObject
from berth_server.objects.group import POD_GROUP
from berth_server.objects.template import JSON, TEMPLATES, at
from berth_server.rpc.codec.manifest import item_from_manifest, wrap_manifest
from berth_server.rpc.codec.violations import Violations

_JOB_KINDS: Final = ("Job", "CronJob")
_PRIORITY_FIELDS: Final = ("priorityClassName", "priority")


def expand_controller(controller: JSON, field: str, check: Violations, count: int | None = None) -> list[InlineObject]:
    """Return the controller's Pods. For a Job with `spec.scheduling`, return its PodGroup before them.

    `field` is the manifest's path in the request. A `count` overrides the replicas or the parallelism. If a Job
    gets a PodGroup, this changes `controller`: its Pod template then names that group.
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
        objects.append(InlineObject(field, wrap_manifest(group, POD_GROUP), job=job_name))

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
