"""A group of items as last observed, free of the API version that it was read in. Plain values."""

from dataclasses import dataclass, field
from typing import Final

from berth_server.objects.sensitive import OMITTED

POD_GROUP: Final = "PodGroup"
COMPOSITE_POD_GROUP: Final = "CompositePodGroup"


@dataclass(frozen=True, slots=True)
class Group:
    """A PodGroup or a CompositePodGroup. Identity is `uid`.

    `minimum`: minCount or minGroupCount, 1 for the basic policy; `gang` tells them apart. `key`: the label of its
    topology domains, empty if it has no constraint. `parent`: the composite that it names, empty for a root.
    `workload`: the Workload that it was made from, empty for a standalone one. `priority`: unset counts as 0.
    `all_together`: its disruption mode is all. `preemption_policy`: empty if it says nothing. `arrival`:
    creationTimestamp in wall microseconds. `fault`: why it can't be placed as it is, for people; empty: it can.
    `conditions`: of its status, as raw JSON; they are no part of what it asks for. `labels`: for lists only.
    """

    uid: str
    kind: str
    namespace: str
    name: str
    version: int
    minimum: int = 1
    gang: bool = False
    key: str = ""
    parent: str = ""
    workload: str = ""
    priority: int = 0
    all_together: bool = False
    preemption_policy: str = ""
    arrival: int = 0
    fault: str = ""
    conditions: bytes = field(default=b"", compare=False, repr=False)
    labels: dict[str, str] = field(default_factory=dict, compare=False, repr=False, metadata=OMITTED)

    @property
    def title(self) -> str:
        """What people call it: `PodGroup data/train`."""
        return f"{self.kind} {self.namespace}/{self.name}"
