"""Sorts the rejections of all filters into what they mean to a user. A mask has one boolean for each Node."""

from collections.abc import Callable, Collection
from functools import cached_property, reduce
from operator import or_

import numpy as np

from berth_server.framework.contracts import Codes, Lack
from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.pod import tolerations_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import Taint, TaintRole, tolerated
from berth_server.kinds.pod.plugins.nodes import Mask, taint_sets

OF_CLAIMS = (
    *("ClaimNotFound", "ClaimLost", "ClaimDeleting", "ClaimNotOwned", "ClaimUnbound", "VolumeNotFound"),
    *("ResourceClaimNotFound", "ResourceClaimDeleting", "ResourceClaimNotOwned", "DeviceClassNotFound"),
    "ResourceClaimUndecodable",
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
TAINT = "UntoleratedTaint"
CORDON = "NodeUnschedulable"
OS = "kubernetes.io/os"
ARCHITECTURE = "kubernetes.io/arch"


class NodeRejections:
    """The results of all filters for one Pod."""

    def __init__(self, cycle: Cycle, verdicts: Codes) -> None:
        self.cycle = cycle
        self.view = cycle.view
        self.item = cycle.item
        self.needs = needs_of(cycle.item)
        self.verdicts = verdicts
        self.nothing = np.zeros(len(self.view.columns), np.bool_)
        self.nothing.flags.writeable = False
        self.by_code: dict[int, Mask] = {}
        """The Nodes with each code that occurs, in the order of the filters."""
        for line in verdicts:
            if line.any():
                for code in np.flatnonzero(np.bincount(line)).tolist():
                    self.by_code[code] = line == code
        self.by_code.pop(0, None)

    def reason(self, code: int) -> str:
        """Return the reason of a code."""
        return self.cycle.profile.reasons[code - 1][1]

    def of(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for one of the reasons."""
        return self._union([mask for code, mask in self.by_code.items() if self.reason(code) in reasons])

    def besides(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for any other reason, or on which the Pod could not run."""
        others = [mask for code, mask in self.by_code.items() if self.reason(code) not in reasons]
        return self._union([*others, self.other_platform])

    @cached_property
    def selected_keys(self) -> set[str]:
        """The labels by which the Pod selects Nodes."""
        of_affinity = {rule.key for term in self.needs.nodes or () for rule in term.requirements}
        return of_affinity | {key for key, _ in self.needs.selector}

    @cached_property
    def other_platform(self) -> Mask:
        """The Nodes that a scheduler would bind the Pod to, but that its images are unlikely to run on."""
        systems = self.view.domains(OS)
        masks = []
        if OS not in self.selected_keys and "windows" in systems.values:
            masks.append(systems.codes == systems.values["windows"])
        if ARCHITECTURE not in self.selected_keys:  # GKE taints its Arm Nodes with this key
            masks.append(self.tainted_by(lambda taint: taint.key == ARCHITECTURE))
        other = self._union(masks)
        selected = ~self.of(SELECTION)
        # A Pod can also ask for them by another label, such as that of their pool.
        is_asked_for = (self.needs.selector or self.needs.nodes) and selected.any() and other[selected].all()
        return self.nothing if is_asked_for else other

    def taints(self, row: int) -> tuple[Taint, ...]:
        """Return the taints that keep the Pod from a Node."""
        return self._untolerated[int(taint_sets(self.view).codes[row])]

    def tainted(self, *roles: TaintRole) -> Mask:
        """Return the Nodes that reject the Pod for a taint with one of these roles."""
        return self.tainted_by(lambda taint: taint.role in roles)

    @cached_property
    def starting(self) -> Mask:
        """The Nodes that reject the Pod because they are not ready, but that are only new and need no repair."""
        starting = self.tainted(TaintRole.CONDITION).copy()
        nodes = self.view.pool.candidates()
        for row in np.flatnonzero(starting).tolist():
            starting[row] = facts_of(nodes[row]).is_starting
        return starting

    @cached_property
    def unhealthy(self) -> Mask:
        """The other Nodes that reject the Pod for the taint of a condition."""
        return self.tainted(TaintRole.CONDITION) & ~self.starting

    def by_defect(self) -> list[Mask]:
        """Return, for each taint that reports a defect and keeps the Pod away, the Nodes that have it."""
        untolerated = {taint for taints in self._untolerated for taint in taints}
        defects = {taint for taint in untolerated if taint.is_defect}
        return [self.tainted_by(defect.__eq__) for defect in defects]

    def tainted_by(self, matches: Callable[[Taint], bool]) -> Mask:
        """Return the Nodes that reject the Pod for a matching taint."""
        by_set = [any(map(matches, taints)) for taints in self._untolerated]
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

    def lacks(self, row: int) -> list[Lack]:
        """Return what a Node has too little of."""
        return [lack for code in self.codes_at(row) for lack in self.cycle.lacks(row, code)]

    def _is_provided(self, resource: str) -> bool:
        for row in np.flatnonzero(self.below(resource, 1))[:1].tolist():
            return all(lack.resource != resource for lack in self.lacks(row))
        return False

    @cached_property
    def _untolerated(self) -> list[tuple[Taint, ...]]:
        return [
            tuple(taint for taint in taints if taint.repels and not tolerated(taint, tolerations_of(self.item)))
            for taints in taint_sets(self.view).sets
        ]

    def _union(self, masks: list[Mask]) -> Mask:
        return reduce(or_, masks, self.nothing)
