"""An external client that reserves, binds and releases concurrently with the driver, and checks the responses."""

from collections.abc import Awaitable, Callable

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    ExistingItem,
    PlanRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
    ReserveGroupRequest,
    ReserveRequest,
)
from berth_server.objects.candidate import CandidateRef
from berth_server.state.reservation_records import Reservation
from testkit.builders import Json
from testkit.machine.cluster import key_of, uid_of
from testkit.machine.replica import Replica


class Client:
    """Each call runs in a background task. Group members are reserved, bound and released as a group."""

    def __init__(self, replica: Replica, owner: str) -> None:
        self._replica = replica
        self._service = replica.service
        self._owner = owner
        self._hang_ups: list[Callable[[], object]] = []

    def reservations(self) -> list[Reservation]:
        """Return this client's reservations, in any state."""
        return [each for each in self._replica.reservations if each.owner == self._owner]

    def reserve(self, item: Json, candidate: Json | None, hold: float) -> None:
        """Reserve capacity for an item on `candidate`, or on the best candidate if that is None."""
        service, owner = self._service, self._owner
        named = ExistingItem(item["kind"], *key_of(item), uid_of(item))
        if self._replica.kind.group(item):
            self._call(lambda: service.reserve_group(ReserveGroupRequest(named, owner, hold=hold)))
        elif candidate is None:
            self._call(lambda: service.plan(PlanRequest(named, owner, hold=hold)))
        else:
            target = CandidateRef(key_of(candidate)[1], uid_of(candidate))
            self._call(lambda: service.reserve(ReserveRequest(named, target, owner, hold=hold)))

    def bind(self, reservation: Reservation) -> None:
        """Bind a reservation, even if its bind is already in progress."""
        if reservation.group:
            self._call(lambda: self._service.bind_group(BindGroupRequest(_named(reservation), self._owner)))
        else:
            self._call(lambda: self._bind(reservation))

    def release(self, reservation: Reservation) -> None:
        """Release a reservation, even if it is too late to release it."""
        if reservation.group:
            self._call(lambda: self._service.release_group(ReleaseGroupRequest(_named(reservation), self._owner)))
        else:
            self._call(lambda: self._service.release(ReleaseRequest(reservation.id, self._owner)))

    def die(self) -> None:
        """Cancel all calls in progress. The client's reservations are left to expire."""
        for hang_up in self._hang_ups:
            hang_up()

    async def _bind(self, reservation: Reservation) -> None:
        await self._service.bind(BindRequest(reservation.id, self._owner))
        replica, uid = self._replica, reservation.item.uid
        seats = [replica.kind.assigned(after) for _, after in replica.network.changes.values() if uid_of(after) == uid]
        assert replica.seat(reservation) in seats, f"ONE: Bind of {uid} succeeded, and nothing was written"

    def _call(self, call: Callable[[], Awaitable[object]]) -> None:
        async def answered() -> None:
            try:
                await call()
            except PlacementError as error:
                if error.reason is Reason.INTERNAL:
                    raise

        self._hang_ups.append(self._replica.loop.spawn(answered(), "client").cancel)


def _named(reservation: Reservation) -> ExistingItem:
    item = reservation.item
    return ExistingItem(item.kind, item.namespace, item.name, item.uid)
