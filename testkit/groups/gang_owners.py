"""Builders of the controllers of the gang `g`, and of their Pods. `way` is a Source, or None for the Workload API."""

from typing import Any

from berth_server.kube.memory.edits import merge_patch
from testkit.builders import Json, ago, metadata
from testkit.groups.declared_gangs import LABEL, Source
from testkit.pods import pod_json


def joined(pod: Json, minimum: int | str, way: Source | None) -> Json:
    """Return a Pod or a template as a member."""
    if way is None:
        return merge_patch(pod, {"spec": {"schedulingGroup": {"podGroupName": "g"}}})
    return way.join(pod, "g", minimum)


def job_json(
    name: str,
    size: int,
    minimum: int | str,
    way: Source | None = LABEL,
    *,
    uid: str = "",
    age: int = 100,
    ended: int | None = None,
    status: Json | None = None,
    **spec: Any,
) -> Json:
    """Build a Job. `age` and `ended` are the seconds since its creation and its completion."""
    spec = {"parallelism": size, "completions": size, "template": joined({}, minimum, way), **spec}
    if ended is not None:
        complete = {"type": "Complete", "status": "True", "lastTransitionTime": ago(ended)}
        status = {"succeeded": size, "conditions": [complete]}
    meta = metadata(name, "ns", uid or name, 1, creationTimestamp=ago(age))
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec, "status": status or {}}


def pods_of(
    name: str,
    count: int,
    minimum: int | str,
    way: Source | None = LABEL,
    *,
    kind: str = "Job",
    uid: str = "",
    **fields: Any,
) -> list[Json]:
    """Build Pods of a controller. The names of those without a Node begin with `new`."""
    owner = {"kind": kind, "name": name, "uid": uid or name, "controller": True}
    marks = {"metadata": {"ownerReferences": [owner], "labels": {"batch.kubernetes.io/job-name": name}}}
    prefix = fields.get("phase", "running").lower() if fields.get("on") else "new"
    pods = (pod_json(f"{prefix}-{owner['uid']}-{number}", **fields) for number in range(count))
    return [joined(merge_patch(pod, marks), minimum, way) for pod in pods]
