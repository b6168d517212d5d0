"""A client of kubernetes-asyncio that reaches the same API servers as Berth and kubectl do.

    await kubernetes_asyncio.config.load_kube_config()
    async with api_client() as api:
        pods = await kubernetes_asyncio.client.CoreV1Api(api).list_namespaced_pod("default")

The library's own connections differ in two ways. From Python 3.13 they refuse a CA that has no key usage, which some
clusters have. They also ignore networks in NO_PROXY, such as 10.0.0.0/8, and so send a cluster IP to the proxy.
"""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from berth.extras import missing

try:
    from aiohttp import ClientSession, TCPConnector
    from kubernetes_asyncio.client import ApiClient, Configuration

    from berth.manifests.limits import read_bytes
    from berth.pem import client_context, present_certificate
    from berth.proxies import proxy_of
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(missing("berth.kube", "server"), name=error.name) from None

__all__ = ["api_client"]

_BUFFER_BYTES: Final = 2**21
"""As in the library: one line of a watch has a whole object, which can be 1.5 MiB."""


@asynccontextmanager
async def api_client(configuration: Configuration | None = None) -> AsyncIterator[ApiClient]:
    """Open an ApiClient with the server's rules for TLS and proxies. The configuration defaults to the loaded one."""
    settings = configuration or Configuration.get_default_copy()
    context = _ssl_context(settings)  # first, because the library reads the same files without a limit
    async with ApiClient(settings) as api:
        transport = api.rest_client
        transport.proxy = proxy_of(settings.host or "", settings.proxy)

        # The library has no option that keeps its session from reading the proxy variables, so replace the session.
        await transport.pool_manager.close()
        connector = TCPConnector(ssl=context, limit=settings.connection_pool_maxsize)
        transport.pool_manager = ClientSession(connector=connector, read_bufsize=_BUFFER_BYTES)
        yield api


def _ssl_context(settings: Configuration) -> ssl.SSLContext:
    ca = read_bytes(settings.ssl_ca_cert) if settings.verify_ssl and settings.ssl_ca_cert else None
    context = client_context(ca, verify=settings.verify_ssl)
    if settings.cert_file:
        key = read_bytes(settings.key_file) if settings.key_file else None
        present_certificate(context, read_bytes(settings.cert_file), key)
    return context
