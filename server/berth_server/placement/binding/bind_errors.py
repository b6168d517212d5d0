"""Builds the errors that a client gets from Bind and BindGroup.

An error has the metadata KEPT if the reservation stays, so that the client may repeat the call.
"""

from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.ports import ConflictError, FencedError, KubeError, NotFoundError, RefusedError, ThrottledError
from berth_server.api.requests import BindGroupRequest
from berth_server.objects.item import Item
from berth_server.placement.cycle.descriptions import stale_item
from berth_server.state.reservation_records import Reservation, State


def waiting_for_claims(title: str) -> PlacementError:
    """Return the answer to a driver whose bind continues in the background."""
    message = f"{title} waits for its claims or its workspace, and is then bound: call Done."
    return PlacementError(Reason.BIND_IN_PROGRESS, message, metadata={"state": State.PRE_BINDING.value})


def outcome_unknown(reservation: Reservation) -> PlacementError:
    """Return the error for a write that may or may not have been applied, such as after a time-out."""
    message = f"the outcome of binding {reservation.item.title} is unknown: call Bind again to get the result."
    error = PlacementError(Reason.BIND_IN_PROGRESS, message, metadata={"state": State.UNCONFIRMED.value})
    if reservation.outlasts_bind:
        error.metadata[KEPT] = "true"
    return error


def internal_bind_error(item: Item) -> PlacementError:
    """Return the error for a bind that has run into a bug."""
    return PlacementError(Reason.INTERNAL, f"{item.title} was not assigned because of an internal error: see the log.")


def write_failed(item: Item, error: KubeError) -> PlacementError:
    """Return the error for a write that was definitely not applied."""
    if isinstance(error, ConflictError):
        return PlacementError(
            Reason.STALE_ITEM,
            f"{item.title} was changed by another client: plan again.",
            metadata={"namespace": item.namespace, "name": item.name, "uid": item.uid},
        )
    if isinstance(error, NotFoundError):
        return stale_item(item)
    if isinstance(error, FencedError):
        return PlacementError(
            Reason.NO_LEADER,
            f"{item.title} was not assigned, because this replica may no longer be the leader: try again shortly.",
        )
    return _bind_refused(item, error)


def _bind_refused(item: Item, error: KubeError) -> PlacementError:
    if error.is_unreachable:
        message = f"{item.title} was not assigned: {error}."
    else:
        message = f"the API server refused to assign {item.title}: {error}."
    retry_after = error.retry_after if isinstance(error, ThrottledError) else None
    return PlacementError(Reason.BIND_REFUSED, message, metadata={"reason": _reason_of(error)}, retry_after=retry_after)


def _reason_of(error: KubeError) -> str:
    """Return the cause in one word, such as `Forbidden` or `Throttled`."""
    if isinstance(error, RefusedError):
        return error.reason
    return type(error).__name__.removesuffix("Error")


def nothing_held(request: BindGroupRequest) -> PlacementError:
    """Return the error for a tree that has no hold."""
    what = request.what
    return PlacementError(
        Reason.UNKNOWN_RESERVATION,
        f"{what.kind} {what.namespace}/{what.name} has no hold: it was never reserved, or its hold has ended."
        " Reserve the group first.",
        metadata={"kind": what.kind, "namespace": what.namespace, "name": what.name},
    )
