"""Builders of the values that `groups.model` reads, for tests of its rules that need no service.

Times are seconds after the start of a story. An owner is `Kind/name`, or `Deployment/d > ReplicaSet/r` for a chain.
"""

from dataclasses import replace
from typing import Any

from berth_server.groups.model.gang_execution import Membership
from berth_server.objects.candidate import PoolKey
from berth_server.objects.clock import SECOND
from berth_server.objects.declarations import Declaration
from berth_server.objects.gang_owners import GangOwner, JobProgress
from berth_server.objects.group import Group
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related

OWN_LABEL = "berth.dev/pod-group-name"
_POOL = PoolKey("Pod", "", "")


def controller(owner: str, uid: str = "", job_set: str = "") -> GangOwner:
    """Build a controller. Its UID is its `Kind/name` unless the test passes another."""
    titles = tuple(filter(None, owner.split(" > ")))
    return GangOwner(titles, uid or "".join(titles[-1:]), job_set)


def declares(minimum: int = 0, source: str = OWN_LABEL, **terms: Any) -> Declaration:
    """Build what a Pod says about the gang `g`."""
    return Declaration(source, "g", minimum, **terms)


def gang_pod(name: str = "p", owner: str = "", *, at: float = 0, phase: str = "Pending", **fields: Any) -> Item:
    """Build a member of `g` that was created `at` that time. Unless it is Pending, it has the Node n1."""
    stage = {"Pending": Stage.PENDING, "Running": Stage.ACTIVE}.get(phase, Stage.TERMINAL)
    direct = controller(owner)
    pod = Item(name, "Pod", "ns", name, 1, _POOL, (), {}, stage, phase=phase, arrival=round(at * SECOND), group="g")
    pod = replace(pod, owners=direct.titles, owner_uid=direct.uid, assigned_name="" if phase == "Pending" else "n1")
    if fields.get("ended") is not None:
        fields["ended"] *= SECOND
    return replace(pod, **fields)


def membership(owner: str = "", says: Declaration | None = None, **fields: Any) -> Membership:
    """Build what a member contributes to its group. `fields` are those of `gang_pod`."""
    return Membership.of(gang_pod(owner=owner, declaration=says, **fields))


def job_progress(owner: str, size: int, *, at: int = 0, ended: int | None = None, **fields: Any) -> JobProgress:
    """Build a Job of the gang `g`."""
    end = None if ended is None else ended * SECOND
    return JobProgress("ns/g", controller(owner), size, created=at * SECOND, ended=end, **fields)


def gang_group(minimum: int = 4, **fields: Any) -> Group:
    """Build the PodGroup `g`."""
    return Group("g", "PodGroup", "ns", "g", 1, minimum, gang=minimum > 1, **fields)


def related(title: str, value: Any = None, *, namespace: str = "ns", uid: str = "", **fields: Any) -> Related:
    """Build the state's record of the object `Kind/name`."""
    kind, _, name = title.partition("/")
    return Related(_POOL, kind, namespace, name, uid or title, 1, value, **fields)


def related_job(job: JobProgress) -> Related:
    """Build the state's record of a Job."""
    return related(job.owner.title, job)
