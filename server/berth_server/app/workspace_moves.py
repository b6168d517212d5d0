"""Stops the moves of workspaces until it is known that the scheduler may write them. See `kinds.run.first_use`."""

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from berth_server.api.ports import KubeError
from berth_server.kinds.run.first_use import no_moves
from berth_server.kinds.run.objects import WORKSPACES
from berth_server.objects.clock import sleep
from berth_server.placement.context.updates import Update
from berth_server.placement.service import PlacementService

if TYPE_CHECKING:
    from berth_server.kube.reviews import Reviews

_CHECK_SECONDS: Final = 60.0
_LACKS_RIGHT: Final = no_moves("", f"it lacks the right to patch {WORKSPACES.resource}/status")
_NONE_SEEN: Final = no_moves("", "no workspace shows that the scheduler does so")


class WorkspaceRightWatch:
    """For a scheduler, which asks the API server. Once it has the right, only a refused write pauses its moves."""

    def __init__(self, service: PlacementService, reviews: "Reviews") -> None:
        self._service = service
        self._reviews = reviews
        service.state.put_related(_LACKS_RIGHT)

    async def run(self) -> None:
        """Check until cancelled. The first check belongs before the first Run is placed, so the start-up makes it."""
        while True:
            await sleep(self._service.clock, _CHECK_SECONDS)
            await self.check()

    async def check(self) -> None:
        """Ask for the right, if it was missing."""
        service = self._service
        if _LACKS_RIGHT.key not in service.state.related:
            return
        with suppress(KubeError):  # the watches report an outage
            if await self._reviews.allows_self("patch", WORKSPACES, "status"):
                service.state.remove_related(_LACKS_RIGHT.key)
                # The marker is in no namespace, so its event wakes no Run.
                for uid in service.queue.unschedulable():
                    service.queue.activate(uid, service.clock.monotonic())


def expect_moves_once_seen(service: PlacementService) -> None:
    """For a server that only answers. It cannot know the scheduler's rights, but a placed workspace proves them."""
    state = service.state
    state.put_related(_NONE_SEEN)

    def note_update(update: Update) -> None:
        related = state.related.get(update.related) if update.related else None
        if related is not None and related.kind == WORKSPACES.name and related.value.first_run:
            state.remove_related(_NONE_SEEN.key)

    service.ingest.subscribe(note_update)
