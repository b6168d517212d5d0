"""Wrappers that authorize each external call and redact what the caller may not see.

Most redaction hides candidates: the Nodes or Runtime Pods on which a Pod or Run can be placed. The wrappers run after
the request is decoded, so they authorize the same namespace that the service uses. The in-process scheduling loop
bypasses them.
"""

from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from typing_extensions import override

from berth_server.api import explanation, group_results, preemption, requests, results, simulation
from berth_server.api.decisions import DecisionsRequest, DecisionsResult
from berth_server.api.paging import ListQuery
from berth_server.api.ports import LEASE_SECONDS, Inspection, Service
from berth_server.api.server_info import ServerInfo
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.auth.redaction import (
    namespaces_of,
    redact_awaited,
    redact_diagnosis,
    redact_evictions,
    redact_explanation,
    redact_group_plan,
    redact_mentions,
    redact_pending_cause,
    redact_step_result,
)
from berth_server.objects.access import Right
from berth_server.objects.advice import Cause, Remedy
from berth_server.objects.candidate import PoolKey
from berth_server.objects.followed import Api

Rows = TypeVar("Rows", results.FilterResult, results.ScoreResult)


class AuthorizingService(Service):
    """Wraps a `ports.Service`. Raises PERMISSION_DENIED before the call has any effect."""

    def __init__(self, service: Service, authorizer: Authorizer) -> None:
        self._service = service
        self._authorizer = authorizer

    @override
    async def filter(self, request: requests.FilterRequest) -> results.FilterResult:
        """A caller who may not list candidates gets only counts."""
        await self._check(rights.READ, request.item.namespace)
        answer = await self._service.filter(request)
        if await self._may_list_candidates(answer.pool):
            return answer
        return replace(_without_rows(answer), next_page_token="")

    @override
    async def score(self, request: requests.ScoreRequest) -> results.ScoreResult:
        """A caller who may not list candidates gets only counts."""
        await self._check(rights.READ, request.item.namespace)
        answer = await self._service.score(request)
        if await self._may_list_candidates(answer.pool):
            return answer
        # `unknown_candidates` would reveal which names exist.
        return replace(_without_rows(answer), chosen=None, unknown_candidates=())

    @override
    async def plan(self, request: requests.PlanRequest) -> results.PlanResult:
        await self._check(_right_to_plan(request), request.item.namespace)
        return await self._redacted(await self._service.plan(request))

    @override
    async def plan_batch(
        self, batch: Sequence[requests.PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """If any request is denied, the whole batch is denied."""
        plans = [request for request in batch if isinstance(request, requests.PlanRequest)]
        for right in dict.fromkeys(_right_to_plan(plan).within(plan.item.namespace) for plan in plans):
            await self._authorizer.check(right)
        outcomes = await self._service.plan_batch(batch, independent=independent)
        return [
            outcome if isinstance(outcome, results.Failure) else await self._redacted(outcome) for outcome in outcomes
        ]

    @override
    async def plan_group(self, request: requests.PlanGroupRequest) -> group_results.PlanGroupResult:
        """A group and its members share a namespace, so one check covers them."""
        await self._check(rights.READ, request.what.namespace)
        answer = await self._service.plan_group(request)
        for pool in answer.pools:
            if not await self._may_list_candidates(pool):
                return redact_group_plan(answer)
        return answer

    @override
    async def reserve_group(self, request: requests.ReserveGroupRequest) -> group_results.ReserveGroupResult:
        """The result is redacted as in `plan_group`."""
        await self._check(rights.RESERVE, request.what.namespace)
        answer = await self._service.reserve_group(request)
        for pool in answer.plan.pools:
            if not await self._may_list_candidates(pool):
                return replace(answer, plan=redact_group_plan(answer.plan))
        return answer

    @override
    async def bind_group(self, request: requests.BindGroupRequest) -> group_results.BindGroupResult:
        await self._check(rights.BIND, request.what.namespace)
        return await self._service.bind_group(request)

    @override
    async def release_group(self, request: requests.ReleaseGroupRequest) -> int:
        """Even the owner needs a right: a group's name can be guessed, unlike a reservation ID."""
        await self._check(rights.RESERVE, request.what.namespace)
        if request.only_own:  # the caller wants the reservations of others left alone, even if it may release them
            return await self._service.release_group(request)
        of_others = await self._authorizer.allows(rights.DELETE.within(request.what.namespace))
        return await self._service.release_group(replace(request, of_others=of_others))

    @override
    async def reserve(self, request: requests.ReserveRequest) -> results.ReserveResult:
        await self._check(rights.RESERVE, request.item.namespace)
        return await self._service.reserve(request)

    @override
    async def renew(self, request: requests.RenewRequest) -> results.ReservationInfo:
        """Each renewal checks the right again, so a caller whose right was taken away cannot keep a reservation."""
        return await self._service.renew(replace(request, authorize=self._check_renewal))

    @override
    async def renew_batch(self, request: requests.RenewBatchRequest) -> Mapping[str, results.Failure]:
        """A denial in one namespace does not fail the renewals in others."""
        return await self._service.renew_batch(replace(request, authorize=self._check_renewal))

    @override
    async def wait_for_reservation(self, request: requests.WaitRequest) -> results.WaitResult:
        """The message is that of the item's status, so it needs no redaction."""
        await self._check(rights.RESERVE, request.what.namespace)
        return await self._service.wait_for_reservation(request)

    @override
    async def transfer(self, request: requests.TransferRequest) -> results.ReservationInfo:
        """As in `release`, the owner needs no right to give up the first reservation."""
        await self._check(rights.RESERVE, request.item.namespace)
        return await self._service.transfer(request)

    @override
    async def release(self, request: requests.ReleaseRequest) -> bool:
        """The owner needs no right; any other caller needs the right to delete reservations."""
        if request.item is not None:  # as in `release_group`, an item's name can be guessed, so a right is needed
            return await self._service.release(replace(request, authorize=partial(self._check, rights.RESERVE)))
        held = self._service.reservation(request.reservation_id)
        if held is None or held.owner == request.owner:
            return await self._service.release(request)
        await self._check(rights.DELETE, held.namespace)
        return await self._service.release(replace(request, of_others=True))

    @override
    async def bind(self, request: requests.BindRequest) -> results.BindResult:
        if isinstance(request.what, str):
            # The service reports an unknown reservation ID itself.
            held = self._service.reservation(request.what)
            namespace = None if held is None else held.namespace
        else:
            item, _candidate = request.what
            namespace = item.namespace
        if namespace is not None:
            await self._check(rights.BIND, namespace)
        return await self._service.bind(request)

    @override
    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        """No right is checked, because only the server calls this method."""
        return self._service.reservation(reservation_id)

    @override
    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[results.PoppedItem]:
        """There is one queue, so the right is cluster-wide."""
        await self._authorizer.check(rights.QUEUE)
        return await self._service.pop(max_items=max_items, wait=wait, lease=lease)

    @override
    async def done(self, attempt_id: str) -> None:
        await self._authorizer.check(rights.QUEUE)
        await self._service.done(attempt_id)

    @override
    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """No right is checked, because only the server calls this method."""
        self._service.abandon(attempt_ids)

    async def _check(self, right: Right, namespace: str) -> None:
        await self._authorizer.check(right.within(namespace))

    async def _check_renewal(self, namespace: str) -> None:
        await self._authorizer.check(rights.RESERVE.within(namespace), is_renewal=True)

    async def _redacted(self, answer: results.PlanResult) -> results.PlanResult:
        """Remove the candidates that were not chosen, unless the caller may list candidates."""
        if await self._may_list_candidates(answer.pool):
            return answer
        return replace(answer, diagnosis=redact_diagnosis(answer.diagnosis), best=())

    async def _may_list_candidates(self, pool: PoolKey) -> bool:
        return await self._authorizer.allows(rights.CANDIDATES.within(pool.namespace))


class AuthorizingInspection(Inspection):
    """Wraps a `ports.Inspection`. Listing all namespaces needs a cluster-wide right."""

    def __init__(self, inspection: Inspection, authorizer: Authorizer) -> None:
        self._inspection = inspection
        self._authorizer = authorizer

    @override
    async def explain(self, request: explanation.ExplainRequest) -> explanation.ExplainResult:
        """A caller who may not list candidates gets only the reason and counts."""
        await self._authorizer.check(rights.READ.within(request.item.namespace))
        answer = await self._inspection.explain(replace(request, may_list=self._may_list_in_kubernetes))
        if await self._may_list_candidates(answer.plan.pool):
            return await self._redact_other_items(answer)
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
        named = [*(step.what for step in request.steps), *(change.what for change in request.changes)]
        for right in dict.fromkeys(
            (rights.CANDIDATES if isinstance(what, simulation.CandidateKey) else rights.READ).within(what.namespace)
            for what in named
        ):
            await self._authorizer.check(right)
        for change in request.changes:
            if isinstance(change, simulation.Drain):  # the answer names the evicted items
                await self._authorizer.check(rights.ITEMS.within(change.what.namespace))
        answer = await self._inspection.simulate(request)
        outcomes = []
        remedies = await self._redact_remedies(answer.remedies)
        for result in answer.results:
            may_list_pools = [
                await self._authorizer.allows(rights.CANDIDATES.within(pool.namespace)) for pool in result.pools
            ]
            outcomes.append(await self._redact_step(result if all(may_list_pools) else redact_step_result(result)))
            # The remedies are for the whole simulation, so one hidden pool withholds them all.
            remedies = remedies if all(may_list_pools) else []
        evicted = [await self._redact_step(step) for step in answer.evicted]
        return replace(answer, results=outcomes, evicted=evicted, remedies=remedies)

    @override
    async def preview_preemption(self, request: preemption.PreviewRequest) -> preemption.PreviewResult:
        """Victims and budgets are named only where the caller may list items."""
        await self._authorizer.check(rights.READ.within(request.what.namespace))
        return await self._redact_preview(await self._inspection.preview_preemption(request))

    async def _may_list_in_kubernetes(self, api: Api, namespace: str) -> bool:
        """Whether the caller may list a resource of Kubernetes itself, such as Events.

        An explanation quotes Events and workloads, so it must show only those that the caller could read with kubectl.
        """
        return await self._authorizer.allows(Right("list", api.plural, namespace, api.group))

    async def _redact_step(self, step: simulation.StepResult) -> simulation.StepResult:
        step = replace(step, cause=await self._redact_cause(step.cause))
        if step.preemption is None:
            return step
        return replace(step, preemption=await self._redact_preview(step.preemption))

    async def _redact_preview(self, answer: preemption.PreviewResult) -> preemption.PreviewResult:
        named = namespaces_of(answer)
        visible = await self._listable(named)
        return answer if visible == named else redact_evictions(answer, visible)

    async def _redact_pending(self, pending: explanation.PendingCause) -> explanation.PendingCause:
        if await self._may_list_candidates(pending.example.plan.pool):
            return replace(pending, example=await self._redact_other_items(pending.example))
        return redact_pending_cause(pending)

    async def _redact_other_items(self, answer: explanation.ExplainResult) -> explanation.ExplainResult:
        """Hide the items that the cause and the remedies name in namespaces where the caller may not list items."""
        answer = replace(answer, cause=await self._redact_cause(answer.cause))
        return replace(answer, remedies=await self._redact_remedies(answer.remedies)) if answer.remedies else answer

    async def _redact_cause(self, item_cause: Cause | None) -> Cause | None:
        if item_cause is None:
            return None
        named = {mention.namespace for mention in item_cause.mentions}  # of the other items that the cause names
        return redact_mentions(item_cause, await self._listable(named))

    async def _redact_remedies(self, remedies: Sequence[Remedy]) -> list[Remedy]:
        # A remedy's `awaited` are the terminating items whose end it waits for.
        named = {item.namespace for remedy in remedies for item in remedy.awaited}
        return redact_awaited(remedies, await self._listable(named))

    async def _listable(self, namespaces: set[str]) -> set[str]:
        """Return the namespaces in which the caller may list items."""
        if not namespaces or await self._authorizer.allows(rights.ITEMS):  # a right without a namespace is cluster-wide
            return namespaces
        return {name for name in namespaces if await self._authorizer.allows(rights.ITEMS.within(name))}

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
        await self._authorizer.check(rights.CANDIDATES.within(query.namespace))
        return await self._inspection.list_candidates(query)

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


def _without_rows(answer: Rows) -> Rows:
    """Remove the rows, and name the right that shows them. Otherwise the answer would look like "nothing fits"."""
    right = rights.CANDIDATES.within(answer.pool.namespace)
    diagnosis = redact_diagnosis(answer.diagnosis)
    if diagnosis.feasible:
        message = f"it fits on {diagnosis.feasible} of {diagnosis.considered}, but the caller cannot {right}"
        diagnosis = replace(diagnosis, message=message)
    return replace(answer, diagnosis=diagnosis, rows=(), missing_right=str(right))


def _right_to_plan(request: requests.PlanRequest) -> Right:
    return rights.READ if request.dry_run else rights.RESERVE
