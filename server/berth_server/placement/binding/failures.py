"""Says why a bind has failed.

A message for an item's status or for the brake names the webhook, the policy or the right that is at fault. It omits
the rest of the API server's text, which may name objects of other tenants.

An error for the client of Bind or BindGroup has the metadata KEPT if the reservation stays, so that the client may
repeat the call.

The *brake* pauses a workload whose binds keep failing: see `health`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Final

from berth_server.api.errors import KEPT, PlacementError, Reason
from berth_server.api.ports import (
    ConflictError,
    FencedError,
    KubeError,
    NotFoundError,
    OutcomeUnknownError,
    RefusedError,
    ThrottledError,
)
from berth_server.api.requests import BindGroupRequest
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.workload import Tenant, Workload
from berth_server.placement.cycle.descriptions import stale_item
from berth_server.queue.wait import Wait, WaitReason
from berth_server.state.reservation_records import Reservation, State

_NO_ANSWER: Final = 0
"""The `code` of a RefusedError if the API server has not answered."""
_MOST_NAMED: Final = 3
"""How many namespaces or causes one message lists."""
_CULPRITS: Final = {
    r'failed calling webhook "([\w.-]+)"': "webhook {} cannot be called",
    r'admission webhook "([\w.-]+)" denied the request': "denied by webhook {}",
    r"[Pp]olicy '([\w.-]+)'(?: with binding '[\w.-]+')? denied request": "denied by admission policy {}",
    r'cannot (\w+) resource "([\w/]+)"': "Berth may not {} {}",
}
"""The API server's words for each cause, and Berth's. A Status has no field for the cause."""


class BindFailure(Frozen):
    """Why a bind failed."""

    status: str
    """The result of `status_of`."""
    remedy: str
    """What to check."""
    is_final: bool = False
    """Whether the API server has denied the bind itself. A 500 or an expired token is no such answer."""


UNREACHABLE: Final = BindFailure("Unreachable", "the connection to the API server")


def status_of(error: KubeError) -> str:
    """Return how the API server has refused a write, such as `400 BadRequest, denied by webhook quota.example.com`.

    Return "" if it has not answered, or if another try may succeed.
    """
    if isinstance(error, RefusedError) and error.code != _NO_ANSWER:
        status = f"{error.code} {error.reason}"
    elif isinstance(error, OutcomeUnknownError) and error.status:  # an answer such as 500
        status = error.status
    else:
        return ""

    culprit = _find_culprit(str(error))
    return f"{status}, {culprit}" if culprit else status


def _find_culprit(error_text: str) -> str:
    """Return Berth's words for the webhook, policy or right that an error names, or "" if it names none."""
    matches = []
    for pattern in _CULPRITS:
        match = re.search(pattern, error_text)
        if match is not None:
            matches.append(match)
    if not matches:
        return ""

    # The API server's own words come first. A webhook's message follows them, and may quote anything.
    first_match = min(matches, key=re.Match.start)
    template = _CULPRITS[first_match.re.pattern]
    return template.format(*first_match.groups())


def is_transient(error: KubeError) -> bool:
    """Whether the failure is temporary, so that the same write may succeed later.

    A refusal is temporary if there was no answer, or if it is a 401, because an expired token is replaced.
    """
    if isinstance(error, RefusedError):
        return error.code in {_NO_ANSWER, HTTPStatus.UNAUTHORIZED}
    return not isinstance(error, NotFoundError)


def wait_after_refused_bind(status: str, what: str = "the assignment") -> Wait:
    """Return how the queue entry waits after a refused bind. `status` is the result of `status_of`."""
    if status == UNREACHABLE.status:
        return Wait(WaitReason.BIND_REFUSED, "the API server could not be reached")
    return Wait(WaitReason.BIND_REFUSED, f"the API server refuses {what}: {status}")


def describe_refusals(kind: str, where: str, cause: BindFailure) -> str:
    """Return the message of a brake after refused binds. `where` names the workload or the namespaces."""
    if cause == UNREACHABLE:
        problem = f"Berth cannot connect to bind {kind}s of {where}"
    else:
        problem = f"the API server keeps refusing to bind {kind}s of {where} ({cause.status})"
    return f"{problem}: check {cause.remedy}; one bind is tried every few seconds"


def describe_stalls(count: int, where: str) -> str:
    """Return the message of a brake after `count` binds that hang. `where` names the workload or the namespaces."""
    return (
        f"{count} writes of {where} are slow or have an unknown outcome:"
        " check the admission webhooks and the connection to the API server"
    )


def describe_workload(workload: Workload) -> str:
    """Name a workload in a brake's message. Its `revision` is the direct owner of its items, or "" without one."""
    namespace = f"namespace {workload.tenant.namespace}"
    return f"{workload.revision} in {namespace}" if workload.revision else namespace


def describe_brakes(causes: Mapping[Tenant, BindFailure], stall_counts: Mapping[Tenant, int]) -> str:
    """Return one message for all brakes. A tenant is the items of one kind in one namespace.

    `causes` has the failure of each tenant whose binds are refused. `stall_counts` has the number of binds that hang.
    """
    tenants_by_kind_and_cause: defaultdict[tuple[str, BindFailure], list[Tenant]] = defaultdict(list)
    for tenant, cause in causes.items():
        tenants_by_kind_and_cause[tenant.kind, cause].append(tenant)

    messages = []
    for (kind, cause), tenants in tenants_by_kind_and_cause.items():
        messages.append(describe_refusals(kind, _describe_namespaces(tenants), cause))
    messages.sort()

    if stall_counts:
        total = sum(stall_counts.values())
        messages.append(describe_stalls(total, _describe_namespaces(stall_counts)))
    return "; ".join(messages[:_MOST_NAMED])


def _describe_namespaces(tenants: Iterable[Tenant]) -> str:
    """Return, for example, `namespace a`, or `namespaces a, b, c and 2 more`."""
    names = sorted({tenant.namespace for tenant in tenants})
    noun = "namespaces" if len(names) > 1 else "namespace"
    listed = ", ".join(names[:_MOST_NAMED])
    if len(names) > _MOST_NAMED:
        return f"{noun} {listed} and {len(names) - _MOST_NAMED} more"
    return f"{noun} {listed}"


def waiting_for_claims(title: str) -> PlacementError:
    """Return the answer to a driver whose bind continues in the background."""
    message = f"{title} waits for its claims, and is bound when they are ready: call Done."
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
