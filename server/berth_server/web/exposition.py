"""Serves Prometheus metrics over HTTP or HTTPS. It has its own thread, so a busy scheduler is still scraped.

With a token file, a scrape must send `Authorization: Bearer TOKEN` (`authorization.credentials_file` in Prometheus).
The file is read at each scrape, so the token can be rotated at any time.
"""

import hmac
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from aiohttp import web
from prometheus_client import CollectorRegistry, Metric
from prometheus_client.aiohttp import make_aiohttp_handler
from prometheus_client.registry import Collector

from berth.loop_thread import LoopThread
from berth_server.config.addresses import TcpAddress
from berth_server.config.tls_files import TlsFiles
from berth_server.observability.metrics import TENANT_LABEL
from berth_server.web.listener import AddressError, HttpListenError, Listener, token_in

MAX_CONNECTIONS: Final = 64
_REFUSED: Final = "the metrics require a token: send Authorization: Bearer TOKEN\n"


@dataclass(frozen=True, slots=True)
class Exposition:
    """A running metrics endpoint. `port` is the bound port, which matters if port 0 was requested."""

    port: int
    _listener: Listener
    _thread: LoopThread

    def close(self) -> None:
        """Stop serving and release the port."""
        self._thread.run(self._listener.stop())
        self._thread.close()


def serve_metrics(
    registry: CollectorRegistry,
    address: TcpAddress,
    *,
    token_file: Path | None = None,
    names_token_file: Path | None = None,
    tls: TlsFiles | None = None,
) -> Exposition:
    """Serve `registry` on http(s)://host:port/metrics. Raises HttpListenError.

    `token_file` holds the bearer token that scrapes must send; without it, no token is required. Files are reloaded on
    each use. While the token file is unreadable, all scrapes are rejected. While the certificate is unreadable, the
    previous certificate stays in use.

    Without a `token_file`, `names_token_file` guards only the series that name tenants. That file may appear after the
    start, because the cluster fills the chart's Secret.

    The host `::` means every IPv6 and IPv4 address. On a machine without IPv6, it means every IPv4 address.
    """
    if token_file is not None:
        token_in(token_file, "the metrics token")  # a missing token must fail at the start, and not at the first scrape
    elif names_token_file is not None and names_token_file.exists():
        token_in(names_token_file, "the metrics token")
    anonymous = CollectorRegistry(auto_describe=True)
    anonymous.register(_WithoutTenants(registry))
    expose = make_aiohttp_handler(registry)
    expose_anonymous = make_aiohttp_handler(anonymous)
    guarding_file = token_file or names_token_file

    async def handle(request: Any) -> web.StreamResponse:
        if guarding_file is None or _is_authorized(request.headers.get("Authorization", ""), guarding_file):
            return await expose(request)
        if token_file is None:
            return await expose_anonymous(request)
        return web.Response(status=401, headers={"WWW-Authenticate": "Bearer"}, text=_REFUSED)

    async def listen() -> Listener:
        listener = Listener("metrics", handle, address, tls, max_connections=MAX_CONNECTIONS)
        await listener.start()
        return listener

    with ExitStack() as on_error:
        thread = on_error.enter_context(closing(LoopThread("metrics")))
        try:
            listener = thread.run(listen())
        except AddressError as error:
            fix = "choose another address with --metrics-listen, or give --metrics-listen off"
            raise AddressError(f"{error}; {fix}") from None
        on_error.pop_all()
    return Exposition(listener.address.port, listener, thread)


class _WithoutTenants(Collector):
    """The metrics of a registry that name no tenant."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry

    def collect(self) -> Iterator[Metric]:
        for metric in self._registry.collect():
            if not any(TENANT_LABEL in sample.labels for sample in metric.samples):
                yield metric


def _is_authorized(authorization_header: str, token_file: Path) -> bool:
    scheme, _, given_token = authorization_header.partition(" ")
    if scheme.lower() != "bearer":
        return False
    try:
        expected_token = token_in(token_file, "the metrics token")
    except HttpListenError:
        return False  # reject every scrape while the file is missing
    return hmac.compare_digest(given_token.strip().encode(errors="replace"), expected_token)
