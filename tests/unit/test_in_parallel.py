"""The cluster tests send requests through `in_parallel`. A request that it leaves behind fails an unrelated test."""

import asyncio
import inspect

import pytest

from testkit.cluster.kruntimes import in_parallel


async def pause(steps):
    for _ in range(steps):
        await asyncio.sleep(0)


class Requests:
    """Makes requests that return their number. The later ones are quicker."""

    def __init__(self, count, failing=None):
        self.made, self.most = [], 0
        self._count, self._failing = count, failing

    def __iter__(self):
        for number in range(self._count):
            self.made.append(self._send(number))
            yield self.made[-1]

    def states(self):
        return [inspect.getcoroutinestate(each) for each in self.made]

    async def _send(self, number):
        self.most = max(self.most, 1 + self.states().count(inspect.CORO_SUSPENDED))
        await pause(2 * (self._count - number))
        if number == self._failing:
            raise LookupError(number)
        return number


@pytest.mark.parametrize("count", [0, 2, 8], ids=["none", "below the limit", "above the limit"])
async def test_results_keep_their_order(count):
    requests = Requests(count)
    assert await in_parallel(requests, at_once=3) == list(range(count))
    assert requests.most == min(count, 3)


@pytest.mark.parametrize("steps", [0, 1, 2, 3, 18], ids="after {} steps".format)
async def test_a_cancellation_leaves_no_request_behind(steps):
    requests = Requests(8)
    task = asyncio.create_task(in_parallel(requests, at_once=3))
    await pause(steps)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert set(requests.states()) <= {inspect.CORO_CLOSED}


@pytest.mark.parametrize("failing", [0, 2, 7], ids="request {}".format)
async def test_a_failure_leaves_no_request_behind(failing):
    requests = Requests(8, failing)
    with pytest.raises(LookupError):
        await in_parallel(requests, at_once=3)
    assert set(requests.states()) == {inspect.CORO_CLOSED}
