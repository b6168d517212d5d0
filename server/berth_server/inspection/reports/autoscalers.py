"""Reads from a Pod's Events whether Karpenter or Cluster Autoscaler adds a Node for it."""

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.explanation import ExplainResult, Report, ReportMeaning
from berth_server.inspection.reports.events import FAILED_SCHEDULING, is_recent, report_of
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.objects.advice import Cause, RemedyKind
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.reports import Event

NODE_COMING: Final = "NodeComing"
_ARRIVES_WITHIN: Final = 15 * 60 * SECOND
"""By default, both autoscalers give up on a Node that has not registered after this time."""
_TRIGGERED: Final = "TriggeredScaleUp"
_FAILED: Final = "FailedScaleUp"
_NOMINATED: Final = "Nominated"
_NODE: Final = re.compile(r" node/([^\s,]+)")
_NEEDLESS: Final = (RemedyKind.REQUESTS, RemedyKind.SELECTOR, RemedyKind.TOLERATION, RemedyKind.ADD)
NodeNamed = Callable[[str], Candidate | None]


def is_of_autoscaler(event: Event) -> bool:
    """Managed services run Karpenter under other names, so its words count too."""
    if event.reason in (_NOMINATED, FAILED_SCHEDULING):
        return "karpenter" in event.program or event.text.startswith(("Pod should schedule", "Failed to schedule pod,"))
    return event.reason in (_TRIGGERED, _FAILED, "NotTriggerScaleUp")


def decisions(events: Sequence[Event], now: int, node_named: NodeNamed) -> list[Report]:
    """Return each autoscaler's last decision about one Pod, and its last failure. `events` has the oldest first."""
    last: dict[tuple[str, bool], Report] = {}
    overdue: dict[str, Report] = {}
    for event in events:
        if not (is_of_autoscaler(event) and is_recent(event, now)):
            continue
        report = report_of(event, now, _meaning(event, now, node_named))
        if report.meaning is ReportMeaning.NODE_OVERDUE:
            overdue.setdefault(event.program, report)
        elif report.meaning is ReportMeaning.NODE_COMING and event.program in overdue:
            # An autoscaler retries for ever, so a new request promises no more than the one that has not helped.
            last.setdefault((event.program, True), overdue[event.program])
            report = replace(report, meaning=ReportMeaning.PROGRESS)
        # Only a failure has the cloud's reason. It stays beside the retry or the backoff that follows it.
        is_failure = event.reason == _FAILED
        last.pop((event.program, False), None)
        last[event.program, is_failure] = report
    return list(last.values())


def _meaning(event: Event, now: int, node_named: NodeNamed) -> ReportMeaning:
    if event.reason == _FAILED:
        return ReportMeaning.WARNING
    if event.reason not in (_TRIGGERED, _NOMINATED):
        return ReportMeaning.NODE_REFUSED
    # Karpenter names a new Node as soon as it has registered, which may be minutes before it takes Pods.
    named = _NODE.search(event.text)
    if named and not ((node := node_named(named[1])) and is_being_set_up(node)):
        return ReportMeaning.NODE_EXISTS
    is_overdue = event.first_seen and now - event.first_seen > _ARRIVES_WITHIN
    return ReportMeaning.NODE_OVERDUE if is_overdue else ReportMeaning.NODE_COMING


def of_group(members: Sequence[Sequence[Report]]) -> Sequence[Report]:
    """Return the decisions about the member that says most about its group. Autoscalers decide for each Pod alone."""

    def rank(reports: Sequence[Report]) -> int:
        meanings = {report.meaning for report in reports}
        if ReportMeaning.NODE_COMING in meanings:
            return 2
        return 3 if meanings - {ReportMeaning.NODE_EXISTS} else len(meanings)

    return max(members, key=rank)


def led_by_coming_node(answer: ExplainResult, cause: Cause, whom: str) -> ExplainResult:
    """Put a coming Node first, and drop the remedies that it makes needless."""
    clause = f"a Node is coming for {whom}"
    public = None if cause.public is None else f"{clause}; for now, {cause.public}"
    remedies = [remedy for remedy in answer.remedies if remedy.kind not in _NEEDLESS]
    return replace(
        answer,
        cause=replace(cause, reason=NODE_COMING, message=clause, facts=cause.as_facts("For now"), public=public),
        remedies=remedies,
        would_fit_if=[remedy.phrase for remedy in remedies],
        remedies_incomplete=False,
        expected_start=None,
    )
