"""Indexes the nominees, and adds up the capacity that other items must leave free for them.

A nominee is a waiting item for which one candidate is kept: by a nomination, for a retry, or by a `nominatedNodeName`
that another process has written. The index goes by the candidate's name, so the candidate need not be known.

A nominee counts against items of equal and lower priority. The sums for the priority that was last asked for are
cached, because the queue hands out the items of one priority after each other.
"""

from collections.abc import Collection, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.state.groups import Groups
from berth_server.state.kept_amounts import add_to_row, sum_requests
from berth_server.state.kept_places import KeptRow
from berth_server.state.occupancy import Named
from berth_server.state.pool import Columns, Int64s

Nominees = tuple[Sequence[KeptRow], Int64s | None]
"""The nominees with their rows, and the sum of their requests on each row. The sum is None without nominees."""
_NO_NOMINEES: Final[Nominees] = (), None


class _NomineeSums(Mutable):
    """The nominees whose priority is `priority` or higher, on one layout of a pool."""

    columns: Columns
    priority: int
    groups_version: int
    """`Groups.version` when this was computed. A member has its group's priority, so any change of a group voids it."""
    by_uid: dict[str, KeptRow]
    kept: Int64s
    """The sum of the nominees' requests. The array is replaced and never changed, because views share it."""

    def is_valid_for(self, columns: Columns, priority: int, groups_version: int) -> bool:
        return self.columns is columns and self.priority == priority and self.groups_version == groups_version


class NomineeIndex:
    """Has each nominee under exactly one candidate, and keeps the cached sums in line with that."""

    __slots__ = ("_by_candidate", "_cached_sums", "_groups", "candidate_of")

    def __init__(self, groups: Groups) -> None:
        self._groups = groups
        self.candidate_of: dict[str, Named] = {}
        """The UID of a nominee -> the name of its candidate. Other classes only read it."""
        self._by_candidate: dict[Named, dict[str, Item]] = {}
        """The name of a candidate -> the UID of each of its nominees -> that item."""
        self._cached_sums: _NomineeSums | None = None

    def get(self, uid: str) -> Item | None:
        """Return the nominee with this UID as it was added, or None."""
        candidate = self.candidate_of.get(uid)
        return None if candidate is None else self._by_candidate[candidate][uid]

    def on_candidate(self, candidate: Named) -> list[Item]:
        """Return the nominees of one candidate."""
        return list(self._by_candidate.get(candidate, {}).values())

    def add(self, item: Item, candidate: Named) -> None:
        """Add an item that is not in the index."""
        self._by_candidate.setdefault(candidate, {})[item.uid] = item
        self.candidate_of[item.uid] = candidate
        self._update_cached_sums(item.uid, candidate)

    def remove(self, uid: str) -> Named | None:
        """Remove an item. Return the candidate that was kept for it, or None if the item was no nominee."""
        candidate = self.candidate_of.pop(uid, None)
        if candidate is None:
            return None
        del self._by_candidate[candidate][uid]
        if not self._by_candidate[candidate]:
            del self._by_candidate[candidate]
        self._update_cached_sums(uid, candidate)
        return candidate

    def against(self, columns: Columns, item: Item, besides: AbstractSet[str]) -> Nominees:
        """Return the nominees that count against an item, apart from the item itself and the UIDs in `besides`."""
        if not self.candidate_of:
            return _NO_NOMINEES
        sums = self._sums_for(columns, self._groups.priority_of(item))

        ignored_uids = sums.by_uid.keys() & besides
        if item.uid in sums.by_uid:
            ignored_uids.add(item.uid)
        if len(ignored_uids) == len(sums.by_uid):
            return _NO_NOMINEES
        if ignored_uids:
            return self._nominees_without(sums, ignored_uids)
        return list(sums.by_uid.values()), sums.kept

    def _sums_for(self, columns: Columns, priority: int) -> _NomineeSums:
        """Return the nominees of at least this priority with their sums, from the cache if possible."""
        groups_version = self._groups.version
        if self._cached_sums is None or not self._cached_sums.is_valid_for(columns, priority, groups_version):
            by_uid = self._find_nominees(columns, priority)
            kept = sum_requests(columns, by_uid.values())
            self._cached_sums = _NomineeSums(columns, priority, groups_version, by_uid, kept)
        return self._cached_sums

    def _find_nominees(self, columns: Columns, priority: int) -> dict[str, KeptRow]:
        """Return the nominees in this pool that have at least this priority, by UID."""
        by_uid: dict[str, KeptRow] = {}
        for candidate, nominees in self._by_candidate.items():
            row = _row_of(columns, candidate)
            if row is None:
                continue
            for uid, nominee in nominees.items():
                if self._groups.priority_of(nominee) >= priority:
                    by_uid[uid] = (row, nominee)
        return by_uid

    def _nominees_without(self, sums: _NomineeSums, ignored_uids: AbstractSet[str]) -> Nominees:
        """Return what `sums` would be without some of its nominees. `sums` stays unchanged."""
        remaining = sums.by_uid.copy()
        for uid in ignored_uids:
            del remaining[uid]
        affected_candidates = {self.candidate_of[uid] for uid in ignored_uids}
        kept = self._recount_candidates(sums, affected_candidates, counted=remaining)
        return list(remaining.values()), kept

    def _update_cached_sums(self, uid: str, candidate: Named) -> None:
        """Update the cache after an item has become a nominee of the candidate, or has ceased to be one."""
        sums = self._cached_sums
        if sums is None:
            return
        row = _row_of(sums.columns, candidate)
        if row is None:
            return

        sums.by_uid.pop(uid, None)
        nominee = self.get(uid)
        if nominee is not None and self._groups.priority_of(nominee) >= sums.priority:
            sums.by_uid[uid] = (row, nominee)
        sums.kept = self._recount_candidates(sums, [candidate], counted=sums.by_uid)

    def _recount_candidates(
        self, sums: _NomineeSums, candidates: Collection[Named], counted: Mapping[str, KeptRow]
    ) -> Int64s:
        """Return a read-only copy of `sums.kept`, in which these candidates have only the nominees in `counted`."""
        kept = sums.kept.copy()
        for candidate in candidates:
            kept[:, _row_of(sums.columns, candidate)] = 0
            for uid in self._by_candidate.get(candidate, ()):
                if uid in counted:
                    row, nominee = counted[uid]
                    add_to_row(kept, sums.columns, row, nominee.requests)
        kept.flags.writeable = False
        return kept


def _row_of(columns: Columns, candidate: Named) -> int | None:
    """Return the row of the named candidate, or None if it is not in this pool."""
    kind, namespace, name = candidate
    if kind != columns.key.kind or namespace != columns.key.namespace:
        return None
    return columns.row_of_name.get(name)
