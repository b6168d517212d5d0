"""One command's connection: opens the client, awaits what the command asks, turns errors into lines.

gRPC is imported here, inside of functions, so that commands that fail before they call don't wait for it.
"""

import asyncio
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, TypeVar

from berth.cli.failures import CliError, failure_of
from berth.cli.settings import Settings
from berth.cli.terminal import Progress
from berth.embedded import EmbeddedError, serving

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable

    from berth.client import Client
    from berth.v1 import resources_pb2 as pb

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Session:
    """Where to call, and for how many seconds. `cluster`: no server is called, these files are asked."""

    settings: Settings
    timeout: float
    cluster: str = ""

    def call(self, ask: "Callable[[Client], Awaitable[T]]", progress: Progress | None = None) -> T:
        """Return the result of `ask`, showing progress if it takes long. Raises CliError."""
        with progress or self._progress():
            return self._run(ask)

    def follow(self, show: "Callable[[Client], Awaitable[T]]") -> T | None:
        """Run a command that prints as it goes; None if Ctrl-C ended it. Raises CliError."""
        with self._progress() as progress:

            async def connected(client: "Client") -> T:
                progress.stop()
                return await show(client)

            try:
                return self._run(connected)
            except KeyboardInterrupt:
                return None

    async def in_time(self, stream: "AsyncGenerator[T, None]", pause: float = 0.0) -> "AsyncIterator[T]":
        """Apply --timeout to each message of a stream. `pause`: seconds that the server may wait between two."""
        import grpc  # noqa: PLC0415 - takes 80 ms

        from berth.errors import BerthError  # noqa: PLC0415 - brings gRPC

        limit = self.timeout
        async with aclosing(stream):
            while True:
                try:
                    async with asyncio.timeout(limit):
                        message = await anext(stream)
                except StopAsyncIteration:
                    return
                except TimeoutError:
                    raise BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "the stream fell silent") from None
                yield message
                limit = self.timeout + pause

    def _progress(self) -> Progress:
        return Progress(f"reading {self.cluster}" if self.cluster else f"waiting for {self.settings.server}")

    def _run(self, ask: "Callable[[Client], Awaitable[T]]") -> T:
        from berth.errors import BerthError  # noqa: PLC0415 - brings gRPC

        try:
            return asyncio.run(self._call(ask))
        except BerthError as error:
            raise failure_of(error, self.settings.server) from None
        except (EmbeddedError, ValueError) as error:
            raise CliError(str(error)) from None

    async def _call(self, ask: "Callable[[Client], Awaitable[T]]") -> T:
        from berth.client import Client  # noqa: PLC0415 - brings gRPC

        async with AsyncExitStack() as stack:
            target, credentials = self.settings.server, _credentials(self.settings)
            if self.cluster:
                target, credentials = await stack.enter_async_context(serving(self.cluster)), None
            client = Client(target, deadline=self.timeout, credentials=credentials)
            return await ask(await stack.enter_async_context(client))

    def item(self, kind: str, name: str, uid: str = "") -> "pb.Item":
        """Name an item of the cluster."""
        from berth.items import pod, run  # noqa: PLC0415 - brings protobuf

        return (pod if kind == "Pod" else run)(name, namespace=self.settings.namespace, uid=uid)


async def now(client: "Client") -> datetime:
    """Return the moment that ages count to: a cluster from files stands still at its own."""
    info = await client.server_info()
    return info.as_of.ToDatetime(UTC) if info.HasField("as_of") else datetime.now(UTC)


def _credentials(settings: Settings) -> Any:
    if not settings.ca_file:
        return None
    from berth.tokens import tls_credentials  # noqa: PLC0415 - brings gRPC

    try:
        return tls_credentials(
            settings.ca_file, cert_file=settings.cert_file, key_file=settings.key_file, token_file=settings.token_file
        )
    except OSError as error:
        raise CliError(f"{error.filename}: {error.strerror}") from None
