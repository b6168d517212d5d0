"""Sorts the rejections of all filters into what they mean to a user. A mask has one boolean for each Node."""

from collections.abc import Collection
from functools import cached_property, reduce
from operator import or_

import numpy as np

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.model.pod import tolerations_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import Taint, TaintRole, tolerated
from berth_server.kinds.pod.plugins.nodes import Mask, taint_sets

OF_CLAIMS = (
    *("ClaimNotFound", "ClaimLost", "ClaimDeleting", "ClaimNotOwned", "ClaimUnbound", "VolumeNotFound"),
    *("ResourceClaimNotFound", "ResourceClaimDeleting", "ResourceClaimNotOwned", "DeviceClassNotFound"),
)
"""These reject every Node, whatever else is true of it."""
SELECTION = ("OtherNode", "NodeAffinity")
VOLUME_REACH = ("VolumeNodeAffinity", "VolumeZone")
CAPACITY = (
    "InsufficientCPU",
    "InsufficientMemory",
    "InsufficientEphemeralStorage",
    "InsufficientResource",
    "TooManyPods",
)
TAINT, CORDON = "UntoleratedTaint", "NodeUnschedulable"


class NodeRejections:
    """The results of all filters for one Pod."""

    def __init__(self, cycle: Cycle, verdicts: Codes) -> None:
        self.cycle, self.view, self.item = cycle, cycle.view, cycle.item
        self.needs = needs_of(cycle.item)
        self.verdicts = verdicts
        self.nothing = np.zeros(len(self.view.columns), np.bool_)
        self.nothing.flags.writeable = False
        self.by_code = {
            code: line == code for line in verdicts if line.any() for code in np.flatnonzero(np.bincount(line)).tolist()
        }
        """The Nodes with each code that occurs, in the order of the filters."""
        self.by_code.pop(0, None)

    def reason(self, code: int) -> str:
        """Return the reason of a code."""
        return self.cycle.profile.reasons[code - 1][1]

    def of(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for one of the reasons."""
        return self._union([mask for code, mask in self.by_code.items() if self.reason(code) in reasons])

    def besides(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for any other reason."""
        return self._union([mask for code, mask in self.by_code.items() if self.reason(code) not in reasons])

    def taints(self, row: int) -> tuple[Taint, ...]:
        """Return the taints that keep the Pod from a Node."""
        return self._untolerated[int(taint_sets(self.view).codes[row])]

    def tainted(self, *roles: TaintRole) -> Mask:
        """Return the Nodes that reject the Pod for a taint with one of these roles."""
        by_set = [any(taint.role in roles for taint in taints) for taints in self._untolerated]
        if not any(by_set):
            return self.nothing
        return np.array(by_set, np.bool_)[taint_sets(self.view).codes] & self.of([TAINT])

    def below(self, resource: str, amount: int) -> Mask:
        """Return the Nodes that lack capacity, and have less than `amount` of a resource even when they are empty."""
        index = self.view.columns.resources.get(resource)
        short = self.of(CAPACITY)
        return short if index is None else short & (self.view.columns.capacity[index] < amount)

    @cached_property
    def counted(self) -> list[tuple[str, int]]:
        """The requests that the profile checks, without those that devices provide in place of the Node."""
        checked = self.cycle.profile.checked_requests(self.item)
        if not self.needs.extended:
            return list(checked)
        # Devices provide a resource where the Node has none of it, and yet the filter does not miss it.
        return [(name, amount) for name, amount in checked if not self._is_provided(name)]

    def too_small(self) -> Mask:
        """Return the Nodes that could not hold the Pod even if they were empty."""
        return self._union([self.below(name, amount) for name, amount in self.counted])

    def codes_at(self, row: int) -> list[int]:
        """Return the codes of all rejections of a Node."""
        return [code for code in self.verdicts[:, row].tolist() if code]

    def _is_provided(self, resource: str) -> bool:
        for row in np.flatnonzero(self.below(resource, 1))[:1].tolist():
            return all(lack.resource != resource for code in self.codes_at(row) for lack in self.cycle.lacks(row, code))
        return False

    @cached_property
    def _untolerated(self) -> list[tuple[Taint, ...]]:
        return [
            tuple(taint for taint in taints if taint.repels and not tolerated(taint, tolerations_of(self.item)))
            for taints in taint_sets(self.view).sets
        ]

    def _union(self, masks: list[Mask]) -> Mask:
        return reduce(or_, masks, self.nothing)
