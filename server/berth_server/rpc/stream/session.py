"""Serves one Drive stream: reads calls, runs them, writes the answers and cleans up. `verbs` defines the calls.

A call is in progress from when it is read until its answer is sent. At MAX_CALLS the session stops reading, which
applies backpressure to a client that does not read its answers. All answers that are ready go into one message, because
sending a message costs more than adding an answer to it.

Three kinds of task share the work. `_read` decodes the incoming messages, and starts a task for each call or series of
plans. Those tasks run the calls, and add the finished calls to `_ready`. `serve` encodes and sends their answers.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from itertools import groupby
from typing import Final

from berth.v1 import queue_service_pb2 as pb
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import Service
from berth_server.auth.rate_limiter import RateLimiter
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.observability.metrics import Metrics, ObserveCall
from berth_server.rpc.admission import CallLimiter
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.read_throttle import ReadThrottle
from berth_server.rpc.stream.call import Call
from berth_server.rpc.stream.call_ordering import CallOrdering
from berth_server.rpc.stream.verbs import PLAN, method_of, verbs_of

MAX_CALLS: Final = 256
"""The most calls in progress on one stream, and the most in one message."""
MAX_REFUSED: Final = 1024
"""If a message has more than MAX_CALLS calls but at most this many, each call is answered with an error.

A message with more calls ends the stream, because one message can hold two million calls.
"""
RATE_SHARE: Final = 1 / 3
"""How much of a caller's rate limit a streamed call uses, relative to a unary call. This reflects its lower cost."""


class StreamRules:
    """The limits, deadlines and metrics that all streams of a server share.

    `admission` limits the number of concurrent calls.
    """

    def __init__(
        self,
        admission: CallLimiter,
        rate_limiter: RateLimiter,
        read_throttle: ReadThrottle,
        metrics: Metrics,
        deadlines: CallDeadlines,
    ) -> None:
        self.admission = admission
        self.rate_limiter = rate_limiter
        self.read_throttle = read_throttle
        self.deadlines = deadlines
        self._metrics = metrics
        self._observers: dict[str, ObserveCall] = {}

    def count(self, verb: str, code: str, seconds: float) -> None:
        """Record a call in the metrics of the unary RPC with the same name."""
        if not verb:
            return  # the call is of no type that this server knows
        observe = self._observers.get(verb)
        if observe is None:
            observe = self._observers[verb] = self._metrics.call_observer(*method_of(verb))
        observe(code, seconds)


class StreamSession:
    """The state of one Drive stream. It cannot be reused."""

    def __init__(self, service: Service, rules: StreamRules, identity: str, *, has_quota: bool) -> None:
        """`identity` is the caller's, and `has_quota` is whether its calls are rate limited."""
        self._service = service
        self._rules = rules
        self._identity = identity
        self._has_quota = has_quota
        self._clock = rules.deadlines.clock
        self._ordering = CallOrdering(service)
        self._verbs = verbs_of(service, self._clock, identity)
        self._ready: list[Call] = []
        """The finished calls whose answers are not sent yet."""
        self._tasks = Tasks()
        self._in_progress = 0
        self._has_news = asyncio.Event()
        """Wakes `serve` when an answer is ready, or when reading has ended."""
        self._has_capacity = asyncio.Event()
        """Wakes `_read` when answers were sent, so that fewer calls are in progress."""

    async def serve(self, requests: AsyncIterator[pb.DriveRequest]) -> AsyncGenerator[pb.DriveResponse, None]:
        """Yield responses until the client has closed its side and every call is answered.

        When the stream ends for any reason, the scheduling attempts that it popped and did not finish are abandoned.
        """
        reading = asyncio.create_task(self._read(requests), name="read a stream of calls")
        reading.add_done_callback(lambda _: self._has_news.set())
        try:
            while not (reading.done() and self._in_progress == 0):
                await self._has_news.wait()
                self._has_news.clear()
                if self._ready:
                    calls = self._ready
                    self._ready = []
                    yield await self._encode(calls)
                    self._in_progress -= len(calls)
                    self._has_capacity.set()
            await reading
        finally:
            reading.cancel()
            self._tasks.cancel()  # a bind that has already sent its write continues in the background
            self._service.abandon(self._ordering.open_attempts())

    # --- reading --------------------------------------------------------------------------------------------------

    async def _read(self, requests: AsyncIterator[pb.DriveRequest]) -> None:
        async for message in requests:
            calls = message.calls
            if len(calls) > MAX_REFUSED:
                raise _too_many(len(calls))
            # Wait for room. An oversized message never has room, so it waits only until nothing is in progress.
            while self._in_progress and self._in_progress + len(calls) > MAX_CALLS:
                self._has_capacity.clear()
                await self._has_capacity.wait()
            if len(calls) > MAX_CALLS:
                self._refuse(calls)
                continue
            await self._wait_for_quota(message)
            self._start(await self._decode(calls))

    async def _wait_for_quota(self, message: pb.DriveRequest) -> None:
        """Wait until the caller's quota allows this message. A stream is slowed down instead of rejected."""
        if not self._has_quota:
            return
        count = len(message.calls)
        # `wait` takes the tokens and returns 0, or returns the seconds until they are there. Loop, because other calls
        # of the same caller may take them first.
        while (wait := self._rules.rate_limiter.wait(self._identity, count * RATE_SHARE)) > 0:  # noqa: ASYNC110
            await asyncio.sleep(wait)
        # A large message costs further tokens, by its size.
        self._rules.rate_limiter.charge(self._identity, message.ByteSize(), paid=count * RATE_SHARE)

    async def _decode(self, messages: Sequence[pb.DriveCall]) -> list[Call]:
        calls = self._arrived(messages)
        pause = ShortSteps(self._clock)
        for call in calls:
            await pause()
            call.decode(self._verbs)
        return calls

    def _arrived(self, messages: Sequence[pb.DriveCall]) -> list[Call]:
        now = self._clock.monotonic()
        timeout = self._rules.deadlines.default
        return [Call(message, now, timeout) for message in messages]

    def _refuse(self, messages: Sequence[pb.DriveCall]) -> None:
        """Answer each call of an oversized message with an error, without running it."""
        error = _too_many(len(messages))
        self._in_progress += len(messages)
        for call in self._arrived(messages):
            call.fail(error)
            self._queue_answer(call)

    def _start(self, calls: Sequence[Call]) -> None:
        """Start the calls of one message: one task for each call, except that adjacent plans share a task."""
        for verb, adjacent in groupby(calls, key=lambda call: call.verb):
            if verb == PLAN:
                self._begin(list(adjacent))
            else:
                for call in adjacent:
                    self._begin([call])

    def _begin(self, calls: Sequence[Call]) -> None:
        """Start one task for `calls`. The task first waits for the earlier calls about the same items."""
        # A subject is an identifier of a call's item, such as its UID. Unknown identifiers are empty, and skipped.
        subjects: list[str] = []
        for call in calls:
            subjects += filter(None, self._ordering.subjects(call.verb, call.message))
        waits_for = {task for subject in subjects if (task := self._ordering.before(subject)) is not None}
        task = asyncio.create_task(self._execute_all(deque(calls), waits_for))
        self._tasks.add(task)
        self._in_progress += len(calls)
        self._ordering.enter(subjects, task)
        task.add_done_callback(lambda done: self._ordering.leave(subjects, done))

    # --- executing ------------------------------------------------------------------------------------------------

    async def _execute_all(self, remaining: deque[Call], waits_for: set[asyncio.Task[None]]) -> None:
        """Run calls in order, after the tasks in `waits_for`. Adjacent calls with the same timeout share a timer."""
        if waits_for:
            await asyncio.wait(waits_for)
        pause = ShortSteps(self._clock)
        while remaining:
            first = remaining[0]
            try:
                async with asyncio.timeout(max(first.arrived + first.timeout - self._clock.monotonic(), 0.0)):
                    while remaining and remaining[0].timeout == first.timeout:
                        await pause()
                        await self._execute(remaining[0])
                        self._queue_answer(remaining.popleft())
            except TimeoutError:
                # A call that already has an error, such as an invalid field, reports that error and not the timeout.
                remaining[0].timed_out = remaining[0].error is None
                self._queue_answer(remaining.popleft())

    async def _execute(self, call: Call) -> None:
        if call.error is not None:
            return
        try:
            with self._rules.admission:
                await call.wait_for_turn(self._rules.read_throttle)
                call.result = await self._verbs[call.verb].ask(call.question)
        except Exception as error:  # noqa: BLE001 - see Call.fail
            call.fail(error)
            return
        if call.verb == "pop":
            self._ordering.popped(call.result, self._clock.monotonic())
        elif call.verb == "done":
            self._ordering.done(call.question)  # the decoded request of a Done is its attempt ID

    # --- writing --------------------------------------------------------------------------------------------------

    def _queue_answer(self, call: Call) -> None:
        self._ready.append(call)
        self._has_news.set()

    async def _encode(self, calls: Sequence[Call]) -> pb.DriveResponse:
        response = pb.DriveResponse()
        pause = ShortSteps(self._clock)
        for call in calls:
            await pause()
            code = call.encode(self._verbs, response.answers.add())
            self._rules.count(call.verb, code, self._clock.monotonic() - call.arrived)
        return response


def _too_many(count: int) -> PlacementError:
    sentence = f"calls must have at most {MAX_CALLS} entries, not {count}: send several messages."
    return PlacementError(Reason.INVALID_FIELD, sentence, metadata={"field": "calls"})
