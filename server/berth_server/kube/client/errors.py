"""Converts a failed request to the API server into a `KubeError`.

`read_failure` and `write_failure` take an error response, and `outage` takes an exception of the HTTP client.

A failed read can always be retried. For a write, only a fixed list of codes proves that nothing was written; any other
code means that the outcome is unknown.
"""

import ssl
from typing import Final
from urllib.parse import urlsplit

import aiohttp
import msgspec
from aiohttp.http import HttpProcessingError

from berth_server.api.ports import (
    ConflictError,
    GoneError,
    KubeError,
    NotFoundError,
    OutcomeUnknownError,
    RefusedError,
    ThrottledError,
)

REFUSALS: Final = frozenset({400, 401, 403, 405, 413, 415, 422})
"""Codes that mean that the request was rejected and nothing was written. 404, 409 and 429 have their own errors."""
DEFAULT_RETRY_AFTER: Final = 1.0
MAX_RETRY_AFTER: Final = 60.0
"""The upper limit on a Retry-After, in seconds."""
_MESSAGE_CHARACTERS: Final = 512
_WEBHOOK_FAILED: Final = "Internal error occurred: failed calling webhook "
"""How the API server's message begins if admission has ended a write, which then never reaches etcd."""


class UnavailableError(KubeError):
    """A read failed, and may be retried after `retry_after` seconds."""

    def __init__(self, message: str, *, retry_after: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after = retry_after


class TooLargeError(UnavailableError):
    """The response is larger than the caller has allowed, and was not read to its end."""


class DisconnectedError(UnavailableError):
    """The connection was closed or reset before the response was complete."""


def read_failure(code: int, body: bytes, retry_after: str | None = None) -> KubeError:
    """Return the error for a failed read. `retry_after` is the Retry-After header."""
    status = status_of(body)
    text = _error_message(code, status)
    match code:
        case 404:
            return NotFoundError(text)
        case 409:
            return ConflictError(text)
        case 410:
            return GoneError(text)
        case _ if code in REFUSALS:
            return RefusedError(text, code=code, reason=status.reason or str(code))
        case _:
            return UnavailableError(text, retry_after=_retry_delay(retry_after, status))


def write_failure(code: int, body: bytes, retry_after: str | None = None) -> KubeError:
    """Return the error for a failed write. `retry_after` is the Retry-After header."""
    status = status_of(body)
    text = _error_message(code, status)
    if code == 404:
        return NotFoundError(text)
    if code == 409:
        return ConflictError(text)
    if code == 429:
        return ThrottledError(text, retry_after=_retry_delay(retry_after, status) or DEFAULT_RETRY_AFTER)
    if code in REFUSALS:
        return RefusedError(text, code=code, reason=status.reason or str(code))
    # Any other code, such as a 5xx, may come after the write was applied.
    unknown = OutcomeUnknownError(text, status=f"{code} {status.reason or ''}".strip())
    unknown.may_land_later = not text.startswith(_WEBHOOK_FAILED)
    return unknown


def _retry_delay(header: str | None, status: "Status") -> float:
    """Return the longer of the retry delays in the header and the body. An HTTP date in the header is ignored."""
    from_header = 0.0
    if header is not None and header.isascii() and header.isdecimal():
        from_header = float(header)
    return min(max(from_header, status.retry_after), MAX_RETRY_AFTER)


def _error_message(code: int, status: "Status") -> str:
    message = (status.message or "no message")[:_MESSAGE_CHARACTERS]
    return f"{message} ({code} {status.reason})" if status.reason else f"{message} ({code})"


def outage(error: Exception, server: str, trusted_by: str, proxy: str | None) -> KubeError:
    """Return RefusedError (code 0) if no connection was made, so nothing was sent; otherwise UnavailableError.

    `trusted_by` names the source of the CA bundle. `proxy` is a URL; the message omits its user and password.

    Messages must not include the `repr` of a ClientResponseError, which contains the request headers and so the
    credentials.
    """
    match error:
        case aiohttp.ClientHttpProxyError():
            return _unreachable(server, f"{_describe_proxy(proxy)} answers {error.status} {error.message}")
        case aiohttp.ClientConnectorCertificateError(certificate_error=ssl.SSLCertVerificationError() as why):
            reason = why.verify_message.removesuffix(".")
            return _unreachable(server, f"its certificate is not trusted by {trusted_by}: {reason}")
        case aiohttp.ClientProxyConnectionError():
            return _unreachable(
                server, f"{_describe_proxy(proxy)} can't be reached: {error.strerror or error.os_error}"
            )
        case aiohttp.ClientConnectorError():
            return _unreachable(server, error.strerror or str(error.os_error))
        case aiohttp.ConnectionTimeoutError():
            peer = _describe_proxy(proxy) if proxy else "it"
            return _unreachable(server, f"{peer} does not answer in time")
        case TimeoutError():
            return UnavailableError(f"no answer from {server} in time")
        case aiohttp.ClientResponseError() | HttpProcessingError():
            return UnavailableError(f"the answer of {server} is not HTTP: {error.message!r}")
        case _:
            return DisconnectedError(f"the connection to {server} was lost: {error!r}")


def _unreachable(server: str, why: str) -> RefusedError:
    return RefusedError(f"no connection to {server}: {why}", code=0, reason="Unreachable")


def _describe_proxy(proxy: str | None) -> str:
    """Name a proxy by its host and port, without the user and password before the `@`."""
    _, _, host_and_port = urlsplit(proxy or "").netloc.rpartition("@")
    return f"the proxy {host_and_port}"


def is_outage(error: KubeError) -> bool:
    """Whether the API server gave no answer, or only said that it cannot answer now."""
    return error.is_unreachable or isinstance(error, UnavailableError | OutcomeUnknownError | ThrottledError)


class _Cause(msgspec.Struct):
    field: str | None = None


class _Details(msgspec.Struct, rename="camel"):
    retry_after_seconds: int | None = None
    causes: list[_Cause] | None = None


class Status(msgspec.Struct):
    """The fields of `v1.Status` that Berth reads. Each one may be missing."""

    code: int | None = None
    reason: str | None = None
    message: str | None = None
    details: _Details | None = None

    @property
    def fields(self) -> list[str]:
        """The paths of the invalid fields. Unlike the message, they quote no value."""
        if self.details is None or self.details.causes is None:
            return []
        return [cause.field for cause in self.details.causes if cause.field]

    @property
    def retry_after(self) -> float:
        """The retry delay in the body, in seconds, or 0 if there is none."""
        if self.details is None or self.details.retry_after_seconds is None:
            return 0.0
        seconds = float(self.details.retry_after_seconds)
        return min(max(seconds, 0.0), MAX_RETRY_AFTER)


_statuses: Final = msgspec.json.Decoder(Status)


def status_of(body: bytes | msgspec.Raw) -> Status:
    """Decode a Status, or return an empty Status if the body is something else."""
    try:
        return _statuses.decode(body)
    except (msgspec.DecodeError, RecursionError):
        return Status()
