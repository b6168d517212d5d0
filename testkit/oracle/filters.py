"""The filter chain for one Run, applied to one Pod at a time. The first rejection is the one reported.

Each filter returns a reason or None. Filters must not score, choose a Pod or keep state.
"""

from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction

from testkit.oracle.ask import Ask
from testkit.oracle.clock import parse_instant
from testkit.oracle.fields import Json, condition_of, meta, part
from testkit.oracle.selectors import Selector
from testkit.oracle.view import RuntimePod, View

FRESH_SECONDS = 15
SKEW_SECONDS = 30

REASONS = (
    "RuntimePodTerminating",
    "RuntimePodNotReady",
    "StaleHeartbeat",
    "SkewedClock",
    "InvalidCapacity",
    "ResourceNotAdvertised",
    "InsufficientCapacity",
    "WorkspaceMismatch",
    "WorkspaceLost",
    "WorkspacePinned",
    "WorkspaceNotFound",
    "WorkspacePending",
    "UnsatisfiedRunAffinity",
    "UnsatisfiedRunAntiAffinity",
    "ExistingRunAntiAffinity",
    "HeldBySession",
    "SessionNeedsEmptyPod",
)


@dataclass(frozen=True, slots=True)
class Question:
    """The filters' input: one Run and one view. `now` is seconds from the epoch; `unbound` is as in a profile."""

    ask: Ask
    labels: dict[str, str]
    view: View
    now: Fraction
    unbound: str


def first_rejection(question: Question, pod: RuntimePod) -> tuple[str, str] | None:
    """Return (plugin, reason) of the first filter that rejects a Pod, or None if the Pod is feasible."""
    for plugin, check in CHAIN:
        reason = check(question, pod)
        if reason is not None:
            return plugin, reason
    return None


def every_rejection(question: Question, pod: RuntimePod) -> dict[str, str]:
    """Run all filters on a Pod, and return each rejecting plugin's first reason, in chain order."""
    found: dict[str, str] = {}
    for plugin, check in CHAIN:
        if plugin not in found and (reason := check(question, pod)) is not None:
            found[plugin] = reason
    return found


def pod_state(question: Question, pod: RuntimePod) -> str | None:
    """Reject a Pod that is terminating or not ready."""
    if meta(pod.json, "deletionTimestamp"):
        return "RuntimePodTerminating"
    running = part(pod.json, "status").get("phase") == "Running"
    ready = condition_of(pod.json, "Ready").get("status") == "True"
    runtimed_ready = condition_of(pod.json, "kruntimes.io/RuntimedReady").get("status") == "True"
    return None if running and ready and runtimed_ready else "RuntimePodNotReady"


def heartbeat(question: Question, pod: RuntimePod) -> str | None:
    """Check a heartbeat as if newly observed: it is fresh from 15 s old to 30 s in the future, inclusive."""
    stamp = parse_instant(condition_of(pod.json, "kruntimes.io/RuntimedReady").get("lastProbeTime"))
    if stamp is None or question.now - stamp > FRESH_SECONDS:
        return "StaleHeartbeat"
    return "SkewedClock" if stamp - question.now > SKEW_SECONDS else None


def room(question: Question, pod: RuntimePod) -> str | None:
    """Check the capacity of the requested resources only, which always include `runs`."""
    if pod.capacity is None:
        return "InvalidCapacity"
    if any(resource not in pod.capacity for resource in question.ask.requests):
        return "ResourceNotAdvertised"
    for resource, amount in question.ask.requests.items():
        if amount > pod.capacity[resource] - question.view.used(pod, resource):
            return "InsufficientCapacity"
    return None


def workspace_placement(question: Question, pod: RuntimePod | None) -> str | None:
    """Pin a Run to its workspace's Pod. A missing or unbound workspace rejects Pods only if the Run `waits`."""
    if question.ask.workspace is None:
        return None
    waits = question.unbound != "ignore"
    workspace = question.view.workspaces.get(question.ask.workspace)
    if workspace is None:
        return "WorkspaceNotFound" if waits else None
    phase = part(workspace, "status").get("phase")
    bound_pod = part(workspace, "status").get("boundPod")
    if part(workspace, "spec").get("runtime") != question.ask.runtime:
        return "WorkspaceMismatch"
    if _can_move(question.view, workspace):
        return None
    if phase in {"Lost", "Released"}:
        return "WorkspaceLost"
    if phase != "Bound" or not bound_pod:
        return "WorkspacePending" if waits else None
    if not _still_there(question.view, workspace):
        return "WorkspaceLost"
    return None if pod and pod.name == bound_pod else "WorkspacePinned"


def _can_move(view: View, workspace: Json) -> bool:
    """The rule for a file. `testkit.kruntimes.stories` checks the histories."""
    status = part(workspace, "status")
    is_released = status.get("phase") == "Released"
    was_never_bound = not status.get("boundPod") and status.get("phase") in {None, "", "Pending"}
    used = [each.get("name") for each in view.used_workspaces if isinstance(each, dict)]
    return (view.is_first_step or was_never_bound) and not is_released and workspace["metadata"]["name"] not in used


def _still_there(view: View, workspace: Json) -> bool:
    """Whether a bound workspace's Pod exists in any pool, with a matching UID if the workspace records one."""
    status = part(workspace, "status")
    uid = status.get("boundPodUID")
    return any(pod.name == status["boundPod"] and (not uid or pod.uid == uid) for pod in view.runtime_pods)


def run_affinity(question: Question, pod: RuntimePod) -> str | None:
    """Require each affinity term to match on this Pod or be seedable, and no anti-affinity term to match."""
    for term in question.ask.affinity:
        if not stands_on(question.view, pod, term) and not _may_seed(question, term):
            return "UnsatisfiedRunAffinity"
    for term in question.ask.anti_affinity:
        if stands_on(question.view, pod, term):
            return "UnsatisfiedRunAntiAffinity"
    return None


def _may_seed(question: Question, term: Selector) -> bool:
    """A Run may seed a term if it matches the term itself and no target on a Pod of any runtime does."""
    matched = any(term.matches(target.labels) for target in question.view.targets)
    return not matched and term.matches(question.labels)


def existing_run_anti_affinity(question: Question, pod: RuntimePod) -> str | None:
    """Respect the required anti-affinity of the Runs that are on this Pod."""
    for target in question.view.targets_on(pod):
        if any(term.matches(question.labels) for term in target.repels):
            return "ExistingRunAntiAffinity"
    return None


def session_isolation(question: Question, pod: RuntimePod) -> str | None:
    """Keep every Run away from a session, and a session away from every Run."""
    if any(target.session for target in question.view.targets_on(pod)):
        return "HeldBySession"
    return "SessionNeedsEmptyPod" if question.ask.session and question.view.used(pod, "runs") else None


def stands_on(view: View, pod: RuntimePod, term: Selector) -> bool:
    """Whether the Pod has a target that the term selects."""
    return any(term.matches(target.labels) for target in view.targets_on(pod))


CHAIN: tuple[tuple[str, Callable[[Question, RuntimePod], str | None]], ...] = (
    ("RuntimePodAvailability", pod_state),
    ("RuntimePodAvailability", heartbeat),
    ("RuntimePodAvailability", room),
    ("WorkspacePlacement", workspace_placement),
    ("RunAffinity", run_affinity),
    ("ExistingRunAntiAffinity", existing_run_anti_affinity),
    ("SessionIsolation", session_isolation),
)
