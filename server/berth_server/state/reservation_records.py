"""The record of a reservation, with its states and the ways in which it can end.

A reservation is capacity that counts as used by an item, from the decision until the watch shows the bind. "The write"
is the request that binds the item. `state.reservations` moves reservations between the states.

A reservation has one of three sorts of owner:

- A driver reserves within an attempt of the queue, and binds at once.
- A caller of the API reserves for some seconds, and renews the reservation before that TTL ends.
- EXTENDER reserves for another scheduler's item, which the HTTP extender binds.

PreBind is the step before the write, which writes the item's claims and waits until they are ready.
"""

import re
import secrets
from dataclasses import dataclass, field
from enum import Enum
from hashlib import blake2b
from typing import Final

from berth_server.objects.assumptions import Assumptions, ReservedDevice
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import OMITTED, Frozen
from berth_server.objects.item import Item

EXTENDER: Final = "extender"
"""The owner of the reservations for other schedulers' items, which the HTTP extender binds."""
OWN_WRITE: Final = "the write of"
"""How `waiting_for` begins while Berth itself writes to the claims."""
UNCHECKED: Final = -1
"""The `checked_generation` of a reservation whose validity is in doubt."""

ID_PATTERN: Final = re.compile(r"\A[0-9a-f]{32}\Z")


class State(Enum):
    """The state of a reservation."""

    HELD = "HELD"
    """No write is in flight. This is the only state that expires."""
    PRE_BINDING = "PRE_BINDING"
    """The item's claims are being written, or are not ready yet."""
    BINDING = "BINDING"
    """The write was sent, and the API server has not responded yet."""
    UNCONFIRMED = "UNCONFIRMED"
    """The outcome of the write is unknown, for example after a time-out."""
    BOUND = "BOUND"
    """The write has succeeded, and the watch has not shown it yet."""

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
    ttl: float = 0.0
    """The seconds for which the caller last asked. 0 if the reservation was made for one bind, as a driver's is."""
    # OMITTED makes a redacted dump leave the field out.
    fingerprint: int = field(default=0, metadata=OMITTED)
    """Only for a caller's reservation: a checksum of the item when it last fitted. It reveals later changes."""
    is_inherited: bool = False
    """Whether an earlier leader made the reservation, and its owner has not renewed it since."""
    devices: tuple[ReservedDevice, ...] = field(default=(), metadata=OMITTED)
    """Only for a caller's reservation: the devices that were chosen for the item's claims."""
    evicted_priority: int | None = field(default=None, metadata=OMITTED)
    """Only for a caller's reservation: the highest priority that a preemption has evicted for this place, if any."""

    @property
    def hold_id(self) -> str:
        """Identifies the reservations that end together: the UID of their tree's root, or the ID of a single one."""
        return self.group or self.id

    @property
    def waits_for_others(self) -> bool:
        """Whether another component, such as a provisioner, has yet to prepare the item's claims."""
        return bool(self.waiting_for) and not self.waiting_for.startswith(OWN_WRITE)

    @property
    def outlasts_bind(self) -> bool:
        """Whether the reservation stays after a failed write that can be tried again."""
        return self.is_callers and self.ttl > 0  # without a TTL, it was made for a single bind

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


class TreeFields(Frozen):
    """The fields of `Reservation` that are equal for all members of one tree."""

    group: str
    """The UID of the tree's root."""
    owner: str
    held_until: float
    wall: int
    """Becomes `Reservation.created_at`."""
    profile: str = ""
    ttl: float = 0.0


# --- the format of an ID ------------------------------------------------------------------------------------------

ITEM_DIGITS: Final = slice(8, 18)
"""Where an ID has the result of `item_digits`."""


def new_id(prefix: str, item_uid: str, candidate_name: str, owner: str) -> str:
    """Return an ID for a reservation.

    A caller may ask about its reservation after a failover, when the item is already bound and no record of the
    reservation is left. The ID therefore contains hashes of the item, the candidate and the owner. The new leader finds
    the item by its hash, and checks whether the ID was made for the candidate that the item is now assigned to.

    An ID has 32 hex digits: 8 for the process, 10 for the item, 6 for the item with its candidate and owner, and 8
    random ones. Callers must treat it as opaque.
    """
    return prefix + _hashed_digits(item_uid, candidate_name, owner) + secrets.token_hex(4)


def new_prefix() -> str:
    """Return the digits with which all IDs of this process start."""
    return secrets.token_hex(4)  # a byte gives two digits


def item_digits(item_uid: str) -> str:
    """Return the digits by which the item of an ID is found."""
    return blake2b(item_uid.encode(), digest_size=5).hexdigest()


def is_id_of(reservation_id: str, item_uid: str, candidate_name: str, owner: str) -> bool:
    """Whether the ID was made for this item, candidate and owner, by whichever process."""
    after_prefix = reservation_id[ITEM_DIGITS.start :]
    return after_prefix.startswith(_hashed_digits(item_uid, candidate_name, owner))


def _hashed_digits(item_uid: str, candidate_name: str, owner: str) -> str:
    """Return the middle of an ID: 10 digits for the item, then 6 for the item with its candidate and owner."""
    of_all_three = blake2b(f"{item_uid} {candidate_name} {owner}".encode(), digest_size=3).hexdigest()
    return item_digits(item_uid) + of_all_three
