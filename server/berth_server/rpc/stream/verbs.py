"""Defines the verbs (types of call) of a Drive stream. Each has a decoder, a service method and an encoder.

Each verb has the same validation and results as the unary RPC with the same name. This module keeps no state.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final, Generic, TypeVar

from berth.v1 import queue_service_pb2 as pb
from berth.v1.placement_service_pb2 import ReleaseResponse
from berth_server.api.ports import Service
from berth_server.api.results import PoppedItem
from berth_server.objects.clock import Clock
from berth_server.objects.frozen import Frozen
from berth_server.rpc.codec import decode, encode, queue

Question = TypeVar("Question")
Result = TypeVar("Result")

PLAN: Final = "plan"
ANSWER_SECONDS: Final = 0.2
"""Pop stops waiting this long before its deadline, so that the response arrives in time.

If the response came too late, the popped items would not be scheduled until their leases expired.
"""


class Verb(Frozen, Generic[Question, Result]):
    """The three steps of a call. Any step may raise PlacementError.

    `decode` turns the message and its deadline, in monotonic seconds, into a request. `ask` passes that request to the
    service. `encode` writes the result into the answer.
    """

    decode: Callable[[pb.DriveCall, float], Question]
    ask: Callable[[Question], Awaitable[Result]]
    encode: Callable[[pb.DriveAnswer, Result], None]


def verbs_of(service: Service, clock: Clock, identity: str) -> Mapping[str, Verb[Any, Any]]:
    """Return the verbs for one caller, keyed by their field name in DriveCall."""
    return {**_queue_verbs(service, clock), **_placement_verbs(service, identity)}


def method_of(verb: str) -> tuple[str, str]:
    """Return the service and method names under which metrics count a verb."""
    service = "berth.v1.QueueService" if verb in {"pop", "done"} else "berth.v1.PlacementService"
    return service, verb.title()


def _queue_verbs(service: Service, clock: Clock) -> Mapping[str, Verb[Any, Any]]:
    async def pop(request: tuple[queue.PopArguments, float]) -> Sequence[PoppedItem]:
        arguments, deadline = request
        wait = max(min(arguments.wait, deadline - clock.monotonic() - ANSWER_SECONDS), 0.0)
        return await service.pop(max_items=arguments.max_items, wait=wait, lease=arguments.lease)

    verbs: dict[str, Verb[Any, Any]] = {}
    verbs["pop"] = Verb(
        lambda call, deadline: (queue.pop_arguments(call.pop), deadline),
        pop,
        lambda into, popped: into.pop.CopyFrom(queue.pop_response(popped, clock)),
    )
    verbs["done"] = Verb(
        lambda call, _: queue.attempt_of(call.done),
        service.done,
        lambda into, _: into.done.SetInParent(),  # the answer has no fields, so only mark it as present
    )
    return verbs


def _placement_verbs(service: Service, identity: str) -> Mapping[str, Verb[Any, Any]]:
    verbs: dict[str, Verb[Any, Any]] = {}
    verbs["filter"] = Verb(
        lambda call, deadline: decode.filter_question(call.filter, deadline=deadline),
        service.filter,
        lambda into, answer: into.filter.CopyFrom(encode.filter_response(answer)),
    )
    verbs["score"] = Verb(
        lambda call, deadline: decode.score_question(call.score, deadline=deadline),
        service.score,
        lambda into, answer: into.score.CopyFrom(encode.score_response(answer)),
    )
    verbs[PLAN] = Verb(
        lambda call, deadline: decode.plan_question(call.plan, identity=identity, deadline=deadline),
        service.plan,
        lambda into, answer: encode.put_plan(into.plan, answer),
    )
    verbs["reserve"] = Verb(
        lambda call, deadline: decode.reserve_question(call.reserve, identity=identity, deadline=deadline),
        service.reserve,
        lambda into, answer: into.reserve.CopyFrom(encode.reserve_response(answer)),
    )
    verbs["release"] = Verb(
        lambda call, _: decode.release_question(call.release, identity=identity),
        service.release,
        lambda into, released: into.release.CopyFrom(ReleaseResponse(released=released)),
    )
    verbs["bind"] = Verb(
        lambda call, deadline: decode.bind_question(call.bind, identity=identity, deadline=deadline),
        service.bind,
        lambda into, answer: into.bind.CopyFrom(encode.bind_response(answer)),
    )
    return verbs
