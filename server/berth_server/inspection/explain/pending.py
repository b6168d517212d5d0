"""Implements Explain and ExplainPending, and lists the pending items that are not in the queue. `inspector` calls it.

ExplainPending is what `berth why` shows for a workload, a namespace or the cluster:

1. Select the items, and find the cause of each that is pending. Equal items are evaluated once.
2. Group the items by cause, such as 200 Pods with "insufficient cpu" and 3 with a missing claim.
3. Explain the oldest item of each cause in full, with remedies, as the example for the others.

The same is done for the Pods that are not ready, and for those that have restarted.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final

from berth_server.api.errors import PlacementError
from berth_server.api.explanation import (
    ExplainPendingRequest,
    ExplainPendingResult,
    ExplainRequest,
    ExplainResult,
    PendingCause,
    PendingWorkload,
)
from berth_server.api.requests import ExistingItem, ReadOptions
from berth_server.api.results import PendingItem, PendingState
from berth_server.api.verdict import worst
from berth_server.framework.contracts import CustomPluginError
from berth_server.inspection.explain.advisor import Advisor
from berth_server.inspection.explain.causes import CauseFinder, WaitCause
from berth_server.inspection.explain.explainer import Explainer
from berth_server.inspection.explain.stalled import stalled
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.pending import RemedyFinder
from berth_server.inspection.reports.kueue import ADMISSION_GATE
from berth_server.inspection.reports.owners import owned_by
from berth_server.inspection.reports.step import ReportStep
from berth_server.inspection.simulate.simulator import Simulator
from berth_server.kinds.pod.advice import stalls, unready
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item, Stage
from berth_server.objects.selectors import EVERYTHING, Selector
from berth_server.objects.steps import ShortSteps
from berth_server.objects.workload import controller_name, revision_name
from berth_server.placement.service import PlacementService

MAX_CAUSES: Final = 50
_RECENT_RESTART: Final = 3600 * SECOND
"""An overview shows restarts for as long as Events live. After a Node's reboot they must not fill it for months."""
_Found = list[tuple[Item, WaitCause]]
"""Items, each with its cause."""


class PendingExplainer:
    """Evaluates pending items in short steps, so a result may mix states that are a moment apart."""

    def __init__(self, service: PlacementService, explainer: Explainer, reports: ReportStep) -> None:
        self._reports = reports
        self._service = service
        self._reader = service.reader
        self._explainer = explainer
        # A simulator of its own, so that an explanation does not wait for the long simulations of other callers.
        self._simulator = Simulator(service.reader)

    async def explain_one(self, request: ExplainRequest) -> ExplainResult:
        """Implement Explain."""
        advisor = self._advisor(request, search.FOR_ONE_REQUEST)
        item, wait, answer = await self._explainer.explain(request, advisor.causes)
        return await advisor.advised(answer, item, request.item, wait)

    async def explain(self, request: ExplainPendingRequest) -> ExplainPendingResult:
        """Group the pending items of every scheduler by cause, and then the other Pods that are not ready."""
        self._reader.engines_of(request.read.profile)  # raises for an unknown profile
        await self._reader.require_view(request.read)
        workload = request.workload
        # `owned.titles` has the `kind/name`, in lower case, of the workload and of the workloads below it.
        owned = await owned_by(self._reader.state, self._reports.reading(request), request.namespace, workload)

        def is_of_workload(item: Item) -> bool:
            return not owned.titles.isdisjoint(map(str.lower, item.owners))

        selected = await self._items(request.namespace, request.selector, is_of_workload if workload else None)
        # The limit on the search for remedies. An overview, which names no workload, gets less.
        work = search.FOR_ONE_REQUEST if workload else search.for_overview(len(self._reader.state.candidates))
        advisor = self._advisor(request, work)
        pending = await self._causes(selected, _is_pending, lambda item: advisor.cause(item, _ref(item)))
        not_ready = await self._causes(selected, _is_unready, advisor.causes.of)
        # For a named workload, restarts of any age are shown.
        since = 0 if workload else self._explainer.now() - _RECENT_RESTART
        restarted = await self._causes(selected, partial(_has_restarted, since), advisor.causes.of)
        # Workloads whose Pods were never created, and pending resizes.
        others = await stalled(self._reader, request, selected, owned.titles)
        return ExplainPendingResult(
            causes=await self._grouped(pending, request, advisor),
            pending=len(pending),
            selected=len(selected),
            verdict=worst([*(cause.verdict for _, cause in pending), *others.verdicts]),
            notes=[*owned.notes, *others.notes],
            stalled=others.shown,
            stalled_count=others.total,
            unready_causes=await self._grouped(not_ready, request, advisor),
            unready=len(not_ready),
            restarted_causes=await self._grouped(restarted, request, advisor),
            restarted=len(restarted),
        )

    async def _grouped(
        self, with_causes: _Found, request: ExplainPendingRequest, advisor: Advisor
    ) -> list[PendingCause]:
        """Group items by cause, and describe at most MAX_CAUSES causes, the most urgent first."""
        groups: defaultdict[tuple[object, ...], _Found] = defaultdict(list)
        for item, cause in with_causes:
            # A caller may have the right to see one pool and not another. So a cause that describes candidates must not
            # span pools.
            scope = item.pool if cause.unschedulable else item.kind
            groups[scope, cause.key].append((item, cause))
        ranked = sorted(groups.values(), key=_most_urgent_first)
        causes = [await self._described(alike, request, advisor) for alike in _by_workload(ranked[:MAX_CAUSES])]
        return [cause for cause in causes if cause]

    async def unqueued(self, namespace: str, selector: Selector, start: int, count: int) -> list[PendingItem]:
        """Return `count` of the unassigned items that are neither queued nor reserved, oldest first, from `start`."""

        def wants(item: Item) -> bool:
            if item.assigned or not _is_pending(item) or item.uid in self._reader.state.reserved:
                return False
            return self._explainer.queue_key(item) not in self._service.queue

        items = sorted(await self._items(namespace, selector, wants), key=_oldest_first)[start : start + count]
        with_causes = await self._causes(items, _is_pending, self._finder(ReadOptions()).of)
        return [self._row(item, cause) for item, cause in with_causes]

    def _finder(self, read: ReadOptions) -> CauseFinder:
        return CauseFinder(self._reader, self._service, read, self._explainer.wait_of, self._explainer.queue_source)

    def _advisor(self, request: ExplainRequest | ExplainPendingRequest, work: int) -> Advisor:
        begin_reading = partial(self._reports.reading, request)
        remedies = RemedyFinder(self._reader, self._simulator, request.read, work, begin_reading)
        return Advisor(self._reader, self._finder(request.read), remedies)

    async def _items(self, namespace: str, selector: Selector, wants: Callable[[Item], bool] | None) -> list[Item]:
        pause = ShortSteps(self._reader.clock)
        items = list(self._reader.state.items.values())
        if namespace or selector != EVERYTHING:
            items = await pause.filtered(
                items, lambda item: namespace in ("", item.namespace) and selector.matches(item.labels)
            )
        return items if wants is None else await pause.filtered(items, wants)

    async def _causes(
        self, items: Sequence[Item], wants: Callable[[Item], bool], cause_of: Callable[[Item], Awaitable[WaitCause]]
    ) -> _Found:
        """Return the wanted items with their causes, oldest first. One that changes during a pause is checked again."""
        pause = ShortSteps(self._reader.clock)
        with_causes = []
        for listed in sorted(await pause.filtered(items, wants), key=_oldest_first):
            await pause()
            if (item := self._reader.state.items.get(listed.uid)) is not None and wants(item):
                with_causes.append((item, await cause_of(item)))
        return with_causes

    async def _described(
        self, with_causes: _Found, request: ExplainPendingRequest, advisor: Advisor
    ) -> PendingCause | None:
        """Describe one cause, with its oldest item as the example. Return None if all items were deleted meanwhile."""
        for start, (first, cause) in enumerate(with_causes):
            try:
                _, wait, example = await self._explainer.explain(
                    ExplainRequest(_ref(first), request.read), advisor.causes
                )
            except CustomPluginError as error:
                wait = cause
                example = self._explainer.failed(first, error)
            except PlacementError:
                if first.uid in self._reader.state.items:
                    raise
                continue  # it was deleted, so the next item becomes the example
            items = [item for item, _ in with_causes[start:]]
            workloads = Counter(map(_controller_ref, items)).most_common(request.max_names)
            summary = _shared_detail(with_causes) or cause.summary
            return PendingCause(
                kind=first.kind,
                reasons=cause.reasons,
                summary=summary,
                count=len(items),
                items=[_ref(item) for item in items[: request.max_names]],
                workloads=[PendingWorkload(*name, count) for name, count in workloads],
                example=await advisor.advised(example, first, _ref(first), wait),
                unschedulable=cause.unschedulable,
            )
        return None

    def _row(self, item: Item, cause: WaitCause) -> PendingItem:
        """Return the row in ListPending of an item that is not in the queue."""
        return PendingItem(
            kind=item.kind,
            namespace=item.namespace,
            name=item.name,
            uid=item.uid,
            state=PendingState.NOT_QUEUED
            if self._reader.kind(item).eligibility.is_ours(item)
            else PendingState.OTHER_SCHEDULER,
            position=0,
            attempts=0,
            reasons=cause.reasons,
            message=cause.message or cause.summary,
            not_before=None,
            pool_position=0,
            backoff_left=0.0,
            errors=0,
        )


def _shared_detail(with_causes: _Found) -> str:
    """Return the `Cause.detail` that all the items have, or "" if they differ. It is more exact than the summary."""
    detail, *other_details = {wait.cause.detail if wait.cause else "" for _, wait in with_causes}
    return "" if other_details else detail


def _by_workload(ranked: Sequence[_Found]) -> Iterator[_Found]:
    """Split by workload each cause that only the reports of other programs can tell apart.

    Two Deployments may both be in ContainerCreating, one for a volume and one for its network. Only Events show that,
    and those are read for one example of each cause. Beyond MAX_CAUSES, the smallest workloads stay together.
    """
    spare = MAX_CAUSES - len(ranked)
    for alike in ranked:
        example, its_cause = alike[0]
        if not _is_up_to_others(example, its_cause):
            yield alike
            continue
        largest = Counter(_workload_key(item) for item, _ in alike).most_common(spare)
        parts: dict[tuple[str, str], _Found] = {source: [] for source, _ in largest}
        rest: _Found = []
        for item, cause in alike:
            parts.get(_workload_key(item), rest).append((item, cause))
        yield from filter(None, [*parts.values(), rest])
        entries = len(parts) + (1 if rest else 0)
        spare -= entries - 1  # the cause had one entry already


def _is_up_to_others(item: Item, wait: WaitCause) -> bool:
    """Whether a Pod waits for a kubelet, Kueue, a provisioner or another scheduler."""
    is_unanswered = wait.cause is not None and wait.cause.reason in (stalls.PROVISIONING, stalls.SCHEDULER_SILENT)
    return item.kind == POD and (item.assigned or ADMISSION_GATE in item.gates or is_unanswered)


def _workload_key(item: Item) -> tuple[str, str]:
    """Return the item's namespace, and its direct owner. An item without an owner has its group or itself instead."""
    workload = item.group if item.group and not item.owners else revision_name(item)
    return item.namespace, workload


def _is_pending(item: Item) -> bool:
    """Whether kubectl shows the item as Pending. That includes a Pod which has a Node and has not started."""
    return (item.stage is Stage.PENDING or item.phase == "Pending") and not item.terminating


def _is_unready(item: Item) -> bool:
    """Whether it is a Pod in trouble that is past Pending, such as one that crashes or is terminating."""
    return unready.has_trouble(item) and bool(item.phase or item.terminating) and not _is_pending(item)


def _has_restarted(since: int, item: Item) -> bool:
    """Whether it is a Pod that is ready now, and has restarted at or after the wall time `since`."""
    restarts = unready.restarts_of(item)
    if not restarts or unready.has_trouble(item):
        return False
    latest = restarts[0]
    has_no_time = bool(latest.last_exit) and not latest.restarted_at  # as in a handwritten file
    return latest.restarted_at >= since or has_no_time


def _most_urgent_first(alike: _Found) -> tuple[bool, bool, int]:
    """Order causes: items that do not fit first, and then by number.

    Failed Pods come last, because they stay long after they were replaced.
    """
    item, cause = alike[0]
    return not cause.unschedulable, item.stage is Stage.TERMINAL, -len(alike)


def _oldest_first(item: Item) -> tuple[int, str, str, str]:
    return item.arrival, item.namespace, item.name, item.kind


def _ref(item: Item) -> ExistingItem:
    return ExistingItem(item.kind, item.namespace, item.name, item.uid)


def _controller_ref(item: Item) -> tuple[str, str, str]:
    """Return the namespace, kind and name of the item's controller."""
    kind, _, name = controller_name(item).partition("/")
    return item.namespace, kind, name
