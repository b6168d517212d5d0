"""The driver of `berth-server drive --four-calls`, which calls Filter, Score, Reserve and Bind for each item.

Each Score must see the reservation of the item before it, so items are decided one by one. That would take three round
trips for each. But a stream answers the calls of attempts in order, so the Reserve of one Run can share a round trip
with the Filter and Score of the next. Binds overlap as in `loop`.
"""

import asyncio
from functools import cached_property
from typing import Final

from typing_extensions import override

from berth_server.api.errors import POSTPONED, PlacementError, Reason
from berth_server.api.requests import FilterRequest, ReserveRequest, ScoreRequest
from berth_server.api.results import PoppedItem
from berth_server.driver.loop import Driver
from berth_server.driver.plan_order import PlanOrder
from berth_server.objects.candidate import CandidateRef

TRIES: Final = 3
"""After this many conflicts the attempt ends, so that the rest of its batch does not outlast the lease."""
_CONFLICTS: Final = frozenset({Reason.RESERVATION_CONFLICT, Reason.STALE_TARGET, Reason.UNKNOWN_CANDIDATE})


class FourCallDriver(Driver):
    """A Driver that does not call Plan."""

    @override
    async def _place_item(self, popped: PoppedItem, order: PlanOrder) -> None:
        """Filter, Score, Reserve and Bind. If the candidate is lost in between, start again."""
        # Only for Runs does the server hold back the later items after a conflict.
        may_overlap = self._pipelined and popped.is_independent and popped.item.kind == "Run"
        reservation_id = None
        async with order.shared_lock() if may_overlap else order.exclusive_lock():
            for _ in range(TRIES):
                async with self._choosing:
                    if may_overlap:
                        feasible, chosen = await asyncio.gather(self._filter(popped), self._score(popped))
                    else:
                        feasible = await self._filter(popped)
                        chosen = await self._score(popped) if feasible else None
                if not feasible:
                    return  # the server has recorded why, and what will wake the item
                reservation_id = await self._reserve(popped, chosen) if chosen else None
                if reservation_id:
                    break
        if reservation_id:
            await self._bind(popped, reservation_id)

    @cached_property
    def _choosing(self) -> asyncio.Lock:
        """Lets one item at a time choose. Its Reserve is sent before the next item's task can run."""
        return asyncio.Lock()

    @override
    async def step(self, *, wait: float) -> int:
        async with self._choosing:
            pass  # pop no further while items wait to choose, or an urgent one would come after all of them
        return await super().step(wait=wait)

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
