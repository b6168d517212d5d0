"""Formats the ExplainPending response as text. It must not call a server or print.

The response groups items by *cause*, such as "no Node has disktype=ssd". Each cause has an *example*: the full
explanation of its oldest item. A *stalled* entry is a workload that lacks Pods, or a running Pod that waits for a
resize. `overview` is the output of `berth why` without a name, and `of_workload` that of `berth why deployment/web`.

In this module, `preemptions` has the lines about preemption for each of `answer.causes`, and `namespaces` is true if
the answer covers all namespaces, so that names need their namespace.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

from berth.cli import advice_text, report_text
from berth.cli.all_clear import all_clear
from berth.cli.group_text import counted
from berth.cli.item_text import caveat, nearest, paragraph, remedies, remedy_verb
from berth.cli.lines import Line, as_line, indented
from berth.cli.table import abridged_list, printable
from berth.cli.terminal import coloured
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as pb

_NAMES_WIDTH: Final = 88
_NAMESPACES: Final = 3
_WITH_AMOUNTS: Final = ("InsufficientCapacity", "NodeTooSmall")
"""The causes whose summary leaves out the request, because it differs between their Pods."""


def of_workload(
    answer: "pb.ExplainPendingResponse", preemptions: Sequence[Sequence[str]], title: str, *, namespaces: bool
) -> Iterator[str]:
    """Yield the counts and the state of a workload, and then for each cause the answer about one Pod."""
    # `selected` counts the workload's Pods. With nothing to count, the line of a stalled entry says it all.
    has_counts = answer.selected or answer.workload.summary or answer.workload.facts
    if has_counts or not answer.stalled:
        yield Line(f"{title.lower()}: {_counts(answer)}")
    yield from indented(answer.workload.facts)
    yield from stalled(answer, namespaces=namespaces)
    # The causes of unready and restarted Pods come last, and get None as their `preemption`.
    for cause, preemption in zip_longest(_all_causes(answer), preemptions):
        example = cause.items[0]
        yield ""
        if namespaces:
            yield f"In namespace {example.namespace}:"
        yield from map(as_line, paragraph(cause.example, preemption or (), example.name, example.namespace))
        if cause.count > 1:
            yield f"{counted(cause.count, cause.kind)} have this cause."
    yield from _footnotes(answer)


def _all_causes(answer: "pb.ExplainPendingResponse") -> list["pb.PendingCause"]:
    return [*answer.causes, *answer.unready_causes, *answer.restarted_causes]


def _counts(answer: "pb.ExplainPendingResponse") -> str:
    """Format the workload's own summary, and how many of its Pods are Pending, unready or restarted."""
    counts = [answer.workload.summary]
    if answer.HasField("workload") and not answer.workload.exists:
        counts = ["not found"]
    if answer.pending or not answer.workload.summary:
        counts.append(
            f"{answer.pending} of {counted(answer.selected, 'Pod')} Pending" if answer.selected else "no Pods"
        )
    if answer.unready:  # the workload's own counts do not show a surge Pod that crashes
        counts.append(f"{counted(answer.unready, 'Pod')} not ready")
    if answer.restarted:
        counts.append(f"{counted(answer.restarted, 'Pod')} ready after a restart")
    return "; ".join(filter(None, counts))


def not_found(answer: "pb.ExplainPendingResponse", title: str, namespace: str) -> str:
    """Word the error for a workload of which nothing was found.

    The error says that the workload does not exist only if the server has looked it up. Otherwise it says that the
    workload has no Pods.
    """
    where = f" in namespace {namespace}" if namespace else ""
    notes = map(printable, answer.notes)
    if answer.HasField("workload"):
        return " ".join([f"there is no {title.replace('/', ' ')}{where}.", *notes])
    hint = f"If it exists, `kubectl describe {title.lower()}` shows why."
    return " ".join([f"there are no Pods of {title}{where}.", *notes, hint])


def overview(
    answer: "pb.ExplainPendingResponse", preemptions: Sequence[Sequence[str]], namespace: str, selector: str
) -> Iterator[str]:
    """Yield the Pending items by cause, the workloads that lack Pods, and the Pods that are unready or restart."""
    where = printable(f" in namespace {namespace}") if namespace else ""
    sections = []
    if answer.pending:
        head = f"{total(answer)} Pending{where}, {counted(len(answer.causes), 'cause')}"
        sections.append([head, *_paragraphs(answer.causes, preemptions, namespaces=not namespace)])
    if answer.stalled:
        sections.append(list(stalled(answer, namespaces=not namespace)))
    if answer.unready:
        head = f"{counted(answer.unready, 'Pod')} not ready{where}, {counted(len(answer.unready_causes), 'cause')}"
        sections.append([head, *_paragraphs(answer.unready_causes, (), namespaces=not namespace)])
    if answer.restarted:
        count = counted(len(answer.restarted_causes), "cause")
        head = f"{counted(answer.restarted, 'Pod')} restarted in the last hour{where}, {count}"
        sections.append([head, *_paragraphs(answer.restarted_causes, (), namespaces=not namespace)])
    # An empty line separates the sections.
    lines = [line for section in sections for line in ("", *section)][1:]
    yield from lines or [printable(all_clear(answer, namespace, selector))]
    yield from _footnotes(answer)


def _paragraphs(
    found: Sequence["pb.PendingCause"], preemptions: Sequence[Sequence[str]], *, namespaces: bool
) -> Iterator[str]:
    """Yield a paragraph for each cause, with the causes of Pods before those of Runs."""
    causes = [(cause, preemption or ()) for cause, preemption in zip_longest(found, preemptions)]
    of_pods = [(cause, preemption) for cause, preemption in causes if cause.kind == "Pod"]
    of_runs = [(cause, preemption) for cause, preemption in causes if cause.kind != "Pod"]
    # A cluster has many more Runs than Pods, so their remedies would scroll those of the Pods off the screen.
    abridges_runs = namespaces and bool(of_pods and of_runs)
    for cause, preemption in of_pods if abridges_runs else of_pods + of_runs:
        yield from ("", _heading(cause))
        yield from indented([*_names(cause, namespaces=namespaces), *advice(cause, preemption)])
    if abridges_runs:
        yield ""
        for cause, _ in of_runs:
            yield _heading(cause)
            yield from indented(_names(cause, namespaces=True))
        yield "For the remedies of Runs, see `berth why -n NAMESPACE`."


def _footnotes(answer: "pb.ExplainPendingResponse") -> Iterator[str]:
    shown = sum(cause.count for cause in _all_causes(answer))
    if left_out := answer.pending + answer.unready + answer.restarted - shown:
        yield from ("", f"{left_out} more have other causes. Select fewer with -n or -l.")
    if answer.notes:
        yield from ("", *map(printable, answer.notes))


def stalled(answer: "pb.ExplainPendingResponse", *, namespaces: bool) -> Iterator[str]:
    """Yield the cause of each workload that lacks Pods, and of each running Pod that waits for a resize."""
    for entry in answer.stalled:
        name = f"{entry.kind.lower()}/{entry.name}" + (f" in {entry.namespace}" if namespaces else "")
        if entry.missing:
            state = f"lacks {entry.missing} of {counted(entry.wanted, 'Pod')}"
        else:
            state = "is Running" if entry.kind == "Pod" else "has no Pods"
        yield from advice_text.cause(f"{name} {state}", entry.cause)
        yield from indented(report_text.lines(entry.reports, f"{entry.kind.lower()}/{entry.name}", entry.cause.message))
    if left_out := answer.stalled_count - len(answer.stalled):
        yield f"{left_out} more lack Pods or wait for a resize. Select fewer with -n or -l."


def total(answer: "pb.ExplainPendingResponse") -> str:
    """Count the Pending items: `2 Pods and 12 Runs`."""
    kinds = Counter[str]()
    for cause in answer.causes:
        kinds[cause.kind] += cause.count
    # The response leaves out some causes, so only the sum is known.
    if kinds.total() < answer.pending:
        return f"{answer.pending} {' and '.join(f'{kind}s' for kind in sorted(kinds))}"
    return " and ".join(counted(count, kind) for kind, count in sorted(kinds.items()))


def _heading(cause: "pb.PendingCause") -> str:
    summary = coloured(printable(cause.summary), "red" if cause.unschedulable else "yellow")
    return f"{counted(cause.count, cause.kind)}{_age(cause)}: {summary}"


def _age(cause: "pb.PendingCause") -> str:
    seconds = cause.example.now.seconds - cause.example.created_at.seconds
    if seconds <= 0 or not cause.example.HasField("created_at") or cause.example.phase != "Pending":
        return ""
    return f", waiting {'' if cause.count == 1 else 'up to '}{span(seconds)}"


def _names(cause: "pb.PendingCause", *, namespaces: bool) -> Iterator[str]:
    """Yield a line of workloads for each of the first namespaces."""
    by_namespace: defaultdict[str, list[str]] = defaultdict(list)
    for workload in cause.workloads:
        # An item without a controller is listed as its own workload, and needs no count.
        size = f" ({counted(workload.count, cause.kind)})" if workload.kind != cause.kind else ""
        by_namespace[workload.namespace].append(f"{workload.kind.lower()}/{workload.name}{size}")
    for namespace, names in list(by_namespace.items())[:_NAMESPACES]:
        yield (f"{namespace}: " if namespaces else "") + abridged_list(names, _NAMES_WIDTH)
    if len(by_namespace) > _NAMESPACES:
        yield f"and in {counted(len(by_namespace) - _NAMESPACES, 'more namespace')}"


def advice(cause: "pb.PendingCause", preemption: Sequence[str]) -> list[str]:
    """Return the facts and the remedies of the cause's example, with the lines of `preemption`.

    A heading names the example, unless the cause has a single item, which the list above has named already.
    """
    example = cause.example
    lines = list(preemption)
    if example.HasField("cause"):  # only a Pod has a cause that the server has worded
        lines = [*_of_pod(cause), *preemption]
        lines += map(caveat, example.plan.diagnosis.caveats if cause.unschedulable else ())
    elif cause.unschedulable and example.plan.HasField("unschedulable"):
        shows_nearest = any(reason.nearest_miss and reason.nearest.name for reason in example.nearest.reasons)
        advised = list(remedies(example.would_fit_if))
        if group := example.plan.unschedulable.group:
            advised = [f"It is placed with its group: see `berth why group/{group} -n {cause.items[0].namespace}`."]
        lines = [*(nearest(example) if shows_nearest else ()), *advised, *preemption]
        lines += map(caveat, example.plan.diagnosis.caveats)
    is_named_above = cause.count == 1 and all(workload.kind == cause.kind for workload in cause.workloads)
    if not lines or is_named_above:
        return lines
    name = f"{cause.kind.lower()}/{cause.items[0].name}"
    return [f"For example, {name}:" if cause.count > 1 else f"{name}:", *indented(lines)]


def _of_pod(cause: "pb.PendingCause") -> Iterator[str]:
    """Yield the facts, the reports and the remedies for a Pod whose cause the server has worded."""
    example = cause.example
    key = cause.items[0]
    # Add the example's own message if the summary lacks details: the request, or a bound Pod's Node and containers.
    is_bound = example.reason in ("Assigned", "Terminal", "Terminating")
    if example.cause.reason in _WITH_AMOUNTS or is_bound:
        message = example.cause.message
        yield f"{message[:1].upper()}{message[1:].removesuffix('.')}."  # as a sentence
    yield from example.cause.facts
    yield from report_text.lines(example.reports, f"pod/{key.name}", cause.summary)
    is_member = example.plan.unschedulable.group or example.plan.fits.group
    # The heading counts all Pods of the cause, but a remedy counts the Pods of one workload. If the two may differ, the
    # remedy names its workload.
    differs = len(cause.workloads) > 1 or any(remedy.items != cause.count for remedy in example.remedies[:1])
    subject = "Its group" if is_member else ""
    verb = remedy_verb(example)
    yield from advice_text.remedies(example.remedies, key.namespace, subject, names_workload=differs, verb=verb)
    if example.remedies_incomplete and not example.remedies:
        yield f"For remedies, see `berth why pod/{key.name} -n {key.namespace}`."
