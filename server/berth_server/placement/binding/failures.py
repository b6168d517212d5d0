"""Says why a bind has failed.

The messages are for an item's status, or for a workload that `brake` has paused. Each names the webhook, the policy or
the right that is at fault. It omits the rest of the API server's text, which may name objects of other tenants.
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

    Return "" for a failure that is no refusal and no server error, such as a lost connection or a 429.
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
    matches = [match for pattern in _CULPRITS if (match := re.search(pattern, error_text))]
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


def summarize_brakes(tenants: Iterable[Tenant]) -> str:
    """Return a message that anybody may read. It has no cause, because a policy's name can reveal a tenant too."""
    kinds = " and ".join(sorted({f"{tenant.kind}s" for tenant in tenants}))
    return f"the binds of some {kinds} keep failing or hanging: `berth why` has the cause" if kinds else ""


def _describe_namespaces(tenants: Iterable[Tenant]) -> str:
    """Return, for example, `namespace a`, or `namespaces a, b, c and 2 more`."""
    names = sorted({tenant.namespace for tenant in tenants})
    noun = "namespaces" if len(names) > 1 else "namespace"
    listed = ", ".join(names[:_MOST_NAMED])
    if len(names) > _MOST_NAMED:
        return f"{noun} {listed} and {len(names) - _MOST_NAMED} more"
    return f"{noun} {listed}"
