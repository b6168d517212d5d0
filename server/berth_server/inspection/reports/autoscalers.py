"""Reads from a Pod's Events whether Karpenter or Cluster Autoscaler adds a Node for it. `answers` calls it.

After a TriggeredScaleUp Event, the best answer for a Pending Pod is "a Node is coming", not "add a Node". But no Event
withdraws that promise. So each is compared with its age and with the Nodes that exist, and gets a `ReportMeaning`: the
Node is coming, has arrived, is overdue, or was refused.

An Event also depends on the earlier ones. For example, a cloud has run out of GPUs:

1. The autoscaler asks for a Node, which is coming.
2. After `STARTS_WITHIN`, that request is overdue.
3. The autoscaler asks again. That promises nothing, so it is quoted as mere progress, beside the overdue request.

Autoscalers decide for each Pod alone. For a group, `decisions_for_group` picks the member whose Events say most.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

from berth_server.api.explanation import Report, ReportMeaning
from berth_server.inspection.reports.events import FAILED_SCHEDULING, is_recent, report_of
from berth_server.kinds.pod.model.neighbours import is_being_set_up, node_group_of
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.reports import STARTS_WITHIN
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.reports import Event
from berth_server.state.view import View

_TRIGGERED: Final = "TriggeredScaleUp"
_FAILED: Final = "FailedScaleUp"
_NOMINATED: Final = "Nominated"
_NAMED_NODE: Final = re.compile(r" node/([^\s,]+)")
"""The Node that an Event of Karpenter names."""
_GROWTH: Final = re.compile(r" ([0-9]{1,6})->([0-9]{1,6})")
"""The old and the new size of a node group, as in `[{general 0->4 (max: 12)}]`."""
_RELEVANCE_OF_PROBLEM: Final = 3
_RELEVANCE_OF_COMING_NODE: Final = 2
_RELEVANCE_OF_EXISTING_NODE: Final = 1
_RELEVANCE_OF_NO_DECISION: Final = 0


class _ReportTopic(NamedTuple):
    autoscaler: str
    is_setback: bool


class _LastReports:
    """Keeps at most two reports of each autoscaler: its last decision, and a setback that came before it.

    A setback is a failure, which alone has the cloud's reason, or else a request that was overdue and then repeated.
    """

    def __init__(self) -> None:
        self._by_topic: dict[_ReportTopic, Report] = {}

    def add(self, event: Event, report: Report) -> None:
        """Add the report of the next Event. Any Event, even a failure, ends the autoscaler's earlier decision."""
        earlier_decision = _ReportTopic(event.program, is_setback=False)
        self._by_topic.pop(earlier_decision, None)
        self._by_topic[_ReportTopic(event.program, is_setback=event.reason == _FAILED)] = report

    def keep_overdue_request(self, autoscaler: str, request: Report) -> None:
        """Keep the request as the autoscaler's setback, unless it has one already."""
        self._by_topic.setdefault(_ReportTopic(autoscaler, is_setback=True), request)

    def in_order(self) -> list[Report]:
        return list(self._by_topic.values())


class NodeArrivals:
    """Compares what an autoscaler has announced for a Pod with the Nodes that exist."""

    def __init__(self, view: View, pod: Item) -> None:
        self._view = view
        self._extended_resources = [resource for resource, _ in pod.requests if "/" in resource]
        """The extended resources that the Pod requests, such as nvidia.com/gpu."""

    def is_starting(self, name: str) -> bool:
        """Whether the Node with this name exists, and cannot take Pods yet."""
        node = self._view.candidate_named(name)
        return node is not None and (is_being_set_up(node) or facts_of(node).is_starting)

    def have_come(self, request: Event) -> bool:
        """Whether as many Nodes as the Event asks for have registered since, and none of them is still starting.

        Cluster Autoscaler writes no further Event when its Nodes are there, so only the Nodes show that.
        """
        wanted_count = _requested_node_count(request)
        new_nodes = self._nodes_created_for(request)
        return len(new_nodes) >= wanted_count and all(self._has_started(node) for node in new_nodes)

    def _nodes_created_for(self, request: Event) -> list[Candidate]:
        """Return the Nodes that are newer than the Event. If it names node groups, only their Nodes count."""
        if request.last_seen <= 0:
            return []  # the Event has no time
        new_nodes = [node for node in self._view.pool.candidates() if facts_of(node).created > request.last_seen]
        # A cloud's name for a group contains the name in the label of its Nodes, as `eks-gpu-4c2f` does `gpu`.
        named_groups = {group for group in self._node_groups if group in request.text}
        if not named_groups:
            return new_nodes
        return [node for node in new_nodes if node_group_of(node) in named_groups]

    @cached_property
    def _node_groups(self) -> set[str]:
        """The names of the node groups that have Nodes."""
        groups = {node_group_of(node) for node in self._view.pool.candidates()}
        return {group for group in groups if group}

    def _has_started(self, node: Candidate) -> bool:
        """Whether a new Node has finished starting.

        Ready is not enough. A Node gets ready before its agents remove their startup taints, and before it offers its
        GPUs.
        """
        facts = facts_of(node)
        if facts.conditions:  # only the unhealthy conditions are kept
            return not facts.is_starting  # a Node that is unhealthy and no longer starting has come, and is broken
        has_startup_taint = any(taint.is_defect for taint in facts.taints)
        has_devices = all((node.capacity or {}).get(resource) for resource in self._extended_resources)
        return has_devices and not (has_startup_taint or is_being_set_up(node))


def _requested_node_count(request: Event) -> int:
    """Return how many Nodes an Event asks for. One that names no sizes asks for a single Node."""
    growth = sum(int(after) - int(before) for before, after in _GROWTH.findall(request.text))
    return growth or 1


def is_of_autoscaler(event: Event) -> bool:
    """Whether an autoscaler wrote the Event. Managed services rename Karpenter, so its wording counts too."""
    if event.reason in (_NOMINATED, FAILED_SCHEDULING):
        return "karpenter" in event.program or event.text.startswith(("Pod should schedule", "Failed to schedule pod,"))
    return event.reason in (_TRIGGERED, _FAILED, "NotTriggerScaleUp")


def last_decisions(events: Sequence[Event], now: int, nodes: NodeArrivals) -> list[Report]:
    """Return each autoscaler's last decision about one Pod, and its setback. `events` has the oldest first."""
    last_reports = _LastReports()
    first_overdue: dict[str, Report] = {}  # by autoscaler
    for event in events:
        if not (is_of_autoscaler(event) and is_recent(event, now)):
            continue
        autoscaler = event.program
        report = report_of(event, now, _meaning_of(event, now, nodes))
        if report.meaning is ReportMeaning.NODE_OVERDUE:
            first_overdue.setdefault(autoscaler, report)
        elif report.meaning is ReportMeaning.NODE_COMING:
            is_retry = autoscaler in first_overdue
            if is_retry:
                last_reports.keep_overdue_request(autoscaler, first_overdue[autoscaler])
            report = replace(report, meaning=_meaning_of_promise(event, nodes, is_retry=is_retry))
        last_reports.add(event, report)
    return last_reports.in_order()


def _meaning_of_promise(event: Event, nodes: NodeArrivals, *, is_retry: bool) -> ReportMeaning:
    """Return what is left of an Event that says that a Node is coming. A retry follows an overdue request."""
    if is_retry:
        # An autoscaler retries for ever, so a new request promises no more than the one that has not helped.
        return ReportMeaning.PROGRESS
    # If the Event names no Node, only the new Nodes show that the request was met.
    if not _NAMED_NODE.search(event.text) and nodes.have_come(event):
        return ReportMeaning.NODE_ARRIVED
    return ReportMeaning.NODE_COMING


def _meaning_of(event: Event, now: int, nodes: NodeArrivals) -> ReportMeaning:
    """Return what one Event of an autoscaler means by itself, without the Events around it."""
    if event.reason == _FAILED:
        return ReportMeaning.WARNING
    if event.reason not in (_TRIGGERED, _NOMINATED):
        return ReportMeaning.NODE_REFUSED
    # Karpenter names a new Node as soon as it has registered, which may be minutes before it takes Pods.
    named = _NAMED_NODE.search(event.text)
    if named and not nodes.is_starting(named[1]):
        return ReportMeaning.NODE_EXISTS
    # After STARTS_WITHIN, both autoscalers by default give up on a new Node.
    is_overdue = event.first_seen and now - event.first_seen > STARTS_WITHIN
    return ReportMeaning.NODE_OVERDUE if is_overdue else ReportMeaning.NODE_COMING


def decisions_for_group(decisions_of_members: Sequence[Sequence[Report]]) -> Sequence[Report]:
    """Return the decisions about the member that says most about its group. Autoscalers decide for each Pod alone."""
    return max(decisions_of_members, key=_relevance)


def _relevance(decisions: Sequence[Report]) -> int:
    """Return how much the decisions about one member say about its group. A member with a problem says most."""
    meanings = {report.meaning for report in decisions}
    if not meanings:
        return _RELEVANCE_OF_NO_DECISION
    if meanings <= {ReportMeaning.NODE_EXISTS, ReportMeaning.NODE_ARRIVED}:
        return _RELEVANCE_OF_EXISTING_NODE
    if ReportMeaning.NODE_COMING in meanings:
        return _RELEVANCE_OF_COMING_NODE  # even beside a refusal, because another autoscaler adds the Node
    return _RELEVANCE_OF_PROBLEM  # a refusal, a failure, or an overdue request and its retry
