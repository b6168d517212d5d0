"""The only way from the client to the server's code: a server inside this program, where its package is installed.

For asking a cluster without a server, and for tests (`berth.testing`).
"""

from collections.abc import AsyncIterator, Callable, Collection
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
    server = _server_module("server")
    async with AsyncExitStack() as stack:
        try:
            served = await stack.enter_async_context(server.serving(cluster, driver=driver))
        except server.StartError as error:
            raise EmbeddedError(str(error)) from None
        yield served


def context_namespace(kubeconfig: str, context: str) -> str:
    """Return the namespace of a kubeconfig context; empty if it has none. Raises EmbeddedError."""
    server = _server_module("kubernetes")
    try:
        return str(server.namespace_of(kubeconfig, context))
    except server.StartError as error:
        raise EmbeddedError(str(error)) from None


@asynccontextmanager
async def snapshot(
    kubeconfig: str,
    context: str,
    *,
    namespace: str,
    subjects: Collection[str],
    seconds: float,
    progress: Callable[[str], None],
) -> AsyncIterator[tuple[str, list[str]]]:
    """List a real cluster once and serve it read-only; give the target to call, and warnings for the user.

    Args:
        kubeconfig: The file; empty for the one that kubectl would use.
        context: Its context; empty for the current one.
        namespace: Where to list a resource that the user may not list in all namespaces; empty for no fallback.
        subjects: What the caller asks about: the placement of a `Run`, a `Pod` or `members` of either kind, or the
            list of `runs`, `pods` or `groups`. A missing right that one needs raises EmbeddedError.
        seconds: The timeout of each list request.
        progress: Called with a line that describes the current step; with an empty one if nothing may be shown.
    """
    server = _server_module("kubernetes")
    opened = server.serving(
        kubeconfig, context, namespace=namespace, subjects=subjects, seconds=seconds, progress=progress
    )
    async with AsyncExitStack() as stack:
        try:
            served = await stack.enter_async_context(opened)
        except server.StartError as error:
            raise EmbeddedError(str(error)) from None
        yield served


async def replay(
    dump: str,
    *,
    config: str = "",
    progress: Callable[[int, int], None] = lambda _done, _total: None,
    warn: Callable[[str], None] = lambda _note: None,
) -> list[dict[str, Any]]:
    """Make the decisions of a dump (a file, or `-`) again; return the rows of `berth replay -o json`, oldest first.

    `config`: a server configuration whose profiles replace those of the dump. `warn`: called with a note if another
    version of Berth wrote the dump. Raises EmbeddedError.
    """
    server = _server_module("dumps")
    try:
        return list(await server.replay_file(dump, config, progress, warn))
    except server.StartError as error:
        raise EmbeddedError(str(error)) from None


def _server_module(name: str) -> Any:
    try:
        return import_module(f"berth_server.app.embedded.{name}")
    except ImportError as error:
        raise EmbeddedError(MISSING) from error
