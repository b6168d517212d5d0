"""One log line for each write that an outside caller asks for: who, what, on what, and what came of it.

Refusals are told, too. It stands in front of everything that may refuse, and changes no answer. Reads leave no line,
and no line has a token, a label or a request.
"""

from collections.abc import Awaitable, Sequence
from typing import Any, TypeVar

from berth_server.placement import answers, group_answers, questions
from berth_server.placement.failures import PlacementError
from berth_server.placement.ports import LEASE_SECONDS, Service
from berth_server.rpc.callers import calling

Answer = TypeVar("Answer")


class AuditedService:
    """Implements `ports.Service` over another one."""

    def __init__(self, service: Service, log: Any) -> None:
        self._service = service
        self._log = log

    async def filter(self, question: questions.FilterQuestion) -> answers.FilterAnswer:
        """See ports.Service."""
        return await self._service.filter(question)

    async def score(self, question: questions.ScoreQuestion) -> answers.ScoreAnswer:
        """See ports.Service."""
        return await self._service.score(question)

    async def plan(self, question: questions.PlanQuestion) -> answers.PlanAnswer:
        """See ports.Service. A dry run is a read."""
        work = self._service.plan(question)
        if question.dry_run:
            return await work
        answer = await self._told("plan", question.owner, work, _item(question.item))
        self._planned(question, answer)
        return answer

    async def plan_batch(
        self, batch: Sequence[questions.PlanQuestion | answers.Failure], *, independent: bool = False
    ) -> Sequence[answers.PlanAnswer | answers.Failure]:
        """See ports.Service. A line for each plan that was decided, or one for a batch that was refused."""
        owner = next((each.owner for each in batch if isinstance(each, questions.PlanQuestion)), "")
        results = await self._told("plan_batch", owner, self._service.plan_batch(batch, independent=independent), {})
        for question, result in zip(batch, results, strict=True):
            if isinstance(question, questions.PlanQuestion) and not question.dry_run:
                self._planned(question, result)
        return results

    async def plan_group(self, question: questions.PlanGroupQuestion) -> group_answers.PlanGroupAnswer:
        """See ports.Service. A read."""
        return await self._service.plan_group(question)

    async def reserve_group(self, question: questions.ReserveGroupQuestion) -> group_answers.ReserveGroupAnswer:
        """See ports.Service. One line for all members."""
        about = _named(question.what)
        answer = await self._told("reserve_group", question.owner, self._service.reserve_group(question), about)
        outcome = answer.plan.outcome.value
        self._say("reserve_group", question.owner, outcome, {**about, "members": str(answer.held)})
        return answer

    async def bind_group(self, question: questions.BindGroupQuestion) -> group_answers.BindGroupAnswer:
        """See ports.Service. One line for all members."""
        about = _named(question.what)
        answer = await self._told("bind_group", question.owner, self._service.bind_group(question), about)
        bound = sum(isinstance(each.result, answers.BindAnswer) for each in answer.members)
        outcome = "Bound" if bound == len(answer.members) else "PartlyBound"
        self._say("bind_group", question.owner, outcome, {**about, "members": str(bound)})
        return answer

    async def release_group(self, question: questions.ReleaseGroupQuestion) -> int:
        """See ports.Service. One line for all members."""
        about = _named(question.what)
        released = await self._told("release_group", question.owner, self._service.release_group(question), about)
        outcome = "Released" if released else "Nothing"
        self._say("release_group", question.owner, outcome, {**about, "members": str(released)})
        return released

    async def reserve(self, question: questions.ReserveQuestion) -> answers.ReserveAnswer:
        """See ports.Service."""
        about = {**_item(question.item), "candidate": question.candidate.name}
        answer = await self._told("reserve", question.owner, self._service.reserve(question), about)
        self._say("reserve", question.owner, "Reserved", {**about, **_ids(answer.reservation)})
        return answer

    async def release(self, question: questions.ReleaseQuestion) -> bool:
        """See ports.Service."""
        about = self._reserved(question.reservation_id)
        released = await self._told("release", question.owner, self._service.release(question), about)
        self._say("release", question.owner, "Released" if released else "Nothing", about)
        return released

    async def bind(self, question: questions.BindQuestion) -> answers.BindAnswer:
        """See ports.Service."""
        if isinstance(question.what, str):
            about = self._reserved(question.what)
        else:
            item, candidate = question.what
            about = {**_item(item), "candidate": candidate.name}
        answer = await self._told("bind", question.owner, self._service.bind(question), about)
        self._say("bind", question.owner, answer.outcome.value, {**about, "candidate": answer.candidate.name})
        return answer

    def reservation(self, reservation_id: str) -> answers.ReservationInfo | None:
        """See ports.Service."""
        return self._service.reservation(reservation_id)

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[answers.PoppedItem]:
        """See ports.Service."""
        popped = await self._told(
            "pop", audited_caller(), self._service.pop(max_items=max_items, wait=wait, lease=lease), {}
        )
        for each in popped:
            self._say("pop", audited_caller(), "Popped", {**_item(each.item), "attempt_id": each.attempt_id})
        return popped

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        await self._told("done", audited_caller(), self._service.done(attempt_id), {"attempt_id": attempt_id})
        self._say("done", audited_caller(), "Done", {"attempt_id": attempt_id})

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service."""
        self._service.abandon(attempt_ids)
        for attempt_id in attempt_ids:
            self._say("pop", audited_caller(), "Abandoned", {"attempt_id": attempt_id})

    async def _told(self, verb: str, owner: str, work: Awaitable[Answer], about: dict[str, str]) -> Answer:
        """Do it; tell how it failed, whatever it was: a write that is cut off may have landed."""
        try:
            return await work
        except PlacementError as error:
            self._say(verb, owner, error.reason.value, about)
            raise
        except BaseException as error:
            self._say(verb, owner, type(error).__name__, about)
            raise

    def _planned(self, question: questions.PlanQuestion, result: answers.PlanAnswer | answers.Failure) -> None:
        about = _item(question.item)
        if isinstance(result, answers.Failure):
            self._say("plan", question.owner, result.reason.value, about)
            return
        decided = result.result
        if isinstance(decided, (answers.Reserved, answers.AlreadyReserved)):
            about |= {"candidate": decided.reservation.candidate.name, **_ids(decided.reservation)}
        self._say("plan", question.owner, type(decided).__name__, about)

    def _reserved(self, reservation_id: str) -> dict[str, str]:
        found = self._service.reservation(reservation_id)
        if found is None:
            return {"reservation": reservation_id}
        return {
            "namespace": found.namespace,
            "item": f"{found.kind}/{found.name}",
            "run_uid": found.uid,
            "candidate": found.candidate.name,
            **_ids(found),
        }

    def _say(self, verb: str, owner: str, outcome: str, about: dict[str, str]) -> None:
        self._log.info("call", verb=verb, caller=owner, outcome=outcome, **about)


def _ids(reservation: answers.ReservationInfo) -> dict[str, str]:
    return {"reservation": reservation.id, "decision_id": reservation.decision_id}


def _named(what: questions.GroupRef | questions.ExistingItem) -> dict[str, str]:
    return {"namespace": what.namespace, "item": f"{what.kind}/{what.name}"}


def _item(item: questions.ItemRef) -> dict[str, str]:
    if isinstance(item, questions.HypotheticalItem):
        return {"namespace": item.namespace, "item": item.kind}
    return {"namespace": item.namespace, "item": f"{item.kind}/{item.name}", "run_uid": item.uid}


def audited_caller() -> str:
    """Return who makes the current call, as audit lines name them."""
    caller = calling.get()
    return "local" if caller is None else caller.identity
