"""The resource usage that a `Trial` sees: the usage in the ledger, plus the trial's own changes.

A gang's trial places its members one by one, and each needs the usage of the whole pool. Copying the pool's array for
each member would be too slow. So the array is copied once, and from then on only the rows that change are rewritten.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from berth_server.objects.frozen import Mutable
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.cluster import ClusterState
from berth_server.state.occupancy import Presence
from berth_server.state.pool import Columns, Int64s, Pool

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


class _PoolUsage(Mutable):
    """One pool's cached usage, including the trial's changes."""

    columns: Columns
    """The layout of the pool that `used` was computed for."""
    used: Int64s
    stale: set[str]
    """The UIDs of the candidates whose rows in `used` must be written again."""
    position: int
    """The position in the pool's log of changes that `used` includes."""


class TrialUsage:
    """The trial's changes of usage. A cached row that is not marked as stale includes all of these changes."""

    __slots__ = ("_by_pool", "_differences", "_state")

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._differences: dict[str, dict[str, int]] = {}
        """Candidate UID -> resource -> the exact difference from the ledger."""
        self._by_pool: dict[PoolKey, _PoolUsage] = {}

    def charge(self, candidate: str, presence: Presence, sign: int) -> None:
        """Add (`sign` 1) or subtract (`sign` -1) an item's requests on the candidate with that UID."""
        difference = self._differences.setdefault(candidate, {})
        _add_requests(difference, presence, sign)
        if not any(difference.values()):
            del self._differences[candidate]
        for usage in self._by_pool.values():
            usage.stale.add(candidate)

    def of_pool(self, pool: Pool) -> Int64s:
        """Return each row's usage with all changes. The array is cached and updated in place."""
        usage = self._by_pool.get(pool.key)
        if usage is None or not _mark_changed_rows(usage, pool):
            columns = pool.columns()
            usage = _PoolUsage(columns, columns.used.copy(), stale=set(self._differences), position=pool.position())
            self._by_pool[pool.key] = usage

        while usage.stale:
            candidate = usage.stale.pop()
            self._write_row(usage.used, usage.columns, candidate, self._differences.get(candidate, {}))
        return usage.used

    def copy_without(self, used: Int64s, columns: Columns, left_out: Iterable[tuple[str, Presence]]) -> Int64s:
        """Return a copy of a result of `of_pool`, without the requests of these (candidate UID, presence) pairs."""
        differences: dict[str, dict[str, int]] = {}
        for candidate, presence in left_out:
            if candidate not in differences:
                differences[candidate] = dict(self._differences.get(candidate, {}))
            _add_requests(differences[candidate], presence, sign=-1)

        reduced = used.copy()
        for candidate, difference in differences.items():
            self._write_row(reduced, columns, candidate, difference)
        return reduced

    def _write_row(self, used: Int64s, columns: Columns, candidate: str, difference: Mapping[str, int]) -> None:
        """Set a candidate's row to its usage in the ledger plus `difference`."""
        row = columns.row_of_uid.get(candidate)
        if row is None:
            return  # the candidate is not in this pool
        in_ledger = self._state.occupancy.ledger.use(candidate)
        # The arrays hold at most MAX_UNITS (2^62).
        used[:, row] = [min(in_ledger.get(name, 0) + difference.get(name, 0), MAX_UNITS) for name in columns.resources]


def _mark_changed_rows(usage: _PoolUsage, pool: Pool) -> bool:
    """Mark the rows that have changed in the live pool as stale. Return False if any row may have changed."""
    columns = pool.columns()
    if usage.columns is not columns:
        return False  # the pool has a new layout
    changed_rows = pool.changed_since(usage.position)
    if changed_rows is None:
        return False  # the pool's log has lost changes
    if changed_rows:
        usage.stale.update(columns.uids[row] for row in changed_rows)
        usage.position = pool.position()
    return True


def _add_requests(amounts: dict[str, int], presence: Presence, sign: int) -> None:
    for resource, amount in presence.requests:
        amounts[resource] = amounts.get(resource, 0) + sign * amount
