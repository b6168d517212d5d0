"""Turns the results of all filters for one Pod into sets of Nodes, such as "cordoned" or "too small even when empty".

A filter's reason is often too coarse for a user. `UntoleratedTaint` can mean a dedicated Node, a control-plane Node or
a broken one, and each needs other advice. The rest of this package works with the sets of `NodeRejections`.

A set of Nodes is a `Mask`, with one boolean for each Node. A *code* is the number of a reason in the profile.
"""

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
"""The reasons that are about a claim itself. They reject every Node."""
SELECTION = ("OtherNode", "NodeAffinity")
"""The reasons that mean that the Pod does not select the Node."""
VOLUME_REACH = ("VolumeNodeAffinity", "VolumeZone")
"""The reasons that mean that a bound volume cannot be used from the Node."""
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
    """The results of all filters for one Pod. Each filter has run on every Node, so a Node can have several reasons.

    Attributes:
        verdicts: A code for each filter (first axis) and Node (second axis). 0 means that the filter accepts the Node.
        nothing: The empty set of Nodes. It is shared, and so read-only.
    """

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
        for of_filter in verdicts:
            if of_filter.any():
                # `bincount` finds the distinct codes of this filter.
                for code in np.flatnonzero(np.bincount(of_filter)).tolist():
                    self.by_code[code] = of_filter == code
        self.by_code.pop(0, None)  # 0 is no rejection

    def reason(self, code: int) -> str:
        """Return the reason of a code."""
        _plugin, reason = self.cycle.profile.reasons[code - 1]  # codes start at 1
        return reason

    def of(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for one of the reasons."""
        return self._union([mask for code, mask in self.by_code.items() if self.reason(code) in reasons])

    def for_other_than(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for a reason outside `reasons`, or that are of another platform."""
        others = [mask for code, mask in self.by_code.items() if self.reason(code) not in reasons]
        return self._union([*others, self.other_platform])

    @cached_property
    def selected_keys(self) -> set[str]:
        """The label keys in the Pod's node selector and required node affinity."""
        of_affinity = {rule.key for term in self.needs.nodes or () for rule in term.requirements}
        return of_affinity | {key for key, _ in self.needs.selector}

    @cached_property
    def other_platform(self) -> Mask:
        """The Windows and Arm Nodes that the Pod does not ask for. Its images are unlikely to run on them.

        A scheduler would bind the Pod to such a Node unless a taint prevents it, but advice must not lead there.
        """
        systems = self.view.domains(OS)  # `values` numbers the label's values, and `codes` has each Node's number
        masks = []
        if OS not in self.selected_keys and "windows" in systems.values:
            masks.append(systems.codes == systems.values["windows"])
        if ARCHITECTURE not in self.selected_keys:  # GKE taints its Arm Nodes with this key
            masks.append(self.tainted_by(lambda taint: taint.key == ARCHITECTURE))
        other = self._union(masks)
        selected = ~self.of(SELECTION)
        # A Pod that selects only such Nodes has asked for them by another label, such as that of their node pool.
        is_asked_for = (self.needs.selector or self.needs.nodes) and selected.any() and other[selected].all()
        return self.nothing if is_asked_for else other

    def taints(self, row: int) -> tuple[Taint, ...]:
        """Return the taints that keep the Pod from a Node."""
        set_index = int(taint_sets(self.view).codes[row])  # Nodes with equal taints share one set
        return self._untolerated[set_index]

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
        """The Nodes that reject the Pod for the taint of a condition, such as disk pressure, and are not `starting`."""
        return self.tainted(TaintRole.CONDITION) & ~self.starting

    def by_defect(self) -> list[Mask]:
        """Return one mask for each untolerated taint that says that a Node does not work: the Nodes with that taint."""
        untolerated = {taint for taints in self._untolerated for taint in taints}
        defects = {taint for taint in untolerated if taint.is_defect}
        return [self.tainted_by(defect.__eq__) for defect in defects]

    def tainted_by(self, matches: Callable[[Taint], bool]) -> Mask:
        """Return the Nodes that reject the Pod for a matching taint."""
        by_set = [any(map(matches, taints)) for taints in self._untolerated]
        if not any(by_set):
            return self.nothing
        set_index_of_node = taint_sets(self.view).codes
        return np.array(by_set, np.bool_)[set_index_of_node] & self.of([TAINT])

    def below(self, resource: str, amount: int) -> Mask:
        """Return the Nodes that lack capacity, and have less than `amount` of a resource even when they are empty."""
        index = self.view.columns.resources.get(resource)  # None if no Node has the resource
        short = self.of(CAPACITY)
        return short if index is None else short & (self.view.columns.capacity[index] < amount)

    @cached_property
    def checked_requests(self) -> list[tuple[str, int]]:
        """The Pod's requests that the profile checks, as (resource, amount).

        An extended resource is left out if devices from ResourceSlices provide it in place of the Node.
        """
        checked = self.cycle.profile.checked_requests(self.item)
        if not self.needs.extended:
            return list(checked)
        return [(name, amount) for name, amount in checked if not self._is_provided(name)]

    def too_small(self) -> Mask:
        """Return the Nodes that could not hold the Pod even if they were empty."""
        return self._union([self.below(name, amount) for name, amount in self.checked_requests])

    def codes_at(self, row: int) -> list[int]:
        """Return the codes of all rejections of a Node."""
        return [code for code in self.verdicts[:, row].tolist() if code]

    def lacks(self, row: int) -> list[Lack]:
        """Return what a Node has too little of."""
        return [lack for code in self.codes_at(row) for lack in self.cycle.lacks(row, code)]

    def _is_provided(self, resource: str) -> bool:
        """Whether devices provide the resource: a Node has none, and yet the filter does not report it missing."""
        without_resource = np.flatnonzero(self.below(resource, 1))
        if not len(without_resource):
            return False
        example = int(without_resource[0])
        return all(lack.resource != resource for lack in self.lacks(example))

    @cached_property
    def _untolerated(self) -> list[tuple[Taint, ...]]:
        """For each distinct set of taints in `taint_sets`, the taints that keep the Pod away."""
        return [
            tuple(taint for taint in taints if taint.repels and not tolerated(taint, tolerations_of(self.item)))
            for taints in taint_sets(self.view).sets
        ]

    def _union(self, masks: list[Mask]) -> Mask:
        return reduce(or_, masks, self.nothing)
