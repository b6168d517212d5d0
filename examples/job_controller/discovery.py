"""Decides which objects the controller manages for a job, and which of them it may change.

Objects are found by their deterministic names. An existing object that refers to something else is an error, and is
never adopted. An object that refers to the job but is not controlled by it is used without changes.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import TypeVar

from berth.workload import OwnerReference
from berth.workload.models import Pod
from examples.job_controller.client import AnyObject
from examples.job_controller.job import Job, Part

# A parent controller or user that created the Workload sets these two to request a PodGroup from one of its templates.
WORKLOAD_ANNOTATION = "scheduling.k8s.io/workload-name"
TEMPLATE_ANNOTATION = "scheduling.k8s.io/group-template-name"
DELEGATION_ANNOTATIONS = (WORKLOAD_ANNOTATION, TEMPLATE_ANNOTATION)
# Optional: the CompositePodGroup that is to be the parent of that PodGroup.
PARENT_ANNOTATION = "scheduling.k8s.io/parent-compositepodgroup"

OwnedT = TypeVar("OwnedT", bound=AnyObject)


class Management(Enum):
    """The scheduling objects that the controller creates for a job."""

    NOTHING = "nothing"
    WORKLOAD_AND_GROUPS = "workload and groups"
    POD_GROUP_ONLY = "pod group only"


def management_of(job: Job) -> Management:
    """A delegated job gets one PodGroup; any other gets everything if it is top-level or sets `scheduling`.

    A job gets nothing if it is delegated but has roles, or if a Pod template already names a group.
    """
    if any(part.template.spec.scheduling_group is not None for part in job.root.leaves()):
        return Management.NOTHING
    if any(name in job.metadata.annotations for name in DELEGATION_ANNOTATIONS):
        return Management.NOTHING if job.root.roles else Management.POD_GROUP_ONLY
    if controller_of(job.metadata.owner_references) is None or _says_something(job.root):
        return Management.WORKLOAD_AND_GROUPS
    return Management.NOTHING


def _says_something(part: Part) -> bool:
    return part.scheduling is not None or any(_says_something(role) for role in part.roles)


def is_new(job: Job, pods: Sequence[Pod]) -> bool:
    """Whether the job has never started. Groups are created only then; afterwards the existing ones are used.

    No single signal is enough: Pods can be garbage collected and suspension clears startTime, but the counters stay.
    """
    status = job.status
    suspended = any(condition.type == "Suspended" for condition in status.conditions)
    return not (pods or status.start_time or status.succeeded or status.failed or suspended)


def controller_of(owners: Iterable[OwnerReference]) -> OwnerReference | None:
    """Return the controller owner reference, if there is one."""
    return next((owner for owner in owners if owner.controller), None)


def owned(objects: Iterable[OwnedT], job: Job) -> list[OwnedT]:
    """The objects that the job controls."""
    return [item for item in objects if controls(job, item)]


def controls(job: Job, item: AnyObject) -> bool:
    """Whether the object's controller owner reference has the job's UID."""
    owner = controller_of(item.metadata.owner_references)
    return owner is not None and owner.uid == job.metadata.uid
