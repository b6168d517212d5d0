"""Middleware for every call: authentication, admission, deadlines, forwarding, error mapping, metrics and tracing.

A unary call passes these steps, from the outside in:

1. `_observed` records the call's metrics, and turns an exception into a gRPC status.
2. `_in_time` applies the default deadline.
3. `_check_caller` authenticates the caller, and applies the caller's rate limit.
4. The call takes a slot of its concurrency limit (`_gate`), and a read waits for the `ReadThrottle`.
5. The request is decoded, and the servicer runs. After NOT_LEADER, a standby tries to forward the call.

Each handler is wrapped once, and the wrapper is reused. A gRPC interceptor would wrap the handler again for every call,
which would add a third to the cost of a call.

The health and reflection services are exempt from the concurrency limit and stay open while the server drains, so that
probes always get a response. This module must not depend on any protobuf message type.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Container, Mapping, Sequence
from contextlib import AbstractContextManager, aclosing, nullcontext
from functools import partial
from inspect import isasyncgen
from typing import Any, Final, TypeAlias
from weakref import WeakValueDictionary

import grpc
import grpc.aio
from google.protobuf.message import DecodeError
from grpc import StatusCode

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.access import Authenticator
from berth_server.auth.callers import known_caller
from berth_server.auth.rate_limiter import RateLimiter
from berth_server.observability.metrics import Metrics, ObserveCall
from berth_server.observability.tracing import OtelTracer
from berth_server.rpc import errors
from berth_server.rpc.admission import CallLimiter, shutting_down
from berth_server.rpc.callers import identity_of, token_of
from berth_server.rpc.deadlines import CallDeadlines, time_remaining
from berth_server.rpc.forwarding import Forwarder, LeaderStatusError
from berth_server.rpc.method_rights import READS, RIGHTS, SERVER_INFO
from berth_server.rpc.read_throttle import ReadThrottle

DEADLINE_KEY: Final = "berth-deadline-seconds"
"""The trailer that tells a client without a deadline which default deadline its call had."""
MAX_STREAMS: Final = 1024
_BERTH_PREFIX: Final = "/berth."
"""The prefix of Berth's own methods, as opposed to those of health and reflection."""
_WAIT: Final = "/berth.v1.PlacementService/WaitForReservation"
"""This RPC is unary, but lasts as a stream does. It must neither take the slots of other calls nor delay a shutdown."""
_RENEWALS: Final = frozenset({"RenewReservation", "RenewReservations"})
_KEEPING_CALLS: Final = _RENEWALS | {"GetReservation", "Release", "ReleaseGroup"}
"""The calls that keep or end a reservation, which have a concurrency limit of their own.

Binds that wait for volumes can fill the general limit for longer than a reservation lasts.
"""
_DRAIN_SECONDS: Final = 0.2  # lets a health watcher see NOT_SERVING before its stream ends

Context = grpc.aio.ServicerContext[Any, Any]
Handler: TypeAlias = "grpc.RpcMethodHandler[Any, Any]"  # generic in the stubs only
Behaviour = Callable[[Any, Context], Any]
"""gRPC's word for the function that handles a call, given the request and the context."""
_NO_LIMIT: Final[AbstractContextManager[Any]] = nullcontext()
LONG_CALLS: Final = frozenset(
    {"PlanBatch", "PlanGroup", "Explain", "ExplainPending", "Simulate", "PreviewPreemption", "GetServerInfo"}
)
"""The calls that can compute for a long time. See `one_at_a_time`."""


class CallGuard:
    """Wraps the handler of every method that is registered through it. Calls to unknown methods are not counted.

    Pass it in place of the server when adding a service: `add_XServicer_to_server(servicer, guard)`. Without a
    `tracer`, a call's trace metadata is not read.
    """

    def __init__(
        self,
        server: grpc.aio.Server,
        admission: CallLimiter,
        metrics: Metrics,
        deadlines: CallDeadlines,
        tracer: OtelTracer | None = None,
        authenticator: Authenticator | None = None,
        open_to_all: Container[str] = (),
        forwarder: Forwarder | None = None,
    ) -> None:
        """`authenticator` checks every call, except calls to the services in `open_to_all`."""
        self._server = server
        self.admission = admission
        """The general concurrency limit of unary calls. `_gate` says which calls count against another."""
        self._metrics = metrics
        self._deadlines = deadlines
        self._tracer = tracer
        self._authenticator = authenticator
        self._open_to_all = open_to_all
        self._forwarder = forwarder
        self.rate_limiter = RateLimiter(deadlines.clock)
        """The rate limiter for calls, shared with the calls inside streams."""
        self.read_throttle = ReadThrottle(deadlines.clock)
        """The throttle for reads, shared with the reads inside streams."""
        self._now = deadlines.clock.monotonic
        self._stream_timeouts: set[asyncio.Timeout] = set()
        """A timeout around each open stream and each WaitForReservation. `drain` ends them by setting these timeouts.
        """
        self._open_streams = CallLimiter(MAX_STREAMS, "streams")
        self._keeping_calls = CallLimiter(what="renewals and releases")
        self._draining = False

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Wrap and register the handlers of a service. Called by generated code."""
        self._server.add_generic_rpc_handlers([_Guarded(handler, self._wrap) for handler in handlers])

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        """Do nothing: the asyncio server takes generic handlers only. Called by generated code."""

    @property
    def turned_away(self) -> int:
        """How many calls were refused since `drain`."""
        return self.admission.turned_away + self._keeping_calls.turned_away

    def drain(self) -> None:
        """Reject new Berth calls and end open streams, both with SHUTTING_DOWN. Unary calls in progress continue."""
        if self._draining:
            return  # every stream's timeout is set already, and an expiring timeout cannot be rescheduled
        self._draining = True
        self.admission.close()
        self._keeping_calls.close()
        end = asyncio.get_running_loop().time() + _DRAIN_SECONDS
        for timeout in self._stream_timeouts:
            timeout.reschedule(end)

    def _wrap(self, method: str, handler: Handler) -> Handler:
        """Return the handler of `method` with all the middleware around it. It takes the request as bytes."""
        _, service, name = method.split("/")
        assert not method.startswith(_BERTH_PREFIX) or method in RIGHTS, f"rpc.method_rights does not list {method}"
        authenticator = None if service in self._open_to_all else self._authenticator
        observe = self._metrics.call_observer(service, name)
        with_middleware = self._streaming if handler.response_streaming else self._unary
        guarded = with_middleware(method, handler, authenticator)

        # grpc.aio requires a coroutine function here, so this cannot be a partial or a callable object.
        async def observed(request: Any, context: Context) -> Any:
            return await self._observed(method, observe, context, guarded(request, context))

        outermost: Behaviour = observed
        if self._tracer is not None and method.startswith(_BERTH_PREFIX):
            outermost = _joining(self._tracer, observed)
        # The key says whether the request and the response are streams.
        make = {
            (False, False): grpc.unary_unary_rpc_method_handler,
            (False, True): grpc.unary_stream_rpc_method_handler,
            (True, False): grpc.stream_unary_rpc_method_handler,
            (True, True): grpc.stream_stream_rpc_method_handler,
        }[handler.request_streaming, handler.response_streaming]
        serialize = handler.response_serializer
        if serialize is not None and self._forwarder is not None:
            serialize = partial(_encoded, serialize)
        # gRPC gets no deserializer, so the request stays bytes until `_decoded`, and can be forwarded as it is.
        wrapped: Handler = make(outermost, None, serialize)
        return wrapped

    def _gate(self, method: str) -> AbstractContextManager[Any]:
        """Return the limit that a unary call counts against."""
        if not method.startswith(_BERTH_PREFIX):
            return _NO_LIMIT
        if method == _WAIT:
            return self._open_streams
        return self._keeping_calls if method.rpartition("/")[2] in _KEEPING_CALLS else self.admission

    def _unary(self, method: str, handler: Handler, authenticator: Authenticator | None) -> Behaviour:
        """Return the handler of a call with one response, inside steps 2 to 5 of the module's list."""
        gate = self._gate(method)
        servicer: Behaviour = handler.unary_unary or handler.stream_unary  # type: ignore[assignment]
        name = method.rpartition("/")[2]
        if name in LONG_CALLS:
            servicer = one_at_a_time(servicer)

        async def admit_and_serve(request: Any, context: Context) -> Any:
            # Authenticate first, so that an unauthenticated call is never decoded and takes no admission slot.
            if authenticator is not None:
                await self._check_caller(authenticator, context, request, is_renewal=name in _RENEWALS)
            with gate:
                await self._wait_for_turn(method)
                try:
                    return await servicer(_decoded(handler, request), context)
                except PlacementError as error:
                    if error.reason is not Reason.NOT_LEADER or self._forwarder is None:
                        raise
                    if (response := await self._forwarder.unary(method, request, context)) is None:
                        raise
                    return response

        async def with_time_limit(request: Any, context: Context) -> Any:
            if method == _WAIT:
                return await self._until_drained(admit_and_serve(request, context))
            return await self._in_time(admit_and_serve, request, context)

        return with_time_limit

    async def _wait_for_turn(self, method: str) -> None:
        """Throttle a read. GetServerInfo may have to wait, but is never rejected. Other calls pass at once."""
        if method in READS:
            await self.read_throttle.take()
        elif method == SERVER_INFO:
            await self.read_throttle.wait()

    def _streaming(self, method: str, handler: Handler, authenticator: Authenticator | None) -> Behaviour:
        """Return the handler of a call with a stream of responses. It has no default deadline, but `drain` ends it."""
        gate = self._open_streams if method.startswith(_BERTH_PREFIX) else _NO_LIMIT
        servicer: Behaviour = handler.unary_stream or handler.stream_stream  # type: ignore[assignment]
        forwarder = self._forwarder if method.startswith(_BERTH_PREFIX) else None

        async def respond(request: Any, context: Context) -> None:
            # Each of Berth's streams is about the leader's state, so a standby does not try it first.
            if forwarder is not None and await forwarder.stream(method, request, context):
                return
            answer: Any = servicer(_decoded(handler, request), context)
            # A handler either yields its responses, or writes them to the context itself.
            await (_write_all(answer, context) if isasyncgen(answer) else answer)

        async def admit_and_respond(request: Any, context: Context) -> None:
            if authenticator is not None:
                await self._check_caller(authenticator, context, request)
            with gate:
                await self._until_drained(respond(request, context))

        return admit_and_respond

    async def _check_caller(
        self, authenticator: Authenticator, context: Context, request: object, *, is_renewal: bool = False
    ) -> None:
        """Authenticate the caller, and charge the call and its size to the rate limit. Raises PlacementError."""
        caller = await authenticator.authenticate(identity_of(context), token_of(context), is_renewal=is_renewal)
        # A trusted caller has no user, and no rate limit.
        if caller.user is not None:
            self.rate_limiter.take(caller.identity)
            if isinstance(request, bytes):
                self.rate_limiter.charge(caller.identity, len(request))

    async def _in_time(self, behaviour: Behaviour, request: Any, context: Context) -> Any:
        """Apply the server's default deadline if the client set none. gRPC enforces a client's deadline itself."""
        if time_remaining(context) is not None:
            return await behaviour(request, context)
        limit = f"{self._deadlines.default:g}"
        context.set_trailing_metadata(((DEADLINE_KEY, limit),))
        scope = asyncio.timeout(self._deadlines.default)
        try:
            async with scope:
                return await behaviour(request, context)
        except TimeoutError:
            if not scope.expired():
                raise
            raise _OutOfTimeError(f"No answer within {limit} s, the limit for a call without a deadline.") from None

    async def _until_drained(self, call: Awaitable[Any]) -> Any:
        """Await a long-lived call, and end it with SHUTTING_DOWN when the server drains."""
        scope = asyncio.timeout(_DRAIN_SECONDS if self._draining else None)
        self._stream_timeouts.add(scope)
        try:
            async with scope:
                return await call
        except TimeoutError:
            if not scope.expired():
                raise
            raise shutting_down() from None
        finally:
            self._stream_timeouts.discard(scope)

    async def _observed(self, method: str, observe: ObserveCall, context: Context, call: Awaitable[Any]) -> Any:
        """Await a call, record its status code and duration, and send any exception to the client as a status."""
        started = self._now()
        code = StatusCode.OK
        try:
            return await call
        except grpc.aio.BaseError:  # aborted by the handler, or the transport is gone
            # The type stubs declare StatusCode, but gRPC returns None if no code was set.
            aborted_with: StatusCode | None = context.code()
            code = StatusCode.CANCELLED if aborted_with is None else aborted_with
            raise
        except asyncio.CancelledError:
            code = StatusCode.DEADLINE_EXCEEDED if time_remaining(context) == 0 else StatusCode.CANCELLED
            raise
        except Exception as error:  # noqa: BLE001 - any bug becomes an INTERNAL status
            status = _status(error, method, context)
            code = status.code
        finally:
            observe(code.name, self._now() - started)
        # Send the error last, so that the metrics include the call by the time the client sees it.
        return await context.abort(
            status.code, status.details, (*context.trailing_metadata(), *status.trailing_metadata)
        )


class _Guarded(grpc.GenericRpcHandler):
    """Looks up the handler of a call, and caches one wrapped handler for each method."""

    def __init__(self, handlers: grpc.GenericRpcHandler, wrap: Callable[[str, Handler], Handler]) -> None:
        self._handlers = handlers
        self._wrap = wrap
        self._wrapped: dict[str, Handler] = {}  # bounded by the methods that the server has

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "Handler | None":
        """Return the wrapped handler, or None if this service does not have the method."""
        method = handler_call_details.method
        known = self._wrapped.get(method)
        if known is None:
            handler = self._handlers.service(handler_call_details)
            if handler is None:
                return None
            known = self._wrapped[method] = self._wrap(method, handler)
        return known


def _joining(tracer: OtelTracer, answer: Behaviour) -> Behaviour:
    """Wrap a handler so that it joins the trace in the call's metadata."""

    async def joined(request: Any, context: Context) -> Any:
        with tracer.join(context.invocation_metadata() or ()):
            return await answer(request, context)

    return joined


class _OutOfTimeError(Exception):
    """The server's default deadline expired."""


async def _write_all(messages: AsyncGenerator[Any, Any], context: Context) -> None:
    async with aclosing(messages):
        async for message in messages:
            await context.write(message)


def _encoded(serialize: Callable[[Any], bytes], response: Any) -> bytes:
    """Serialize a response. The response to a forwarded call is bytes already."""
    return response if isinstance(response, bytes) else serialize(response)


def _decoded(handler: Handler, request: Any) -> Any:
    """Deserialize a request, or each request of a stream. A malformed request raises INVALID_FIELD.

    This is not left to gRPC, which would report a malformed request as UNKNOWN, with the text of the exception.
    """
    if handler.request_deserializer is None:
        return request
    if handler.request_streaming:
        return _decoded_all(handler.request_deserializer, request)
    return _message(handler.request_deserializer, request)


async def _decoded_all(decode: Callable[[bytes], Any], requests: AsyncIterator[bytes]) -> AsyncIterator[Any]:
    async for request in requests:
        yield _message(decode, request)


def _message(decode: Callable[[bytes], Any], request: bytes) -> Any:
    try:
        return decode(request)
    except DecodeError:
        raise PlacementError(Reason.INVALID_FIELD, "The request is not a message of this method's type.") from None


def _status(error: Exception, method: str, context: Context) -> grpc.Status | LeaderStatusError:
    if isinstance(error, LeaderStatusError):
        return error
    if isinstance(error, PlacementError):
        return errors.status_of(error)
    if isinstance(error, _OutOfTimeError):
        return errors.plain_status(StatusCode.DEADLINE_EXCEEDED, str(error))
    return errors.status_of(errors.of_bug(error, method=method, peer=context.peer()))


def one_at_a_time(behaviour: Callable[[Any, Any], Awaitable[Any]]) -> Callable[[Any, Any], Awaitable[Any]]:
    """Wrap a handler so that each caller's calls run one after another. Trusted callers bypass this.

    A long call works for 10 ms in every iteration of the event loop. Without this limit, a hundred concurrent long
    calls would stretch each iteration to a second.
    """
    locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def in_order(request: Any, context: Any) -> Any:
        if not (caller := known_caller()):  # empty for a trusted caller
            return await behaviour(request, context)
        async with locks.setdefault(caller, asyncio.Lock()):
            return await behaviour(request, context)

    return in_order
