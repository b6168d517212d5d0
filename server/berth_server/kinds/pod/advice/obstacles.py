"""Chooses the one cause to report for a Pod that fits on no Node.

Different Nodes reject a Pod for different reasons, and most of them are of no interest. So the Nodes pass a series of
*sieves*, each of which rules out the Nodes with one reason. First come the sieves that say which Nodes the Pod is meant
for, then those that say which of them can take the Pod now. The cause is the sieve that rules out the last Nodes.

For example, a Pod requests a GPU. Of 100 Nodes, 97 have no GPU, one is cordoned and two are full. The cause is the
capacity of those two. Likewise, a control-plane taint is the cause only if the Pod selects no other Node.
"""

from collections.abc import Iterator
from functools import reduce
from operator import or_
from typing import NamedTuple

import numpy as np

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.advice import wording
from berth_server.kinds.pod.advice.rejections import (
    CAPACITY,
    CORDON,
    OF_CLAIMS,
    SELECTION,
    TAINT,
    VOLUME_REACH,
    NodeRejections,
)
from berth_server.kinds.pod.model.node_masks import term_rows
from berth_server.kinds.pod.model.node_selectors import NodeTerm
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.kinds.pod.plugins.nodes import Mask
from berth_server.objects.advice import Cause
from berth_server.state.view import Rows


class _Sieve(NamedTuple):
    reason: str
    rules_out: Mask
    resource: str = ""
    """The resource that the Nodes lack, for the reasons NO_RESOURCE and TOO_SMALL."""


def obstacle(cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
    """Return the cause, and the row of the Node that its facts describe.

    `verdicts` has the result of each filter for each Node: the code of a reason, or 0 if the filter accepts the Node.
    """
    rejections = NodeRejections(cycle, verdicts)
    no_nodes = rejections.nothing
    left = ~no_nodes
    earlier: list[wording.RuledOut] = []
    for sieve in _sieves(rejections):
        if sieve.rules_out is no_nodes:
            continue  # a shortcut: most sieves are this one shared, empty mask
        count = int(np.count_nonzero(left & sieve.rules_out))
        ruled_out = wording.RuledOut(sieve.reason, count, sieve.resource)
        if count == np.count_nonzero(left):
            row = _example(rejections, np.flatnonzero(left), sieve)
            return wording.cause(rejections, ruled_out, row, earlier), row
        if count:
            earlier.append(ruled_out)
            left &= ~sieve.rules_out
    raise AssertionError("the Pod fits on a Node")


def _sieves(rejections: NodeRejections) -> Iterator[_Sieve]:
    """Yield the sieves in order: from what never changes about a Node, to what changes all the time."""
    for reason in OF_CLAIMS:  # such as a claim that does not exist
        yield _Sieve(reason, rejections.of([reason]))
    yield _Sieve("OtherNode", _not_named(rejections))
    for reason in SELECTION:
        yield _Sieve(reason, rejections.of([reason]))
    for resource, _ in rejections.checked_requests:
        yield _Sieve(wording.NO_RESOURCE, rejections.below(resource, 1), resource)  # none of it even when empty
    yield _Sieve(wording.CONTROL_PLANE, rejections.tainted(TaintRole.CONTROL_PLANE))
    yield _Sieve(wording.OTHER_PLATFORM, rejections.other_platform)
    for reason in (*VOLUME_REACH, "NoVolumeToBind", "MissingTopologyLabel", "InvalidNode"):
        yield _Sieve(reason, rejections.of([reason]))
    for resource, amount in rejections.checked_requests:
        yield _Sieve(wording.TOO_SMALL, rejections.below(resource, amount), resource)
    yield _Sieve(TAINT, rejections.tainted(TaintRole.DEDICATED))
    yield _Sieve(wording.UNHEALTHY, rejections.unhealthy)
    yield _Sieve(CORDON, rejections.of([CORDON]) | rejections.tainted(TaintRole.CORDON))
    yield _Sieve(wording.STARTING, rejections.starting)
    yield _Sieve(wording.IN_TRANSITION, rejections.tainted(TaintRole.TRANSITION))
    # Capacity comes last. It changes all the time, and more of it helps only where every other rule holds.
    for code, mask in rejections.by_code.items():
        if rejections.reason(code) not in CAPACITY:
            yield _Sieve(rejections.reason(code), mask)
    yield _Sieve(wording.INSUFFICIENT, rejections.of(CAPACITY))


def _not_named(rejections: NodeRejections) -> Mask:
    """Return the Nodes that the Pod's node affinity excludes by name.

    The Pod of a DaemonSet names its Node in its affinity, so what any other Node lacks is of no interest.
    """
    terms = rejections.needs.nodes
    # `term.names` has the matchFields on the Node's name, as (name, True for In or False for NotIn).
    every_term_names_node = all(any(is_in for _, is_in in term.names) for term in terms or ())
    if not terms or not every_term_names_node:
        return rejections.nothing
    named = reduce(or_, (term_rows(rejections.view, NodeTerm(names=term.names)) for term in terms))
    # If no named Node exists, a later sieve gives the node affinity as the cause.
    return ~named & rejections.of(SELECTION) if named.any() else rejections.nothing


def _example(rejections: NodeRejections, rows: Rows, sieve: _Sieve) -> int:
    """Choose among `rows` the Node that the facts describe: the fewest filters reject it, and it is the nearest miss.

    If the Nodes are too small for the Pod, only the largest ones are considered.
    """
    cycle = rejections.cycle
    columns = rejections.view.columns
    if sieve.reason == wording.TOO_SMALL:
        sizes = columns.capacity[columns.resources[sieve.resource], rows]
        rows = rows[sizes == sizes.max()]
    rejecting_filters = np.count_nonzero(rejections.verdicts[:, rows], axis=0)
    # Being on the control plane weighs as much as all filters, so such a Node is an example only if no other is.
    filter_count = len(rejections.verdicts)
    penalty = rejecting_filters + filter_count * rejections.tainted(TaintRole.CONTROL_PLANE)[rows]
    # Among the Nodes with the lowest penalty, ask the filter of the cause, or that of capacity, for its nearest miss.
    rows = rows[penalty == penalty.min()]
    for code, mask in rejections.by_code.items():
        reason = rejections.reason(code)
        if (reason == sieve.reason or reason in CAPACITY) and mask[rows].any():
            # The filter for capacity compares all resources, so it can rank the rows of its other codes too.
            ranked = rejections.of(CAPACITY) if reason in CAPACITY else mask
            nearest = wording.nearest_miss(cycle, rows[ranked[rows]], code)
            if nearest is not None and nearest.row >= 0:  # -1 means that no Node is nearer than the others
                return nearest.row
    return int(rows[0])
