"""Formats the Explain response for one item as text. It must not call a server or print.

`paragraph` puts the parts in order: why the item waits, what other programs report, what would help, and the item's
place in the queue. A response with a `cause` has the server's own wording and remedies. Any other response is described
by its rejections, counted by reason. The *nearest* candidate is the one that came closest to fitting.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli import advice_text, report_text
from berth.cli.lines import Count, Line, bullets, indented
from berth.cli.table import printable
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1 import resources_pb2 as pb

CAVEAT_PREFIX: Final = "not_judged: "
OTHER_SCHEDULER: Final = "OtherScheduler"
_WITHOUT_CANDIDATE: Final = (OTHER_SCHEDULER, "SchedulingGated", "SchedulerSilent")
"""Reasons for which an item waits although it fits. Their messages do not name the candidate, so a line is added."""
_INCOMPLETE: Final = "The search for remedies reached its limit."
_CANDIDATE: Final = {"Pod": "node"}
"""The word for a candidate, by the kind of item. Any other kind gets "runtime pod"."""
_EXPLAINED: Final = ("", "Unschedulable", "NotJudged", "NotEligible", "ReservedForOther", "RetryDelay")
"""The queue's reasons for a wait that the rest of the answer already covers."""
_CONTESTED: Final = "PreemptionContested"
_STALE_SECONDS: Final = 60
"""An idle watch is renewed about every 30 s, so a younger view is healthy."""


def paragraph(
    answer: "inspection_pb.ExplainResponse", preemption: Sequence[str] = (), name: str = "", namespace: str = ""
) -> Iterator[str]:
    """Yield the lines of `berth why`: the cause, the remedies, `preemption`, and the status of the named item.

    `preemption` has the lines about a preview of preemption, if there is one.
    """
    from berth import outcomes  # noqa: PLC0415 - imports protobuf

    diagnosis = answer.plan.diagnosis
    outcome = outcomes.outcome(answer.plan)
    held = outcome.reservation if isinstance(outcome, outcomes.Fits | outcomes.Unschedulable) else None
    # Rejections are shown only if there were candidates, and the item has no place reserved.
    rejected = isinstance(outcome, outcomes.Unschedulable) and held is None and diagnosis.considered > 0
    has_cause = answer.HasField("cause")
    if has_cause:
        yield from cause(answer, name)
    elif not rejected or answer.reason != diagnosis.reasons[0].reason:
        # The headline is left out if the first of the rejections below would repeat it.
        yield headline(answer)
    yield from reports(answer, name)
    if held is not None:
        yield f"Reservation: {held.id}"
    elif isinstance(outcome, outcomes.Fits):
        yield from _where_it_would_fit(answer, outcome.candidate.name)
    # A caller who may not list Nodes gets no nearest Node and no facts, so only the counts can be shown.
    if rejected and not (has_cause and answer.HasField("nearest")):
        yield from _rejections(answer)
    if has_cause:
        yield from advice(answer, namespace)
    else:
        yield from remedies(answer.would_fit_if)
    yield from answer.cause.others  # sentences that count the Nodes which are ruled out for other reasons
    yield from preemption
    yield from _expected_start(answer)
    if isinstance(outcome, outcomes.Unschedulable) and outcome.group:
        yield f"It is a member of group {outcome.group}, and is placed only with that group."
    yield from map(caveat, diagnosis.caveats)
    yield from answer.notes
    yield from status(answer, preemption)


def _where_it_would_fit(answer: "inspection_pb.ExplainResponse", candidate: str) -> Iterator[str]:
    from berth.v1 import resources_pb2  # noqa: PLC0415 - imports protobuf

    if (answer.cause.reason or answer.reason) in _WITHOUT_CANDIDATE:
        is_sure = answer.verdict.code != resources_pb2.VERDICT_CODE_NOT_JUDGED
        yield f"It {'would' if is_sure else 'might'} fit on {candidate}."


def _rejections(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    diagnosis = answer.plan.diagnosis
    yield f"No {_CANDIDATE.get(answer.plan.pool.kind, 'runtime pod')} fits: {diagnosis.considered} considered"
    yield from reasons_of(diagnosis)
    if not _is_repeated(answer):
        yield from nearest(answer)


def _expected_start(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    if answer.HasField("expected_start"):
        start = answer.expected_start
        # This gives "in 5m to 10m", or just "in 5m" if both ends are the same.
        ends = dict.fromkeys(span(moment.seconds - answer.now.seconds) for moment in (start.earliest, start.latest))
        yield f"Expected start: in {' to '.join(ends)}, if {start.assumption}."


def cause(answer: "inspection_pb.ExplainResponse", name: str) -> Iterator[str]:
    """Yield the cause of the Pod with this name, and its facts."""
    subject = f"pod/{name}" if name else "The Pod"
    return advice_text.cause(
        f"{subject} is {answer.phase}" if answer.phase else f"{subject} does not fit", answer.cause
    )


def reports(answer: "inspection_pb.ExplainResponse", name: str) -> Iterator[str]:
    """Yield what other programs report about the Pod with this name, except a report that the cause quotes."""
    return report_text.lines(answer.reports, f"pod/{name}", answer.cause.message)


def advice(answer: "inspection_pb.ExplainResponse", namespace: str, subject: str = "") -> Iterator[str]:
    """Yield the remedies of a Pod, or a note if the search reached its limit before it found any."""
    yield from advice_text.remedies(answer.remedies, namespace, subject, verb=remedy_verb(answer))
    if answer.remedies_incomplete and not answer.remedies:
        yield _INCOMPLETE


def remedy_verb(answer: "inspection_pb.ExplainResponse") -> str:
    """Return what a remedy would let the Pod do: "start" if the Pod has a Node already, or else "fit"."""
    return "start" if answer.reason == "Assigned" else "fit"


def nearest(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    """Yield the candidate that the fewest filters reject, and what each of these filters finds."""
    if not answer.HasField("nearest"):
        return
    misses = [reason.nearest_miss or reason.reason for reason in answer.nearest.reasons]
    head = f"Nearest {_CANDIDATE.get(answer.plan.pool.kind, 'runtime pod')}: {answer.nearest.candidate.name}"
    if len(misses) == 1:
        yield f"{head} ({misses[0]})"
    else:
        yield f"{head}, which fails {len(misses)} filters:"
        yield from bullets(misses)


def _is_repeated(answer: "inspection_pb.ExplainResponse") -> bool:
    """Whether the first line of the diagnosis already says all about the nearest candidate."""
    first = answer.plan.diagnosis.reasons[0]
    nearest = answer.nearest
    is_named = first.nearest.name in ("", nearest.candidate.name)
    return is_named and [reason.reason for reason in nearest.reasons] == [first.reason]


def headline(answer: "inspection_pb.ExplainResponse") -> str:
    """Format `Reason: message`. A Pod of another scheduler gets only the message, because nothing is wrong."""
    return answer.message if answer.reason == OTHER_SCHEDULER else f"{answer.reason}: {answer.message}"


def remedies(alternatives: Sequence[str]) -> Iterator[str]:
    """Yield a heading and one line for each remedy, or nothing if there are none."""
    if alternatives:
        yield Line("It would fit with:" if len(alternatives) == 1 else "It would fit with any one of:", "remedy")
        yield from bullets(alternatives)


def caveat(text: str) -> str:
    """Format a constraint that Berth does not evaluate."""
    return Line(f"Not evaluated: {text.removeprefix(CAVEAT_PREFIX)}", "caveat")


def status(answer: "inspection_pb.ExplainResponse", preemption: Sequence[str] = ()) -> Iterator[str]:
    """Yield an existing item's phase, age and queue position, and a note if the server's cluster state is stale."""
    if answer.phase:  # a manifest has no phase
        parts = [answer.phase]
        if answer.HasField("created_at"):
            parts.append(f"created {span(answer.now.seconds - answer.created_at.seconds)} ago")
        if answer.HasField("queue"):
            parts += _queued(answer.queue, answer.plan.pool)
        yield from _wait(answer, preemption)
        yield Line(f"Status: {', '.join(parts)}", "status")
    age = answer.plan.snapshot.view_age.seconds
    if age > _STALE_SECONDS:
        yield f"The server's view of the cluster is {span(age)} old."


def _wait(answer: "inspection_pb.ExplainResponse", preemption: Sequence[str]) -> Iterator[str]:
    """Yield what holds the item back in the queue, unless the cause above has said so."""
    item = answer.queue.item
    now = answer.now.seconds
    is_reason_covered = item.wait_reason in (*_EXPLAINED, answer.reason)
    if is_reason_covered or item.message in answer.message:
        return
    # A 0.2.0 server has only the whole message. For a preemptor, that message also repeats the rejections.
    detail = (answer.queue.wait_detail or item.message).removesuffix(".")
    again = f" Next check within {span(max(item.wait_until.seconds - now, 1))}." if item.HasField("wait_until") else ""
    # A preview of preemption says the same as the queue about a place that another scheduler contests.
    is_contest_shown = bool(preemption) and item.wait_reason == _CONTESTED
    is_shown = is_contest_shown or any(detail in line for line in preemption)
    yield f"Waiting ({item.wait_reason}).{again}" if is_shown else f"Waiting ({item.wait_reason}): {detail}.{again}"


def _queued(queue: "inspection_pb.QueuePlace", pool: "pb.Pool") -> Iterator[str]:
    """Yield the parts of the status line that come from the queue, such as `attempt 3` and `in backoff`."""
    from berth.v1 import inspection_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    item = queue.item
    attempts = item.attempts + item.errors  # `item.attempts` counts only those that ended as unschedulable
    yield f"attempt {attempts}" if attempts else "not tried yet"
    wait = f" for another {span(item.backoff_left.seconds)}" if item.backoff_left.seconds else ""
    # Positions start at 1. `queue.of` counts the entries in the item's state, and `pool_of` those also in its pool.
    match item.state:
        case messages.PENDING_STATE_IN_FLIGHT:
            yield "being tried now"
        case messages.PENDING_STATE_BACKOFF:
            yield f"in backoff{wait}"
        case messages.PENDING_STATE_RETRY_DELAY:
            yield f"in retry delay{wait}"
        case messages.PENDING_STATE_ACTIVE:
            yield f"position {item.position} of {queue.of} in the queue"
        case _ if 0 < item.pool_position <= queue.pool_of:
            # Count only the items of the same pool. Twelve Runs that wait for Runtime Pods do not delay a Pod.
            wanted = f"runtime {pool.runtime}" if pool.runtime else "a Node"
            yield f"position {item.pool_position} of {queue.pool_of} waiting for {wanted}"
        case _:
            yield f"position {item.position} of {queue.of} waiting"


def reasons_of(diagnosis: "pb.Diagnosis") -> Iterator[str]:
    """Yield a line for each rejection reason, with its number of candidates and the one that came closest."""
    count_width = max((len(str(reason.count)) for reason in diagnosis.reasons), default=0)
    reason_width = max((len(reason.reason) for reason in diagnosis.reasons), default=0)
    for reason in diagnosis.reasons:
        miss = printable(reason.nearest_miss + (f" ({reason.nearest.name})" if reason.nearest.name else ""))
        row = f"{reason.count:>{count_width}}  {reason.reason:<{reason_width}}  {miss}".rstrip()
        yield from indented([Line(row, counted=Count(reason.count, reason.reason, miss.strip()))])
