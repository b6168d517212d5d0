"""What if: a state that can be written to, and costs what it changes. The real one is read live and never touched.

A trial holds nothing but what was placed in it, so it may outlive an await; the views that it gives may not. Whoever
decides on several items at once (a batch of dry runs, a group, a simulation) places each where it would go, and the
next one sees it there: its use, its labels, and the terms by which it bears on others.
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
    """One item in the trial. Items without a UID are never the same one."""

    item: Item
    candidate: str
    presence: Presence


@dataclass(slots=True)
class _Use:
    """What is taken of every row of one pool, with what is placed here: true at that layout and that generation."""

    columns: Columns
    generation: int
    used: Int64s


class Trial:
    """Written by whoever made it, within one decision."""

    __slots__ = ("_on", "_placed", "_state", "_targets", "_uids", "_use")

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._placed: list[_Placed] = []
        self._on: dict[str, list[_Placed]] = {}
        self._uids: set[str] = set()
        self._targets: dict[Place, Targets] = {}
        self._use: dict[PoolKey, _Use] = {}

    def place(self, item: Item, candidate: str) -> None:
        """Let the item be on the candidate of that UID, and nowhere else in this trial."""
        if item.uid in self._uids:
            self.unplace(item.uid)
        placed = _Placed(item, candidate, presence_of(item))
        self._placed.append(placed)
        self._add(placed)

    def unplace(self, uid: str) -> None:
        """Take the item out of the trial; of one that is not in it, nothing."""
        for placed in [each for each in self._placed if each.item.uid == uid]:
            self._placed.remove(placed)
            self._remove([placed])

    def mark(self) -> int:
        """Return where the trial is now, to come back to by `undo`. An item that is placed again loses its place."""
        return len(self._placed)

    def undo(self, mark: int) -> None:
        """Take out all that was placed since."""
        self._remove(self._placed[mark:])
        del self._placed[mark:]

    def view(self, item: Item) -> View:
        """Return what a decision on `item` looks at, as if all that was placed here were so. It ends with the await.

        Like the state's own, it shows what is placed afterwards as well.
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
        """Return the use of every row with all that is placed here. Kept, and written in place, while it holds."""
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
        """Return the use of every row with all that is placed here but the item of that UID."""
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
    """Add what items take of a row, up to 2^62."""
    for each in placed:
        for resource, amount in each.presence.requests:
            index = columns.resources.get(resource)
            if index is not None:
                used[index, row] = min(int(used[index, row]) + amount, MAX_UNITS)
