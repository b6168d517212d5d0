"""Adds reports (what other programs have said) to the answer for a Pod, or for a workload that lacks Pods.

`step` makes one `NamespaceReports` for each namespace of an answer. Most reports are only quoted beside Berth's own
cause, such as a FailedMount Event for a Pod in ContainerCreating. A few replace the cause, where another program knows
better: Berth sees only that a Pod has a scheduling gate, while Kueue says that its queue lacks quota.

Who else is asked depends on what the answer is about:

- A Pod with Kueue's scheduling gate: Kueue's Workload says why it is not admitted.
- Any other waiting Pod: another scheduler may have refused it in an Event, or an autoscaler may be adding a Node.
- A workload that lacks Pods: Kueue may hold it, or its controller's Events say why it cannot create them.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from berth.commands import command
from berth_server.api.explanation import ExplainResult, PendingCause, Report, ReportMeaning, Stalled
from berth_server.api.requests import ExistingItem
from berth_server.api.results import Unschedulable
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.advice import stalls, unready, volumes
from berth_server.inspection.reports import autoscalers, events, kueue, subjects
from berth_server.inspection.reports.reading import NamespaceReading
from berth_server.kinds.pod.model.controllers import NOT_CREATED, SUSPENDED
from berth_server.kinds.pod.model.objects import PersistentVolumeClaim
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.advice import REFUSED, Cause, RemedyKind
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.reports import CORE_EVENTS, Event
from berth_server.state.cluster import ClusterState

MAX_REPORTS: Final = 8
_MAX_MEMBERS: Final = 16
"""If Events must be listed for each object, at most this many other members of a group are looked up."""
_BERTH_PROGRAM: Final = "berth.dev/scheduler"
"""The program that Berth's own Events name as their writer."""
_PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff")
"""A kubelet alternates between these two states, and announces each with its bare name."""

NODE_COMING: Final = "NodeComing"
"""The reason of the cause "a Node is coming"."""
_NEEDLESS_REMEDIES: Final = (RemedyKind.REQUESTS, RemedyKind.SELECTOR, RemedyKind.TOLERATION, RemedyKind.ADD)
"""The remedies that are not shown while a Node is coming."""
_DELETED_CLAIM: Final = re.compile(r"pvc ([a-z0-9][a-z0-9.-]{0,252}) is being deleted")
"""Only a valid name matches, because it goes into a command and anybody can write an Event."""


class NamespaceReports:
    """Completes the answers about one namespace."""

    def __init__(self, state: ClusterState, reading: NamespaceReading, now: int, *, is_stopped: bool) -> None:
        """`now` is wall time in microseconds. `is_stopped` is True for a cluster from files, whose clock stands."""
        self._state = state
        self._reading = reading
        self._clock_time = now
        self._is_stopped = is_stopped

    def _judging_time(self) -> int:
        """Return the time at which the age of Events is judged. Call it after reading them, which may advance it.

        The time of files is a guess, and an Event may have been repeated since. Then the newest Event gives the time.
        """
        if self._is_stopped:
            return max(self._clock_time, self._reading.newest_event_time)
        return self._clock_time

    # --- Pods -----------------------------------------------------------------------------------------------------

    async def complete_item(self, ref: ExistingItem, answer: ExplainResult) -> ExplainResult:
        """Complete the answer for an item. Nothing is read unless it is a Pod that is in trouble or has restarted."""
        uid = ref.uid or self._state.item_uids.get((ref.kind, ref.namespace, ref.name), "")
        pod = self._state.items.get(uid)
        if pod is None or not (unready.has_trouble(pod) or unready.restarts_of(pod)):
            return answer

        pod_subjects = subjects.pod_with_claims_and_owners(self._state, pod)
        events_of_each = await self._reading.read_events(pod_subjects)
        reports = self._quote_events(pod, answer, zip(pod_subjects, events_of_each, strict=True))
        answer = _without_needless_advice(answer, reports)
        if answer.cause and answer.cause.reason == events.CREATING:
            # Only Events say why a Pod stays in ContainerCreating, so say so if there are none to read.
            self._reading.shared.note_if_without_events()

        if answer.cause and kueue.ADMISSION_GATE in pod.gates:
            if unadmitted := await kueue.find_why_unadmitted(self._reading, pod_subjects, pod.labels):
                answer = replace(answer, cause=of_kueue_gate(unadmitted, answer.cause, pod))
                reports = [*unadmitted.reports, *reports]
        elif is_waiting(pod):
            answer = with_scheduler_refusal(answer, pod, reports)
            decisions = await self._autoscaler_decisions(pod, own_events=events_of_each[0])
            answer, reports = with_coming_node(answer, pod, [*decisions, *reports])
        return replace(answer, reports=self._within_limit(reports))

    def _quote_events(
        self, pod: Item, answer: ExplainResult, listed: Iterable[tuple[subjects.ReportSubject, Sequence[Event]]]
    ) -> list[Report]:
        """Quote the current Events of the Pod and its objects, except those that add nothing to the answer."""
        reports = []
        for subject, events_of_subject in listed:
            for event in events.current_warnings(events_of_subject, self._judging_time()):
                if autoscalers.is_of_autoscaler(event) or events.is_outdated(event, subject, pod):
                    continue
                if not _repeats_answer(event, answer, pod):
                    reports.append(events.report_of(event, self._judging_time()))
        return reports

    async def _autoscaler_decisions(self, pod: Item, own_events: Sequence[Event]) -> Sequence[Report]:
        """Return what the autoscalers have decided for a Pod or, if it has one, for its group."""
        other_members = self._reading.limit_subjects(self._other_waiting_members(pod), _MAX_MEMBERS)
        events_of_others = await self._reading.read_events(other_members)

        nodes = autoscalers.NodeArrivals(self._state.view(pod), pod)
        events_of_each = self._reading.shared.pause.each([own_events, *events_of_others])
        decisions_of_each = [
            autoscalers.last_decisions(listed, self._judging_time(), nodes) async for listed in events_of_each
        ]
        return autoscalers.decisions_for_group(decisions_of_each)

    def _other_waiting_members(self, pod: Item) -> list[subjects.ReportSubject]:
        """Return the other waiting Pods that name the Pod's group."""
        if not pod.group:
            return []
        other_uids = self._state.groups.naming(pod.namespace, pod.group) - {pod.uid}
        members = (self._state.items[uid] for uid in other_uids)
        waiting_pods = (member for member in members if member.kind == POD and is_waiting(member))
        return sorted(subjects.subject_for_pod(member) for member in waiting_pods)

    async def complete_cause(self, pending: PendingCause) -> PendingCause:
        """Complete the example of a cause that several Pods may share. Only the example's reports are read."""
        example = await self.complete_item(pending.items[0], pending.example)
        return replace(pending, summary=_updated_summary(pending, example.cause), example=example)

    # --- workloads that lack Pods ---------------------------------------------------------------------------------

    async def complete_workload(self, entry: Stalled) -> Stalled:
        """Complete the entry of a workload that lacks Pods, with Kueue's reason and the Events of its controllers."""
        owners = self._controllers_of(entry)
        cause = entry.cause
        reports = list[Report]()
        if unadmitted := await self._ask_kueue(entry, owners):
            cause = Cause(SUSPENDED, unadmitted.message, unadmitted.facts)
            reports += unadmitted.reports

        for events_of_owner in await self._reading.read_events(owners):
            warnings = events.current_warnings(events_of_owner, self._judging_time())
            reports += [events.report_of(event, self._judging_time()) for event in warnings]

        refusals = [report for report in reports if report.reason == REFUSED]
        if refusals and cause.reason in (NOT_CREATED, REFUSED):
            # A ReplicaSet's condition keeps the first refusal, while its Events have the latest.
            cause = of_failed_create(refusals[0], entry.namespace, self._state)
        return replace(entry, cause=cause, reports=self._within_limit(reports))

    def _controllers_of(self, entry: Stalled) -> list[subjects.ReportSubject]:
        """Return the owners of the missing Pods, from the nearest one up. Without a status, only the top is known."""
        # `lack` is what the controller's status says about the missing Pods. A title is a `Kind/name`.
        titles = entry.lack.owners if entry.lack else [f"{entry.kind}/{entry.name}"]
        return [subjects.subject_for_title(self._state, entry.namespace, title) for title in reversed(titles)]

    async def _ask_kueue(self, entry: Stalled, owners: Sequence[subjects.ReportSubject]) -> kueue.Unadmitted | None:
        # Kueue holds a workload by suspending it. Berth cannot see whether a custom resource is suspended, so it
        # asks about each. Such an entry has `wanted` 0, because Berth does not know how many Pods it wants.
        may_be_suspended = entry.cause.reason == SUSPENDED or not entry.wanted
        if not may_be_suspended:
            return None
        labels = entry.lack.labels if entry.lack else {}
        return await kueue.find_why_unadmitted(self._reading, owners, labels)

    def _within_limit(self, reports: Sequence[Report]) -> Sequence[Report]:
        if len(reports) > MAX_REPORTS:
            self._reading.shared.note_limit(CORE_EVENTS)
        return tuple(reports[:MAX_REPORTS])


def _without_needless_advice(answer: ExplainResult, reports: Sequence[Report]) -> ExplainResult:
    """Drop the advice to look up a claim's Events, if the answer now quotes them."""
    quotes_claim = any(report.kind == PersistentVolumeClaim.kind for report in reports)
    if answer.cause is None or not quotes_claim:
        return answer
    facts = [fact for fact in answer.cause.facts if "`kubectl describe pvc/" not in fact]
    return replace(answer, cause=replace(answer.cause, facts=facts))


def _updated_summary(pending: PendingCause, new_cause: Cause | None) -> str:
    """Return the summary after reports have completed the example. For several Pods, a new text names the example."""
    if new_cause is None:
        return pending.summary
    old_cause = pending.example.cause
    example_name = pending.items[0].name
    is_single_pod = pending.count == 1

    if new_cause.reason == NODE_COMING:
        whom = "" if is_single_pod else f" for pod/{example_name}"
        return f"a Node is coming{whom} ({pending.summary})"
    if old_cause and new_cause.message != old_cause.message:
        return new_cause.message if is_single_pod else f"for pod/{example_name}, {new_cause.message}"
    return pending.summary


def _repeats_answer(event: Event, answer: ExplainResult, pod: Item) -> bool:
    """Whether the answer already says what the Event does."""
    if _is_refusal_by_scheduler(event, pod) and _explains_refusal(answer, pod):
        return True
    if event.text in answer.notes:
        return True
    return answer.cause is not None and _repeats_cause(event, answer.cause)


def _is_refusal_by_scheduler(event: Event, pod: Item) -> bool:
    if event.reason != events.FAILED_SCHEDULING:
        return False
    has_unknown_writer = not event.program
    return has_unknown_writer or event.program in (pod.scheduler, _BERTH_PROGRAM) or event.text == pod.message


def _explains_refusal(answer: ExplainResult, pod: Item) -> bool:
    """Whether the answer has the scheduler's last word from the Pod's condition, or a finding of Berth's own."""
    if pod.message:
        return True
    return isinstance(answer.plan.result, Unschedulable) and not scheduler_writes_only_events(pod)


def _repeats_cause(event: Event, cause: Cause) -> bool:
    text = events.plain_text(event.text).removeprefix("Error: ").removesuffix(".")
    if not text:
        return False
    if text in _PULL_FAILURES and cause.reason in _PULL_FAILURES:
        return True
    return any(text in sentence for sentence in (cause.message, *cause.facts))


# --- reports that replace the cause -----------------------------------------------------------------------------------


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
    get_claim = command("kubectl get pvc/{} -n {} -o yaml", name, namespace)
    advice = f"The claim is created again once its metadata.finalizers are empty: see `{get_claim}`."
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
