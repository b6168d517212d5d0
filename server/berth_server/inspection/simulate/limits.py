"""The limits of one simulation: how many items it places, how much it creates, and how long it runs."""

from typing import Final

from berth_server.api.requests import MAX_CREATED_BYTES
from berth_server.api.simulation import MAX_PLACED
from berth_server.api.verdict import Verdict, VerdictCode
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Mutable
from berth_server.objects.steps import ShortSteps

LIMIT_REACHED: Final = "LimitReached"


class LimitReachedError(Exception):
    """Ends a step. The message names the limit."""


class SimulationLimits(Mutable):
    """Counts what one simulation has placed and created. No further copy is tried after the monotonic time `until`."""

    clock: Clock
    pause: ShortSteps
    """Awaiting a call lets other tasks run, if the simulation has had the event loop for long enough."""
    until: float
    placed: int = 0
    created: int = 0
    """The bytes of the items and claims that were created from templates."""

    def exceeded_limit(self) -> str | None:
        """Return a message if the simulation has reached a limit, otherwise None."""
        if self.placed >= MAX_PLACED:
            return f"a simulation places at most {MAX_PLACED} items"
        if self.created > MAX_CREATED_BYTES:
            return f"a simulation creates at most {MAX_CREATED_BYTES // 2**20} MiB of Pods and claims"
        if self.clock.monotonic() >= self.until:
            return "the simulation ran out of time"
        return None

    async def check(self) -> bool:
        """Raise LimitReachedError at a limit. Otherwise yield to the event loop if due, and return whether it did."""
        if message := self.exceeded_limit():
            raise LimitReachedError(message)
        return await self.pause()


def limit_reached(message: str) -> Verdict:
    """Return the verdict on a copy that was not tried to the end."""
    return Verdict(VerdictCode.FAILED, LIMIT_REACHED, message)
