"""A workload that takes part in a rehearsal.

The workloads that a request updates or drains take part. So do bystanders: other workloads that compete for the same
capacity, such as a Deployment with a Pending Pod.
"""

from dataclasses import dataclass, field
from typing import Final

from berth_server.api.simulation import StepResult
from berth_server.api.verdict import Verdict
from berth_server.inspection.controllers.base import NO_INDEX, ControllerModel, NewPod, OwnedPod
from berth_server.inspection.controllers.census import Census
from berth_server.inspection.simulate.forecast.templates import PodFactory
from berth_server.objects.item import Item

UNKNOWN_ROW: Final = NO_INDEX
"""The row of a DaemonSet's Pod whose Node is not known."""


@dataclass(eq=False)
class Participant:
    """A workload in one rehearsal, with the model of its controller."""

    census: Census
    """The workload's Pods and stored templates before the rehearsal."""
    model: ControllerModel
    factory: PodFactory
    result: StepResult
    """Names the workload. The victims of its preemptions are reported under this result."""
    is_asked_about: bool = False
    """True if the request updates or drains this workload, and False for a bystander."""
    has_lacked_capacity: bool = False
    """Whether the workload is asked about, and one of its Pods had to wait or to preempt."""
    refusal: Verdict | None = None
    """Why the API server refused a Pod in the controller's last sync, such as a full quota."""
    created: int = 0
    """The number of Pods that the controller has created in this rehearsal."""
    evicted: list[Item] = field(default_factory=list)
    """The Pods that a drain evicts. Their replacements take over their UIDs, so that later steps find them."""

    def note_lack_of_capacity(self) -> None:
        """Record that a Pod could not be created, placed or started at once. That is ignored for a bystander."""
        if self.is_asked_about:
            self.has_lacked_capacity = True

    def replica_index(self, new: NewPod) -> int:
        """Return the number of the replica that the controller creates next, counted from 0."""
        if self.census.key.kind == "StatefulSet":
            ordinal = new.pod_index
            return ordinal - self.model.policy.first_ordinal
        return self.created

    def daemon_row(self, pod: OwnedPod) -> int | None:
        """For a DaemonSet's Pod, return the row of its Node, or UNKNOWN_ROW. For any other Pod, return None."""
        return pod.pod_index if self.census.key.kind == "DaemonSet" else None


def exists_in_cluster(pod: OwnedPod) -> bool:
    """Whether it is a real Pod. A Pod that the rehearsal has created has no UID."""
    return bool(pod.item.uid)
