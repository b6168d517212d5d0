"""Reservations: room that is taken for an item and not yet seen as assigned. A pure state machine.

    HELD ──bind──▶ BINDING ──success──▶ BOUND ──seen──▶ handed over
      │               │ │                  │
      │               │ └─unknown─▶ UNCONFIRMED ─seen─▶ handed over
      ▼               ▼                  ▼ ▼
    dropped        dropped             dropped

HELD means that no write is out, by anybody, and only HELD ends by time. From BINDING on a reservation ends when its
outcome is known, never by a clock: a watch that lags would free it too early. Nothing is persisted. `placement` alone
calls this, within one step; every end is told to the listener.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from math import inf

from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.objects.heap import LazyHeap
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState


class State(Enum):
    """Where a reservation stands."""

    HELD = "HELD"
    BINDING = "BINDING"
    UNCONFIRMED = "UNCONFIRMED"
    BOUND = "BOUND"


class End(Enum):
    """How a reservation ended."""

    HANDED_OVER = "handed_over"
    """The item is seen assigned where it was reserved: the assignment counts in its place."""
    RELEASED = "released"
    EXPIRED = "expired"
    LEASE_ENDED = "lease_ended"
    ITEM_GONE = "item_gone"
    ITEM_CHANGED = "item_changed"
    """Another attempt, terminal, assigned elsewhere, cancelled or terminating."""
    CANDIDATE_GONE = "candidate_gone"
    REJECTED = "rejected"
    """The second look found that it no longer fits."""
    REFUSED = "refused"
    """The API server refused the write: nothing was written."""
    INVALIDATED = "invalidated"
    """The write of unknown outcome can never land any more."""


@dataclass(slots=True, eq=False)
class Reservation:
    """Capacity held for one item on one candidate. Only `Reservations` changes its state."""

    id: str
    item: Item
    """As it was when it was reserved."""
    candidate: Candidate
    owner: str
    attempt_id: str
    held_until: float
    """Monotonic seconds."""
    created_at: int
    """Wall microseconds."""
    profile: str = ""
    checked_generation: int = 0
    """The generation of the state, with this reservation in it, at which every filter accepted it."""
    state: State = State.HELD
    version: int = 0
    """BINDING and UNCONFIRMED: the version that the write carries. BOUND: the version that it made."""
    newest: Item | None = None
    """The newest observation of the item since the write was sent."""
    group: str = ""
    """The UID of the root of the tree that it was reserved with; empty: it was reserved alone."""
    decision_id: str = ""
    waived: tuple[int, ...] = ()
    """Rejection codes that later members of that tree cause."""


@dataclass(frozen=True, slots=True)
class MemberAssignment:
    """Room for one of several items that were decided together. `attempt_id`: of that item's own part."""

    item: Item
    candidate: Candidate
    attempt_id: str = ""


@dataclass(frozen=True, slots=True)
class Terms:
    """What the reservations of one tree have in common. `group`: its root. The rest as in `Reservations.hold`."""

    group: str
    owner: str
    held_until: float
    wall: int
    profile: str = ""


Ended = Callable[[Reservation, End], None]


class Reservations:
    """All reservations: at most one an item."""

    def __init__(
        self,
        state: ClusterState,
        ended: Ended,
        schedule_wakeup: ScheduleWakeup = ignored,
        flush_events: Callable[[], None] = lambda: None,
    ) -> None:
        """`ended` is called after a reservation left the ledger, and `flush_events` after each change of the state."""
        self._flush_events = flush_events
        self._state = state
        self._ended = ended
        self._schedule_wakeup = schedule_wakeup
        self._holds: LazyHeap[str, float] = LazyHeap()
        """HELD alone, by when they end."""
        self._by_id: dict[str, Reservation] = {}
        self._by_item: dict[str, Reservation] = {}
        self._by_group: dict[str, dict[str, Reservation]] = {}
        """Root of a tree -> its members' reservations by id, for as long as they can only end together."""

    # --- reads ----------------------------------------------------------------------------------------------------

    def get(self, reservation_id: str) -> Reservation | None:
        """Return the reservation of that id."""
        return self._by_id.get(reservation_id)

    def of_item(self, uid: str) -> Reservation | None:
        """Return the reservation of that item."""
        return self._by_item.get(uid)

    def of_group(self, root: str) -> list[Reservation]:
        """Return the hold of the tree with that root, in the order of the decision; empty from its `commit` on."""
        return list(self._by_group.get(root, {}).values())

    def __iter__(self) -> Iterator[Reservation]:
        """Oldest first."""
        return iter(self._by_id.values())

    def __len__(self) -> int:
        return len(self._by_id)

    def next_due(self) -> float:
        """Monotonic time at which the next HELD ends; infinity: there is none."""
        head = self._holds.head()
        return inf if head is None else head[0]

    # --- decisions ------------------------------------------------------------------------------------------------

    def hold(
        self,
        item: Item,
        candidate: Candidate,
        *,
        owner: str,
        attempt_id: str,
        held_until: float,
        wall: int,
        profile: str = "",
    ) -> Reservation:
        """Reserve capacity for an item that has no reservation. `profile` accepted it, and will check its bind."""
        assert item.uid not in self._by_item, f"{item.uid} is reserved already"
        held = self._hold(
            Reservation(secrets.token_hex(16), item, candidate, owner, attempt_id, held_until, wall, profile)
        )
        self._flush_events()
        return held

    def hold_some(self, assignments: Sequence[MemberAssignment], terms: Terms) -> list[Reservation]:
        """Take room for some members of a tree. It can't be bound before `hold_all` completes it.

        None of them may have any. The filters must take each of them now, with those before it in their places.
        """
        taken = [assignment for assignment in assignments if assignment.item.uid in self._by_item]
        assert not taken, f"{taken[0].item.uid} is reserved already"
        common = terms.held_until, terms.wall, terms.profile
        held = [
            self._hold(
                Reservation(
                    secrets.token_hex(16),
                    assignment.item,
                    assignment.candidate,
                    terms.owner,
                    assignment.attempt_id,
                    *common,
                )
            )
            for assignment in assignments
        ]
        for reservation in held:
            reservation.group = terms.group
        self._flush_events()
        return held

    def _hold(self, reservation: Reservation) -> Reservation:
        item, candidate = reservation.item, reservation.candidate
        self._by_id[reservation.id] = self._by_item[item.uid] = reservation
        self._state.hold(item, candidate.uid, candidate.name if candidate.by_name else "")
        reservation.checked_generation = self._state.generation
        self._hold_until(reservation, reservation.held_until)
        return reservation

    def hold_all(
        self, assignments: Sequence[MemberAssignment], terms: Terms, earlier: Sequence[Reservation] = ()
    ) -> list[Reservation]:
        """Take room for the members of a tree, or for the last of them after `hold_some`; return the whole hold.

        Until `commit`, whatever ends one of these reservations ends all of them.
        """
        held = [*earlier, *self.hold_some(assignments, terms)]
        # Each reservation is one generation. If there were no others, the verdicts of the filters still stand.
        if self._state.generation - held[0].checked_generation < len(held):
            for reservation in held:
                reservation.checked_generation = self._state.generation
        self._by_group.setdefault(terms.group, {}).update((each.id, each) for each in held)
        return held

    def commit(self, root: str, held_until: float) -> None:
        """The binds of a tree begin: from now on each member keeps or loses its room by itself."""
        for reservation in self._by_group.pop(root).values():
            self.renew(reservation, held_until)

    def restore(self, reservation: Reservation) -> None:
        """Add a reservation of a dump as it was. It never expires."""
        item, candidate = self._state.items[reservation.item.uid], reservation.candidate
        self._by_id[reservation.id] = self._by_item[item.uid] = reservation
        if reservation.group and reservation.state is State.HELD:
            self._by_group.setdefault(reservation.group, {})[reservation.id] = reservation
        self._state.hold(item, candidate.uid, candidate.name if candidate.by_name else "")

    def renew(self, reservation: Reservation, held_until: float) -> None:
        """Hold on for longer, never for shorter."""
        assert reservation.state is State.HELD
        self._hold_until(reservation, max(reservation.held_until, held_until))

    def adopt(self, reservation: Reservation, attempt_id: str) -> None:
        """From now on it is that attempt's: its end, and what its write comes to, are told there."""
        reservation.attempt_id = attempt_id

    def drop(self, reservation: Reservation, end: End) -> None:
        """End a reservation. From BINDING on, only the code that knows the outcome of the write may do so."""
        self.drop_all((reservation,), end)

    def drop_all(self, reservations: Iterable[Reservation], end: End) -> None:
        """End several reservations, and publish their events together."""
        for reservation in reservations:
            self._drop(reservation, end)
        self._flush_events()

    def _drop(self, reservation: Reservation, end: End) -> None:
        if self._by_id.pop(reservation.id, None) is None:
            return
        del self._by_item[reservation.item.uid]
        self._holds.discard(reservation.id)
        self._state.unhold(reservation.item.uid)
        self._ended(reservation, end)
        if reservation.id in self._by_group.get(reservation.group, ()):
            self.drop_group(reservation.group, end)

    def drop_group(self, root: str, end: End) -> None:
        """Give back the hold of the tree with that root, if it has one that is not committed."""
        self.drop_all(self._by_group.pop(root, {}).values(), end)

    def pass_time(self, now: float) -> None:
        """End what was held until now, or until before."""
        while (head := self._holds.head()) is not None and head[0] <= now:
            self.drop(self._by_id[head[1]], End.EXPIRED)

    def _hold_until(self, reservation: Reservation, until: float) -> None:
        reservation.held_until = until
        self._holds.push(reservation.id, until)
        self._schedule_wakeup(until)

    # --- the write ------------------------------------------------------------------------------------------------

    def send(self, reservation: Reservation, version: int) -> None:
        """The one write goes out, carrying `version`."""
        assert reservation.state is State.HELD
        assert reservation.id not in self._by_group.get(reservation.group, ()), "its group is not committed"
        self._holds.discard(reservation.id)
        reservation.state = State.BINDING
        reservation.version = version

    def succeeded(self, reservation: Reservation, version: int) -> None:
        """The write was seen to succeed, or the assignment was found, at `version`."""
        if reservation.id not in self._by_id:
            return
        assert reservation.state in {State.BINDING, State.UNCONFIRMED}
        reservation.state = State.BOUND
        reservation.version = version
        self._apply_newest(reservation)

    def unknown(self, reservation: Reservation, version: int) -> None:
        """The write, which carried `version`, may have landed, now or later."""
        if reservation.id not in self._by_id:
            return
        assert reservation.state is State.BINDING
        reservation.state = State.UNCONFIRMED
        reservation.version = version
        self._apply_newest(reservation)

    # --- observations ---------------------------------------------------------------------------------------------

    def item_seen(self, item: Item) -> None:
        """The item was observed; the state has it already."""
        reservation = self._by_item.get(item.uid)
        if reservation is None:
            return
        if reservation.state is State.HELD:
            if not _still_ours(reservation, item):
                self.drop(reservation, End.ITEM_CHANGED)
            return
        if reservation.newest is None or item.version >= reservation.newest.version:
            reservation.newest = item
        self._apply_newest(reservation)

    def rewound(self) -> None:
        """The store was restored: what it shows next of an item tells, whatever its version."""
        for reservation in self._by_id.values():
            reservation.newest = None
            if reservation.state is State.BOUND:
                reservation.version = 0

    def item_gone(self, uid: str) -> None:
        """The item was deleted: a write that is out names a dead version."""
        reservation = self._by_item.get(uid)
        if reservation is not None:
            self.drop(reservation, End.ITEM_GONE)

    def candidate_gone(self, uid: str) -> None:
        """The candidate left, for good or for another UID: what is only held there ends."""
        lost = [held for held in self._by_id.values() if held.candidate.uid == uid and held.state is State.HELD]
        self.drop_all(lost, End.CANDIDATE_GONE)

    def _apply_newest(self, reservation: Reservation) -> None:
        """Settle by what was seen, if that is new enough to tell. In BINDING nothing is: the answer comes first."""
        seen = reservation.newest
        if seen is None or reservation.state is State.BINDING:
            return
        # The version that was bound tells as soon as it is seen; of an unknown write only a later version does.
        telling = reservation.version if reservation.state is State.BOUND else reservation.version + 1
        if seen.version >= telling:
            there = self._state.occupancy.assigned_to(seen) == reservation.candidate.uid
            self.drop(reservation, End.HANDED_OVER if there else End.ITEM_CHANGED)


def _still_ours(reservation: Reservation, item: Item) -> bool:
    return (
        item.stage is Stage.PENDING
        and not item.terminating
        and not item.cancelled
        and item.attempt == reservation.item.attempt
        and (not reservation.group or item.group == reservation.item.group)
    )
