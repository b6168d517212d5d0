"""The oracle: a slow, simple reference implementation of one decision for one Run, to test the engine against.

It is written from the rules alone. It must not import project code from outside this package, or share a data
structure, an optimization or rounding behavior with the engine.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from fractions import Fraction

from testkit.oracle.ask import Ask, read_ask
from testkit.oracle.clock import parse_duration, parse_instant, seconds
from testkit.oracle.fields import UNSUPPORTED, Json, annotations_of, condition_of, labels_of, meta, part
from testkit.oracle.filters import REASONS, Question, every_rejection, first_rejection, workspace_placement
from testkit.oracle.scores import PodScore, score_pods
from testkit.oracle.spare import spare_ranks
from testkit.oracle.view import PENDING_PHASES, TERMINAL_PHASES, Key, Reserved, build_view, is_active, phase_of

GROUP_ANNOTATION = "berth.dev/pod-group-name"
DEFAULT_BACKOFF_SECONDS = Fraction(1)
MAX_BACKOFF_SECONDS = Fraction(60)

__all__ = ["Reserved", "Verdict", "judge"]


@dataclass(frozen=True, slots=True)
class Verdict:
    """One decision. If the Run's spec is unusable, `eligibility` gives the reason and the other fields are empty."""

    eligibility: str
    rejections: dict[str, tuple[str, str]]
    scores: dict[str, PodScore]
    chosen: str | None
    considered: int
    feasible: int
    message: str


def judge(
    objects: Sequence[Json],
    as_of: datetime,
    key: Key,
    *,
    reserved: Sequence[Reserved] = (),
    unbound: str = "wait",
    hypothetical: Json | None = None,
) -> Verdict:
    """Evaluate the Run with the (namespace, name) `key` at `as_of`, as if it were Pending and unassigned.

    `objects` are Kubernetes JSON of kinds Run, Pod, PersistentWorkspace and Node. If given, the Run `hypothetical` is
    evaluated instead; it excludes an existing Run only if their UIDs match. Raises KeyError if there is no such Run.
    """
    run = hypothetical if hypothetical is not None else _find_run(objects, key)
    ask = read_ask(run)
    now = seconds(as_of)
    eligibility = judge_eligibility(run, ask, now)
    if ask.fault or not ask.runtime:
        return Verdict(eligibility, {}, {}, None, 0, 0, "")
    view = build_view(objects, reserved, key[0], meta(run, "uid"))
    question = Question(ask, labels_of(run), view, now, unbound)
    pool = view.pool(ask.runtime)
    verdicts = {pod.name: first_rejection(question, pod) for pod in pool}
    rejections = {name: rejection for name, rejection in verdicts.items() if rejection}
    scores = score_pods(question, [pod for pod in pool if pod.name not in rejections])
    bound = [status for each in view.workspaces.values() if (status := part(each, "status")).get("phase") == "Bound"]
    hosts = [(status.get("boundPod"), status.get("boundPodUID") or "") for status in bound if ask.session]
    in_the_way = {pod.name: hosts.count((pod.name, "")) + hosts.count((pod.name, pod.uid)) for pod in pool}
    spare = spare_ranks(question, objects)
    order = {name: (in_the_way[name], spare.get(name, 0), -score.total, name) for name, score in scores.items()}
    loss = "; its workspace was lost" if workspace_placement(question, None) == "WorkspaceLost" else ""
    return Verdict(
        eligibility=eligibility,
        rejections=rejections,
        scores=scores,
        chosen=min(order, key=order.__getitem__, default=None),
        considered=len(pool),
        feasible=len(scores),
        message="" if scores else waiting_message(rejections) + loss,
    )


def judge_by_all(
    objects: Sequence[Json], as_of: datetime, key: Key, *, reserved: Sequence[Reserved] = (), unbound: str = "wait"
) -> dict[str, dict[str, str]]:
    """Run every filter on every Pod of the Run's pool, and return Pod -> plugin -> reason. The Run must be valid."""
    run = _find_run(objects, key)
    ask = read_ask(run)
    view = build_view(objects, reserved, key[0], meta(run, "uid"))
    question = Question(ask, labels_of(run), view, seconds(as_of), unbound)
    return {pod.name: every_rejection(question, pod) for pod in view.pool(ask.runtime)}


def judge_eligibility(run: Json, ask: Ask, now: Fraction) -> str:
    """Return `Eligible`, or the first reason why the Run must not be placed now. The order of the checks matters."""
    phase = phase_of(run)
    if is_active(run):
        return "AlreadyAssigned"
    if phase in TERMINAL_PHASES:
        return "Terminal"
    if meta(run, "deletionTimestamp"):
        return "Terminating"
    if ask.cancelled:
        return "Cancelled"
    if not ask.runtime and not _unreadable_runtime(run):
        return "NoRuntime"
    if phase not in PENDING_PHASES:
        return UNSUPPORTED
    if ask.fault:
        return ask.fault
    if GROUP_ANNOTATION in annotations_of(run):
        return "MemberOfGroup"
    return "RetryDelay" if _retry_delay_lasts(run, now) else "Eligible"


def waiting_message(rejections: dict[str, tuple[str, str]]) -> str:
    """Format the status message: reasons by descending count, then in the order of the filter chain."""
    counts = Counter(reason for _, reason in rejections.values())
    ordered = sorted(counts, key=lambda reason: (-counts[reason], REASONS.index(reason)))
    listed = ", ".join(f"{counts[reason]} {reason}" for reason in ordered)
    return f"0/{len(rejections)} runtime pods: {listed or 'NoRuntimePods'}"


def _find_run(objects: Sequence[Json], key: Key) -> Json:
    for thing in objects:
        if thing["kind"] == "Run" and (meta(thing, "namespace"), meta(thing, "name")) == key:
            return thing
    raise KeyError(key)


def _unreadable_runtime(run: Json) -> bool:
    """Whether `spec.runtime` has the wrong JSON type, which is reported differently from an empty runtime."""
    return not isinstance(part(run, "spec").get("runtime") or "", str)


def _retry_delay_lasts(run: Json, now: Fraction) -> bool:
    """Whether the retry delay is still running. From attempt 2 on it is backoff * 2^(attempt-2), at most 60 s."""
    attempt: int = part(run, "status").get("attempt") or 0
    ended = condition_of(run, "Running")
    if attempt < 2 or ended.get("status") != "False":
        return False
    policy = part(run, "spec").get("retryPolicy") or {}
    backoff = parse_duration(policy.get("backoff"))
    first = DEFAULT_BACKOFF_SECONDS if backoff is None or backoff <= 0 else backoff
    delay: Fraction = min(MAX_BACKOFF_SECONDS, first * 2 ** min(attempt - 2, 100))
    since = parse_instant(ended.get("lastTransitionTime"))
    return (now if since is None else min(since, now)) + delay > now
