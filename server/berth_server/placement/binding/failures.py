"""The words for binds that fail. They omit the API server's text, which may name objects of other tenants."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError, RefusedError
from berth_server.objects.frozen import Frozen
from berth_server.objects.workload import Tenant, Workload
from berth_server.queue.wait import Wait, WaitReason

_MOST_NAMED: Final = 3


class BindFailure(Frozen):
    """Why a bind failed."""

    status: str
    """Such as `403 Forbidden`."""
    remedy: str
    """What to check."""


UNREACHABLE: Final = BindFailure("Unreachable", "the connection to the API server")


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
