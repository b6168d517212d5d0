"""The only step of Explain, ExplainPending and Simulate that may ask the API server. `inspector` calls it.

An answer is first computed from the state alone. This step then adds reports, which quote other programs: Events, the
status of a workload, and Kueue's conditions. If the API server is slow or refuses, the answer stays as it is, with a
note. Other modules that must list something get their `Reading` from here.
"""

import asyncio
from collections.abc import Container, Sequence
from dataclasses import replace
from typing import Final

from berth_server.api.explanation import (
    ExplainPendingRequest,
    ExplainPendingResult,
    ExplainRequest,
    ExplainResult,
    MayList,
    PendingCause,
    Report,
    Stalled,
    WorkloadState,
)
from berth_server.api.ports import Lookup
from berth_server.api.requests import ExistingItem, ReadOptions
from berth_server.api.simulation import SimulateRequest
from berth_server.api.verdict import Verdict
from berth_server.inspection.reports import workloads
from berth_server.inspection.reports.answers import NamespaceReports
from berth_server.inspection.reports.operators import with_deployments
from berth_server.inspection.reports.reading import NamespaceReading, Reading
from berth_server.inspection.reports.subjects import titled
from berth_server.kinds.pod.controllers.census import OwnerKey
from berth_server.kinds.pod.model.controllers import NOT_CREATED
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.advice import Cause
from berth_server.objects.group import POD_GROUP
from berth_server.objects.reports import WORKLOAD_APIS
from berth_server.objects.selectors import EVERYTHING
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader

_SECONDS: Final = 3.0
"""How long one call waits for the API server. Users ask during outages too, and must then get an answer without it."""


class ReportStep:
    """Adds reports to finished answers. Without a `lookup`, as for a dump, there are none."""

    def __init__(self, reader: Reader, lookup: Lookup | None, stopped_at: int | None) -> None:
        """`stopped_at` is the fixed time of files or of a snapshot, in wall microseconds."""
        self._reader = reader
        self._lookup = lookup
        self._stopped_at = stopped_at

    async def of_item(self, request: ExplainRequest, answer: ExplainResult) -> ExplainResult:
        """Complete the result of Explain."""
        if not isinstance(request.item, ExistingItem):
            return answer
        reading = self.reading(request)
        answer = await self._within(reading, request.item.namespace).of_pod(request.item, answer)
        return replace(answer, notes=[*answer.notes, *reading.notes])

    async def of_pending(self, request: ExplainPendingRequest, answer: ExplainPendingResult) -> ExplainPendingResult:
        """Complete the result of ExplainPending: each cause's example, and each workload that lacks Pods."""
        reading = self.reading(request)
        answer = await self._with_own_state(reading, request, answer)
        # `selected` counts the workload's Pods, `stalled` says that Pods are missing, and `workload` is its own status.
        has_found_something = answer.selected or answer.stalled or answer.workload
        if request.workload and not has_found_something:
            answer = await self._without_pods(reading, request, answer)
        else:
            answer = await self._completed(reading, answer)
        return replace(answer, notes=[*answer.notes, *reading.notes])

    async def before_simulation(self, request: SimulateRequest) -> SimulateRequest:
        """Add the Deployments of custom resources. Nothing of them is quoted, so the caller needs no right to them."""
        # Repeated steps place new copies, which have no Deployments. A step's `owner` is the custom resource that the
        # step stands in for.
        if request.repeats or not any(step.owner for step in request.steps):
            return request
        return replace(request, steps=await with_deployments(self._reading(request.read, may_list=None), request.steps))

    async def _completed(self, reading: Reading, answer: ExplainPendingResult) -> ExplainPendingResult:
        """Add reports to every cause and stalled workload of the answer. The namespaces are read concurrently."""
        causes = [*answer.causes, *answer.unready_causes, *answer.restarted_causes]
        stalled = list(answer.stalled)

        async def complete(namespace: str) -> None:
            reports = self._within(reading, namespace)
            await reading.pause()
            for index, cause in enumerate(causes):
                if cause.items[0].namespace == namespace:
                    causes[index] = await reports.of_cause(cause)
            for index, entry in enumerate(answer.stalled):
                # An entry of kind Pod is a pending resize, and not a workload.
                if entry.namespace == namespace and entry.kind != POD:
                    stalled[index] = await reports.of_workload(entry)

        namespaces = [*(cause.items[0].namespace for cause in causes), *(entry.namespace for entry in stalled)]
        await asyncio.gather(*map(complete, dict.fromkeys(namespaces)))
        # An Event of a controller is quoted for the workload, so the examples of its Pods do not repeat it.
        shown = {(entry.namespace, report) for entry in stalled for report in entry.reports}
        causes = [_without_reports(cause, shown) for cause in causes]
        first_unready = len(answer.causes)
        first_restarted = first_unready + len(answer.unready_causes)
        return replace(
            answer,
            causes=causes[:first_unready],
            unready_causes=causes[first_unready:first_restarted],
            restarted_causes=causes[first_restarted:],
            stalled=stalled,
            verdict=_corrected(answer, stalled),
        )

    async def _with_own_state(
        self, reading: Reading, request: ExplainPendingRequest, answer: ExplainPendingResult
    ) -> ExplainPendingResult:
        """Add what the named workload's own spec and status say, such as that it is paused or does not exist."""
        kind, _, name = request.workload.partition("/")
        if not self._is_for_whole_workload(request):
            return answer
        kind = next((known for known in WORKLOAD_APIS if known.lower() == kind.lower()), kind)
        workload, is_absent = await workloads.read(reading, OwnerKey(request.namespace, kind, name))
        if is_absent:
            # Volcano has a kind Job too, and OpenKruise a StatefulSet.
            fact = f"It is not among {WORKLOAD_APIS[kind].resource}: it was deleted, or is a custom resource."
            return replace(answer, workload=WorkloadState(exists=False, facts=[fact] if answer.selected else ()))
        if workload is None:
            return answer
        answer = replace(answer, workload=workload.state(has_cause=bool(answer.stalled)))
        if answer.selected and (ending := workload.ending()):
            note = f"The Job creates no more Pods, because {ending.message.removesuffix('.')}."
            return replace(answer, notes=[note, *answer.notes])
        if answer.selected or answer.stalled:
            return answer
        cause = workload.without_pods()
        if cause is None:
            # A CronJob says only in Events that it cannot start its Jobs.
            return await self._without_pods(reading, request, answer) if kind == "CronJob" else answer
        entry = Stalled(request.namespace, kind, name, cause)
        # A complete Job has no Pods either, but that is no problem.
        verdict = answer.verdict if cause.reason == workloads.COMPLETE else entry.verdict
        return replace(answer, stalled=[entry], stalled_count=1, verdict=verdict)

    def _is_for_whole_workload(self, request: ExplainPendingRequest) -> bool:
        """Whether the request covers all Pods of its workload: it has a namespace and no selector."""
        return POD in self._reader.kinds and bool(request.namespace) and request.selector == EVERYTHING

    async def _without_pods(
        self, reading: Reading, request: ExplainPendingRequest, answer: ExplainPendingResult
    ) -> ExplainPendingResult:
        """Look for a workload that only its reports show to be waiting, such as a custom resource that Kueue holds."""
        kind, _, name = request.workload.partition("/")
        kinds = self._reader.kinds
        if not self._is_for_whole_workload(request):
            return answer
        watched_kinds = {known.lower(): known for known in (*kinds.followed, POD_GROUP)}
        if watched := watched_kinds.get(kind.lower()):
            kind = watched
            subject = titled(self._reader.state, request.namespace, f"{watched}/{name}")
            if subject.stored is None or subject.has_all_pods:
                return answer  # Events outlive their object and its trouble
        unknown = Stalled(request.namespace, kind, name, Cause(NOT_CREATED, "none names it as its owner"))
        entry = await self._within(reading, request.namespace).of_workload(unknown)
        if entry == unknown:  # there are no reports about it
            return answer
        return replace(answer, stalled=[entry], stalled_count=1, verdict=entry.verdict)

    def reading(self, request: ExplainRequest | ExplainPendingRequest, waited: float = 0) -> Reading:
        """Begin to read with the rights of the request's caller. The time limit, less `waited` seconds, starts now."""
        return self._reading(request.read, request.may_list, waited)

    def _reading(self, read: ReadOptions, may_list: MayList | None, waited: float = 0) -> Reading:
        clock = self._reader.clock
        deadline = read.deadline
        left = _SECONDS - waited
        # Reading gets at most half of the caller's remaining time.
        seconds = left if deadline is None else min(left, (deadline - clock.monotonic()) / 2)
        return Reading(self._lookup, may_list, seconds, ShortSteps(clock))

    def _within(self, reading: Reading, namespace: str) -> NamespaceReports:
        now = self._stopped_at or self._reader.clock.wall()
        is_stopped = self._stopped_at is not None
        return NamespaceReports(self._reader.state, NamespaceReading(reading, namespace), now, is_stopped=is_stopped)


def _without_reports(cause: PendingCause, shown: Container[tuple[str, Report]]) -> PendingCause:
    """Remove from a cause's example the reports that are `shown` elsewhere, each given with its namespace."""
    reports = tuple(report for report in cause.example.reports if (cause.items[0].namespace, report) not in shown)
    return replace(cause, example=replace(cause.example, reports=reports))


def _corrected(answer: ExplainPendingResult, completed: Sequence[Stalled]) -> Verdict:
    """Return the answer's verdict. If that is about a workload, it gets the workload's new cause."""
    pairs = zip(answer.stalled, completed, strict=True)
    return next((after.verdict for before, after in pairs if before.verdict == answer.verdict), answer.verdict)
