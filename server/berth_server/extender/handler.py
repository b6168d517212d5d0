"""Handles one HTTP request: routing, authentication, limits, errors and metrics.

kube-scheduler shows only the status code of a failed request, but it shows the `Error` of a filter or bind response in
the Pod's status. A decision that fails in these verbs therefore has status 200. A faulty request has a 4xx status.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from aiohttp import hdrs, web
from aiohttp.http import HttpProcessingError

from berth_server.api.errors import PlacementError, Reason
from berth_server.auth.access import Authenticator
from berth_server.auth.callers import CERTIFICATE, LOCAL_IDENTITY, Caller, calling, known_caller
from berth_server.auth.rate_limiter import RateLimiter
from berth_server.extender import wire
from berth_server.extender.verbs import Verbs
from berth_server.objects.clock import Clock, sleep
from berth_server.objects.frozen import Frozen
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics

MAX_BODY_BYTES: Final = 32 * 2**20
"""More than gRPC allows, because a request has whole Nodes if `nodeCacheCapable` is false."""
BODY_SECONDS: Final = 5.0
"""How long a client may take to send the body of a request."""
LOG_SECONDS: Final = 10.0
"""The shortest time between two log lines about failed requests."""
_JSON: Final = {hdrs.CONTENT_TYPE: "application/json"}
_VERBS_WITH_ERROR_FIELD: Final = frozenset({"filter", "bind"})
_CLIENT_ERROR_STATUS: Final = {
    Reason.INVALID_FIELD: HTTPStatus.BAD_REQUEST,
    Reason.UNAUTHENTICATED: HTTPStatus.UNAUTHORIZED,
    Reason.PERMISSION_DENIED: HTTPStatus.FORBIDDEN,
    Reason.OVER_LIMIT: HTTPStatus.TOO_MANY_REQUESTS,
}
_REFUSALS: Final = frozenset({Reason.RESERVATION_CONFLICT, Reason.NOT_ELIGIBLE})
"""The errors of a bind that failed its check. They are normal, so they are counted but not logged."""


class _RequestError(Exception):
    """The request is faulty as HTTP."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class _Reply(NamedTuple):
    """A response, and the value of the label `result` under which the metrics count it."""

    result: str
    response: web.Response


class CallLimits(Frozen):
    """The limits that the extender shares with the gRPC server."""

    admission: AbstractContextManager[Any]
    """Counts the calls in progress. Entering raises PlacementError."""
    rate: RateLimiter


@dataclass(eq=False)
class Handler:
    """The request handler of an aiohttp server."""

    _verbs: Verbs
    _limits: CallLimits
    _authenticator: Authenticator | None
    _leader_url: Callable[[], str]
    """Returns the URL of another replica's extender if that replica is the leader, otherwise an empty string."""
    _metrics: Metrics
    _clock: Clock
    _log: Log
    _quiet_until: float = 0.0
    """The monotonic time before which no further failed request is logged."""

    async def __call__(self, request: web.BaseRequest) -> web.Response:
        """Return the response. Every failure becomes a JSON object with the key `Error`."""
        verb = request.path.removeprefix("/")
        if verb not in self._verbs.by_name:
            paths = ", ".join(f"/{name}" for name in self._verbs.by_name)
            return _error_response(HTTPStatus.NOT_FOUND, f"unknown path: use one of {paths}.")

        started = self._clock.monotonic()
        try:
            reply = await self._reply_to(verb, request)
        except _RequestError as error:
            reply = self._reply_to_faulty_request(verb, error)
        except PlacementError as error:
            reply = self._reply_to_placement_error(verb, error)
        except Exception:  # noqa: BLE001 -- any bug is logged, and becomes an error for the caller
            self._log.exception("internal error in a call of the extender", verb=verb)
            internal_error = PlacementError(Reason.INTERNAL, "internal error: see Berth's log.")
            reply = self._reply_to_placement_error(verb, internal_error)

        self._metrics.extender_requests[verb, reply.result].inc()
        self._metrics.extender_duration[verb].observe(self._clock.monotonic() - started)
        return reply.response

    async def _reply_to(self, verb: str, request: web.BaseRequest) -> _Reply:
        if request.method != hdrs.METH_POST:
            raise _RequestError(HTTPStatus.METHOD_NOT_ALLOWED, "the method must be POST.")
        if hdrs.ORIGIN in request.headers:
            # A web page could otherwise send a bind to a loopback address.
            raise _RequestError(HTTPStatus.FORBIDDEN, "requests from browsers are not allowed.")

        leader_url = self._leader_url()
        if leader_url:
            return _redirect_to_leader(leader_url, verb)

        await self._authenticate(request)
        with self._limits.admission:
            await self._wait_for_rate_limit()
            body = await _read_body(request)
            answer = await self._verbs.by_name[verb](body)
        return _Reply("ok", web.Response(body=wire.encode(answer), headers=_JSON))

    async def _authenticate(self, request: web.BaseRequest) -> None:
        peer = _peer_identity(request.get_extra_info("peercert"))
        if self._authenticator is None:
            calling.set(Caller(peer))
            return
        try:
            await self._authenticator.authenticate(peer, token="")
        except PlacementError:
            message = f"{peer} is not a known user: add its name to certificateUsers in the configuration."
            raise PlacementError(Reason.UNAUTHENTICATED, message) from None

    async def _wait_for_rate_limit(self) -> None:
        """Delay a call that is above the rate limit. After an error, kube-scheduler would back off for a second."""
        caller = known_caller()
        if not caller:
            return  # a trusted caller has no limit
        while True:
            seconds_until_token = self._limits.rate.try_take(caller, count=1.0)
            if seconds_until_token == 0:
                return  # the limiter has taken a token for this call
            await sleep(self._clock, seconds_until_token)

    def _reply_to_faulty_request(self, verb: str, error: _RequestError) -> _Reply:
        response = _error_response(error.status, str(error))
        response.force_close()
        self._warn(verb, str(error))
        return _Reply("invalid", response)

    def _reply_to_placement_error(self, verb: str, error: PlacementError) -> _Reply:
        message = error.message
        if error.reason in {Reason.NOT_LEADER, Reason.NO_LEADER}:
            message = "this replica is not the leader, and knows no leader's extender to redirect to."
        if error.reason not in _REFUSALS:
            self._warn(verb, message)

        response = _error_response(_status_for(error.reason, verb), message)
        if error.reason is Reason.SHUTTING_DOWN:
            response.force_close()
        return _Reply(_result_label_for(error.reason), response)

    def _warn(self, verb: str, message: str) -> None:
        now = self._clock.monotonic()
        if now >= self._quiet_until:
            self._quiet_until = now + LOG_SECONDS
            self._log.warning("a call of the extender failed", verb=verb, reason=message)


def _redirect_to_leader(leader_url: str, verb: str) -> _Reply:
    response = _error_response(HTTPStatus.TEMPORARY_REDIRECT, f"this replica is not the leader: call {leader_url}.")
    # kube-scheduler's HTTP client repeats the request at this location.
    response.headers[hdrs.LOCATION] = f"{leader_url}/{verb}"
    # Close the connection, because the client's next connection through a Service may reach the leader.
    response.force_close()
    return _Reply("redirected", response)


def _status_for(reason: Reason, verb: str) -> HTTPStatus:
    if reason in _CLIENT_ERROR_STATUS:
        return _CLIENT_ERROR_STATUS[reason]
    if verb in _VERBS_WITH_ERROR_FIELD:
        return HTTPStatus.OK
    if reason is Reason.INTERNAL:
        return HTTPStatus.INTERNAL_SERVER_ERROR
    return HTTPStatus.SERVICE_UNAVAILABLE


def _result_label_for(reason: Reason) -> str:
    if reason is Reason.INVALID_FIELD:
        return "invalid"
    if reason in _CLIENT_ERROR_STATUS:
        return "denied"
    if reason in _REFUSALS:
        return "refused"
    return "error"


async def _read_body(request: web.BaseRequest) -> bytes:
    """Return the body of the request. Raises _RequestError if it is too large, too slow or incomplete."""
    declared_size = request.content_length or 0
    if declared_size > MAX_BODY_BYTES:
        raise _too_large()

    content = request.content
    try:
        if content.is_eof() and content.total_bytes <= MAX_BODY_BYTES:
            return content.read_nowait()  # the usual case, which needs no timer
        _send_continue_if_expected(request)
        async with asyncio.timeout(BODY_SECONDS):
            return await _read_chunks(request)
    except TimeoutError:
        raise _RequestError(HTTPStatus.REQUEST_TIMEOUT, f"the body did not arrive within {BODY_SECONDS:g} s.") from None
    except (ConnectionError, HttpProcessingError, web.RequestPayloadError):
        raise _RequestError(HTTPStatus.BAD_REQUEST, "the body is incomplete.") from None


def _send_continue_if_expected(request: web.BaseRequest) -> None:
    """Tell a client that asks for permission to send the body. curl would otherwise wait for a second."""
    expects_continue = request.headers.get(hdrs.EXPECT, "").lower() == "100-continue"
    if expects_continue and request.transport is not None:
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")


async def _read_chunks(request: web.BaseRequest) -> bytes:
    chunks = []
    size = 0
    while chunk := await request.content.readany():
        chunks.append(chunk)
        size += len(chunk)
        if size > MAX_BODY_BYTES:
            raise _too_large()
    return b"".join(chunks)


def _too_large() -> _RequestError:
    message = f"the body is larger than {MAX_BODY_BYTES // 2**20} MiB: set nodeCacheCapable to true."
    return _RequestError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)


def _peer_identity(certificate: Mapping[str, Any] | None) -> str:
    """Return the identity of a connection as gRPC does: the common name, or else the first alternative name."""
    if not certificate:
        return LOCAL_IDENTITY

    for subject_part in certificate.get("subject", ()):
        for attribute, value in subject_part:
            if attribute == "commonName":
                return f"{CERTIFICATE}{value}"

    alternative_names = [name for _name_type, name in certificate.get("subjectAltName", ())]
    if alternative_names:
        return f"{CERTIFICATE}{alternative_names[0]}"
    return LOCAL_IDENTITY


def _error_response(status: HTTPStatus, message: str) -> web.Response:
    return web.Response(status=status, body=wire.encode({"Error": f"Berth: {message}"}), headers=_JSON)
