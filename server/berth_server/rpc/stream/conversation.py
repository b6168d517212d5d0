"""One stream of calls: reads, starts, answers, and cleans up. What a call means is for `verbs`.

Flow control goes both ways: a call counts as in progress from when it is read until its answer is on its way, and while
there are as many as are let in nothing more is read. So a caller that does not read its answers is not read either.
What is ready is written together: a message costs more than an answer in it.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from typing import Final

import grpc

from berth.v1 import queue_service_pb2 as pb
from berth_server.observability.metrics import Metrics, ObserveCall
from berth_server.placement.failures import PlacementError, Reason
from berth_server.placement.ports import Service
from berth_server.rpc import errors
from berth_server.rpc.access.pace import Pace
from berth_server.rpc.admission import Admission
from berth_server.rpc.codec import fields
from berth_server.rpc.codec.violations import Violations
from berth_server.rpc.deadlines import Deadlines
from berth_server.rpc.stream.lanes import QUEUE_ORDER, Lanes
from berth_server.rpc.stream.verbs import METHODS, PLAN, VERBS, Asking
from berth_server.rpc.turns import Turns

MAX_CALLS: Final = 256
"""Calls of one stream in progress, and in one message."""
MAX_TIMEOUT: Final = 300
PACE_SHARE: Final = 1 / 3
"""What a call on a stream costs of a caller's quota: as much less as it costs the server."""
_READS: Final = frozenset({"filter", "score"})
_OK: Final = "OK"
_OUT_OF_TIME: Final = grpc.StatusCode.DEADLINE_EXCEEDED


class Rules:
    """What all streams of a server share: how many calls may be in progress, how fast, and who counts them."""

    def __init__(self, admission: Admission, pace: Pace, turns: Turns, metrics: Metrics, deadlines: Deadlines) -> None:
        self.admission = admission
        self.pace = pace
        self.turns = turns
        self.deadlines = deadlines
        self._metrics = metrics
        self._observers: dict[str, ObserveCall] = {}

    def count(self, verb: str | None, code: str, seconds: float) -> None:
        """Count a call as one of the RPC of the same name."""
        if verb is None:
            return
        observe = self._observers.get(verb)
        if observe is None:
            observe = self._observers[verb] = self._metrics.call_observer(*METHODS[verb])
        observe(code, seconds)


class Conversation:
    """One stream. Use it once."""

    def __init__(self, service: Service, rules: Rules, identity: str, *, has_quota: bool) -> None:
        """`identity`: who is on the other side; `has_quota`: whether its calls are counted."""
        self._service = service
        self._rules = rules
        self._identity = identity
        self._has_quota = has_quota
        self._clock = rules.deadlines.clock
        self._lanes = Lanes(service)
        self._ready: list[pb.DriveAnswer] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._in_progress = 0
        self._news = asyncio.Event()
        self._room = asyncio.Event()

    async def hold(self, requests: AsyncIterator[pb.DriveRequest]) -> AsyncGenerator[pb.DriveResponse, None]:
        """Yield answers until the caller has said its last and has heard all; whatever ends it, its leases end too."""
        reading = asyncio.create_task(self._read(requests), name="read a stream of calls")
        reading.add_done_callback(lambda _: self._news.set())
        try:
            while not (reading.done() and self._in_progress == 0):
                await self._news.wait()
                self._news.clear()
                if self._ready:
                    answers, self._ready = self._ready, []
                    yield pb.DriveResponse(answers=answers)
                    self._in_progress -= len(answers)
                    self._room.set()
            await reading
        finally:
            reading.cancel()
            for task in self._tasks:
                task.cancel()  # a bind that has sent its write goes on under the server
            self._service.abandon(self._lanes.open_attempts())

    # --- in -------------------------------------------------------------------------------------------------------

    async def _read(self, requests: AsyncIterator[pb.DriveRequest]) -> None:
        async for message in requests:
            calls = message.calls
            while self._in_progress and self._in_progress + len(calls) > MAX_CALLS:
                self._room.clear()
                await self._room.wait()
            self._in_progress += len(calls)
            if len(calls) > MAX_CALLS:
                self._refuse(calls)
                continue
            await self._keep_pace(message)
            self._start(calls)

    async def _keep_pace(self, message: pb.DriveRequest) -> None:
        """Read on only as fast as the caller's quota lets: a stream is slowed down where a call would be refused."""
        if not self._has_quota:
            return
        count = len(message.calls)
        # Other calls of the same caller may be faster, so it may take another wait.
        while (wait := self._rules.pace.wait(self._identity, count * PACE_SHARE)) > 0:  # noqa: ASYNC110
            await asyncio.sleep(wait)
        self._rules.pace.charge(self._identity, message.ByteSize(), paid=count * PACE_SHARE)

    def _start(self, calls: Sequence[pb.DriveCall]) -> None:
        """Begin what a message asks for: a task a call, and one for plans that stand next to each other."""
        plans: list[pb.DriveCall] = []
        for call in calls:
            verb = call.WhichOneof("call")
            if verb == PLAN:
                plans.append(call)
                continue
            self._begin(PLAN, plans)
            plans = []
            self._begin(verb, [call])
        self._begin(PLAN, plans)

    def _begin(self, verb: str | None, calls: Sequence[pb.DriveCall]) -> None:
        if not calls:
            return
        subjects = [self._lanes.subject(verb, call) for call in calls]
        if verb == PLAN and any(call.plan.attempt_id for call in calls):
            subjects.append(QUEUE_ORDER)
        waits_for = {id(task): task for each in subjects if (task := self._lanes.before(each)) is not None}
        task = asyncio.create_task(self._answer_all(verb, calls, list(waits_for.values())))
        self._tasks.add(task)
        self._lanes.enter(subjects, task)

        def over(done: asyncio.Task[None]) -> None:
            self._tasks.discard(done)
            self._lanes.leave(subjects, done)

        task.add_done_callback(over)

    # --- out ------------------------------------------------------------------------------------------------------

    async def _answer_all(
        self, verb: str | None, calls: Sequence[pb.DriveCall], waits_for: Sequence[asyncio.Task[None]]
    ) -> None:
        arrived = self._clock.monotonic()
        if waits_for:
            await asyncio.wait(waits_for)
        for call in calls:
            answer = pb.DriveAnswer(id=call.id)
            code = await self._answer(verb, call, answer, arrived)
            self._rules.count(verb, code, self._clock.monotonic() - arrived)
            self._say(answer)

    async def _answer(self, verb: str | None, call: pb.DriveCall, answer: pb.DriveAnswer, arrived: float) -> str:
        """Fill in the answer, whatever happens, and return the name of its code."""
        try:
            seconds = _timeout(call) or self._rules.deadlines.default
            asking = Asking(self._service, self._clock, self._identity, arrived + seconds)
            scope = asyncio.timeout(max(asking.deadline - self._clock.monotonic(), 0.0))
            try:
                with self._rules.admission:
                    async with scope:
                        if verb in _READS:
                            await self._rules.turns.take()
                        await VERBS[verb](asking, verb and getattr(call, verb), answer)
            except TimeoutError:
                if not scope.expired():
                    raise
                return _out_of_time(answer, seconds)
        except PlacementError as error:
            return _fail(answer, error)
        except Exception as error:  # noqa: BLE001 - this is where bugs end
            return _fail(answer, errors.of_bug(error, method="Drive", verb=verb))
        if verb == "pop":
            self._lanes.popped(answer.pop, self._clock.monotonic())
        elif verb == "done":
            self._lanes.done(call.done.attempt_id)
        return _OK

    def _refuse(self, calls: Sequence[pb.DriveCall]) -> None:
        sentence = f"calls must have at most {MAX_CALLS} entries, not {len(calls)}: send several messages."
        for call in calls:
            answer = pb.DriveAnswer(id=call.id)
            _fail(answer, PlacementError(Reason.INVALID_FIELD, sentence, metadata={"field": "calls"}))
            self._say(answer)

    def _say(self, answer: pb.DriveAnswer) -> None:
        self._ready.append(answer)
        self._news.set()


def _timeout(call: pb.DriveCall) -> float:
    if not call.HasField("timeout"):
        return 0.0
    check = Violations()
    return check.passed(fields.seconds(call.timeout, "timeout", check, most=MAX_TIMEOUT))


def _fail(answer: pb.DriveAnswer, error: PlacementError) -> str:
    status = errors.message_of(error)
    answer.failure.code = status.code
    answer.failure.reason = error.reason.value
    answer.failure.message = status.message
    answer.failure.metadata.update(error.metadata)
    answer.status_details = status.SerializeToString()
    return errors.TABLE[error.reason].code.name


def _out_of_time(answer: pb.DriveAnswer, seconds: float) -> str:
    answer.failure.code = _OUT_OF_TIME.value[0]
    answer.failure.message = f"No answer within {seconds:g} s, the timeout of the call."
    return _OUT_OF_TIME.name
