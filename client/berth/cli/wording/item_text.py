"""Formats the Explain response for one item as text. It must not call a server or print.

`paragraph` puts the parts in order: why the item waits, what other programs report, what would help, and the item's
place in the queue. A response with a `cause` has the server's own wording and remedies. Any other response is described
by its rejections, counted by reason. The *nearest* candidate is the one that came closest to fitting.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli.output.lines import Count, Line, bullets, indented
from berth.cli.output.table import abridged_list, printable
from berth.cli.wording import advice_text, report_text
from berth.cli.wording.status_text import status_lines
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1 import resources_pb2 as pb

CAVEAT_PREFIX: Final = "not_judged: "
SEARCH_LIMIT_REACHED: Final = "The search for remedies reached its limit."
OTHER_SCHEDULER: Final = "OtherScheduler"
_REASONS_TO_WAIT_DESPITE_FIT: Final = (OTHER_SCHEDULER, "SchedulingGated", "SchedulerSilent")
"""Reasons for which an item waits although it fits. Their messages do not name the candidate, so a line is added."""


def paragraph(
    answer: "inspection_pb.ExplainResponse", preemption: Sequence[str] = (), name: str = "", namespace: str = ""
) -> Iterator[str]:
    """Yield the lines of `berth why`: the cause, the remedies, `preemption`, and the status of the named item.

    `preemption` has the lines about a preview of preemption, if there is one.
    """
    yield from _why_it_waits(answer, name)

    yield from advice(answer, namespace)
    yield from answer.cause.others  # sentences that count the Nodes which are ruled out for other reasons
    yield from preemption

    if answer.HasField("expected_start"):
        yield _expected_start(answer)
    group = answer.plan.unschedulable.group
    if group:
        yield f"It is a member of group {group}, and is placed only with that group."
    yield from map(caveat, answer.plan.diagnosis.caveats)
    yield from answer.notes
    yield from status_lines(answer, preemption)


def _why_it_waits(answer: "inspection_pb.ExplainResponse", name: str) -> Iterator[str]:
    has_cause = answer.HasField("cause")
    if has_cause:
        yield from cause(answer, name)
    elif not _first_rejection_repeats_headline(answer):
        yield headline(answer)
    yield from reports(answer, name)
    yield from _place_if_any(answer)

    # A caller who may not list Nodes gets a cause without facts or a nearest Node, and so needs the counts too.
    has_detailed_cause = has_cause and answer.HasField("nearest")
    if _is_rejected_everywhere(answer) and not has_detailed_cause:
        yield from _rejections(answer)


def _is_rejected_everywhere(answer: "inspection_pb.ExplainResponse") -> bool:
    """Whether there are candidates, none of them fits, and the item has no place reserved."""
    from berth import outcomes  # noqa: PLC0415 - imports protobuf

    outcome = outcomes.outcome(answer.plan)
    if not isinstance(outcome, outcomes.Unschedulable):
        return False
    return outcome.reservation is None and answer.plan.diagnosis.considered > 0


def _first_rejection_repeats_headline(answer: "inspection_pb.ExplainResponse") -> bool:
    return _is_rejected_everywhere(answer) and answer.reason == answer.plan.diagnosis.reasons[0].reason


def _place_if_any(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    """Yield the item's reservation, or else the candidate on which it fits although it waits."""
    from berth import outcomes  # noqa: PLC0415 - imports protobuf
    from berth.v1.resources_pb2 import VERDICT_CODE_NOT_JUDGED  # noqa: PLC0415 - imports protobuf

    outcome = outcomes.outcome(answer.plan)
    if isinstance(outcome, outcomes.Fits | outcomes.Unschedulable) and outcome.reservation is not None:
        yield f"Reservation: {outcome.reservation.id}"
        return

    reason = answer.cause.reason or answer.reason
    if isinstance(outcome, outcomes.Fits) and reason in _REASONS_TO_WAIT_DESPITE_FIT:
        verb = "might" if answer.verdict.code == VERDICT_CODE_NOT_JUDGED else "would"
        yield f"It {verb} fit on {outcome.candidate.name}."


def _rejections(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    diagnosis = answer.plan.diagnosis
    yield f"No {_candidate_noun(answer)} fits: {diagnosis.considered} considered"
    yield from rejection_lines(diagnosis)
    if not _first_rejection_covers_nearest(answer):
        yield from nearest(answer)


def _first_rejection_covers_nearest(answer: "inspection_pb.ExplainResponse") -> bool:
    """Whether the first line of the diagnosis already says all about the nearest candidate."""
    first_rejection = answer.plan.diagnosis.reasons[0]
    named_candidate = first_rejection.nearest.name
    if named_candidate and named_candidate != answer.nearest.candidate.name:
        return False
    reasons_of_nearest = [rejection.reason for rejection in answer.nearest.reasons]
    return reasons_of_nearest == [first_rejection.reason]


def _candidate_noun(answer: "inspection_pb.ExplainResponse") -> str:
    return "node" if answer.plan.pool.kind == "Pod" else "runtime pod"


def _expected_start(answer: "inspection_pb.ExplainResponse") -> str:
    start = answer.expected_start
    earliest = span(start.earliest.seconds - answer.now.seconds)
    latest = span(start.latest.seconds - answer.now.seconds)
    delay = earliest if earliest == latest else f"{earliest} to {latest}"
    return f"Expected start: in {delay}, if {start.assumption}."


def cause(answer: "inspection_pb.ExplainResponse", name: str) -> Iterator[str]:
    """Yield the cause of the Pod with this name, and its facts."""
    subject = f"pod/{name}" if name else "The Pod"
    state = f"is {answer.phase}" if answer.phase else "does not fit"  # a manifest has no phase
    return advice_text.cause(f"{subject} {state}", answer.cause)


def reports(answer: "inspection_pb.ExplainResponse", name: str) -> Iterator[str]:
    """Yield what other programs report about the Pod with this name, except a report that the cause quotes."""
    return report_text.lines(answer.reports, f"pod/{name}", answer.cause.message)


def advice(answer: "inspection_pb.ExplainResponse", namespace: str, subject: str = "") -> Iterator[str]:
    """Yield the remedies of an item, or a note if the search reached its limit before it found any.

    Pods of `namespace` are named without it. `subject`, such as "The group", starts the first sentence.
    """
    if answer.plan.pool.kind == "Run":
        yield from remedies(list(map(_phrase_for_run, answer.remedies)))
        yield from (step for remedy in answer.remedies for step in remedy.steps)
    elif answer.remedies:
        yield from advice_text.remedies(answer.remedies, namespace, subject, verb=remedy_verb(answer))
    if answer.remedies_incomplete and not answer.remedies:
        yield SEARCH_LIMIT_REACHED


def _phrase_for_run(remedy: "pb.Remedy") -> str:
    names = [f"run/{key.name}" for key in remedy.awaited]
    return f"{remedy.message} ({abridged_list(names, 60)})" if names else remedy.message


def remedy_verb(answer: "inspection_pb.ExplainResponse") -> str:
    """Return what a remedy would let the Pod do: "start" if the Pod has a Node already, or else "fit"."""
    return "start" if answer.reason == "Assigned" else "fit"


def nearest(answer: "inspection_pb.ExplainResponse") -> Iterator[str]:
    """Yield the candidate that the fewest filters reject, and what each of these filters finds."""
    if not answer.HasField("nearest"):
        return
    misses = [reason.nearest_miss or reason.reason for reason in answer.nearest.reasons]
    head = f"Nearest {_candidate_noun(answer)}: {answer.nearest.candidate.name}"
    if len(misses) == 1:
        yield f"{head} ({misses[0]})"
    else:
        yield f"{head}, which fails {len(misses)} filters:"
        yield from bullets(misses)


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


def caveats_of_scheduler(answer: "inspection_pb.ExplainResponse") -> list[str]:
    """Format the rules by which kube-scheduler may decide otherwise about its Pod. Only Explain reports them."""
    return [caveat(text) for text in answer.plan.diagnosis.caveats if text.startswith(f"{CAVEAT_PREFIX}kube-scheduler")]


def rejection_lines(diagnosis: "pb.Diagnosis") -> Iterator[str]:
    """Yield a line for each rejection reason, with its number of candidates and the one that came closest."""
    count_width = max((len(str(reason.count)) for reason in diagnosis.reasons), default=0)
    reason_width = max((len(reason.reason) for reason in diagnosis.reasons), default=0)
    for reason in diagnosis.reasons:
        miss = reason.nearest_miss
        if reason.nearest.name:
            miss += f" ({reason.nearest.name})"
        miss = printable(miss)

        row = f"{reason.count:>{count_width}}  {reason.reason:<{reason_width}}  {miss}".rstrip()
        facts = Count(reason.count, reason.reason, miss.strip())  # the web pages build a table from these
        yield from indented([Line(row, counted=facts)])
