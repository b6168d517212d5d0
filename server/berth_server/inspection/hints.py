"""Suggests, without simulating them, changes that would let one more item fit.

Explain uses these hints for a Run, which gets no proven remedies, and Simulate for the first copy that does not fit.
They are worded to follow "It would fit with", as in "2 more cpu free on n1". They never name other items, which may
belong to another tenant.

A row is the index of a candidate in the item's pool, and a code is the number of a rejection reason.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np

from berth.amounts import needed, of_item
from berth_server.framework.contracts import Lack
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows

MOST: Final = 3


def hints(state: ClusterState, kind: Kind, cycle: Cycle) -> list[str]:
    """Return up to `MOST` distinct hints for an item that fits nowhere, for the most frequent reason first."""
    if not len(cycle.view.columns):
        return [kind.messages.describe(cycle.item.pool)]
    held = held_for_nominees(state, cycle)
    for_nominations = [f"the capacity on {held} that is held for nominated {kind.messages.items}"] if held else []
    return [*for_nominations, *_for_rejections(state, kind, cycle)][:MOST]


def held_for_nominees(state: ClusterState, cycle: Cycle) -> str:
    """Return the name of a candidate from which only nominations keep the item, or ""."""
    if not cycle.view.nominees:
        return ""
    # Filter the item again without the nominated items. A result of 0 means that a candidate is feasible.
    view = state.view(cycle.item, {other.uid for _, other in cycle.view.nominees})
    rows = np.flatnonzero(Cycle(cycle.profile, cycle.item, view).filter() == 0)
    return view.columns.names[rows[0]] if len(rows) else ""


def _for_rejections(state: ClusterState, kind: Kind, cycle: Cycle) -> list[str]:
    """Return hints for the candidates that one change would open, which are those that a single filter rejects."""
    verdicts = cycle.verdicts()  # a code for each filter and candidate; 0 is no rejection
    rejection_counts = np.count_nonzero(verdicts, axis=0)
    if not rejection_counts.all():
        return []  # a rehearsal leaves some Pods Pending although they fit, such as the members of a gang
    rows = np.flatnonzero(rejection_counts == 1)
    # Every Runtime Pod of its pool is meant for a Run. But a Node may be meant for other Pods, so for a Pod only the
    # Node that shows the cause is used.
    is_pod = kind.advice.proposes  # only the kind for Pods proposes remedies
    if is_pod or not len(rows):
        _cause, row = kind.advice.obstacle(cycle, verdicts)
        rows = np.array([row])
    if rejection_counts[rows[0]] > 1:
        # Several filters reject this candidate, so the hint must name a change for each of them.
        phrases = [next(_for_reason(state, kind, cycle, rows, int(code)), "") for code in verdicts[:, rows[0]] if code]
        return [" and ".join(dict.fromkeys(phrases))] if all(phrases) else []
    codes = verdicts[:, rows].max(axis=0)
    counts = np.bincount(codes)
    by_frequency = sorted(np.flatnonzero(counts).tolist(), key=lambda code: (-counts[code], code))
    found = (phrase for code in by_frequency for phrase in _for_reason(state, kind, cycle, rows[codes == code], code))
    return list(dict.fromkeys(found))


def _for_reason(state: ClusterState, kind: Kind, cycle: Cycle, rows: Rows, code: int) -> Iterator[str]:
    """Yield the hints for `rows`, which share the rejection `code`."""
    rows = _with_capacity(cycle, rows)
    if not len(rows):
        return
    nearest = cycle.nearest(rows, code)
    if nearest is not None and nearest.lacks:
        yield from _for_lacks(state, kind, cycle, nearest.row, nearest.lacks)
        return
    _plugin, reason = cycle.profile.reasons[code - 1]  # codes count from 1
    words = kind.messages.remedies.get(reason)
    if words:
        yield words


def _with_capacity(cycle: Cycle, rows: Rows) -> Rows:
    """Drop the rows that are unavailable and also lack capacity, because making them available would not help.

    The filters report such a row only as unavailable, so capacity is checked here.
    """
    view = cycle.view
    lacks = np.zeros(len(rows), np.bool_)
    for resource, amount in cycle.item.requests:
        index = view.columns.resources.get(resource)
        lacks |= True if index is None else view.columns.capacity[index, rows] - view.used[index, rows] < amount
    is_unavailable = view.columns.availability[rows] != 0
    kept: Rows = rows[~(lacks & is_unavailable)]
    return kept


def _for_lacks(state: ClusterState, kind: Kind, cycle: Cycle, row: int, lacks: Sequence[Lack]) -> Iterator[str]:
    """Yield hints for a candidate that lacks resources: to free them there, and to add another candidate."""
    columns = cycle.view.columns
    name = columns.names[row]
    uid = columns.uids[row]
    capacity = state.candidates[uid].capacity or {}
    # "a Node" becomes "another Node".
    another = kind.messages.describe(cycle.item.pool).replace("a ", "another ", 1)
    # Freeing resources helps only if the request is within the candidate's total capacity.
    if all(lack.needs <= capacity.get(lack.resource, 0) for lack in lacks):
        missing = [(lack.resource, lack.needs - lack.free) for lack in lacks]
        more = " and ".join(f"{needed(kind.name, resource, units)} more {resource}" for resource, units in missing)
        one_is_enough = any(_frees(dict(requests), missing) for requests in state.occupancy.ledger.charges(uid))
        yield f"{more} free on {name}" + (f" (one {cycle.item.kind} there uses that much)" if one_is_enough else "")
        another = f"{another.partition(' of ')[0]} like {name}"  # the name implies the pool
    else:
        another += f" with {_listed(kind, [(lack.resource, lack.needs) for lack in lacks])}"
    # A new candidate is empty, so it may not satisfy rules that depend on other items. `row_local` says that the item
    # has no such rule.
    if cycle.cycle_state.row_local:
        yield another


def _frees(requests: dict[str, int], missing: Sequence[tuple[str, int]]) -> bool:
    """Whether the end of one item with these requests would free all the missing amounts."""
    return all(requests.get(resource, 0) >= units for resource, units in missing)


def _listed(kind: Kind, amounts: Sequence[tuple[str, int]]) -> str:
    return ", ".join(f"{resource}={of_item(kind.name, resource, units)}" for resource, units in amounts)
