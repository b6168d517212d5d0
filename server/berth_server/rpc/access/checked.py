"""Placement as outside callers get it: each question is asked only if its caller may, and tells only what it may know.

It stands between the servicers and placement, behind the decoding, so the namespace that is judged is the one that is
then used. The driver of this process does not pass through here.
"""

from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace

from berth_server.objects.access import Right
from berth_server.objects.candidate import PoolKey
from berth_server.objects.selectors import EVERYTHING, Selector
from berth_server.placement import advice, answers, group_answers, questions, simulation
from berth_server.placement.decisions import DecisionsAnswer, DecisionsQuestion
from berth_server.placement.ports import LEASE_SECONDS, Inspection, Service
from berth_server.rpc.access import rights
from berth_server.rpc.access.doorman import Doorman
from berth_server.rpc.access.told import counts, decided, simulated


class CheckedService:
    """Implements `ports.Service` over another one. Raises PERMISSION_DENIED before anything is done."""

    def __init__(self, service: Service, doorman: Doorman) -> None:
        self._service = service
        self._doorman = doorman

    async def filter(self, question: questions.FilterQuestion) -> answers.FilterAnswer:
        """See ports.Service. Without the right to list candidates no rows: counts alone."""
        await self._check(rights.READ, question.item.namespace)
        answer = await self._service.filter(question)
        if await self._shows(answer.pool):
            return answer
        return replace(answer, diagnosis=counts(answer.diagnosis), rows=(), next_page_token="")

    async def score(self, question: questions.ScoreQuestion) -> answers.ScoreAnswer:
        """See ports.Service. Without the right to list candidates no rows: counts alone."""
        await self._check(rights.READ, question.item.namespace)
        answer = await self._service.score(question)
        if await self._shows(answer.pool):
            return answer
        # Which of the names that were asked for are there is what a list would tell.
        return replace(answer, diagnosis=counts(answer.diagnosis), chosen=None, rows=(), unknown_candidates=())

    async def plan(self, question: questions.PlanQuestion) -> answers.PlanAnswer:
        """See ports.Service."""
        await self._check(_planning(question), question.item.namespace)
        return await self._known(await self._service.plan(question))

    async def plan_batch(
        self, batch: Sequence[questions.PlanQuestion | answers.Failure], *, independent: bool = False
    ) -> Sequence[answers.PlanAnswer | answers.Failure]:
        """See ports.Service. The whole batch is refused if one of it would be."""
        plans = [each for each in batch if isinstance(each, questions.PlanQuestion)]
        for right in dict.fromkeys(_planning(each).within(each.item.namespace) for each in plans):
            await self._doorman.check(right)
        results = await self._service.plan_batch(batch, independent=independent)
        return [each if isinstance(each, answers.Failure) else await self._known(each) for each in results]

    async def plan_group(self, question: questions.PlanGroupQuestion) -> group_answers.PlanGroupAnswer:
        """See ports.Service. Groups and their members are of one namespace."""
        await self._check(rights.READ, question.what.namespace)
        answer = await self._service.plan_group(question)
        for pool in answer.pools:
            if not await self._shows(pool):
                return decided(answer)
        return answer

    async def reserve_group(self, question: questions.ReserveGroupQuestion) -> group_answers.ReserveGroupAnswer:
        """See ports.Service. As `plan_group`."""
        await self._check(rights.RESERVE, question.what.namespace)
        answer = await self._service.reserve_group(question)
        for pool in answer.plan.pools:
            if not await self._shows(pool):
                return replace(answer, plan=decided(answer.plan))
        return answer

    async def bind_group(self, question: questions.BindGroupQuestion) -> group_answers.BindGroupAnswer:
        """See ports.Service."""
        await self._check(rights.BIND, question.what.namespace)
        return await self._service.bind_group(question)

    async def release_group(self, question: questions.ReleaseGroupQuestion) -> int:
        """See ports.Service. Unlike the id of a reservation a name can be guessed, so one's own takes a right too."""
        await self._check(rights.RESERVE, question.what.namespace)
        of_others = await self._doorman.allows(rights.DELETE.within(question.what.namespace))
        return await self._service.release_group(replace(question, of_others=of_others))

    async def reserve(self, question: questions.ReserveQuestion) -> answers.ReserveAnswer:
        """See ports.Service."""
        await self._check(rights.RESERVE, question.item.namespace)
        return await self._service.reserve(question)

    async def release(self, question: questions.ReleaseQuestion) -> bool:
        """See ports.Service. Of another owner's it takes a right."""
        held = self._service.reservation(question.reservation_id)
        if held is None or held.owner == question.owner:
            return await self._service.release(question)
        await self._check(rights.DELETE, held.namespace)
        return await self._service.release(replace(question, of_others=True))

    async def bind(self, question: questions.BindQuestion) -> answers.BindAnswer:
        """See ports.Service."""
        if isinstance(question.what, str):
            # Of one that nobody knows, placement says so.
            held = self._service.reservation(question.what)
            namespace = None if held is None else held.namespace
        else:
            namespace = question.what[0].namespace
        if namespace is not None:
            await self._check(rights.BIND, namespace)
        return await self._service.bind(question)

    def reservation(self, reservation_id: str) -> answers.ReservationInfo | None:
        """See ports.Service. For the server itself: no caller is told."""
        return self._service.reservation(reservation_id)

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[answers.PoppedItem]:
        """See ports.Service. The queue is the whole cluster's."""
        await self._doorman.check(rights.QUEUE)
        return await self._service.pop(max_items=max_items, wait=wait, lease=lease)

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        await self._doorman.check(rights.QUEUE)
        await self._service.done(attempt_id)

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service. For the server itself, which knows what it gave to whom."""
        self._service.abandon(attempt_ids)

    async def _check(self, right: Right, namespace: str) -> None:
        await self._doorman.check(right.within(namespace))

    async def _known(self, answer: answers.PlanAnswer) -> answers.PlanAnswer:
        """What was decided is the caller's to know; what else there is, whoever may list candidates."""
        if await self._shows(answer.pool):
            return answer
        return replace(answer, diagnosis=counts(answer.diagnosis), best=())

    async def _shows(self, pool: PoolKey) -> bool:
        return await self._doorman.allows(rights.CANDIDATES.within(pool.namespace))


class CheckedInspection:
    """Implements `ports.Inspection` over another one. A list of all namespaces takes the right in the whole cluster."""

    def __init__(self, inspection: Inspection, doorman: Doorman) -> None:
        self._inspection = inspection
        self._doorman = doorman

    async def explain(self, question: advice.ExplainQuestion) -> advice.ExplainAnswer:
        """See ports.Inspection. Without the right to list candidates the reason alone, with counts."""
        await self._doorman.check(rights.READ.within(question.item.namespace))
        answer = await self._inspection.explain(question)
        if await self._doorman.allows(rights.CANDIDATES.within(answer.plan.pool.namespace)):
            return answer
        plan = replace(answer.plan, diagnosis=counts(answer.plan.diagnosis), best=())
        return replace(answer, plan=plan, would_fit_if=(), matrix=None)

    async def simulate(self, question: simulation.SimulateQuestion) -> simulation.SimulateAnswer:
        """See ports.Inspection. Without the right to list candidates: counts alone, and no changes to candidates."""
        named = [*(step.what for step in question.steps), *(change.what for change in question.changes)]
        for right in dict.fromkeys(
            (rights.CANDIDATES if isinstance(what, simulation.CandidateKey) else rights.READ).within(what.namespace)
            for what in named
        ):
            await self._doorman.check(right)
        answer = await self._inspection.simulate(question)
        results = []
        for each in answer.results:
            shown = [await self._doorman.allows(rights.CANDIDATES.within(pool.namespace)) for pool in each.pools]
            results.append(each if all(shown) else simulated(each))
        return replace(answer, results=results)

    async def list_items(
        self,
        *,
        kind: str,
        namespace: str,
        phases: Sequence[str],
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[answers.ItemSummary]:
        """See ports.Inspection."""
        await self._doorman.check(rights.ITEMS.within(namespace))
        return await self._inspection.list_items(
            kind=kind,
            namespace=namespace,
            phases=phases,
            names=names,
            selector=selector,
            page_size=page_size,
            page_token=page_token,
        )

    async def list_groups(
        self,
        *,
        namespace: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[group_answers.GroupSummary]:
        """See ports.Inspection."""
        await self._doorman.check(rights.ITEMS.within(namespace))
        return await self._inspection.list_groups(
            namespace=namespace, names=names, selector=selector, page_size=page_size, page_token=page_token
        )

    async def list_candidates(
        self,
        *,
        kind: str,
        namespace: str,
        pool: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> answers.Page[answers.CandidateSummary]:
        """See ports.Inspection."""
        await self._doorman.check(rights.CANDIDATES.within(namespace))
        return await self._inspection.list_candidates(
            kind=kind,
            namespace=namespace,
            pool=pool,
            names=names,
            selector=selector,
            page_size=page_size,
            page_token=page_token,
        )

    async def list_reservations(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> answers.Page[answers.ReservationInfo]:
        """See ports.Inspection."""
        await self._doorman.check(rights.RESERVATIONS.within(namespace))
        return await self._inspection.list_reservations(
            namespace=namespace, selector=selector, page_size=page_size, page_token=page_token
        )

    async def list_pending(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> answers.Page[answers.PendingItem]:
        """See ports.Inspection."""
        await self._doorman.check(rights.PENDING.within(namespace))
        return await self._inspection.list_pending(
            namespace=namespace, selector=selector, page_size=page_size, page_token=page_token
        )

    async def queue_stats(self) -> answers.QueueStats:
        """See ports.Inspection. It is of the whole cluster."""
        await self._doorman.check(rights.PENDING)
        return await self._inspection.queue_stats()

    async def decisions(self, question: DecisionsQuestion) -> DecisionsAnswer:
        """See ports.Inspection. A decision has counts, and names no candidate but those that were chosen."""
        await self._doorman.check(rights.DECISIONS.within(question.namespace))
        return await self._inspection.decisions(question)

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """See ports.Inspection. It shows every tenant, so the right is cluster-wide."""
        await self._doorman.check(rights.DUMPS)
        return await self._inspection.dump(redact=redact)

    async def server_info(self) -> answers.ServerInfo:
        """See ports.Inspection. Every caller who is known may know it."""
        return await self._inspection.server_info()


def _planning(question: questions.PlanQuestion) -> Right:
    return rights.READ if question.dry_run else rights.RESERVE
