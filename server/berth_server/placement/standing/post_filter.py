"""Tells the keeper of standing reservations about each failed attempt of a gang."""

from collections.abc import Hashable

from typing_extensions import override

from berth_server.groups.model.assembly import ReadyTree
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.placement.standing.keeper import StandingKeeper


class Gatherer(PostFilter):
    """A PostFilter that notes the capacity which a gang has gathered, and then runs the next one."""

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
