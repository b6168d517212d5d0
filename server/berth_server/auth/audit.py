"""The audit log: one line for each write that an external caller requests, with caller, verb, object and outcome.

`AuditedService` is the outermost wrapper of the service, so it also logs calls that authorization denies. It does not
change results, and does not log reads. Its lines contain no tokens, labels or request bodies.
"""

from collections.abc import Awaitable, Mapping, Sequence
from typing import Final, TypeVar

from typing_extensions import override

from berth_server.api import group_results, requests, results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import LEASE_SECONDS, Service
from berth_server.auth.callers import calling
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log

Answer = TypeVar("Answer")
_NOT_LEADING: Final = frozenset({Reason.NOT_LEADER, Reason.NO_LEADER, Reason.NOT_SYNCED})


class _AuditedCall(Frozen):
    """The audit line of one call. `fields` describe the object that the call is about."""

    audit_log: Log
    verb: str
    caller: str
    fields: dict[str, str]

    async def run(self, work: Awaitable[Answer]) -> Answer:
        """Await `work` and log any failure, including cancellation: a cancelled write may still have been applied."""
        try:
            return await work
        except PlacementError as error:
            # Drivers keep asking a standby, which has logged its state already. Like an empty Pop, that gets no line.
            if self.verb != "pop" or error.reason not in _NOT_LEADING:
                self.log(error.reason.value)
            raise
        except BaseException as error:
            self.log(type(error).__name__)
            raise

    def log(self, outcome: str, **more_fields: str) -> None:
        """Write the line with this outcome."""
        fields = self.fields | more_fields
        self.audit_log.info("call", verb=self.verb, caller=self.caller, outcome=outcome, **fields)


class AuditedService(Service):
    """Wraps a `ports.Service` and logs its writes."""

    def __init__(self, service: Service, log: Log) -> None:
        self._service = service
        self._log = log

    @override
    async def filter(self, request: requests.FilterRequest) -> results.FilterResult:
        """Only the call of an attempt is logged, because it may evict, or end the item."""
        if not request.attempt_id:
            return await self._service.filter(request)
        call = _AuditedCall(self._log, "filter", request.owner, _item_fields(request.item))
        answer = await call.run(self._service.filter(request))
        call.log(answer.verdict.code.value)
        return answer

    @override
    async def score(self, request: requests.ScoreRequest) -> results.ScoreResult:
        return await self._service.score(request)

    @override
    async def plan(self, request: requests.PlanRequest) -> results.PlanResult:
        """A dry run is not logged."""
        if request.dry_run:
            return await self._service.plan(request)
        call = _AuditedCall(self._log, "plan", request.owner, _item_fields(request.item))
        answer = await call.run(self._service.plan(request))
        _log_plan_outcome(call, answer)
        return answer

    @override
    async def plan_batch(
        self, batch: Sequence[requests.PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """Logs one line for each plan, or one line if the whole batch fails."""
        batch_call = _AuditedCall(self._log, "plan_batch", _owner_of_batch(batch), fields={})
        outcomes = await batch_call.run(self._service.plan_batch(batch, independent=independent))

        for request, outcome in zip(batch, outcomes, strict=True):
            if isinstance(request, requests.PlanRequest) and not request.dry_run:
                plan_call = _AuditedCall(self._log, "plan", request.owner, _item_fields(request.item))
                _log_plan_outcome(plan_call, outcome)
        return outcomes

    @override
    async def plan_group(self, request: requests.PlanGroupRequest) -> group_results.PlanGroupResult:
        """PlanGroup is a read, so it is not logged."""
        return await self._service.plan_group(request)

    @override
    async def reserve_group(self, request: requests.ReserveGroupRequest) -> group_results.ReserveGroupResult:
        """Logs one line for the whole group."""
        call = _AuditedCall(self._log, "reserve_group", request.owner, _name_fields(request.what))
        answer = await call.run(self._service.reserve_group(request))
        call.log(answer.plan.outcome.value, members=str(answer.held))
        return answer

    @override
    async def bind_group(self, request: requests.BindGroupRequest) -> group_results.BindGroupResult:
        """Logs one line for the whole group."""
        call = _AuditedCall(self._log, "bind_group", request.owner, _name_fields(request.what))
        answer = await call.run(self._service.bind_group(request))
        bound = [member for member in answer.members if isinstance(member.result, results.BindResult)]
        outcome = "Bound" if len(bound) == len(answer.members) else "PartlyBound"
        call.log(outcome, members=str(len(bound)))
        return answer

    @override
    async def release_group(self, request: requests.ReleaseGroupRequest) -> int:
        """Logs one line for the whole group."""
        call = _AuditedCall(self._log, "release_group", request.owner, _name_fields(request.what))
        released_count = await call.run(self._service.release_group(request))
        call.log("Released" if released_count else "Nothing", members=str(released_count))
        return released_count

    @override
    async def reserve(self, request: requests.ReserveRequest) -> results.ReserveResult:
        fields = {**_item_fields(request.item), "candidate": request.candidate.name}
        call = _AuditedCall(self._log, "reserve", request.owner, fields)
        answer = await call.run(self._service.reserve(request))
        call.log("Reserved", **_id_fields(answer.reservation))
        return answer

    @override
    async def renew(self, request: requests.RenewRequest) -> results.ReservationInfo:
        """Only a failure is logged, because a holder renews every few seconds."""
        call = _AuditedCall(self._log, "renew", request.owner, self._reservation_fields(request.reservation_id))
        return await call.run(self._service.renew(request))

    @override
    async def renew_batch(self, request: requests.RenewBatchRequest) -> Mapping[str, results.Failure]:
        """Logs one line if any renewal fails."""
        call = _AuditedCall(self._log, "renew_batch", audited_caller(), fields={})
        failures = await call.run(self._service.renew_batch(request))
        if failures:
            call.log("PartlyRenewed", failed=str(len(failures)))
        return failures

    @override
    async def wait_for_reservation(self, request: requests.WaitRequest) -> results.WaitResult:
        """Logs one line when the wait ends."""
        call = _AuditedCall(self._log, "wait", request.owner, _name_fields(request.what))
        answer = await call.run(self._service.wait_for_reservation(request))
        outcome = answer.reason or "Reserved"  # `reason` is set only if the wait has led to no reservation
        call.log(outcome, members=str(len(answer.reservations)))
        return answer

    @override
    async def transfer(self, request: requests.TransferRequest) -> results.ReservationInfo:
        fields = {**_item_fields(request.item), "from_reservation": request.reservation_id}
        call = _AuditedCall(self._log, "transfer", request.owner, fields)
        reservation = await call.run(self._service.transfer(request))
        call.log("Reserved", candidate=reservation.candidate.name, **_id_fields(reservation))
        return reservation

    @override
    async def release(self, request: requests.ReleaseRequest) -> bool:
        fields = _item_fields(request.item) if request.item else self._reservation_fields(request.reservation_id)
        call = _AuditedCall(self._log, "release", request.owner, fields)
        is_released = await call.run(self._service.release(request))
        call.log("Released" if is_released else "Nothing")
        return is_released

    @override
    async def bind(self, request: requests.BindRequest) -> results.BindResult:
        call = _AuditedCall(self._log, "bind", request.owner, self._bind_fields(request))
        answer = await call.run(self._service.bind(request))
        call.log(answer.outcome.value, candidate=answer.candidate.name)
        return answer

    @override
    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        return self._service.reservation(reservation_id)

    @override
    async def pop(
        self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS, driver: str = ""
    ) -> Sequence[results.PoppedItem]:
        call = _AuditedCall(self._log, "pop", audited_caller(), fields={})
        attempts = await call.run(self._service.pop(max_items=max_items, wait=wait, lease=lease, driver=driver))
        for attempt in attempts:
            call.log("Popped", **_item_fields(attempt.item), attempt_id=attempt.attempt_id)
        return attempts

    @override
    async def done(self, attempt_id: str) -> None:
        call = _AuditedCall(self._log, "done", audited_caller(), {"attempt_id": attempt_id})
        await call.run(self._service.done(attempt_id))
        call.log("Done")

    @override
    def abandon(self, attempt_ids: Sequence[str]) -> None:
        self._service.abandon(attempt_ids)
        call = _AuditedCall(self._log, "pop", audited_caller(), fields={})
        for attempt_id in attempt_ids:
            call.log("Abandoned", attempt_id=attempt_id)

    def _bind_fields(self, request: requests.BindRequest) -> dict[str, str]:
        if isinstance(request.what, str):  # a reservation ID
            return self._reservation_fields(request.what)
        item, candidate = request.what
        return {**_item_fields(item), "candidate": candidate.name}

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


def _owner_of_batch(batch: Sequence[requests.PlanRequest | results.Failure]) -> str:
    """Return the owner of the first valid request, or "" if there is none."""
    for request in batch:
        if isinstance(request, requests.PlanRequest):
            return request.owner
    return ""


def _log_plan_outcome(call: _AuditedCall, answer: results.PlanResult | results.Failure) -> None:
    if isinstance(answer, results.Failure):
        call.log(answer.reason.value)
        return
    outcome = type(answer.result).__name__  # such as Reserved or Unschedulable
    if isinstance(answer.result, (results.Reserved, results.AlreadyReserved)):
        reservation = answer.result.reservation
        call.log(outcome, candidate=reservation.candidate.name, **_id_fields(reservation))
    else:
        call.log(outcome)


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
