"""The state machine of reservations: capacity held for an item until the watch shows its assignment.

    HELD ──▶ (PRE_BINDING) ──▶ BINDING ──success──▶ BOUND ──seen──▶ handed over
                                  └──unknown──▶ UNCONFIRMED ──seen──▶ handed over

*The write* is the request that binds the item. HELD means that no write is in flight, and it is the only state that
expires. In PRE_BINDING the item's claims are written; those writes keep their volumes and devices themselves, so the
reservation may end at any time. From BINDING on, it ends only when the write's outcome is known, because with a lagging
watch a timeout would free the capacity too early. The diagram leaves out the other ends; `End` lists them.

A *driver's* reservation belongs to an attempt of the queue, and is bound at once. A *caller's* was made through the
API, and its owner renews it for a *term* of some seconds. It returns to HELD when its write fails for a temporary
reason.

The reservations of a tree (a root group with all its descendants) end together, until `commit` starts to bind them.

Only `placement` calls this module, and the callback `ended` reports every end.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from math import inf
from typing import Final

from berth_server.objects.assumptions import Assumptions, ReservedDevice
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.objects.frozen import Frozen
from berth_server.objects.heap import LazyHeap
from berth_server.objects.item import Item, Stage
from berth_server.objects.sensitive import OMITTED
from berth_server.state.cluster import ClusterState
from berth_server.state.reservation_ids import new_id, new_prefix

EXTENDER: Final = "extender"
"""The owner of the reservations for other schedulers' items, which the HTTP extender binds."""
UNCHECKED: Final = -1
"""The `checked_generation` of a reservation whose validity is in doubt."""


class State(Enum):
    """The state of a reservation."""

    HELD = "HELD"
    PRE_BINDING = "PRE_BINDING"
    BINDING = "BINDING"
    UNCONFIRMED = "UNCONFIRMED"
    BOUND = "BOUND"

    @property
    def is_unsent(self) -> bool:
        """Whether the assignment has not been sent, so that the reservation may end at any time."""
        return self is State.HELD or self is State.PRE_BINDING


class End(Enum):
    """How a reservation ended."""

    HANDED_OVER = "handed_over"
    """The watch showed the item assigned to the reserved candidate, so the assignment replaces the reservation."""
    RELEASED = "released"
    """The reservation was given back on purpose, for example by its owner."""
    EXPIRED = "expired"
    LEASE_ENDED = "lease_ended"
    """The lease of the driver's attempt ended."""
    ITEM_GONE = "item_gone"
    ITEM_CHANGED = "item_changed"
    """The item started another attempt, finished, was cancelled or is terminating."""
    CANDIDATE_GONE = "candidate_gone"
    REJECTED = "rejected"
    """A later check found that the item no longer fits."""
    TAKEN = "taken"
    """Another scheduler has placed the item, or has given its place to other items."""
    RESIZED = "resized"
    """A running item has grown into its place."""
    CROWDED = "crowded"
    """Other items are in the way, and neither TAKEN nor RESIZED is known to be the cause."""
    CANDIDATE_SHRUNK = "candidate_shrunk"
    DEVICE_GONE = "device_gone"
    REFUSED = "refused"
    """The API server refused the write: nothing was written."""
    PRE_BIND_FAILED = "pre_bind_failed"
    """A claim could not be written, or did not become ready in time."""
    YIELDED = "yielded"
    """A preemptor of higher priority needed the place."""
    INVALIDATED = "invalidated"
    """A write with an unknown outcome can no longer succeed."""
    TRANSFERRED = "transferred"
    """Its owner has passed the place to another item."""


@dataclass(slots=True, eq=False)
class Reservation:
    """Capacity held for one item on one candidate. Only `Reservations` changes its state."""

    id: str
    item: Item
    """The item as it was when it was reserved."""
    candidate: Candidate
    owner: str
    attempt_id: str
    """The attempt of the queue that the reservation belongs to, or empty."""
    held_until: float
    """Monotonic seconds. HELD: when it expires. PRE_BINDING: when PreBind times out."""
    created_at: int
    """Wall microseconds."""
    profile: str = ""
    checked_generation: int = 0
    """The state's generation, including this reservation, at which every filter last accepted it."""
    state: State = State.HELD
    version: int = 0
    """BINDING and UNCONFIRMED: the resourceVersion that the write is conditional on. BOUND: the resulting version."""
    newest: Item | None = None
    """The newest observation of the item since the write was sent."""
    group: str = ""
    """The UID of the root of its tree of groups, or empty if the item was reserved alone."""
    decision_id: str = ""
    waived: tuple[int, ...] = ()
    """Filter rejection codes to ignore in a recheck, because members of the tree that were placed later cause them."""
    pre_bound: Assumptions = ()
    """The chosen volumes and devices for which PreBind has been started."""
    waiting_for: str = ""
    """PRE_BINDING: what the item waits for."""
    term: float = 0.0
    """The seconds for which the caller last asked. 0 if the reservation was made for one bind, as a driver's is."""
    fingerprint: int = field(default=0, metadata=OMITTED)
    """Only for a caller's reservation: a checksum of the item when it last fitted. It reveals later changes."""
    is_inherited: bool = False
    """Whether an earlier leader made the reservation, and its owner has not renewed it since."""
    devices: tuple[ReservedDevice, ...] = field(default=(), metadata=OMITTED)
    """Only for a caller's reservation: the devices that were chosen for the item's claims."""
    evicted_priority: int | None = field(default=None, metadata=OMITTED)
    """Only for a caller's reservation: the highest priority that a preemption has evicted for this place, if any."""

    @property
    def key(self) -> str:
        """The key of the reservations that end together: the UID of their tree's root, or the ID of a single one."""
        return self.group or self.id

    @property
    def outlasts_bind(self) -> bool:
        """Whether the reservation stays after a failed write that can be tried again."""
        return self.is_callers and self.term > 0  # without a term, it was made for a single bind

    @property
    def is_callers(self) -> bool:
        """Whether a caller relies on the reservation. A driver binds at once, and has the queue to fall back on."""
        return not self.attempt_id and self.owner != EXTENDER


class MemberAssignment(Frozen):
    """One member of a group and its chosen candidate. `attempt_id` is that of the member's own attempt."""

    item: Item
    candidate: Candidate
    attempt_id: str = ""
    assumed: Assumptions = ()


class Terms(Frozen):
    """The arguments of `Reservations.hold` that all members of one tree share.

    `group` is the root's UID, and `wall` becomes `created_at`. The other fields are those of `Reservation`.
    """

    group: str
    owner: str
    held_until: float
    wall: int
    profile: str = ""
    term: float = 0.0


Ended = Callable[[Reservation, End], None]


class Reservations:
    """All reservations. Each item has at most one."""

    def __init__(
        self,
        state: ClusterState,
        ended: Ended,
        schedule_wakeup: ScheduleWakeup = ignored,
        flush_events: Callable[[], None] = lambda: None,
    ) -> None:
        """`ended` is called after a reservation's capacity is freed, and `flush_events` after each state change."""
        self.began: Callable[[Reservation], None] = lambda _: None
        """Called with each new reservation."""
        self.held_again: Callable[[Reservation], None] = lambda _: None
        """Called with a reservation that is back in HELD after a failed write. The callee must start its term again."""
        self.term_changed: Callable[[Reservation], None] = lambda _: None
        """Called with a caller's reservation whose `term` has changed."""
        self.id_prefix = new_prefix()
        """Tells the IDs of this process from those of an earlier leader."""
        self._flush_events = flush_events
        self._state = state
        self._ended = ended
        self._schedule_wakeup = schedule_wakeup
        self._expiries: LazyHeap[str, float] = LazyHeap()
        """The IDs of the HELD reservations, ordered by expiry. An entry may be earlier than `held_until`."""
        self._by_id: dict[str, Reservation] = {}
        self._by_item: dict[str, Reservation] = {}
        self._by_group: dict[str, dict[str, Reservation]] = {}
        """Root UID -> the members' reservations by ID. Until `commit` removes them here, they all end together."""

    # --- reads ----------------------------------------------------------------------------------------------------

    def get(self, reservation_id: str) -> Reservation | None:
        """Return the reservation of that id."""
        return self._by_id.get(reservation_id)

    def of_item(self, uid: str) -> Reservation | None:
        """Return the reservation of that item."""
        return self._by_item.get(uid)

    def of_group(self, root: str) -> list[Reservation]:
        """Return the reservations of a tree in decision order. The list is empty after `commit`."""
        return list(self._by_group.get(root, {}).values())

    def of_key(self, key: str) -> list[Reservation]:
        """Return the reservations that have this `key`, and end together."""
        alone = self._by_id.get(key)
        return [alone] if alone else self.of_group(key)

    def pre_binding(self) -> frozenset[str]:
        """Return the UIDs of the drivers' items that wait for their claims."""
        return frozenset(held.item.uid for held in self if held.state is State.PRE_BINDING and not held.is_callers)

    def of_callers(self) -> dict[str, Reservation]:
        """Return the callers' reservations for which `is_revocable` is true, by the UID of the item."""
        return {held.item.uid: held for held in self if held.is_callers and self.is_revocable(held)}

    def is_revocable(self, held: Reservation) -> bool:
        """Whether no bind has been sent for the item or its tree, so that ending it leaves no tree partly bound."""
        # A member is in `_by_group` until `commit` starts to bind its tree.
        return held.state.is_unsent and (not held.group or held.id in self._by_group.get(held.group, ()))

    def __iter__(self) -> Iterator[Reservation]:
        """Iterate over the reservations, oldest first."""
        return iter(self._by_id.values())

    def __len__(self) -> int:
        return len(self._by_id)

    def next_due(self) -> float:
        """Return the monotonic time at which the next HELD reservation may expire, or infinity if there is none."""
        head = self._expiries.head()
        if head is None:
            return inf
        due_at, _reservation_id = head
        return due_at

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
        assumed: Assumptions = (),
        term: float = 0.0,
    ) -> Reservation:
        """Reserve capacity for an item that has no reservation. The bind checks it again with the same `profile`."""
        assert item.uid not in self._by_item, f"{item.uid} is reserved already"
        reservation_id = new_id(self.id_prefix, item.uid, candidate.name, owner)
        held = Reservation(reservation_id, item, candidate, owner, attempt_id, held_until, wall, profile, term=term)
        self._hold(held, assumed)
        self._flush_events()
        return held

    def hold_some(self, assignments: Sequence[MemberAssignment], terms: Terms) -> list[Reservation]:
        """Reserve capacity for some members of a tree. They cannot be bound until `hold_all` adds the rest.

        No member may have a reservation yet. Each must pass the filters now, with the earlier members in place.
        """
        taken = [assignment for assignment in assignments if assignment.item.uid in self._by_item]
        assert not taken, f"{taken[0].item.uid} is reserved already"
        held = []
        for assignment in assignments:
            reservation = Reservation(
                new_id(self.id_prefix, assignment.item.uid, assignment.candidate.name, terms.owner),
                assignment.item,
                assignment.candidate,
                owner=terms.owner,
                attempt_id=assignment.attempt_id,
                held_until=terms.held_until,
                created_at=terms.wall,
                profile=terms.profile,
                group=terms.group,
                term=terms.term,
            )
            held.append(self._hold(reservation, assignment.assumed))
        self._flush_events()
        return held

    def inherit(self, held: Sequence[Reservation]) -> None:
        """Add the reservations that an earlier leader made for one item or one tree. No filter has checked them yet."""
        for reservation in held:
            self._hold(reservation, assumed=())
            reservation.checked_generation = UNCHECKED
            if reservation.group:
                self._by_group.setdefault(reservation.group, {})[reservation.id] = reservation

    def _hold(self, reservation: Reservation, assumed: Assumptions) -> Reservation:
        item = reservation.item
        candidate = reservation.candidate
        self._by_id[reservation.id] = self._by_item[item.uid] = reservation
        # `by_name` is true for a Node: a binding names no UID, so it also lands on a recreated Node of that name.
        self._state.reserve(item, candidate.uid, candidate.name if candidate.by_name else "", assumed)
        reservation.checked_generation = self._state.generation
        self._hold_until(reservation, reservation.held_until)
        self.began(reservation)
        return reservation

    def hold_all(
        self, assignments: Sequence[MemberAssignment], terms: Terms, earlier: Sequence[Reservation] = ()
    ) -> list[Reservation]:
        """Reserve capacity for all members of a tree, or for those left after `hold_some`. Return all reservations.

        Until `commit`, ending one of these reservations ends all of them.
        """
        held = [*earlier, *self.hold_some(assignments, terms)]
        # Each reservation advances the state's generation by one. If nothing else advanced it, the filter results are
        # still valid.
        changes_since_first = self._state.generation - held[0].checked_generation
        if changes_since_first < len(held):
            for reservation in held:
                reservation.checked_generation = self._state.generation
        self._by_group.setdefault(terms.group, {}).update((reservation.id, reservation) for reservation in held)
        return held

    def commit(self, root: str, held_until: float) -> list[Reservation]:
        """Start binding a tree, and return its reservations. From now on, each ends independently of the others."""
        members = list(self._by_group.pop(root).values())
        for reservation in members:
            if reservation.state is State.PRE_BINDING:  # its `held_until` was the time-out of PreBind
                reservation.state = State.HELD
                reservation.held_until = held_until
            self.renew(reservation, held_until)
        return members

    def exclude(self, reservation: Reservation, end: End) -> None:
        """End the reservation of one member of an uncommitted tree, and keep the others."""
        members = self._by_group.get(reservation.group, {})
        if len(members) > 1:  # the last member stays in `_by_group`, so that `drop` removes the tree's entry
            members.pop(reservation.id, None)
        self.drop(reservation, end)

    def restore(self, reservation: Reservation) -> None:
        """Add a reservation from a dump, unchanged. It never expires."""
        item = self._state.items[reservation.item.uid]
        candidate = reservation.candidate
        self._by_id[reservation.id] = self._by_item[item.uid] = reservation
        if reservation.group and reservation.state.is_unsent:
            self._by_group.setdefault(reservation.group, {})[reservation.id] = reservation
        self._state.reserve(item, candidate.uid, candidate.name if candidate.by_name else "")

    def renew(self, reservation: Reservation, held_until: float) -> None:
        """Extend a HELD reservation to `held_until`. This never shortens it."""
        assert reservation.state.is_unsent
        if reservation.state is State.HELD:
            self._hold_until(reservation, max(reservation.held_until, held_until))

    def start_term(self, reservation: Reservation, term: float, now: float) -> None:
        """Renew a reservation for its owner, who asks for `term` seconds."""
        if reservation.is_inherited and reservation.state is State.HELD:
            self._hold_until(reservation, now + term)  # may shorten it, as this leader had only guessed its end
        elif reservation.held_until < now + term and reservation.state is State.HELD:
            reservation.held_until = now + term  # thousands are renewed each second, so `pass_time` updates the heap
        reservation.is_inherited = False
        if reservation.term != term and reservation.is_callers:
            reservation.term = term
            self.term_changed(reservation)

    def adopt(self, reservation: Reservation, attempt_id: str) -> None:
        """Transfer a reservation to an attempt, which is then notified of its end and of the result of its write."""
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
        self._expiries.discard(reservation.id)
        self._state.unreserve(reservation.item.uid)
        self._ended(reservation, end)
        if reservation.id in self._by_group.get(reservation.group, ()):
            self.drop_group(reservation.group, end)

    def drop_group(self, root: str, end: End) -> None:
        """Drop the reservations of a tree, unless they are committed."""
        self.drop_all(self._by_group.pop(root, {}).values(), end)

    def pass_time(self, now: float) -> None:
        """Expire the HELD reservations that are due at or before `now`."""
        while (head := self._expiries.head()) is not None:
            due_at, reservation_id = head
            if due_at > now:
                break
            reservation = self._by_id[reservation_id]
            if reservation.held_until > now:
                # `start_term` has renewed the reservation without moving it in the heap.
                self._hold_until(reservation, reservation.held_until)
            else:
                self.drop(reservation, End.EXPIRED)

    def _hold_until(self, reservation: Reservation, until: float) -> None:
        reservation.held_until = until
        self._expiries.push(reservation.id, until)
        self._schedule_wakeup(until)

    # --- the write ------------------------------------------------------------------------------------------------

    def pre_bind(self, reservation: Reservation, timeout_at: float) -> None:
        """Record that PreBind starts. The reservation no longer expires, because PreBind enforces `timeout_at`."""
        assert reservation.state is State.HELD
        self._expiries.discard(reservation.id)
        reservation.state = State.PRE_BINDING
        reservation.held_until = timeout_at
        reservation.pre_bound = self._state.assumed.of_holder(reservation.item.uid)

    def send(self, reservation: Reservation, version: int) -> None:
        """Record that the bind is being sent, conditional on the resourceVersion `version`."""
        assert reservation.state.is_unsent
        assert reservation.id not in self._by_group.get(reservation.group, ()), "its group is not committed"
        self._expiries.discard(reservation.id)
        reservation.state = State.BINDING
        reservation.version = version

    def succeeded(self, reservation: Reservation, version: int) -> None:
        """Record that the write succeeded, or that the assignment was found, at `version`."""
        if reservation.id not in self._by_id:
            return
        assert reservation.state in {State.BINDING, State.UNCONFIRMED}
        reservation.state = State.BOUND
        reservation.version = version
        self._apply_newest(reservation)

    def unknown(self, reservation: Reservation, version: int) -> None:
        """Record that the write conditional on `version` has an unknown outcome: it may have landed, or may yet."""
        if reservation.id not in self._by_id:
            return
        assert reservation.state is State.BINDING
        reservation.state = State.UNCONFIRMED
        reservation.version = version
        self._apply_newest(reservation)

    def not_written(self, reservation: Reservation, end: End) -> None:
        """Record that the write has failed, and could succeed later.

        A reservation that `outlasts_bind` returns to HELD, if its item and candidate still allow that. Any other ends
        with `end`.
        """
        if reservation.id not in self._by_id:
            return
        item = self._state.items[reservation.item.uid]
        if not reservation.outlasts_bind:
            self.drop(reservation, end)
        elif not _is_still_placeable(reservation, item):
            self.drop(reservation, _end_caused_by(item))
        elif reservation.candidate.uid not in self._state.candidates:
            self.drop(reservation, End.CANDIDATE_GONE)
        else:
            reservation.state = State.HELD
            reservation.newest = None
            reservation.held_until = 0.0  # `held_again` starts a new term
            reservation.checked_generation = UNCHECKED
            if reservation.group:
                # The unbound members end together again, until a repeated BindGroup binds them.
                self._by_group.setdefault(reservation.group, {})[reservation.id] = reservation
            self.held_again(reservation)

    # --- observations ---------------------------------------------------------------------------------------------

    def item_seen(self, item: Item) -> None:
        """Apply an update of an item to its reservation. Update the state first."""
        reservation = self._by_item.get(item.uid)
        if reservation is None:
            return
        if item.group and item.group != reservation.item.group:
            root = self._state.groups.get(reservation.group)
            if root is not None and root.source and root.name == item.group:
                # Only a declared gang has a `source`. The group of its run was renamed, so the item is in the same
                # tree, and keeps its reservation.
                reservation.item = replace(reservation.item, group=item.group)
        if reservation.state.is_unsent:
            if reservation.is_callers and self._state.occupancy.assigned_to(item) == reservation.candidate.uid:
                # The item is assigned as reserved, although this process has sent no bind: a write of the previous
                # leader may land late. The other members of a tree keep their places.
                self.exclude(reservation, End.HANDED_OVER)
            elif not _is_still_placeable(reservation, item):
                self.drop(reservation, _end_caused_by(item))
            return
        if reservation.newest is None or item.version >= reservation.newest.version:
            reservation.newest = item
        self._apply_newest(reservation)

    def rewound(self) -> None:
        """Handle an etcd restore, which lowers resourceVersions: accept each item's next update at any version."""
        for reservation in self._by_id.values():
            reservation.newest = None
            if reservation.state is State.BOUND:
                reservation.version = 0

    def item_gone(self, uid: str) -> None:
        """Drop the reservation of a deleted item. This is safe during a bind, because that write will now fail."""
        reservation = self._by_item.get(uid)
        if reservation is not None:
            self.drop(reservation, End.ITEM_GONE)

    def candidate_gone(self, uid: str) -> None:
        """Drop the reservations on a candidate that was removed or replaced, unless their bind was sent."""
        lost = [held for held in self._by_id.values() if held.candidate.uid == uid and held.state.is_unsent]
        self.drop_all(lost, End.CANDIDATE_GONE)

    def _apply_newest(self, reservation: Reservation) -> None:
        """End the reservation if the item's newest update shows the outcome of the write.

        In BINDING this does nothing, because the API server's response is still to come.
        """
        seen = reservation.newest
        if seen is None or reservation.state is State.BINDING:
            return
        # In BOUND, `version` is the result of the write, so that version already shows the outcome. In UNCONFIRMED,
        # `version` is the write's precondition, so only a later version does.
        conclusive_version = reservation.version if reservation.state is State.BOUND else reservation.version + 1
        if seen.version < conclusive_version:
            return
        if self._state.occupancy.assigned_to(seen) == reservation.candidate.uid:
            self.drop(reservation, End.HANDED_OVER)
        elif reservation.state is State.UNCONFIRMED:
            self.not_written(reservation, End.ITEM_CHANGED)  # the item has a newer version, so the write cannot land
        else:
            self.drop(reservation, End.ITEM_CHANGED)


def _end_caused_by(item: Item) -> End:
    """Return why a reservation ends whose item is no longer placeable: TAKEN if the item is assigned by now."""
    return End.TAKEN if item.holds_capacity else End.ITEM_CHANGED


def _is_still_placeable(reservation: Reservation, item: Item) -> bool:
    """Whether the item still waits as it did when it was reserved: for the same attempt, and in the same group."""
    return (
        item.stage is Stage.PENDING
        and not item.terminating
        and not item.cancelled
        and item.attempt == reservation.item.attempt
        and (not reservation.group or item.group == reservation.item.group)
    )
