"""The words for binds that fail.

They name the webhook, the policy or the right that is at fault. They omit the rest of the API server's text, which may
name objects of other tenants.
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
    if isinstance(error, RefusedError) and error.code:
        status = f"{error.code} {error.reason}"
    elif isinstance(error, OutcomeUnknownError) and error.status:
        status = error.status
    else:
        return ""
    matches = [match for pattern in _CULPRITS if (match := re.search(pattern, str(error)))]
    if not matches:
        return status
    # The API server's own words come first. A webhook's message follows them, and may quote anything.
    first = min(matches, key=re.Match.start)
    return f"{status}, {_CULPRITS[first.re.pattern].format(*first.groups())}"


def passes(error: KubeError) -> bool:
    """Whether a write that has failed may succeed unchanged. An expired token is replaced, and code 0 is no answer."""
    if isinstance(error, RefusedError):
        return error.code in {0, HTTPStatus.UNAUTHORIZED}
    return not isinstance(error, NotFoundError)


def refused(status: str, what: str = "the assignment") -> Wait:
    """Return the wait after a refused bind."""
    if status == UNREACHABLE.status:
        return Wait(WaitReason.BIND_REFUSED, "the API server could not be reached")
    return Wait(WaitReason.BIND_REFUSED, f"the API server refuses {what}: {status}")


def refusing(kind: str, where: str, cause: BindFailure) -> str:
    """Describe a brake after refusals."""
    problem = f"the API server keeps refusing to bind {kind}s of {where} ({cause.status})"
    if cause == UNREACHABLE:
        problem = f"Berth cannot connect to bind {kind}s of {where}"
    return f"{problem}: check {cause.remedy}; one bind is tried every few seconds"


def stalling(count: int, where: str) -> str:
    """Describe a brake after stalled binds."""
    return (
        f"{count} writes of {where} are slow or have an unknown outcome:"
        " check the admission webhooks and the connection to the API server"
    )


def of_workload(workload: Workload) -> str:
    """Name a workload, for `where`."""
    namespace = f"namespace {workload.tenant.namespace}"
    return f"{workload.revision} in {namespace}" if workload.revision else namespace


def of_tenants(causes: Mapping[Tenant, BindFailure], stalled: Mapping[Tenant, int]) -> str:
    """Describe the brakes of several tenants."""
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
