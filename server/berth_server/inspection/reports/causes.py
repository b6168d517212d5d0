"""Replaces the cause of an answer where another program knows better than Berth. `answers` calls it.

For example, Berth sees only that a Pod has a scheduling gate, while Kueue says that its queue lacks quota. The other
cases are a Node that an autoscaler is adding, a controller's latest refusal, and the message of a scheduler that writes
only Events.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.explanation import ExplainResult, Report, ReportMeaning
from berth_server.api.results import Unschedulable
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.reports import events, kueue
from berth_server.kinds.pod.advice import stalls, volumes
from berth_server.kinds.pod.model.controllers import NOT_CREATED
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.volume_objects import PersistentVolumeClaim
from berth_server.objects.advice import REFUSED, Cause, RemedyKind
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState

NODE_COMING: Final = "NodeComing"
"""The reason of the cause "a Node is coming"."""
_NEEDLESS_REMEDIES: Final = (RemedyKind.REQUESTS, RemedyKind.SELECTOR, RemedyKind.TOLERATION, RemedyKind.ADD)
"""The remedies that are not shown while a Node is coming."""
_DELETED_CLAIM: Final = re.compile(r"pvc ([a-z0-9][a-z0-9.-]{0,252}) is being deleted")
"""Only a valid name matches, because it goes into a command and anybody can write an Event."""


def of_kueue_gate(unadmitted: kueue.Unadmitted, cause: Cause, pod: Item) -> Cause:
    """Put Kueue's reason in place of the cause "it has a scheduling gate", which becomes a fact."""
    facts = [*unadmitted.facts, f"It has the scheduling gate {', '.join(pod.gates)}.", *cause.facts]
    # `public` is the message for callers who may not list Nodes. It changes too, if the cause has one.
    public = unadmitted.message if cause.public else cause.public
    return replace(cause, message=unadmitted.message, facts=facts, public=public)


def with_coming_node(answer: ExplainResult, pod: Item, reports: list[Report]) -> tuple[ExplainResult, list[Report]]:
    """Lead with a Node that an autoscaler is adding for the Pod, or drop that report if the Pod needs no new Node."""
    if not _needs_new_node(answer, pod):
        about_new_node = (ReportMeaning.NODE_COMING, ReportMeaning.NODE_ARRIVED)
        return answer, [report for report in reports if report.meaning not in about_new_node]

    is_node_coming = any(report.meaning is ReportMeaning.NODE_COMING for report in reports)
    if answer.cause and is_node_coming:
        whom = "its group" if pod.group else "it"
        return _led_by_coming_node(answer, answer.cause, whom), reports
    return answer, reports


def _led_by_coming_node(answer: ExplainResult, cause: Cause, whom: str) -> ExplainResult:
    """Make the coming Node the cause, and drop the remedies that it makes needless. `whom` is "it" or "its group"."""
    clause = f"a Node is coming for {whom}"
    # `public` is the message for callers who may not list Nodes. None means that nothing needs hiding.
    public = None if cause.public is None else f"{clause}; for now, {cause.public}"
    remedies = [remedy for remedy in answer.remedies if remedy.kind not in _NEEDLESS_REMEDIES]
    return replace(
        answer,
        cause=replace(cause, reason=NODE_COMING, message=clause, facts=cause.as_facts("For now"), public=public),
        remedies=remedies,
        would_fit_if=[remedy.phrase for remedy in remedies],
        remedies_incomplete=False,
        expected_start=None,
    )


def _needs_new_node(answer: ExplainResult, pod: Item) -> bool:
    """Whether a Pod still needs a new Node. Once the Pod or its group fits, the Node has come."""
    if pod.message and not routing_of(pod).is_ours:
        return True  # another scheduler has refused the Pod, and may have rules that Berth cannot see
    if isinstance(answer.plan.result, Unschedulable) or answer.plan.verdict.code is VerdictCode.NOT_JUDGED:
        return True
    return answer.cause is not None and answer.cause.reason == "MemberOfGroup"


def of_failed_create(refusal: Report, namespace: str, state: ClusterState) -> Cause:
    """Return the cause for a controller's FailedCreate Event.

    Usually the API server has refused a Pod. But the StatefulSet controller uses the same reason when it waits for a
    deleted claim to go away, without asking the API server.
    """
    deleted_claim = _DELETED_CLAIM.search(refusal.message)
    if deleted_claim is None:
        return Cause(REFUSED, f"the API server refuses them: {refusal.message}")

    name = deleted_claim[1]
    stored = state.related.get((POD, PersistentVolumeClaim.kind, namespace, name))
    facts_about_finalizers = volumes.describe_deleted_claim(name, stored.value if stored else None)
    command = f"kubectl get pvc/{name} -n {namespace} -o yaml"
    advice = f"The claim is created again once its metadata.finalizers are empty: see `{command}`."
    return Cause(NOT_CREATED, f"claim {name} is being deleted", [*facts_about_finalizers, advice])


def with_scheduler_refusal(answer: ExplainResult, pod: Item, reports: Sequence[Report]) -> ExplainResult:
    """Replace Berth's finding with the refusal of a scheduler that had seemed silent."""
    for report in reports:
        is_refusal = report.source == pod.scheduler and report.reason == events.FAILED_SCHEDULING
        if is_refusal and scheduler_writes_only_events(pod):
            cause = Cause(stalls.SCHEDULER_MESSAGE, f"{report.source} reports: {report.message}")
            return replace(answer, cause=cause, remedies=(), would_fit_if=(), remedies_incomplete=False)
    return answer


def scheduler_writes_only_events(pod: Item) -> bool:
    """Whether the Pod has another scheduler, which has written no condition.

    Some schedulers, such as that of Fargate, write only Events. Their rules are not those that Berth evaluates.
    """
    if routing_of(pod).is_ours or pod.gates:
        return False  # Berth is its scheduler, or no scheduler has tried it yet
    return stalls.cause_of_silent_scheduler(pod) is not None
