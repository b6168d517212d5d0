"""Classifies the errors of binds, and builds the messages about them for an item's status and for the brake.

A message names the webhook, the policy or the right that is at fault. It omits the rest of the API server's text, which
may name objects of other tenants. The *brake* pauses a workload whose binds keep failing: see `health`.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError, OutcomeUnknownError, RefusedError
from berth_server.objects.frozen import Frozen
from berth_server.objects.workload import Tenant, Workload
from berth_server.queue.wait import Wait, WaitReason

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


UNREACHABLE: Final = BindFailure("Unreachable", "the connection to the API server")


def status_of(error: KubeError) -> str:
    """Return how the API server has refused a write, such as `400 BadRequest, denied by webhook quota.example.com`.

    Return "" if it has not answered, or if another try may succeed.
    """
    if isinstance(error, RefusedError) and error.code:  # code 0 means that there was no answer
        status = f"{error.code} {error.reason}"
    elif isinstance(error, OutcomeUnknownError) and error.status:  # an answer such as 500
        status = error.status
    else:
        return ""
    matches = [match for pattern in _CULPRITS if (match := re.search(pattern, str(error)))]
    if not matches:
        return status
    # The API server's own words come first. A webhook's message follows them, and may quote anything.
    first = min(matches, key=re.Match.start)
    culprit = _CULPRITS[first.re.pattern].format(*first.groups())
    return f"{status}, {culprit}"


def is_transient(error: KubeError) -> bool:
    """Whether the failure is temporary, so that the same write may succeed later.

    Of the refusals, that is true for 401, because an expired token is replaced, and for code 0, which is no answer.
    """
    if isinstance(error, RefusedError):
        return error.code in {0, HTTPStatus.UNAUTHORIZED}
    return not isinstance(error, NotFoundError)


def refused(status: str, what: str = "the assignment") -> Wait:
    """Return how the queue key waits after a refused bind. `status` is the result of `status_of`."""
    if status == UNREACHABLE.status:
        return Wait(WaitReason.BIND_REFUSED, "the API server could not be reached")
    return Wait(WaitReason.BIND_REFUSED, f"the API server refuses {what}: {status}")


def refusing(kind: str, where: str, cause: BindFailure) -> str:
    """Return the message of a brake after refused binds. `where` names the workload or the namespaces."""
    problem = f"the API server keeps refusing to bind {kind}s of {where} ({cause.status})"
    if cause == UNREACHABLE:
        problem = f"Berth cannot connect to bind {kind}s of {where}"
    return f"{problem}: check {cause.remedy}; one bind is tried every few seconds"


def stalling(count: int, where: str) -> str:
    """Return the message of a brake after `count` binds that hang. `where` is as for `refusing`."""
    return (
        f"{count} writes of {where} are slow or have an unknown outcome:"
        " check the admission webhooks and the connection to the API server"
    )


def of_workload(workload: Workload) -> str:
    """Name a workload in a brake's message. Its `revision` is the direct owner of its items, or "" without one."""
    namespace = f"namespace {workload.tenant.namespace}"
    return f"{workload.revision} in {namespace}" if workload.revision else namespace


def of_tenants(causes: Mapping[Tenant, BindFailure], stalled: Mapping[Tenant, int]) -> str:
    """Return one message for all brakes. A tenant is the items of one kind in one namespace.

    `causes` has the failure of each tenant whose binds are refused. `stalled` has the number of binds that hang.
    """
    alike: defaultdict[tuple[str, BindFailure], list[Tenant]] = defaultdict(list)
    for tenant, cause in causes.items():
        alike[tenant.kind, cause].append(tenant)
    reasons = sorted(refusing(kind, _namespaces(tenants), cause) for (kind, cause), tenants in alike.items())
    if stalled:
        reasons.append(stalling(sum(stalled.values()), _namespaces(stalled)))
    return "; ".join(reasons[:_MOST_NAMED])


def _namespaces(tenants: Iterable[Tenant]) -> str:
    names = sorted({tenant.namespace for tenant in tenants})
    more = f" and {len(names) - _MOST_NAMED} more" if len(names) > _MOST_NAMED else ""
    noun = "namespaces" if len(names) > 1 else "namespace"
    return f"{noun} {', '.join(names[:_MOST_NAMED])}{more}"
