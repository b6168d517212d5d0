"""The audit log: one line for each write that an external caller requests, with caller, verb, object and outcome.

`AuditedService` is the outermost wrapper of the service, so it also logs calls that authorization denies. It does not
change results, and does not log reads. Its lines contain no tokens, labels or request bodies.
"""

from collections.abc import Awaitable, Mapping, Sequence
from typing import TypeVar

from typing_extensions import override

from berth_server.api import group_results, requests, results
from berth_server.api.errors import PlacementError
from berth_server.api.ports import LEASE_SECONDS, Service
from berth_server.auth.callers import calling
from berth_server.observability.logging import Log

Answer = TypeVar("Answer")


class AuditedService(Service):
    """Wraps a `ports.Service` and logs its writes.

    Most methods take the same steps: collect the log fields that describe the object (`about`), call the service
    through `_logging_failure`, and log the outcome if the call succeeded.
    """

    def __init__(self, service: Service, log: Log) -> None:
        self._service = service
        self._log = log

    @override
    async def filter(self, request: requests.FilterRequest) -> results.FilterResult:
        return await self._service.filter(request)

    @override
    async def score(self, request: requests.ScoreRequest) -> results.ScoreResult:
        return await self._service.score(request)

    @override
    async def plan(self, request: requests.PlanRequest) -> results.PlanResult:
        """A dry run is not logged."""
        work = self._service.plan(request)
        if request.dry_run:
            return await work
        answer = await self._logging_failure("plan", request.owner, work, _item_fields(request.item))
        self._audit_plan(request, answer)
        return answer

    @override
    async def plan_batch(
        self, batch: Sequence[requests.PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """Logs one line for each plan, or one line if the whole batch fails."""
        owner = next((request.owner for request in batch if isinstance(request, requests.PlanRequest)), "")
        outcomes = await self._logging_failure(
            "plan_batch", owner, self._service.plan_batch(batch, independent=independent), {}
        )
        for request, result in zip(batch, outcomes, strict=True):
            if isinstance(request, requests.PlanRequest) and not request.dry_run:
                self._audit_plan(request, result)
        return outcomes

    @override
    async def plan_group(self, request: requests.PlanGroupRequest) -> group_results.PlanGroupResult:
        """PlanGroup is a read, so it is not logged."""
        return await self._service.plan_group(request)

    @override
    async def reserve_group(self, request: requests.ReserveGroupRequest) -> group_results.ReserveGroupResult:
        """Logs one line for the whole group."""
        about = _name_fields(request.what)
        answer = await self._logging_failure(
            "reserve_group", request.owner, self._service.reserve_group(request), about
        )
        outcome = answer.plan.outcome.value
        self._audit("reserve_group", request.owner, outcome, {**about, "members": str(answer.held)})
        return answer

    @override
    async def bind_group(self, request: requests.BindGroupRequest) -> group_results.BindGroupResult:
        """Logs one line for the whole group."""
        about = _name_fields(request.what)
        answer = await self._logging_failure("bind_group", request.owner, self._service.bind_group(request), about)
        bound = sum(isinstance(member.result, results.BindResult) for member in answer.members)
        outcome = "Bound" if bound == len(answer.members) else "PartlyBound"
        self._audit("bind_group", request.owner, outcome, {**about, "members": str(bound)})
        return answer

    @override
    async def release_group(self, request: requests.ReleaseGroupRequest) -> int:
        """Logs one line for the whole group."""
        about = _name_fields(request.what)
        released = await self._logging_failure(
            "release_group", request.owner, self._service.release_group(request), about
        )
        outcome = "Released" if released else "Nothing"
        self._audit("release_group", request.owner, outcome, {**about, "members": str(released)})
        return released

    @override
    async def reserve(self, request: requests.ReserveRequest) -> results.ReserveResult:
        about = {**_item_fields(request.item), "candidate": request.candidate.name}
        answer = await self._logging_failure("reserve", request.owner, self._service.reserve(request), about)
        self._audit("reserve", request.owner, "Reserved", {**about, **_id_fields(answer.reservation)})
        return answer

    @override
    async def renew(self, request: requests.RenewRequest) -> results.ReservationInfo:
        """Only a failure is logged, because a holder renews every few seconds."""
        about = self._reservation_fields(request.reservation_id)
        return await self._logging_failure("renew", request.owner, self._service.renew(request), about)

    @override
    async def renew_batch(self, request: requests.RenewBatchRequest) -> Mapping[str, results.Failure]:
        """Logs one line if any renewal fails."""
        failures = await self._logging_failure("renew_batch", audited_caller(), self._service.renew_batch(request), {})
        if failures:
            self._audit("renew_batch", audited_caller(), "PartlyRenewed", {"failed": str(len(failures))})
        return failures

    @override
    async def wait_for_reservation(self, request: requests.WaitRequest) -> results.WaitResult:
        """Logs one line when the wait ends."""
        about = _name_fields(request.what)
        answer = await self._logging_failure("wait", request.owner, self._service.wait_for_reservation(request), about)
        outcome = answer.reason or "Reserved"  # `reason` is set only if the wait has led to no reservation
        self._audit("wait", request.owner, outcome, {**about, "members": str(len(answer.reservations))})
        return answer

    @override
    async def transfer(self, request: requests.TransferRequest) -> results.ReservationInfo:
        about = {**_item_fields(request.item), "from_reservation": request.reservation_id}
        answer = await self._logging_failure("transfer", request.owner, self._service.transfer(request), about)
        self._audit(
            "transfer", request.owner, "Reserved", {**about, "candidate": answer.candidate.name, **_id_fields(answer)}
        )
        return answer

    @override
    async def release(self, request: requests.ReleaseRequest) -> bool:
        about = _item_fields(request.item) if request.item else self._reservation_fields(request.reservation_id)
        released = await self._logging_failure("release", request.owner, self._service.release(request), about)
        self._audit("release", request.owner, "Released" if released else "Nothing", about)
        return released

    @override
    async def bind(self, request: requests.BindRequest) -> results.BindResult:
        if isinstance(request.what, str):  # a reservation ID
            about = self._reservation_fields(request.what)
        else:
            item, candidate = request.what
            about = {**_item_fields(item), "candidate": candidate.name}
        answer = await self._logging_failure("bind", request.owner, self._service.bind(request), about)
        self._audit("bind", request.owner, answer.outcome.value, {**about, "candidate": answer.candidate.name})
        return answer

    @override
    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        return self._service.reservation(reservation_id)

    @override
    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[results.PoppedItem]:
        popped = await self._logging_failure(
            "pop", audited_caller(), self._service.pop(max_items=max_items, wait=wait, lease=lease), {}
        )
        for attempt in popped:
            self._audit(
                "pop", audited_caller(), "Popped", {**_item_fields(attempt.item), "attempt_id": attempt.attempt_id}
            )
        return popped

    @override
    async def done(self, attempt_id: str) -> None:
        await self._logging_failure(
            "done", audited_caller(), self._service.done(attempt_id), {"attempt_id": attempt_id}
        )
        self._audit("done", audited_caller(), "Done", {"attempt_id": attempt_id})

    @override
    def abandon(self, attempt_ids: Sequence[str]) -> None:
        self._service.abandon(attempt_ids)
        for attempt_id in attempt_ids:
            self._audit("pop", audited_caller(), "Abandoned", {"attempt_id": attempt_id})

    async def _logging_failure(self, verb: str, owner: str, work: Awaitable[Answer], about: dict[str, str]) -> Answer:
        """Await `work` and log any failure, including cancellation: a cancelled write may still have been applied."""
        try:
            return await work
        except PlacementError as error:
            self._audit(verb, owner, error.reason.value, about)
            raise
        except BaseException as error:
            self._audit(verb, owner, type(error).__name__, about)
            raise

    def _audit_plan(self, request: requests.PlanRequest, result: results.PlanResult | results.Failure) -> None:
        about = _item_fields(request.item)
        if isinstance(result, results.Failure):
            self._audit("plan", request.owner, result.reason.value, about)
            return
        decided = result.result  # the name of its class is the outcome, such as Reserved or Unschedulable
        if isinstance(decided, (results.Reserved, results.AlreadyReserved)):
            about |= {"candidate": decided.reservation.candidate.name, **_id_fields(decided.reservation)}
        self._audit("plan", request.owner, type(decided).__name__, about)

    def _reservation_fields(self, reservation_id: str) -> dict[str, str]:
        reservation = self._service.reservation(reservation_id)
        if reservation is None:
            return {"reservation": reservation_id}
        return {
            "namespace": reservation.namespace,
            "item": f"{reservation.kind}/{reservation.name}",
            "run_uid": reservation.uid,
            "candidate": reservation.candidate.name,
            **_id_fields(reservation),
        }

    def _audit(self, verb: str, owner: str, outcome: str, about: dict[str, str]) -> None:
        self._log.info("call", verb=verb, caller=owner, outcome=outcome, **about)


def _id_fields(reservation: results.ReservationInfo) -> dict[str, str]:
    return {"reservation": reservation.id, "decision_id": reservation.decision_id}


def _name_fields(what: requests.GroupRef | requests.ExistingItem) -> dict[str, str]:
    return {"namespace": what.namespace, "item": f"{what.kind}/{what.name}"}


def _item_fields(item: requests.ItemRef) -> dict[str, str]:
    if isinstance(item, requests.HypotheticalItem):
        return {"namespace": item.namespace, "item": item.kind}
    return {"namespace": item.namespace, "item": f"{item.kind}/{item.name}", "run_uid": item.uid}


def audited_caller() -> str:
    """Return the identity of the current caller for the audit log."""
    caller = calling.get()
    return "local" if caller is None else caller.identity
