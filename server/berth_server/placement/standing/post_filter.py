"""Notifies the keeper of standing reservations of each failed attempt of a gang.

The keeper then records where members of the gang fit right now, so that other items use those places last. The gang has
*gathered* these places. For example, an autoscaler has added the first of the four Nodes that the gang needs.
"""

from collections.abc import Hashable

from typing_extensions import override

from berth_server.groups.model.assembly import ReadyTree
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.placement.standing.keeper import StandingKeeper


class Gatherer(PostFilter):
    """A PostFilter that has the keeper record what a gang has gathered, and then runs the PostFilter `then`."""

    def __init__(self, keeper: StandingKeeper, then: PostFilter) -> None:
        self._keeper = keeper
        self._then = then

    @override
    async def run(self, request: PostFilterRequest) -> PostFilterResult:
        if isinstance(request.preemptor, ReadyTree):
            await self._keeper.gang_failed(request.preemptor, request.pause)
        return await self._then.run(request)

    @override
    def class_key(self, uid: str) -> Hashable:
        return self._then.class_key(uid)
