"""Several drivers that race for the queue of a harness, each behind a connection with random delays."""

import asyncio
from functools import partial
from random import Random

from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver


class RacingDrivers:
    """Takes the place of a harness's driver. `types` has the class of each driver."""

    def __init__(self, service, log, *, monotonic, types=(Driver, FourCallDriver)):
        self._drivers = [each(_Connection(service, str(n)), log, monotonic=monotonic) for n, each in enumerate(types)]
        self._busy = 0

    async def step(self, *, wait):
        """Let all drivers work until none gets an entry. Return how many they have popped."""
        self._drivers.reverse()
        return sum(await asyncio.gather(*(self._work(driver, wait) for driver in self._drivers)))

    async def wait_for_attempts(self):
        """`step` leaves no attempt open."""

    async def _work(self, driver, wait):
        total = 0
        while True:
            self._busy += 1
            count = await driver.step(wait=wait)
            await driver.wait_for_attempts()
            self._busy -= 1
            total += count
            if not count and not self._busy:
                return total
            await asyncio.sleep(0)


class _Connection:
    def __init__(self, service, name):
        self._rng = Random(name)
        self.pop = partial(service.pop, driver=name)
        for verb in ("filter", "score", "plan", "reserve", "bind", "reserve_group", "bind_group", "done"):
            setattr(self, verb, partial(self._send, getattr(service, verb)))

    async def _send(self, call, request):
        for _ in range(self._rng.randrange(4)):
            await asyncio.sleep(0)
        return await call(request)
