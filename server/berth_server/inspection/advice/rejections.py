"""Turns the results of all filters for one Pod into sets of Nodes, such as "cordoned" or "too small even when empty".

A filter's reason is often too coarse for a user. `UntoleratedTaint` can mean a dedicated Node, a control-plane Node or
a broken one, and each needs other advice. The rest of this package works with the sets of `NodeRejections`.

A set of Nodes is a `Mask`, with one boolean for each Node. Reasons are given as codes, by their number in the profile.
"""

from collections.abc import Callable, Collection, Iterable
from functools import cached_property

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, Codes
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.pod import tolerations_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import Taint, TaintRole, tolerated
from berth_server.kinds.pod.plugins.nodes import Mask, taint_sets
from berth_server.kinds.pod.simulation.admission.policies import Policies, RuntimeClass
from berth_server.objects.candidate import Lack
from berth_server.objects.json_values import JSON, at

OF_CLAIMS = (
    "ClaimNotFound",
    "ClaimLost",
    "ClaimDeleting",
    "ClaimNotOwned",
    "ClaimUnbound",
    "VolumeNotFound",
    "ResourceClaimNotFound",
    "ResourceClaimDeleting",
    "ResourceClaimNotOwned",
    "DeviceClassNotFound",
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
        verdicts: A code for each filter (first axis) and Node (second axis), or FEASIBLE if the filter accepts it.
        no_nodes: The empty set of Nodes. It is shared, and so read-only.
        nodes_by_code: The Nodes with each code that occurs, in the order of the filters.
    """

    def __init__(self, cycle: Cycle, verdicts: Codes) -> None:
        self.cycle = cycle
        self.view = cycle.view
        self.item = cycle.item
        self.needs = needs_of(cycle.item)
        self.verdicts = verdicts
        self.no_nodes = np.zeros(len(self.view.columns), np.bool_)
        self.no_nodes.flags.writeable = False
        self.nodes_by_code = _group_nodes_by_code(verdicts)

    def reason(self, code: int) -> str:
        """Return the reason of a code."""
        _plugin, reason = self.cycle.profile.reasons[code - 1]  # codes start at 1
        return reason

    # What keeps the Pod from one Node.

    def codes_at(self, row: int) -> list[int]:
        """Return the codes of all rejections of a Node."""
        return [code for code in self.verdicts[:, row].tolist() if code != FEASIBLE]

    def reasons_at(self, row: int) -> list[str]:
        """Return the reasons of all rejections of a Node."""
        return [self.reason(code) for code in self.codes_at(row)]

    def lacks(self, row: int) -> list[Lack]:
        """Return what a Node has too little of."""
        lacks: list[Lack] = []
        for code in self.codes_at(row):
            lacks += self.cycle.lacks(row, code)
        return lacks

    def taints(self, row: int) -> tuple[Taint, ...]:
        """Return the taints that keep the Pod from a Node."""
        set_index = int(taint_sets(self.view).codes[row])
        return self._untolerated_by_set[set_index]

    # Sets of Nodes, by the reasons of the filters.

    def selector_of_runtime_class(self) -> JSON | None:
        """Return the labels that the Pod's RuntimeClass selects, or None if Berth sees no such class."""
        runtime_class = self.view.index(Policies).of(RuntimeClass).get(self.needs.runtime_class)
        return None if runtime_class is None else at(runtime_class, "scheduling", "nodeSelector")

    def rejected_for(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for one of the reasons."""
        return self._union([nodes for code, nodes in self.nodes_by_code.items() if self.reason(code) in reasons])

    def rejected_for_other_than(self, reasons: Collection[str]) -> Mask:
        """Return the Nodes that are rejected for a reason outside `reasons`, or that are of another platform."""
        others = [nodes for code, nodes in self.nodes_by_code.items() if self.reason(code) not in reasons]
        return self._union([*others, self.other_platform])

    def _union(self, masks: list[Mask]) -> Mask:
        """Return the Nodes that are in any of the masks. Without masks, that is the shared `no_nodes` itself."""
        union = self.no_nodes
        for mask in masks:
            union = union | mask
        return union

    # Sets of Nodes, by platform.

    @cached_property
    def selected_keys(self) -> set[str]:
        """The label keys in the Pod's node selector and required node affinity."""
        keys = {key for key, _value in self.needs.selector}
        for term in self.needs.nodes or ():
            keys.update(requirement.key for requirement in term.requirements)
        return keys

    @cached_property
    def other_platform(self) -> Mask:
        """The Windows and Arm Nodes that the Pod does not ask for. Its images are unlikely to run on them.

        A scheduler would bind the Pod to such a Node unless a taint prevents it, but advice must not lead there.
        """
        masks = []
        systems = self.view.domains(OS)
        if OS not in self.selected_keys and "windows" in systems.values:
            windows_code = systems.values["windows"]
            masks.append(systems.codes == windows_code)
        if ARCHITECTURE not in self.selected_keys:  # GKE taints its Arm Nodes with this key
            masks.append(self.tainted_by(lambda taint: taint.key == ARCHITECTURE))
        foreign_nodes = self._union(masks)

        # A Pod that selects only such Nodes has asked for them by another label, such as that of their node pool.
        return self.no_nodes if self._selects_only(foreign_nodes) else foreign_nodes

    def _selects_only(self, nodes: Mask) -> bool:
        """Whether the Pod's node selector or affinity selects some Nodes, and all of them are in `nodes`."""
        if not self.needs.selector and not self.needs.nodes:
            return False
        selected = ~self.rejected_for(SELECTION)
        return bool(selected.any() and nodes[selected].all())

    # Sets of Nodes, by taint.

    def tainted(self, *roles: TaintRole) -> Mask:
        """Return the Nodes that reject the Pod for a taint with one of these roles."""
        return self.tainted_by(lambda taint: taint.role in roles)

    def tainted_by(self, matches: Callable[[Taint], bool]) -> Mask:
        """Return the Nodes that reject the Pod for a matching taint."""
        set_has_match = [any(map(matches, taints)) for taints in self._untolerated_by_set]
        if not any(set_has_match):
            return self.no_nodes
        set_index_of_node = taint_sets(self.view).codes
        node_has_match: Mask = np.array(set_has_match, np.bool_)[set_index_of_node]
        return node_has_match & self.rejected_for([TAINT])

    def cordoned(self) -> Mask:
        """Return the Nodes that reject the Pod because of spec.unschedulable, or of a taint with that meaning."""
        return self.rejected_for([CORDON]) | self.tainted(TaintRole.CORDON)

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

    def nodes_by_defect(self) -> list[Mask]:
        """Return one mask for each untolerated taint that says that a Node does not work: the Nodes with that taint."""
        defects: set[Taint] = set()
        for taints in self._untolerated_by_set:
            defects.update(taint for taint in taints if taint.is_defect)
        return [self._with_taint(defect) for defect in defects]

    def _with_taint(self, wanted: Taint) -> Mask:
        return self.tainted_by(lambda taint: taint == wanted)

    @cached_property
    def _untolerated_by_set(self) -> list[tuple[Taint, ...]]:
        """The taints that keep the Pod away, for each entry of `taint_sets`. Nodes with equal taints share an entry."""
        return [self._untolerated_among(taints) for taints in taint_sets(self.view).sets]

    def _untolerated_among(self, taints: Iterable[Taint]) -> tuple[Taint, ...]:
        return tuple(taint for taint in taints if taint.repels and not tolerated(taint, tolerations_of(self.item)))

    # Sets of Nodes, by size.

    def too_small(self) -> Mask:
        """Return the Nodes that could not hold the Pod even if they were empty."""
        return self._union([self.smaller_than(name, amount) for name, amount in self.checked_requests])

    def without_resource(self, resource: str) -> Mask:
        """Return the Nodes that lack capacity, and have none of a resource even when they are empty."""
        return self.smaller_than(resource, 1)

    def smaller_than(self, resource: str, amount: int) -> Mask:
        """Return the Nodes that lack capacity, and have less than `amount` of a resource even when they are empty."""
        columns = self.view.columns
        lacks_capacity = self.rejected_for(CAPACITY)
        index = columns.resources.get(resource)
        if index is None:  # no Node has the resource
            return lacks_capacity
        is_smaller: Mask = columns.capacity[index] < amount
        return lacks_capacity & is_smaller

    @cached_property
    def checked_requests(self) -> list[tuple[str, int]]:
        """The Pod's requests that the profile checks, as (resource, amount).

        An extended resource is left out if devices from ResourceSlices provide it in place of the Node.
        """
        checked = self.cycle.profile.checked_requests(self.item)
        if not self.needs.extended:
            return list(checked)
        return [(name, amount) for name, amount in checked if not self._is_provided_by_devices(name)]

    def _is_provided_by_devices(self, resource: str) -> bool:
        """Whether a Node has none of the resource, and yet the filter does not report it missing."""
        rows_without_resource = np.flatnonzero(self.without_resource(resource))
        if not len(rows_without_resource):
            return False
        example_row = int(rows_without_resource[0])
        return all(lack.resource != resource for lack in self.lacks(example_row))


def _group_nodes_by_code(verdicts: Codes) -> dict[int, Mask]:
    nodes_by_code = {}
    for codes_of_filter in verdicts:
        if not codes_of_filter.any():
            continue  # the filter accepts every Node
        occurrences_of_code = np.bincount(codes_of_filter)
        for code in np.flatnonzero(occurrences_of_code).tolist():
            if code != FEASIBLE:
                nodes_by_code[code] = codes_of_filter == code
    return nodes_by_code
