"""Formats what other programs have reported about an object. It must not call a server or print.

A report quotes an Event or a condition, such as the kubelet's FailedMount, or an autoscaler's decision to add a Node.
"""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from berth.cli.output.lines import Line, indented
from berth.durations import span

if TYPE_CHECKING:
    from berth.v1.inspection_service_pb2 import Report


def lines(reports: Sequence["Report"], subject: str, quoted: str = "") -> Iterator[str]:
    """Yield a heading for each report, with the program's own message below.

    A report is skipped if `quoted`, a text that was printed above, ends with its message. `subject` is the `kind/name`
    that the answer is about, so the heading names only other objects.
    """
    for report in reports:
        if not report.message:
            yield Line(f"{_heading(report, subject)}.")
        elif not quoted.endswith(report.message):
            yield Line(f"{_heading(report, subject)}:")
            yield from indented([report.message])


def _heading(report: "Report", subject: str) -> str:
    """Format a heading such as `kubelet warns (FailedMount, 3 times, last 2m ago)`."""
    # A CSI provisioner appends its host and a UUID to its name.
    program, _, _ = report.source.partition("_")
    details = ", ".join(_details(report, subject))
    return f"{program or 'A program'} {_verb_phrase(report)} ({details})"


def _details(report: "Report", subject: str) -> Iterator[str]:
    if report.reason:
        yield report.reason
    reported_object = f"{report.kind.lower()}/{report.name}"
    if reported_object != subject:
        yield reported_object

    is_repeated = report.count > 1
    if is_repeated:
        yield f"{report.count} times"
    if report.HasField("age"):
        ago = f"{span(report.age.seconds)} ago"
        yield f"last {ago}" if is_repeated else ago


def _verb_phrase(report: "Report") -> str:
    from berth.v1 import inspection_service_pb2 as pb  # noqa: PLC0415 - imports protobuf

    return {
        pb.REPORT_MEANING_WARNING: "warns",
        pb.REPORT_MEANING_NODE_COMING: "is adding a Node",
        pb.REPORT_MEANING_NODE_ARRIVED: "has added the Nodes that it asked for, which has not helped",
        pb.REPORT_MEANING_NODE_OVERDUE: "asked for a Node, which has not helped",
        pb.REPORT_MEANING_NODE_REFUSED: "will add no Node",
        pb.REPORT_MEANING_NODE_EXISTS: "will add no Node, because it counts on an existing one",
    }.get(report.meaning, "reports")
