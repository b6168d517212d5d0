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

Request = TypeVar("Request")
Result = TypeVar("Result")

PLAN: Final = "plan"
UNKNOWN_VERB: Final = ""
"""The verb of a call that sets no field that this server knows, as a call from a newer client may."""


class Verb(Frozen, Generic[Request, Result]):
    """The three steps of a call. Any step may raise PlacementError.

    `decode` turns the message and its deadline, in monotonic seconds, into a request. `execute` passes that request
    to the service. `encode` writes the result into the answer.
    """

    decode: Callable[[pb.DriveCall, float], Request]
    execute: Callable[[Request], Awaitable[Result]]
    encode: Callable[[pb.DriveAnswer, Result], None]


def verbs_of(service: Service, clock: Clock, identity: str, connection: str) -> Mapping[str, Verb[Any, Any]]:
    """Return the verbs for one caller, keyed by their field name in DriveCall."""
    return {**_queue_verbs(service, clock, connection), **_placement_verbs(service, identity)}


def unary_method_of(verb: str) -> tuple[str, str]:
    """Return the service and method names under which metrics count a verb."""
    service = "berth.v1.QueueService" if verb in {"pop", "done"} else "berth.v1.PlacementService"
    return service, verb.title()


class _PopCall(Frozen):
    arguments: queue.PopArguments
    deadline: float


def _queue_verbs(service: Service, clock: Clock, connection: str) -> Mapping[str, Verb[Any, Any]]:
    async def execute_pop(request: _PopCall) -> Sequence[PoppedItem]:
        arguments = request.arguments
        wait = arguments.wait_within(request.deadline - clock.monotonic())
        return await service.pop(max_items=arguments.max_items, wait=wait, lease=arguments.lease, driver=connection)

    verbs: dict[str, Verb[Any, Any]] = {}
    verbs["pop"] = Verb(
        decode=lambda call, deadline: _PopCall(queue.pop_arguments(call.pop), deadline),
        execute=execute_pop,
        encode=lambda answer, popped: answer.pop.CopyFrom(queue.pop_response(popped, clock)),
    )
    verbs["done"] = Verb(
        decode=lambda call, _: queue.attempt_of(call.done),
        execute=service.done,
        encode=lambda answer, _: answer.done.SetInParent(),  # it has no fields, so only mark it as present
    )
    return verbs


def _placement_verbs(service: Service, identity: str) -> Mapping[str, Verb[Any, Any]]:
    verbs: dict[str, Verb[Any, Any]] = {}
    verbs["filter"] = Verb(
        decode=lambda call, deadline: decode.filter_request(call.filter, identity=identity, deadline=deadline),
        execute=service.filter,
        encode=lambda answer, result: answer.filter.CopyFrom(encode.filter_response(result)),
    )
    verbs["score"] = Verb(
        decode=lambda call, deadline: decode.score_request(call.score, deadline=deadline),
        execute=service.score,
        encode=lambda answer, result: answer.score.CopyFrom(encode.score_response(result)),
    )
    verbs[PLAN] = Verb(
        decode=lambda call, deadline: decode.plan_request(call.plan, identity=identity, deadline=deadline),
        execute=service.plan,
        encode=lambda answer, result: encode.put_plan(answer.plan, result),
    )
    verbs["reserve"] = Verb(
        decode=lambda call, deadline: decode.reserve_request(call.reserve, identity=identity, deadline=deadline),
        execute=service.reserve,
        encode=lambda answer, result: answer.reserve.CopyFrom(encode.reserve_response(result)),
    )
    verbs["release"] = Verb(
        decode=lambda call, _: decode.release_request(call.release, identity=identity),
        execute=service.release,
        encode=lambda answer, released: answer.release.CopyFrom(ReleaseResponse(released=released)),
    )
    verbs["bind"] = Verb(
        decode=lambda call, deadline: decode.bind_request(call.bind, identity=identity, deadline=deadline),
        execute=service.bind,
        encode=lambda answer, result: answer.bind.CopyFrom(encode.bind_response(result)),
    )
    return verbs
