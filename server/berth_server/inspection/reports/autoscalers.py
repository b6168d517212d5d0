"""Reads from a Pod's Events whether Karpenter or Cluster Autoscaler adds a Node for it. `answers` calls it.

After a TriggeredScaleUp Event, the best answer for a Pending Pod is "a Node is coming", not "add a Node". But no Event
withdraws that promise. So each is compared with its age and with the Nodes that exist, and gets a `ReportMeaning`: the
Node is coming, has arrived, is overdue, or was refused.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final

from berth_server.api.explanation import ExplainResult, Report, ReportMeaning
from berth_server.inspection.reports.events import FAILED_SCHEDULING, is_recent, report_of
from berth_server.kinds.pod.model.neighbours import is_being_set_up, node_group_of
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.reports import STARTS_WITHIN
from berth_server.objects.advice import Cause, RemedyKind
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.reports import Event
from berth_server.state.view import View

NODE_COMING: Final = "NodeComing"
_TRIGGERED: Final = "TriggeredScaleUp"
_FAILED: Final = "FailedScaleUp"
_NOMINATED: Final = "Nominated"
_DECISION: Final = "decision"
_FAILURE: Final = "failure"
_NODE: Final = re.compile(r" node/([^\s,]+)")
"""The Node that an Event of Karpenter names."""
_NEEDLESS: Final = (RemedyKind.REQUESTS, RemedyKind.SELECTOR, RemedyKind.TOLERATION, RemedyKind.ADD)
"""The remedies that are not shown while a Node is coming."""
_GROWTH: Final = re.compile(r" ([0-9]{1,6})->([0-9]{1,6})")
"""The old and the new size of a node group, as in `[{general 0->4 (max: 12)}]`."""


class NodeArrivals:
    """Compares what an autoscaler has announced for a Pod with the Nodes that exist."""

    def __init__(self, view: View, pod: Item) -> None:
        self._view = view
        self._extended = [resource for resource, _ in pod.requests if "/" in resource]
        """The extended resources that the Pod requests, such as nvidia.com/gpu."""

    def is_starting(self, name: str) -> bool:
        """Whether the Node with this name exists, and cannot take Pods yet."""
        node = self._view.candidate_named(name)
        return node is not None and (is_being_set_up(node) or facts_of(node).is_starting)

    def have_come(self, request: Event) -> bool:
        """Whether as many Nodes as the Event asks for have registered since, and none of them is still starting.

        Cluster Autoscaler writes no further Event when its Nodes are there, so only the Nodes show that.
        """
        # An Event that names no sizes asks for one Node.
        wanted = sum(int(after) - int(before) for before, after in _GROWTH.findall(request.text)) or 1
        nodes = self._view.pool.candidates()
        # An Event without a time has 0, and then no Node counts as newer.
        new = [node for node in nodes if facts_of(node).created > request.last_seen > 0]
        # A cloud's name for a group contains the name in the label of its Nodes, as `eks-gpu-4c2f` does `gpu`.
        if named := {group for group in self._groups if group in request.text}:
            new = [node for node in new if node_group_of(node) in named]
        return len(new) >= wanted and all(map(self._has_started, new))

    @cached_property
    def _groups(self) -> set[str]:
        """The names of the node groups that have Nodes."""
        return set(map(node_group_of, self._view.pool.candidates())) - {""}

    def _has_started(self, node: Candidate) -> bool:
        """Whether a new Node has finished starting.

        Ready is not enough. A Node gets ready before its agents remove their startup taints, and before it offers its
        GPUs.
        """
        facts = facts_of(node)
        if facts.conditions:  # only the unhealthy conditions are kept
            return not facts.is_starting  # a Node that is unhealthy and no longer starting has come, and is broken
        has_startup_taint = any(taint.is_defect for taint in facts.taints)
        has_devices = all((node.capacity or {}).get(resource) for resource in self._extended)
        return has_devices and not (has_startup_taint or is_being_set_up(node))


def is_of_autoscaler(event: Event) -> bool:
    """Whether an autoscaler wrote the Event. Managed services rename Karpenter, so its wording counts too."""
    if event.reason in (_NOMINATED, FAILED_SCHEDULING):
        return "karpenter" in event.program or event.text.startswith(("Pod should schedule", "Failed to schedule pod,"))
    return event.reason in (_TRIGGERED, _FAILED, "NotTriggerScaleUp")


def decisions(events: Sequence[Event], now: int, nodes: NodeArrivals) -> list[Report]:
    """Return each autoscaler's last decision about one Pod, and its last failure. `events` has the oldest first."""
    # `last` is by (autoscaler, _DECISION or _FAILURE). `overdue` has each autoscaler's first overdue request.
    last: dict[tuple[str, str], Report] = {}
    overdue: dict[str, Report] = {}
    for event in events:
        if not (is_of_autoscaler(event) and is_recent(event, now)):
            continue
        report = report_of(event, now, _meaning(event, now, nodes))
        if report.meaning is ReportMeaning.NODE_OVERDUE:
            overdue.setdefault(event.program, report)
        elif report.meaning is ReportMeaning.NODE_COMING and event.program in overdue:
            # An autoscaler retries for ever, so a new request promises no more than the one that has not helped.
            last.setdefault((event.program, _FAILURE), overdue[event.program])
            report = replace(report, meaning=ReportMeaning.PROGRESS)
        elif report.meaning is ReportMeaning.NODE_COMING and not _NODE.search(event.text) and nodes.have_come(event):
            # The Event names no Node, so only the new Nodes show that the request was met.
            report = replace(report, meaning=ReportMeaning.NODE_ARRIVED)
        # Only a failure has the cloud's reason. It stays beside the retry or the backoff that follows it.
        sort = _FAILURE if event.reason == _FAILED else _DECISION
        last.pop((event.program, _DECISION), None)
        last[event.program, sort] = report
    return list(last.values())


def _meaning(event: Event, now: int, nodes: NodeArrivals) -> ReportMeaning:
    """Return what one Event of an autoscaler means by itself, without the Events around it."""
    if event.reason == _FAILED:
        return ReportMeaning.WARNING
    if event.reason not in (_TRIGGERED, _NOMINATED):
        return ReportMeaning.NODE_REFUSED
    # Karpenter names a new Node as soon as it has registered, which may be minutes before it takes Pods.
    named = _NODE.search(event.text)
    if named and not nodes.is_starting(named[1]):
        return ReportMeaning.NODE_EXISTS
    is_overdue = event.first_seen and now - event.first_seen > STARTS_WITHIN
    return ReportMeaning.NODE_OVERDUE if is_overdue else ReportMeaning.NODE_COMING


def of_group(members: Sequence[Sequence[Report]]) -> Sequence[Report]:
    """Return the decisions about the member that says most about its group. Autoscalers decide for each Pod alone.

    `members` has the decisions about each member. A member with a problem, such as a refusal, goes before one whose
    Node is coming, and that before one whose Node is there.
    """

    def rank(reports: Sequence[Report]) -> int:
        """Return 3 for a problem, 2 for a coming Node, and otherwise the number of meanings: 0 without a decision."""
        meanings = {report.meaning for report in reports}
        if ReportMeaning.NODE_COMING in meanings:
            return 2
        problems = meanings - {ReportMeaning.NODE_EXISTS, ReportMeaning.NODE_ARRIVED}
        return 3 if problems else len(meanings)

    return max(members, key=rank)


def led_by_coming_node(answer: ExplainResult, cause: Cause, whom: str) -> ExplainResult:
    """Make the coming Node the cause, and drop the remedies that it makes needless. `whom` is "it" or "its group"."""
    clause = f"a Node is coming for {whom}"
    # `public` is the message for callers who may not list Nodes. None means that nothing needs hiding.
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
