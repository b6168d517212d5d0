"""Standing reservations: the holds of an item or a tree of groups that has waited long. See `state.holds`.

The state stores each as a related object, so it is part of dumps, replays and simulations. Only `ClusterState` changes
the index in this module.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item, Requests
from berth_server.objects.related import Related
from berth_server.state.events import StateEvent, hold_ended
from berth_server.state.holds import Hold
from berth_server.state.pool import Columns, Pool

STANDING: Final = "StandingReservation"
"""The `kind` of the related object."""


@dataclass(frozen=True, slots=True)
class Standing:
    """One standing reservation. `uid`, `kind`, `namespace` and `name` identify its owner: an item or a root group."""

    uid: str
    kind: str
    namespace: str
    name: str
    priority: int
    order: tuple[int, int, str]
    """The owner's position in queue order."""
    pools: tuple[PoolKey, ...]
    members: frozenset[str]
    """The UIDs of the owner's pending items."""
    kept: Mapping[str, Requests]
    """The capacity that the owner needs on each candidate, by the candidate's UID."""
    created_at: int
    """In wall microseconds, as is `expected_start`."""
    expected_start: int | None = None
    """When declared maximum run times will have freed all of `kept`, or None if they do not."""
    window: float = 0.0
    """An item whose maximum run time is at most this many seconds may use the capacity (backfill)."""
    assignments: tuple[tuple[str, str], ...] = ()
    """The UID of each member that is to be placed, with that of its candidate."""

    @property
    def title(self) -> str:
        """The owner's name for messages: `PodGroup ml/train`."""
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def related(self) -> Related:
        """The object that the state stores."""
        return Related(self.pools[0], STANDING, self.namespace, self.uid, self.uid, 0, self)


class Standings:
    """The standing reservations, of which there are only a few."""

    __slots__ = ("_by_uid", "_items", "_priority")

    def __init__(self, priority: Callable[[Item], int], items: Mapping[str, Item]) -> None:
        """`priority` returns an item's effective priority."""
        self._priority = priority
        self._items = items
        self._by_uid: dict[str, Standing] = {}

    def replace(self, uid: str, new: Standing | None, pools: Mapping[PoolKey, Pool]) -> list[StateEvent]:
        """Set or remove an owner's reservation. Return the events for the items that may now use its capacity."""
        old = self._by_uid.pop(uid, None)
        if new is not None:
            self._by_uid[uid] = new
        for key in {key for standing in (old, new) if standing is not None for key in standing.pools} & pools.keys():
            pools[key].standing_changed()
        is_same = old and new and (new.kept, new.assignments) == (old.kept, old.assignments)
        if old is None or (new and is_same and new.window <= old.window):
            return []
        return [event for key in old.pools for event in hold_ended(key)]

    def get(self, uid: str) -> Standing | None:
        """Return the reservation of the owner with this UID, or None."""
        return self._by_uid.get(uid)

    def of_member(self, uid: str) -> Standing | None:
        """Return the reservation that is kept for the item with this UID, or None."""
        return next((standing for standing in self._by_uid.values() if uid in standing.members), None)

    def against(self, item: Item) -> tuple[Standing, ...]:
        """Return the reservations whose capacity the item may not use.

        It may use its own, those of lower priority, those that it will leave in time, and, if it has one itself, those
        of later owners.
        """
        own, priority = self.of_member(item.uid), self._priority(item)
        return tuple(
            standing
            for standing in self._by_uid.values()
            if item.pool in standing.pools
            and standing.priority >= priority
            and (own is None or standing.order < own.order)
            and not (item.max_run_time and item.max_run_time <= standing.window)
        )

    def holds(self, standings: Iterable[Standing], columns: Columns, besides: Container[str]) -> list[Hold]:
        """Return the holds of these reservations on the rows of `columns`, except those of the members `besides`."""
        items, row_of = self._items, columns.row_of_uid
        return [
            (row_of[candidate], items[uid])
            for standing in standings
            for uid, candidate in standing.assignments
            if candidate in row_of and uid in items and uid not in besides
        ]

    def __iter__(self) -> Iterator[Standing]:
        """Yield the reservations in queue order. They may change during the iteration."""
        return iter(sorted(self._by_uid.values(), key=lambda standing: standing.order))

    def __len__(self) -> int:
        return len(self._by_uid)
