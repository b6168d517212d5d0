"""Converts an exception of the HTTP client into a KubeError: either nothing was sent, or the outcome is unknown.

Messages must not include the `repr` of a ClientResponseError, which contains the request headers and so the
credentials.
"""

import ssl
from urllib.parse import urlsplit

import aiohttp
from aiohttp.http import HttpProcessingError

from berth_server.api.ports import KubeError, RefusedError
from berth_server.kube.client.api_errors import DisconnectedError, UnavailableError


def outage(error: Exception, server: str, trusted_by: str, proxy: str | None) -> KubeError:
    """Return RefusedError (code 0) if no connection was made, so nothing was sent; otherwise UnavailableError.

    `trusted_by` names the source of the CA bundle. `proxy` is a URL; the message omits its user and password.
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
