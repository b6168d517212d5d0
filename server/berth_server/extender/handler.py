"""Handles one HTTP request: routing, authentication, limits, errors and metrics.

kube-scheduler shows only the status code of a failed request, but it shows the `Error` of a filter or bind response in
the Pod's status. A decision that fails in these verbs therefore has status 200. A faulty request has a 4xx status.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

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
LOG_SECONDS: Final = 10.0
"""The shortest time between two log lines about failed requests."""
_JSON: Final = {hdrs.CONTENT_TYPE: "application/json"}
_HAS_ERROR_FIELD: Final = frozenset({"filter", "bind"})
_STATUS: Final = {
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
            return _error(HTTPStatus.NOT_FOUND, f"unknown path: use one of /{', /'.join(self._verbs.by_name)}.")
        started = self._clock.monotonic()
        try:
            result, response = await self._respond(verb, request)
        except _RequestError as error:
            result = "invalid"
            response = _error(error.status, str(error))
            response.force_close()
            self._warn(verb, str(error))
        except PlacementError as error:
            result, response = self._failure(verb, error)
        except Exception:  # noqa: BLE001 -- any bug is logged, and becomes an error for the caller
            self._log.exception("internal error in a call of the extender", verb=verb)
            result, response = self._failure(verb, PlacementError(Reason.INTERNAL, "internal error: see Berth's log."))
        self._metrics.extender_requests[verb, result].inc()
        self._metrics.extender_duration[verb].observe(self._clock.monotonic() - started)
        return response

    async def _respond(self, verb: str, request: web.BaseRequest) -> tuple[str, web.Response]:
        """Return the label `result` for the metrics, and the response."""
        if request.method != hdrs.METH_POST:
            raise _RequestError(HTTPStatus.METHOD_NOT_ALLOWED, "the method must be POST.")
        if hdrs.ORIGIN in request.headers:
            # A web page could otherwise send a bind to a loopback address.
            raise _RequestError(HTTPStatus.FORBIDDEN, "requests from browsers are not allowed.")
        if url := self._leader_url():
            # Go's client repeats the request there. Its next connection through a Service may reach the leader.
            response = _error(HTTPStatus.TEMPORARY_REDIRECT, f"this replica is not the leader: call {url}.")
            response.headers[hdrs.LOCATION] = f"{url}/{verb}"
            response.force_close()
            return "redirected", response
        await self._authenticate(request)
        with self._limits.admission:
            # kube-scheduler would back off for a second after an error, so a call above the rate limit waits instead.
            # `known_caller` is empty for a trusted caller, who has no limit. `rate.wait` takes a token and returns 0,
            # or returns the seconds until there is one.
            while (caller := known_caller()) and (wait := self._limits.rate.wait(caller, 1.0)):
                await sleep(self._clock, wait)
            answer = await self._verbs.by_name[verb](await _body(request))
        return "ok", web.Response(body=wire.encode(answer), headers=_JSON)

    async def _authenticate(self, request: web.BaseRequest) -> None:
        peer = _identity(request.get_extra_info("peercert"))
        if self._authenticator is None:
            calling.set(Caller(peer))
            return
        try:
            await self._authenticator.authenticate(peer, token="")
        except PlacementError:
            message = f"{peer} is not a known user: add its name to certificateUsers in the configuration."
            raise PlacementError(Reason.UNAUTHENTICATED, message) from None

    def _failure(self, verb: str, error: PlacementError) -> tuple[str, web.Response]:
        """Return the label `result` for the metrics, and the response that reports `error`."""
        message = error.message
        if error.reason in {Reason.NOT_LEADER, Reason.NO_LEADER}:
            message = "this replica is not the leader, and knows no leader's extender to redirect to."
        if error.reason not in _REFUSALS:
            self._warn(verb, message)
        if (status := _STATUS.get(error.reason)) is not None:
            result = "invalid" if status is HTTPStatus.BAD_REQUEST else "denied"
            return result, _error(status, message)
        status = HTTPStatus.INTERNAL_SERVER_ERROR if error.reason is Reason.INTERNAL else HTTPStatus.SERVICE_UNAVAILABLE
        response = _error(HTTPStatus.OK if verb in _HAS_ERROR_FIELD else status, message)
        if error.reason is Reason.SHUTTING_DOWN:
            response.force_close()
        result = "refused" if error.reason in _REFUSALS else "error"
        return result, response

    def _warn(self, verb: str, message: str) -> None:
        if (now := self._clock.monotonic()) >= self._quiet_until:
            self._quiet_until = now + LOG_SECONDS
            self._log.warning("a call of the extender failed", verb=verb, reason=message)


async def _body(request: web.BaseRequest) -> bytes:
    if (request.content_length or 0) > MAX_BODY_BYTES:
        raise _too_large()
    content = request.content
    chunks = []
    size = 0
    try:
        if content.is_eof() and content.total_bytes <= MAX_BODY_BYTES:
            return content.read_nowait()  # the usual case, which needs no timer
        if request.headers.get(hdrs.EXPECT, "").lower() == "100-continue" and request.transport is not None:
            request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")  # or curl would wait for a second
        async with asyncio.timeout(BODY_SECONDS):
            while chunk := await content.readany():
                chunks.append(chunk)
                if (size := size + len(chunk)) > MAX_BODY_BYTES:
                    raise _too_large()
    except TimeoutError:
        raise _RequestError(HTTPStatus.REQUEST_TIMEOUT, f"the body did not arrive within {BODY_SECONDS:g} s.") from None
    except (ConnectionError, HttpProcessingError, web.RequestPayloadError):
        raise _RequestError(HTTPStatus.BAD_REQUEST, "the body is incomplete.") from None
    return b"".join(chunks)


def _too_large() -> _RequestError:
    message = f"the body is larger than {MAX_BODY_BYTES // 2**20} MiB: set nodeCacheCapable to true."
    return _RequestError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)


def _identity(certificate: Mapping[str, Any] | None) -> str:
    """Return the identity of a connection as gRPC does: the common name, or else the first alternative name."""
    if not certificate:
        return LOCAL_IDENTITY
    attributes = [attribute for part in certificate.get("subject", ()) for attribute in part]
    common = [value for key, value in attributes if key == "commonName"]
    names: list[str] = [*common, *(value for _, value in certificate.get("subjectAltName", ()))]
    return CERTIFICATE + names[0] if names else LOCAL_IDENTITY


def _error(status: HTTPStatus, message: str) -> web.Response:
    return web.Response(status=status, body=wire.encode({"Error": f"Berth: {message}"}), headers=_JSON)
