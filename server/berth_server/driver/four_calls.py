"""The driver of `berth-server drive --four-calls`, which calls Filter, Score, Reserve and Bind for each item."""

from typing import Final

from typing_extensions import override

from berth_server.api.errors import POSTPONED, PlacementError, Reason
from berth_server.api.requests import FilterRequest, ReserveRequest, ScoreRequest
from berth_server.api.results import PoppedItem
from berth_server.driver.loop import Driver
from berth_server.objects.candidate import CandidateRef

TRIES: Final = 3
"""After this many conflicts the attempt ends, so that the rest of its batch does not outlast the lease."""
_CONFLICTS: Final = frozenset({Reason.RESERVATION_CONFLICT, Reason.STALE_TARGET, Reason.UNKNOWN_CANDIDATE})


class FourCallDriver(Driver):
    """Decides one item at a time, because each Score must see the reservation before it. Binds still overlap."""

    @override
    async def _place_item(self, popped: PoppedItem) -> None:
        async with self._plan_order.exclusive_lock():
            for _ in range(TRIES):
                if not await self._filter(popped):
                    return  # the server has recorded why, and what will wake the item
                chosen = await self._score(popped)
                reservation_id = await self._reserve(popped, chosen) if chosen else None
                if reservation_id:
                    break
            else:
                return  # the item keeps its position in the queue
        await self._bind(popped, reservation_id)

    async def _filter(self, popped: PoppedItem) -> int:
        """Return how many candidates can take the item."""
        request = FilterRequest(popped.item, page_size=1, attempt_id=popped.attempt_id, owner=self._owner)
        return (await self._service.filter(request)).feasible

    async def _score(self, popped: PoppedItem) -> CandidateRef | None:
        """Return the best candidate, or None if the last one was lost since Filter."""
        return (await self._service.score(ScoreRequest(popped.item, limit=1))).chosen

    async def _reserve(self, popped: PoppedItem, chosen: CandidateRef) -> str | None:
        """Return the id of the reservation, or None if the candidate was lost since Score."""
        request = ReserveRequest(popped.item, chosen, self._owner, attempt_id=popped.attempt_id)
        try:
            return (await self._service.reserve(request)).reservation_id
        except PlacementError as error:
            must_give_way = error.metadata.get("why") == POSTPONED
            if error.reason not in _CONFLICTS or must_give_way:
                raise
            return None
