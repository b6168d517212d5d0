"""Authorizes each call that only inspects, such as Explain or a list, and redacts what the caller may not see.

Two rights decide what an answer shows. Without the right to list candidates (Nodes or Runtime Pods), the caller gets
counts in place of their names. Without the right to list the items (Pods or Runs) of a namespace, an answer names no
other items there, such as the victims of a preemption.
"""

from collections.abc import AsyncGenerator
from dataclasses import replace

from typing_extensions import override

from berth_server.api import explanation, group_results, preemption, results, simulation
from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.paging import ListQuery
from berth_server.api.ports import Inspection
from berth_server.api.runtimes import RuntimeSummary
from berth_server.api.server_info import ServerInfo
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.auth.redaction import (
    ItemRedactor,
    redact_explanation,
    redact_pending_cause,
    redact_step_result,
)
from berth_server.objects.access import Right
from berth_server.objects.candidate import PoolKey
from berth_server.objects.followed import Api


class AuthorizingInspection(Inspection):
    """Wraps a `ports.Inspection`. Listing all namespaces needs a cluster-wide right."""

    def __init__(self, inspection: Inspection, authorizer: Authorizer) -> None:
        self._inspection = inspection
        self._authorizer = authorizer
        self._item_redactor = ItemRedactor(authorizer)

    @override
    async def explain(self, request: explanation.ExplainRequest) -> explanation.ExplainResult:
        """A caller who may not list candidates gets only the reason and counts."""
        await self._authorizer.check(rights.READ.within(request.item.namespace))
        answer = await self._inspection.explain(replace(request, may_list=self._may_list_in_kubernetes))
        if await self._may_list_candidates(answer.plan.pool):
            return await self._item_redactor.redact_explanation(answer)
        return redact_explanation(answer)

    @override
    async def explain_pending(self, request: explanation.ExplainPendingRequest) -> explanation.ExplainPendingResult:
        """The result lists items, and each cause is redacted as in `explain`."""
        await self._authorizer.check(rights.READ.within(request.namespace))
        await self._authorizer.check(rights.ITEMS.within(request.namespace))
        answer = await self._inspection.explain_pending(replace(request, may_list=self._may_list_in_kubernetes))
        causes = [await self._redact_pending(pending) for pending in answer.causes]
        unready = [await self._redact_pending(pending) for pending in answer.unready_causes]
        restarted = [await self._redact_pending(pending) for pending in answer.restarted_causes]
        return replace(answer, causes=causes, unready_causes=unready, restarted_causes=restarted)

    @override
    async def simulate(self, request: simulation.SimulateRequest) -> simulation.SimulateResult:
        """A caller who may not list candidates gets only counts, and may not simulate changes to candidates."""
        for right in _rights_to_simulate(request):
            await self._authorizer.check(right)
        return await self._redact_simulation(await self._inspection.simulate(request))

    @override
    async def preview_preemption(self, request: preemption.PreviewRequest) -> preemption.PreviewResult:
        """Victims and budgets are named only where the caller may list items."""
        await self._authorizer.check(rights.READ.within(request.what.namespace))
        answer = await self._inspection.preview_preemption(request)
        return await self._item_redactor.redact_preview(answer)

    @override
    async def list_items(self, query: ListQuery) -> results.Page[results.ItemSummary]:
        await self._authorizer.check(rights.ITEMS.within(query.namespace))
        return await self._inspection.list_items(query)

    @override
    async def list_groups(self, query: ListQuery) -> results.Page[group_results.GroupSummary]:
        await self._authorizer.check(rights.ITEMS.within(query.namespace))
        return await self._inspection.list_groups(query)

    @override
    async def list_candidates(self, query: ListQuery) -> results.Page[results.CandidateSummary]:
        """The names of jobs need the right to list items."""
        await self._authorizer.check(rights.CANDIDATES.within(query.namespace))
        page = await self._inspection.list_candidates(query)
        names_jobs = any(row.kept_for_jobs for row in page.rows)
        if not names_jobs or await self._authorizer.allows(rights.ITEMS.within(query.namespace)):
            return page
        return replace(page, rows=[replace(row, kept_for_jobs=()) for row in page.rows])

    @override
    async def list_runtimes(self, query: ListQuery) -> results.Page[RuntimeSummary]:
        """The teams need the right to list items. The backlog needs that right, or the one to list the queue."""
        await self._authorizer.check(rights.CANDIDATES.within(query.namespace))
        if await self._authorizer.allows(rights.ITEMS.within(query.namespace)):
            return await self._inspection.list_runtimes(query)
        may_list_queue = await self._authorizer.allows(rights.PENDING.within(query.namespace))
        page = await self._inspection.list_runtimes(replace(query, include_backlog=may_list_queue))
        return replace(page, rows=[replace(row, shares=(), share_count=0) for row in page.rows])

    @override
    async def list_reservations(self, query: ListQuery) -> results.Page[results.ReservationInfo]:
        await self._authorizer.check(rights.RESERVATIONS.within(query.namespace))
        return await self._inspection.list_reservations(query)

    @override
    async def list_pending(self, query: ListQuery) -> results.Page[results.PendingItem]:
        """A caller who may not list items gets only the queue."""
        await self._authorizer.check(rights.PENDING.within(query.namespace))
        if query.include_unqueued and not await self._authorizer.allows(rights.ITEMS.within(query.namespace)):
            query = replace(query, include_unqueued=False)
        return await self._inspection.list_pending(query)

    @override
    async def queue_stats(self) -> results.QueueStats:
        """The statistics cover all namespaces, so the right is cluster-wide."""
        await self._authorizer.check(rights.PENDING)
        return await self._inspection.queue_stats()

    @override
    async def decisions(self, request: DecisionsRequest) -> DecisionsResult:
        """Decisions name only the chosen candidates, so they need no redaction."""
        await self._authorizer.check(rights.DECISIONS.within(request.namespace))
        return await self._inspection.decisions(request)

    @override
    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """A dump covers all namespaces, so the right is cluster-wide."""
        await self._authorizer.check(rights.DUMPS)
        return await self._inspection.dump(redact=redact)

    @override
    async def server_info(self) -> ServerInfo:
        """Every authenticated caller may read the server's information."""
        return await self._inspection.server_info()

    async def _may_list_candidates(self, pool: PoolKey) -> bool:
        return await self._authorizer.allows(rights.CANDIDATES.within(pool.namespace))

    async def _may_list_in_kubernetes(self, api: Api, namespace: str) -> bool:
        """Whether the caller may list a resource of Kubernetes itself, such as Events.

        An explanation quotes Events and workloads, so it must show only those that the caller could read with kubectl.
        """
        return await self._authorizer.allows(Right("list", api.plural, namespace, api.group))

    async def _redact_pending(self, pending: explanation.PendingCause) -> explanation.PendingCause:
        if await self._may_list_candidates(pending.example.plan.pool):
            return replace(pending, example=await self._item_redactor.redact_explanation(pending.example))
        return redact_pending_cause(pending)

    async def _redact_simulation(self, answer: simulation.SimulateResult) -> simulation.SimulateResult:
        steps = [await self._redact_step(step) for step in answer.results]
        evicted = [await self._redact_step(step) for step in answer.evicted]
        refused = [await self._redact_step(step) for step in answer.refused]

        # The remedies are for the whole simulation, so one hidden pool withholds them all.
        may_see_remedies = all([await self._may_list_pools_of(step) for step in answer.results])
        remedies = await self._item_redactor.redact_remedies(answer.remedies) if may_see_remedies else []
        return replace(answer, results=steps, evicted=evicted, refused=refused, remedies=remedies)

    async def _redact_step(self, step: simulation.StepResult) -> simulation.StepResult:
        if not await self._may_list_pools_of(step):
            step = redact_step_result(step)
        return await self._item_redactor.redact_step(step)

    async def _may_list_pools_of(self, step: simulation.StepResult) -> bool:
        return all([await self._may_list_candidates(pool) for pool in step.pools])


def _rights_to_simulate(request: simulation.SimulateRequest) -> list[Right]:
    """Return the rights that a simulation needs, in the order in which they are checked."""
    named_objects = [step.what for step in request.steps] + [change.what for change in request.changes]
    needed = []
    for named in named_objects:
        right = rights.CANDIDATES if isinstance(named, simulation.CandidateKey) else rights.READ
        needed.append(right.within(named.namespace))

    # The answer about a drain names the evicted items.
    drains = [change for change in request.changes if isinstance(change, simulation.Drain)]
    needed_for_drains = [rights.ITEMS.within(drain.what.namespace) for drain in drains]
    return [*dict.fromkeys(needed), *needed_for_drains]
