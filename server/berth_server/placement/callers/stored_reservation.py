"""The format in which a caller's reservation is stored in the status of its Pod, for the next leader.

`records` writes it as JSON, and `stored_holds` reads it.
"""

from typing import Annotated

from msgspec import Meta, Struct, field

from berth_server.api.requests import MAX_HOLD
from berth_server.groups.model.assembly import members_below
from berth_server.objects.assumptions import ReservedDevice
from berth_server.state.cluster import ClusterState
from berth_server.state.reservation_ids import ID_PATTERN


class StoredReservation(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The record of one Pod's reservation.

    Replicas of other versions read this during an upgrade, so add only fields that have a default.
    """

    id: Annotated[str, Meta(pattern=ID_PATTERN.pattern)]
    """The reservation's ID, which the caller goes on using with the next leader."""
    owner: Annotated[str, Meta(min_length=1, max_length=4096)]
    """The caller that may renew and bind the reservation."""
    node_uid: str
    """The Pod's `nominatedNodeName` has the Node's name. The UID reveals a Node that was recreated under that name."""
    created_at: Annotated[int, Meta(ge=0)]
    """In wall microseconds. It is the same for all records of a hold."""
    profile: str = ""
    """The profile whose filters check the reservation."""
    group_uid: str = ""
    """The UID of the root of the Pod's tree, or empty if the Pod was reserved alone."""
    members: Annotated[int, Meta(ge=1)] = 1
    """The number of reservations in its hold: 1, or those of its tree."""
    placed: Annotated[int, Meta(ge=0)] = 0
    """The `placed_members` of its tree. Binds do not change that number, so it shows whether records are missing."""
    ttl: Annotated[int, Meta(ge=1, le=MAX_HOLD)] = field(default=MAX_HOLD, name="term")
    """The seconds that each renewal grants. The expiry is not stored, so that a renewal costs no write."""
    fingerprint: int | None = None
    """A checksum of the Pod as it was when it last fitted."""
    devices: tuple[ReservedDevice, ...] = ()
    """The devices that were chosen for the Pod's claims. The caller may have prepared them."""
    evicted_priority: int | None = None
    """The highest priority that a preemption has evicted for this place, if any."""


def placed_members(state: ClusterState, root_uid: str) -> int:
    """Count the members of a tree that are assigned or reserved. Without such a tree, return 0."""
    root = state.groups.get(root_uid)
    if root is None:
        return 0
    count = 0
    for uid in members_below(state, root):
        if state.items[uid].assigned or uid in state.reserved:
            count += 1
    return count
