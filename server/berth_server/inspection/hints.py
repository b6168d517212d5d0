"""Suggests, without simulating them, changes that would let one more item fit.

Simulate gives these hints for the first copy that does not fit.
They are worded to follow "It would fit with", as in "2 more cpu free on n1". They never name other items, which may
belong to another tenant.

`verdicts` is a table with a code for each filter and candidate. Code 0 is no rejection, and code n stands for
`profile.reasons[n - 1]`.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from berth.amounts import needed, of_item
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, Codes
from berth_server.framework.kind import Kind
from berth_server.objects.candidate import Lack
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.view import Rows

MAX_HINTS: Final = 3


def hints(state: ClusterState, kind: Kind, cycle: Cycle) -> list[str]:
    """Return up to `MAX_HINTS` distinct hints for an item that fits nowhere, for the most frequent reason first."""
    is_pool_empty = len(cycle.view.columns) == 0
    if is_pool_empty:
        return [kind.messages.describe(cycle.item.pool)]

    found = []
    kept_candidate = candidate_kept_for_nominees(state, cycle)
    if kept_candidate and step_with_slot_on(cycle, kept_candidate):
        found.append(f"the slot on {kept_candidate} that a job keeps between two steps")
    elif kept_candidate:
        found.append(f"the capacity on {kept_candidate} that is held for nominated {kind.messages.items}")
    found += _RejectionHints(state, kind, cycle).find()
    return found[:MAX_HINTS]


def candidate_kept_for_nominees(state: ClusterState, cycle: Cycle) -> str | None:
    """Return the name of a candidate from which only nominations keep the item, if there is one."""
    if not cycle.view.nominees:
        return None
    nominee_uids = {nominee.uid for _, nominee in cycle.view.nominees}
    view_without_them = state.view(cycle.item, nominee_uids)
    codes = Cycle(cycle.profile, cycle.item, view_without_them).filter()
    feasible_rows = np.flatnonzero(codes == FEASIBLE)
    if len(feasible_rows) == 0:
        return None
    first_row = int(feasible_rows[0])
    return view_without_them.columns.names[first_row]


def step_with_slot_on(cycle: Cycle, candidate: str) -> Item | None:
    """Return a step whose job keeps a slot from the item on the candidate with this name."""
    return next((nominee for _row, nominee in cycle.view.nominees if nominee.job_slot == candidate), None)


class _RejectionHints:
    """Turns the filters' rejections of one item into hints."""

    def __init__(self, state: ClusterState, kind: Kind, cycle: Cycle) -> None:
        self._state = state
        self._kind = kind
        self._cycle = cycle

    def find(self) -> list[str]:
        """Return hints for the candidates that are easiest to open to the item."""
        verdicts = self._cycle.codes_by_filter()
        rejection_counts = np.count_nonzero(verdicts, axis=0)
        if not rejection_counts.all():
            return []  # a rehearsal leaves some Pods Pending although they fit, such as the members of a gang

        # Every Runtime Pod of its pool is meant for a Run, so each that a single filter rejects is worth a hint.
        rows_with_one_rejection = np.flatnonzero(rejection_counts == 1)
        is_pod = self._kind.advice.describes_causes  # only the kind for Pods does
        if not is_pod and len(rows_with_one_rejection) > 0:
            return self._hints_by_frequency(verdicts, rows_with_one_rejection)

        # A Node may be meant for other Pods, so only the candidate that comes nearest to fitting is used.
        _cause, nearest_row = self._kind.advice.obstacle(self._cycle, verdicts)
        if rejection_counts[nearest_row] > 1:
            return self._combined_hint(verdicts, nearest_row)
        return self._hints_by_frequency(verdicts, np.array([nearest_row]))

    def _hints_by_frequency(self, verdicts: Codes, rows: Rows) -> list[str]:
        """Return the hints for candidates that each have a single rejection, for the most frequent one first."""
        code_of_row = verdicts[:, rows].max(axis=0)
        row_count_by_code = np.bincount(code_of_row)
        codes = np.flatnonzero(row_count_by_code).tolist()
        codes.sort(key=lambda code: (-row_count_by_code[code], code))

        phrases: list[str] = []
        for code in codes:
            phrases += self._hints_for_code(rows[code_of_row == code], code)
        return _without_duplicates(phrases)

    def _combined_hint(self, verdicts: Codes, row: int) -> list[str]:
        """Return one hint with a change for each filter that rejects a candidate, or none if a change is unknown."""
        phrases = []
        for code in verdicts[:, row].tolist():
            if code == FEASIBLE:
                continue
            hints_for_code = self._hints_for_code(np.array([row]), code)
            if not hints_for_code:
                return []
            phrases.append(hints_for_code[0])
        return [" and ".join(_without_duplicates(phrases))]

    def _hints_for_code(self, rows: Rows, code: int) -> list[str]:
        """Return the hints for `rows`, which share the rejection `code`."""
        useful_rows = self._drop_unavailable_and_full(rows)
        if len(useful_rows) == 0:
            return []
        nearest = self._cycle.nearest(useful_rows, code)
        if nearest is not None and nearest.lacks:
            return self._hints_for_lacks(nearest.row, nearest.lacks)

        _plugin, reason = self._cycle.profile.reasons[code - 1]
        phrase = self._kind.messages.remedies.get(reason)
        return [phrase] if phrase else []

    def _drop_unavailable_and_full(self, rows: Rows) -> Rows:
        """Drop the rows that are unavailable and also lack capacity, because making them available would not help.

        The filters report such a row only as unavailable, so capacity is checked here.
        """
        view = self._cycle.view
        lacks_capacity = np.zeros(len(rows), np.bool_)
        for resource, amount in self._cycle.item.requests:
            index = view.columns.resources.get(resource)
            if index is None:  # no candidate has this resource
                lacks_capacity[:] = True
            else:
                free = view.columns.capacity[index, rows] - view.used[index, rows]
                lacks_capacity |= free < amount

        is_unavailable = view.columns.availability[rows] != 0  # any other code says why a candidate accepts no items
        is_useless = lacks_capacity & is_unavailable
        useful_rows: Rows = rows[~is_useless]
        return useful_rows

    def _hints_for_lacks(self, row: int, lacks: Sequence[Lack]) -> list[str]:
        """Return hints for a candidate that lacks resources: to free them there, and to add another candidate."""
        columns = self._cycle.view.columns
        capacity = self._state.candidates[columns.uids[row]].capacity or {}
        # For example, "a Node" becomes "another Node".
        another = self._kind.messages.describe(self._cycle.item.pool).replace("a ", "another ", 1)

        phrases = []
        is_large_enough = all(lack.needs <= capacity.get(lack.resource, 0) for lack in lacks)
        if is_large_enough:
            phrases.append(self._hint_to_free(row, lacks))
            another_without_pool, _, _pool = another.partition(" of ")  # the candidate's name implies the pool
            new_candidate = f"{another_without_pool} like {columns.names[row]}"
        else:
            needs = [f"{lack.resource}={of_item(self._kind.name, lack.resource, lack.needs)}" for lack in lacks]
            new_candidate = f"{another} with {', '.join(needs)}"

        # A new candidate is empty, so it may not satisfy rules that depend on other items, such as an affinity.
        has_no_such_rule = self._cycle.cycle_state.row_local
        if has_no_such_rule:
            phrases.append(new_candidate)
        return phrases

    def _hint_to_free(self, row: int, lacks: Sequence[Lack]) -> str:
        """Return a hint such as "2 more cpu free on n1"."""
        columns = self._cycle.view.columns
        amounts = []
        for lack in lacks:
            missing = needed(self._kind.name, lack.resource, lack.needs - lack.free)
            amounts.append(f"{missing} more {lack.resource}")
        hint = f"{' and '.join(amounts)} free on {columns.names[row]}"

        requests_of_each_occupant = self._state.occupancy.ledger.charges(columns.uids[row])
        if any(_frees_enough(dict(requests), lacks) for requests in requests_of_each_occupant):
            hint += f" (one {self._cycle.item.kind} there uses that much)"
        return hint


def _frees_enough(requests: dict[str, int], lacks: Sequence[Lack]) -> bool:
    """Whether the end of one item with these requests would free all the missing amounts."""
    return all(requests.get(lack.resource, 0) >= lack.needs - lack.free for lack in lacks)


def _without_duplicates(phrases: Sequence[str]) -> list[str]:
    return list(dict.fromkeys(phrases))
