"""A trial: a what-if overlay that reads the live state, never changes it, and stores only its own placements.

Some decisions cover several items (Pods or Runs): a batch of dry runs, a group, a simulation. They place each item in a
trial, so that the next item sees the resource usage, labels and affinity terms of the earlier ones.

A `View` is the cluster as one item sees it, with one row for each candidate (a Node or a Runtime Pod) in the item's
pool. A trial may be kept across an await, but its views may not.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.cluster import ClusterState
from berth_server.state.occupancy import Place, Presence, presence_of
from berth_server.state.pool import Columns, Int64s
from berth_server.state.targets import Targets
from berth_server.state.view import Overlay, View

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


@dataclass(frozen=True, slots=True, eq=False)
class _Placed:
    """One placement in the trial. It compares by identity, because hypothetical items have no UID."""

    item: Item
    candidate: str
    presence: Presence


@dataclass(slots=True)
class _Use:
    """One pool's cached usage, including the trial's placements. It is valid while the pool and state are unchanged."""

    columns: Columns
    generation: int
    used: Int64s


class Trial:
    """Tentative placements on top of the state. A trial belongs to the one decision that created it."""

    __slots__ = ("_on", "_placed", "_state", "_targets", "_uids", "_use")

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._placed: list[_Placed] = []
        self._on: dict[str, list[_Placed]] = {}
        self._uids: set[str] = set()
        self._targets: dict[Place, Targets] = {}
        self._use: dict[PoolKey, _Use] = {}

    def place(self, item: Item, candidate: str) -> None:
        """Place an item on the candidate with that UID, replacing its earlier placement in this trial."""
        if item.uid in self._uids:
            self.unplace(item.uid)
        placed = _Placed(item, candidate, presence_of(item))
        self._placed.append(placed)
        self._add(placed)

    def unplace(self, uid: str) -> None:
        """Remove an item from the trial, if it is there."""
        for placed in [each for each in self._placed if each.item.uid == uid]:
            self._placed.remove(placed)
            self._remove([placed])

    def mark(self) -> int:
        """Return a checkpoint for `undo`.

        If `place` later replaces a placement from before the checkpoint, `undo` does not bring the old one back.
        """
        return len(self._placed)

    def undo(self, mark: int) -> None:
        """Remove every placement made since the checkpoint `mark`."""
        self._remove(self._placed[mark:])
        del self._placed[mark:]

    def view(self, item: Item) -> View:
        """Return the view for a decision on `item`, including the trial's placements. It is valid until the next await.

        Like a view of the state, it is live and also reflects later placements.
        """
        view = self._state.view(item, self._uids)
        if not self._targets:
            return view
        own = item.uid and item.uid in self._uids
        besides = {each.candidate: each.presence.target for each in self._placed if own and each.item.uid == item.uid}
        used = self._without(view, item.uid) if own or not view.shared else self._with_all(view)
        place = (item.kind, item.namespace)
        return view.with_overlay(Overlay(used, self._targets.get(place), besides, self._targets))

    def _with_all(self, view: View) -> Int64s:
        """Return each row's usage including all placements. The array is cached and updated in place."""
        columns = view.columns
        known = self._use.get(columns.key)
        if known is None or known.columns is not columns or known.generation != self._state.generation:
            known = self._use[columns.key] = _Use(columns, self._state.generation, view.used.copy())
            for candidate in self._on:
                self._show(known, candidate)
        shown = known.used.view()
        shown.flags.writeable = False
        return shown

    def _without(self, view: View, uid: str) -> Int64s:
        """Return each row's usage including all placements, but leaving out the item `uid`."""
        used = view.used.copy()
        for candidate, placed in self._on.items():
            row = view.columns.row_of_uid.get(candidate)
            if row is not None:
                _pile(used, row, view.columns, (each for each in placed if not uid or each.item.uid != uid))
        used.flags.writeable = False
        return used

    def _show(self, use: _Use, candidate: str) -> None:
        row = use.columns.row_of_uid.get(candidate)
        if row is not None:
            use.used[:, row] = use.columns.used[:, row]
            _pile(use.used, row, use.columns, self._on.get(candidate, ()))

    def _add(self, placed: _Placed) -> None:
        if placed.item.uid:
            self._uids.add(placed.item.uid)
        self._on.setdefault(placed.candidate, []).append(placed)
        for use in self._use.values():
            row = use.columns.row_of_uid.get(placed.candidate)
            if row is not None:
                _pile(use.used, row, use.columns, (placed,))
        targets = self._targets.setdefault(placed.presence.place, Targets())
        targets.add(placed.presence.target, placed.candidate)

    def _remove(self, gone: list[_Placed]) -> None:
        for placed in gone:
            self._uids.discard(placed.item.uid)
            here = self._on[placed.candidate]
            here.remove(placed)
            if not here:
                del self._on[placed.candidate]
            place = placed.presence.place
            self._targets[place].remove(placed.presence.target, placed.candidate)
            if not self._targets[place]:
                del self._targets[place]
        for candidate in {placed.candidate for placed in gone}:
            for use in self._use.values():
                self._show(use, candidate)

    def __len__(self) -> int:
        return len(self._placed)


def _pile(used: Int64s, row: int, columns: Columns, placed: Iterable[_Placed]) -> None:
    """Add the requests of placed items to a row, clamped at 2^62."""
    for each in placed:
        for resource, amount in each.presence.requests:
            index = columns.resources.get(resource)
            if index is not None:
                used[index, row] = min(int(used[index, row]) + amount, MAX_UNITS)
