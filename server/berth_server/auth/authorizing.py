"""Authorizes each external call that places items, and redacts what the caller may not see.

Redaction hides candidates: the Nodes or Runtime Pods on which a Pod or Run can be placed. The wrapper runs after the
request is decoded, so it authorizes the same namespace that the service uses. The in-process scheduling loop bypasses
the wrapper.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from typing_extensions import override

from berth_server.api import group_results, requests, results
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import LEASE_SECONDS, Service
from berth_server.api.verdict import FITS, NO_NAMED_CANDIDATE_FITS
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.auth.redaction import (
    redact_diagnosis,
    redact_group_plan,
)
from berth_server.objects.access import Right
from berth_server.objects.candidate import PoolKey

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
        await self._check_attempt(request.attempt_id)
        if request.attempt_id:
            await self._check(rights.RESERVE, request.item.namespace)  # as for Plan, because the call may evict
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
        # `unknown_candidates`, and a verdict on the named candidates, would reveal which names exist.
        verdict = FITS if answer.verdict.reason == NO_NAMED_CANDIDATE_FITS else answer.verdict
        return replace(_without_rows(answer), chosen=None, chosen_because="", unknown_candidates=(), verdict=verdict)

    @override
    async def plan(self, request: requests.PlanRequest) -> results.PlanResult:
        await self._check(_right_to_plan(request), request.item.namespace)
        await self._check_attempt(request.attempt_id)
        return await self._redact_plan(await self._service.plan(request))

    @override
    async def plan_batch(
        self, batch: Sequence[requests.PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """If any request is denied, the whole batch is denied."""
        plans = [request for request in batch if isinstance(request, requests.PlanRequest)]
        needed_rights = [_right_to_plan(plan).within(plan.item.namespace) for plan in plans]
        needed_rights += [rights.QUEUE for plan in plans if plan.attempt_id]
        for right in dict.fromkeys(needed_rights):
            await self._authorizer.check(right)

        visible_outcomes: list[results.PlanResult | results.Failure] = []
        for outcome in await self._service.plan_batch(batch, independent=independent):
            if isinstance(outcome, results.Failure):
                visible_outcomes.append(outcome)
            else:
                visible_outcomes.append(await self._redact_plan(outcome))
        return visible_outcomes

    @override
    async def plan_group(self, request: requests.PlanGroupRequest) -> group_results.PlanGroupResult:
        """A group and its members share a namespace, so one check covers them."""
        await self._check(rights.READ, request.what.namespace)
        answer = await self._service.plan_group(request)
        if await self._may_list_candidates_of_all(answer.pools):
            return answer
        return redact_group_plan(answer)

    @override
    async def reserve_group(self, request: requests.ReserveGroupRequest) -> group_results.ReserveGroupResult:
        """The result is redacted as in `plan_group`."""
        await self._check(rights.RESERVE, request.what.namespace)
        await self._check_attempt(request.attempt_id)
        answer = await self._service.reserve_group(request)
        if await self._may_list_candidates_of_all(answer.plan.pools):
            return answer
        return replace(answer, plan=redact_group_plan(answer.plan))

    @override
    async def bind_group(self, request: requests.BindGroupRequest) -> group_results.BindGroupResult:
        await self._check(rights.BIND, request.what.namespace)
        await self._check_attempt(request.attempt_id)
        return await self._service.bind_group(request)

    @override
    async def release_group(self, request: requests.ReleaseGroupRequest) -> int:
        """Even the owner needs a right: a group's name can be guessed, unlike a reservation ID."""
        await self._check(rights.RESERVE, request.what.namespace)
        if request.only_own:  # the caller wants the reservations of others left alone, even if it may release them
            return await self._service.release_group(request)
        may_release_others = await self._authorizer.allows(rights.DELETE.within(request.what.namespace))
        return await self._service.release_group(replace(request, of_others=may_release_others))

    @override
    async def reserve(self, request: requests.ReserveRequest) -> results.ReserveResult:
        await self._check(rights.RESERVE, request.item.namespace)
        await self._check_attempt(request.attempt_id)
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
        if request.item is not None:
            # As in `release_group`, an item's name can be guessed, so even the owner needs a right. The service calls
            # `authorize` with the namespace.
            check_right_to_reserve = partial(self._check, rights.RESERVE)
            return await self._service.release(replace(request, authorize=check_right_to_reserve))

        reservation = self._service.reservation(request.reservation_id)
        if reservation is None or reservation.owner == request.owner:
            return await self._service.release(request)

        await self._check_for_id(rights.DELETE, reservation, request.owner)
        return await self._service.release(replace(request, of_others=True))

    @override
    async def bind(self, request: requests.BindRequest) -> results.BindResult:
        await self._check_attempt(request.attempt_id)
        if not isinstance(request.what, str):
            item, _candidate = request.what
            await self._check(rights.BIND, item.namespace)
        elif reservation := self._service.reservation(request.what):  # the service itself reports an unknown ID
            await self._check_for_id(rights.BIND, reservation, request.owner)
        return await self._service.bind(request)

    @override
    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        """No right is checked, because only the server calls this method."""
        return self._service.reservation(reservation_id)

    @override
    async def pop(
        self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS, driver: str = ""
    ) -> Sequence[results.PoppedItem]:
        """There is one queue, so the right is cluster-wide."""
        await self._authorizer.check(rights.QUEUE)
        return await self._service.pop(max_items=max_items, wait=wait, lease=lease, driver=driver)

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

    async def _check_for_id(self, right: Right, reservation: results.ReservationInfo, owner: str) -> None:
        """Like `_check`, for a call that gives only an ID. A denial names the namespace only to the owner."""
        try:
            await self._check(right, reservation.namespace)
        except PlacementError as error:
            if error.reason is not Reason.PERMISSION_DENIED or reservation.owner == owner:
                raise
            lacked = f"the caller cannot {right.verb} {right.resource} in its namespace"
            message = f"the reservation {reservation.id} belongs to another owner, and {lacked}"
            raise PlacementError(error.reason, message, metadata={**error.metadata, "namespace": ""}) from None

    async def _check_attempt(self, attempt_id: str) -> None:
        """Require a driver's right, because a call of an attempt changes the queue, has no quota, and may evict."""
        if attempt_id:
            await self._authorizer.check(rights.QUEUE)

    async def _check_renewal(self, namespace: str) -> None:
        await self._authorizer.check(rights.RESERVE.within(namespace), is_renewal=True)

    async def _redact_plan(self, answer: results.PlanResult) -> results.PlanResult:
        """Remove the candidates that were not chosen, unless the caller may list candidates."""
        if await self._may_list_candidates(answer.pool):
            return answer
        return replace(answer, diagnosis=redact_diagnosis(answer.diagnosis), best=())

    async def _may_list_candidates(self, pool: PoolKey) -> bool:
        return await self._authorizer.allows(rights.CANDIDATES.within(pool.namespace))

    async def _may_list_candidates_of_all(self, pools: Iterable[PoolKey]) -> bool:
        for pool in pools:
            if not await self._may_list_candidates(pool):
                return False
        return True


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
