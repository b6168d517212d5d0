"""Adds reports (what other programs have said) to the answer for a Pod, or for a workload that lacks Pods.

`step` makes one `NamespaceReports` for each namespace of an answer. Most reports are only quoted beside Berth's own
cause, such as a FailedMount Event for a Pod in ContainerCreating. A few replace the cause, because their source knows
better: a Node that an autoscaler is adding, the reason why Kueue holds a Pod, a controller's latest refusal, and the
message of a scheduler that writes only Events.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.explanation import ExplainResult, PendingCause, Report, ReportMeaning, Stalled
from berth_server.api.requests import ExistingItem
from berth_server.api.results import Unschedulable
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.reports import autoscalers, events, kueue, subjects
from berth_server.inspection.reports.reading import NamespaceReading
from berth_server.kinds.pod.advice import stalls, unready, volumes
from berth_server.kinds.pod.model.controllers import NOT_CREATED, SUSPENDED
from berth_server.kinds.pod.model.objects import POD, PersistentVolumeClaim
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.advice import REFUSED, Cause
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.reports import CORE_EVENTS, Event
from berth_server.state.cluster import ClusterState

MAX_REPORTS: Final = 8
_MAX_MEMBERS: Final = 16
"""If Events must be listed for each object, at most this many other members of a group are looked up."""
_OF_BERTH: Final = "berth.dev/scheduler"
_DELETED_CLAIM: Final = re.compile(r"pvc ([a-z0-9][a-z0-9.-]{0,252}) is being deleted")
"""Only a valid name matches, because it goes into a command and anybody can write an Event."""


class NamespaceReports:
    """Completes the answers about one namespace. `now` is wall time in microseconds; for files it `is_stopped`."""

    def __init__(self, state: ClusterState, reading: NamespaceReading, now: int, *, is_stopped: bool) -> None:
        self._state = state
        self._reading = reading
        self._clock_time = now
        self._is_stopped = is_stopped

    @property
    def _now(self) -> int:
        # The time of files is a guess, and an Event may have been repeated since. Then the newest Event gives the time.
        return max(self._clock_time, self._reading.newest) if self._is_stopped else self._clock_time

    async def of_pod(self, ref: ExistingItem, answer: ExplainResult) -> ExplainResult:
        """Complete the answer for an item. Nothing is read unless it is a Pod that is in trouble or has restarted."""
        uid = ref.uid or self._state.item_uids.get((ref.kind, ref.namespace, ref.name), "")
        pod = self._state.items.get(uid)
        if pod is None or not (unready.has_trouble(pod) or unready.restarts_of(pod)):
            return answer
        around = subjects.around(self._state, pod)  # the Pod first, then its claims and its owners
        listed = await self._reading.events(around)
        own_events = listed[0]
        reports = self._reports_of_events(pod, answer, zip(around, listed, strict=True))
        cause = answer.cause
        if cause and any(report.kind == PersistentVolumeClaim.kind for report in reports):
            # The answer now quotes the claim's Events, so the advice to look them up can go.
            cause = replace(cause, facts=[fact for fact in cause.facts if "`kubectl describe pvc/" not in fact])
            answer = replace(answer, cause=cause)
        if cause and cause.reason == events.CREATING:
            # Only Events say why a Pod stays in ContainerCreating, so say so if there are none to read.
            self._reading.call.note_if_without_events()
        if cause and kueue.ADMISSION_GATE in pod.gates:
            if held := await kueue.held(self._reading, around, pod.labels):
                answer = replace(answer, cause=_gated_by(held, cause, pod))
                reports = [*held.reports, *reports]
        elif is_waiting(pod):
            answer = _led_by_scheduler(answer, pod, reports)
            reports = [*await self._decisions(pod, own_events), *reports]
            answer, reports = _with_coming_nodes(answer, pod, reports)
        return replace(answer, reports=self._bounded(reports))

    def _reports_of_events(
        self, pod: Item, answer: ExplainResult, listed: Iterable[tuple[subjects.ReportSubject, Sequence[Event]]]
    ) -> list[Report]:
        """Quote the current Events of the Pod and its objects, except those that add nothing to the answer."""
        reports = []
        for subject, of_subject in listed:
            for event in events.current(of_subject, self._now):
                if autoscalers.is_of_autoscaler(event) or events.is_outdated(event, subject, pod):
                    continue
                if not _repeats(event, answer, pod):
                    reports.append(events.report_of(event, self._now))
        return reports

    async def of_cause(self, pending: PendingCause) -> PendingCause:
        """Complete the example of a cause that several Pods may share.

        Only the example's reports are read. So if they change the summary of several Pods, it names the example.
        """
        first = pending.items[0]
        example = await self.of_pod(first, pending.example)
        summary = pending.summary
        cause = example.cause
        if cause and cause.reason == autoscalers.NODE_COMING:
            whom = "" if pending.count == 1 else f" for pod/{first.name}"
            summary = f"a Node is coming{whom} ({summary})"
        elif cause and pending.example.cause and cause.message != pending.example.cause.message:
            summary = cause.message if pending.count == 1 else f"for pod/{first.name}, {cause.message}"
        return replace(pending, summary=summary, example=example)

    async def of_workload(self, entry: Stalled) -> Stalled:
        """Complete the entry of a workload that lacks Pods, with Kueue's reason and the Events of its controllers."""
        lack = entry.lack  # what the controller's status says about the missing Pods, or None if Berth has no status
        titles = lack.owners if lack else [f"{entry.kind}/{entry.name}"]
        owners = [subjects.titled(self._state, entry.namespace, title) for title in reversed(titles)]
        cause = entry.cause
        reports = list[Report]()
        # Kueue holds a workload by suspending it. Berth cannot see that of a custom resource, which has no `wanted`.
        if cause.reason == SUSPENDED or not entry.wanted:
            held = await kueue.held(self._reading, owners, lack.labels if lack else {})
            if held is not None:
                cause = Cause(SUSPENDED, held.message, held.facts)
                reports = list(held.reports)
        for of_owner in await self._reading.events(owners):
            reports += [events.report_of(event, self._now) for event in events.current(of_owner, self._now)]
        refusal = next((report for report in reports if report.reason == REFUSED), None)
        if refusal is not None and cause.reason in (NOT_CREATED, REFUSED):
            # A ReplicaSet's condition keeps the first refusal, while its Events have the latest.
            cause = _refused(refusal, entry.namespace, self._state)
        return replace(entry, cause=cause, reports=self._bounded(reports))

    async def _decisions(self, pod: Item, own_events: Sequence[Event]) -> Sequence[Report]:
        """Return what the autoscalers have decided for a Pod or, if it has one, for its group."""
        # The other Pods that name the same group.
        uids = self._state.groups.naming(pod.namespace, pod.group) - {pod.uid} if pod.group else ()
        members = (self._state.items[uid] for uid in uids)
        others = sorted(subjects.itself(member) for member in members if member.kind == POD and is_waiting(member))
        listed = [own_events, *await self._reading.events(self._reading.affordable(others, _MAX_MEMBERS))]

        nodes = autoscalers.NodeArrivals(self._state.view(pod), pod)
        each = self._reading.call.pause.each(listed)
        return autoscalers.of_group([autoscalers.decisions(of_member, self._now, nodes) async for of_member in each])

    def _bounded(self, reports: Sequence[Report]) -> Sequence[Report]:
        if len(reports) > MAX_REPORTS:
            self._reading.call.note_limit(CORE_EVENTS)
        return tuple(reports[:MAX_REPORTS])


def _refused(refusal: Report, namespace: str, state: ClusterState) -> Cause:
    """Return the cause for a controller's FailedCreate Event.

    Usually the API server has refused a Pod. But the StatefulSet controller uses the same reason when it waits for a
    deleted claim to go away, without asking the API server.
    """
    if match := _DELETED_CLAIM.search(refusal.message):
        claim = match[1]
        command = f"kubectl get pvc/{claim} -n {namespace} -o yaml"
        fact = f"The claim is created again once its metadata.finalizers are empty: see `{command}`."
        stored = state.related.get((POD, PersistentVolumeClaim.kind, namespace, claim))
        finalizers = volumes.of_deleted_claim(claim, stored.value if stored else None)
        return Cause(NOT_CREATED, f"claim {claim} is being deleted", [*finalizers, fact])
    return Cause(REFUSED, f"the API server refuses them: {refusal.message}")


def _answers_only_by_event(pod: Item) -> bool:
    """Whether the Pod has another scheduler, which has written no condition.

    Some schedulers, such as that of Fargate, write only Events. Their rules are not those that Berth evaluates.
    """
    if routing_of(pod).is_ours or pod.gates:
        return False  # Berth is its scheduler, or no scheduler has tried it yet
    return stalls.unserved(pod) is not None


def _led_by_scheduler(answer: ExplainResult, pod: Item, reports: Sequence[Report]) -> ExplainResult:
    """Replace Berth's finding with the refusal of a scheduler that had seemed silent."""
    for report in reports:
        if (report.source, report.reason) == (pod.scheduler, events.FAILED_SCHEDULING) and _answers_only_by_event(pod):
            cause = Cause(stalls.SCHEDULER_MESSAGE, f"{report.source} reports: {report.message}")
            return replace(answer, cause=cause, remedies=(), would_fit_if=(), remedies_incomplete=False)
    return answer


def _needs_node(answer: ExplainResult, pod: Item) -> bool:
    """Whether a Pod still needs a new Node. Once the Pod or its group fits, the Node has come."""
    # Another scheduler has refused the Pod, and may have rules that Berth cannot see.
    if pod.message and not routing_of(pod).is_ours:
        return True
    is_rejected = isinstance(answer.plan.result, Unschedulable) or answer.plan.verdict.code is VerdictCode.NOT_JUDGED
    return is_rejected or (answer.cause is not None and answer.cause.reason == "MemberOfGroup")


def _repeats(event: Event, answer: ExplainResult, pod: Item) -> bool:
    """Whether the answer already says what the Event does."""
    # `program` is the component that wrote the Event, or "" if the Event does not say.
    is_of_scheduler = event.program in ("", pod.scheduler, _OF_BERTH) or event.text == pod.message
    # The Pod's condition has the scheduler's last word, which the answer quotes unless Berth has a finding of its own.
    has_finding = pod.message or (isinstance(answer.plan.result, Unschedulable) and not _answers_only_by_event(pod))
    if event.reason == events.FAILED_SCHEDULING and is_of_scheduler and has_finding:
        return True
    if answer.cause is None:
        return False
    text = events.plain_text(event.text).removeprefix("Error: ").removesuffix(".")
    # A kubelet alternates between these two states, and announces each with its bare name.
    if {text, answer.cause.reason} <= {"ErrImagePull", "ImagePullBackOff"}:
        return True
    return bool(text) and any(text in sentence for sentence in (answer.cause.message, *answer.cause.facts))


def _gated_by(held: kueue.Unadmitted, cause: Cause, pod: Item) -> Cause:
    """Put Kueue's reason in place of the cause "it has a scheduling gate", which becomes a fact."""
    facts = [*held.facts, f"It has the scheduling gate {', '.join(pod.gates)}.", *cause.facts]
    # `public` is the message for callers who may not list Nodes. It changes too, if the cause has one.
    return replace(cause, message=held.message, facts=facts, public=cause.public and held.message)


def _with_coming_nodes(answer: ExplainResult, pod: Item, reports: list[Report]) -> tuple[ExplainResult, list[Report]]:
    """Lead with a Node that an autoscaler is adding for the Pod, or drop that report if the Pod needs no new Node."""
    others = [report for report in reports if report.meaning is not ReportMeaning.NODE_COMING]
    if not _needs_node(answer, pod):
        return answer, [report for report in others if report.meaning is not ReportMeaning.NODE_ARRIVED]
    is_node_coming = others != reports
    if answer.cause and is_node_coming:
        answer = autoscalers.led_by_coming_node(answer, answer.cause, "its group" if pod.group else "it")
    return answer, reports
