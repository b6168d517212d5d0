"""The only way from the client to the server's code: a server inside this program, where its package is installed.

For asking a cluster from files without a server, and for tests (`berth.testing`).
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from importlib import import_module
from typing import Any, Final

MISSING: Final = "this needs the server's package: pip install 'berth-scheduler[server]'"


class EmbeddedError(Exception):
    """A server can't be started inside of this program; one sentence says why, and what to do."""


@asynccontextmanager
async def serving(cluster: str, *, driver: bool = False) -> AsyncIterator[str]:
    """Serve a cluster from files until the block ends; give the target to call.

    `cluster`: a file, a folder, or `-` for standard input. With `driver` what can be placed is placed before the block
    begins. Raises EmbeddedError.
    """
    async with running(cluster, driver=driver) as served:
        yield served.target


@asynccontextmanager
async def running(cluster: str, *, driver: bool) -> AsyncIterator[Any]:
    """Do the same, but give the server's `EmbeddedCluster`, through which `berth.testing` changes objects."""
    try:
        server = import_module("berth_server.app.embedded")
    except ImportError as error:
        raise EmbeddedError(MISSING) from error
    async with AsyncExitStack() as stack:
        try:
            served = await stack.enter_async_context(server.serving(cluster, driver=driver))
        except server.StartError as error:
            raise EmbeddedError(str(error)) from None
        yield served
