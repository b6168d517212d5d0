"""Formats one cause in the overview of `berth why`. It must not call a server or print.

The paragraph of a cause has a heading, the workloads, and advice about its oldest item, as an example.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from berth.cli.output.table import abridged_list, printable
from berth.cli.output.terminal import ColouredText, coloured
from berth.cli.wording import advice_text, report_text
from berth.cli.wording.group_text import counted
from berth.cli.wording.item_text import caveat, nearest, remedies, remedy_verb
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as pb

_NAMES_WIDTH: Final = 88
_MAX_NAMESPACES: Final = 3


def cause_heading(cause: "pb.PendingCause") -> str:
    """Format a line such as `3 Pods, waiting up to 5m: no Node has disktype=ssd`."""
    colour = "red" if cause.unschedulable else "yellow"
    summary = coloured(cause.summary, colour)
    return ColouredText(f"{counted(cause.count, printable(cause.kind))}{_waiting_time(cause)}: {summary}")


def _waiting_time(cause: "pb.PendingCause") -> str:
    oldest = cause.example
    if oldest.phase != "Pending" or not oldest.HasField("created_at"):
        return ""
    seconds = oldest.now.seconds - oldest.created_at.seconds
    if seconds <= 0:
        return ""
    if cause.count == 1:
        return f", waiting {span(seconds)}"
    return f", waiting up to {span(seconds)}"


def workloads_with_cause(cause: "pb.PendingCause", *, all_namespaces: bool) -> Iterator[str]:
    """Yield a line of workloads for each of the first namespaces. With `all_namespaces`, a line names its namespace."""
    names_by_namespace: defaultdict[str, list[str]] = defaultdict(list)
    for workload in cause.workloads:
        name = f"{workload.kind.lower()}/{workload.name}"
        # An item without a controller is listed as its own workload, and needs no count.
        if workload.kind != cause.kind:
            name += f" ({counted(workload.count, cause.kind)})"
        names_by_namespace[workload.namespace].append(name)

    namespaces = list(names_by_namespace)
    for namespace in namespaces[:_MAX_NAMESPACES]:
        names = abridged_list(names_by_namespace[namespace], _NAMES_WIDTH)
        yield f"{namespace}: {names}" if all_namespaces else names
    if len(namespaces) > _MAX_NAMESPACES:
        yield f"and in {counted(len(namespaces) - _MAX_NAMESPACES, 'more namespace')}"


def example_advice(cause: "pb.PendingCause", preemption: Sequence[str]) -> Iterator[str]:
    """Yield the facts and the remedies of the example, then the lines of `preemption`, and then any caveats."""
    example = cause.example
    if example.HasField("cause"):  # only a Pod has a cause that the server has worded
        yield from _facts_of_pod(cause)
        yield from _remedies_of_pod(cause)
        shows_caveats = cause.unschedulable
    elif cause.unschedulable and example.plan.HasField("unschedulable"):
        yield from _advice_from_rejections(cause)
        shows_caveats = True
    else:
        shows_caveats = False

    yield from preemption
    if shows_caveats:
        yield from map(caveat, example.plan.diagnosis.caveats)


def _facts_of_pod(cause: "pb.PendingCause") -> Iterator[str]:
    example = cause.example
    if _summary_lacks_details(example):
        yield _as_sentence(example.cause.message)
    yield from example.cause.facts
    yield from report_text.lines(example.reports, f"pod/{cause.items[0].name}", cause.summary)


def _summary_lacks_details(example: "pb.ExplainResponse") -> bool:
    """Whether the heading leaves out what differs between Pods: the request, or a bound Pod's Node and containers."""
    is_about_request = example.cause.reason in ("InsufficientCapacity", "NodeTooSmall")
    is_bound = example.reason in ("Assigned", "Terminal", "Terminating")
    return is_about_request or is_bound


def _as_sentence(message: str) -> str:
    first_letter = message[:1].upper()
    rest = message[1:].removesuffix(".")
    return f"{first_letter}{rest}."


def _remedies_of_pod(cause: "pb.PendingCause") -> Iterator[str]:
    example = cause.example
    pod = cause.items[0]
    is_member = bool(example.plan.unschedulable.group or example.plan.fits.group)
    yield from advice_text.remedies(
        example.remedies,
        pod.namespace,
        "Its group" if is_member else "",
        names_workload=_remedy_may_count_other_pods(cause),
        verb=remedy_verb(example),
    )
    if example.remedies_incomplete and not example.remedies:
        yield f"For remedies, see `berth why pod/{pod.name} -n {pod.namespace}`."


def _remedy_may_count_other_pods(cause: "pb.PendingCause") -> bool:
    """Whether the count in a remedy, which is for one workload, may differ from the count in the heading."""
    if len(cause.workloads) > 1:
        return True
    found = cause.example.remedies
    return bool(found) and found[0].items != cause.count


def _advice_from_rejections(cause: "pb.PendingCause") -> Iterator[str]:
    """Yield the nearest candidate and the remedies of an item, such as a Run, whose cause the server has not worded."""
    example = cause.example
    if any(reason.nearest_miss and reason.nearest.name for reason in example.nearest.reasons):
        yield from nearest(example)

    group = example.plan.unschedulable.group
    if group:
        yield f"It is placed with its group: see `berth why group/{group} -n {cause.items[0].namespace}`."
    else:
        yield from remedies(example.would_fit_if)
