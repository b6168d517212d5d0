"""The connection of one command: opens the client, runs the calls, and converts errors to CliError.

A verb passes an async function to `Session.call`, and that function gets a client. `target` chooses what that client
talks to, and two fields of the session record the choice:

    `cluster`      `kubernetes`   the client talks to
    empty          None           the Berth server at `settings.server`
    a path         None           a server inside this process, which has read the files
    "kubernetes"   set            a server inside this process, which has a snapshot of a real cluster

The last case is a *direct read*. The user asks for it, or `kubectl berth` falls back to it for lack of a server.

gRPC is imported inside functions, so a command that fails before its first call does not pay for the import.
"""

import asyncio
import gc
import sys
from contextlib import AsyncExitStack, aclosing, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

import click

from berth.cli.connection.scope import WHOLE_CLUSTER, Scope
from berth.cli.connection.settings import Settings
from berth.cli.failures import CliError, ServerError, failure_of
from berth.cli.output.table import printable
from berth.cli.output.terminal import Progress
from berth.embedded import EmbeddedError, snapshot

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence

    from berth.client import Client
    from berth.v1 import resources_pb2 as pb
    from berth.v1.inspection_service_pb2 import GetServerInfoResponse

T = TypeVar("T")
KUBERNETES: Final = "kubernetes"
"""The value of --cluster that means the cluster of a kubeconfig."""
_SOURCE_SECONDS: Final = 2.0
"""How long to wait for the server to say which cluster it follows."""


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """The real cluster that a command reads without a server.

    Attributes:
        kubeconfig: The kubeconfig file; empty for the one that kubectl would use.
        context: The kubeconfig context; empty for the current one.
        everywhere: The command covers all namespaces, so permissions in one namespace are not enough.
        is_fallback: The cluster is read because the command found no server, not because the user chose it.
        scope: What the command will query.
        warn: Called with each warning about data that could not be read; None prints it on standard error.
        as_user: The user to impersonate; empty for the kubeconfig's.
        as_groups: The groups to impersonate.
        default_server_objection: Why the server at the default address must not answer instead, for example because
            it follows another cluster. Empty if it may answer.
    """

    kubeconfig: str = ""
    context: str = ""
    everywhere: bool = False
    is_fallback: bool = False
    scope: Scope = WHOLE_CLUSTER
    warn: "Callable[[str], None] | None" = None
    as_user: str = ""
    as_groups: tuple[str, ...] = ()
    default_server_objection: str = ""


@dataclass(frozen=True, slots=True)
class Session:
    """What a command talks to, and how.

    Attributes:
        settings: The server address, namespace and credentials.
        timeout: The timeout of each call, in seconds.
        cluster: The value of --cluster: a path, or `kubernetes`. Empty if a server is called.
        kubernetes: The real cluster to read, if `cluster` is `kubernetes`.
        more_clusters: The further values of a repeated --cluster.
        config: The server configuration file whose profiles apply to `cluster`; empty for the default profile.
        scheduler_config: The KubeSchedulerConfiguration whose profiles apply to `cluster`, if any.
        is_quiet: Do not name the source of the answers.
        finds_no_server: The user has chosen no server, and none listens at the default address. Only for `version`.
    """

    settings: Settings
    timeout: float
    cluster: str = ""
    kubernetes: Kubernetes | None = None
    more_clusters: tuple[str, ...] = ()
    config: str = ""
    scheduler_config: str = ""
    is_quiet: bool = False
    finds_no_server: bool = False

    def with_scope(self, *subjects: str, names: "Sequence[tuple[str, str]]" = (), needs_nodes: bool = True) -> Self:
        """Return a session that knows what the command will query, and so which permissions a direct read needs.

        `Scope` describes the arguments.
        """
        if self.kubernetes is None:
            return self
        scope = Scope(subjects, tuple(names), needs_nodes)
        return replace(self, kubernetes=replace(self.kubernetes, scope=scope))

    def requiring_server(self) -> Self:
        """Return a session that calls a server even if the kubectl plugin found none. An explicit --cluster is kept.

        Raises CliError if the only server follows another cluster.
        """
        if self.kubernetes is None or not self.kubernetes.is_fallback:
            return self
        if self.kubernetes.default_server_objection:
            raise CliError(self.kubernetes.default_server_objection)
        return replace(self, cluster="", kubernetes=None)

    def reworded(self, error: CliError) -> CliError:
        """Return the error as the user should see it. With --cluster, the prefix "Error from server" is dropped."""
        return CliError(error.message) if self.cluster and isinstance(error, ServerError) else error

    def source(self, info: "GetServerInfoResponse") -> str:
        """Name where the answers come from: `context prod`, the files, or the server and what it serves."""
        if self.kubernetes is not None:
            return _name_of_cluster(info) or "the cluster of this Pod"
        if self.cluster:
            files = (self.cluster, *self.more_clusters)
            names = ["standard input" if file == "-" else file for file in files]
            return printable(", ".join(names))

        server = f"server {self.settings.server}"
        cluster = _name_of_cluster(info)
        return f"{server} ({cluster})" if cluster else server

    def note_server_only(self, what: str) -> None:
        """With `--cluster kubernetes`, print a note that `what` is missing because only a server has it."""
        if self.kubernetes is not None:
            click.echo(f"note: {what} exist only in a Berth server; see them with --server", err=True)

    def call(self, ask: "Callable[[Client], Awaitable[T]]", progress: Progress | None = None) -> T:
        """Return the result of `ask`, showing progress if it takes long. Raises CliError."""
        with progress or self._new_progress() as shown_progress:
            return self._run(ask, shown_progress)

    def follow(self, show: "Callable[[Client], Awaitable[T]]") -> T | None:
        """Run a command that streams its output. Return its result, or None after Ctrl-C. Raises CliError."""
        with self._new_progress() as progress:

            async def show_once_connected(client: "Client") -> T:
                progress.stop()
                return await show(client)

            try:
                return self._run(show_once_connected, progress)
            except KeyboardInterrupt:
                return None

    async def with_timeout(self, stream: "AsyncGenerator[T, None]", pause: float = 0.0) -> "AsyncGenerator[T, None]":
        """Yield a stream's messages, waiting up to --timeout for the first and `pause` seconds longer for the rest."""
        import grpc  # noqa: PLC0415 - takes 80 ms

        from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

        limit = self.timeout
        async with aclosing(stream):
            while True:
                try:
                    async with asyncio.timeout(limit):
                        message = await anext(stream)
                except StopAsyncIteration:
                    return
                except TimeoutError:
                    raise BerthError(grpc.StatusCode.DEADLINE_EXCEEDED, "the stream timed out") from None
                yield message
                limit = self.timeout + pause

    def _new_progress(self) -> Progress:
        return Progress(f"reading {self.cluster}" if self.cluster else f"waiting for {self.settings.server}")

    def _run(self, ask: "Callable[[Client], Awaitable[T]]", progress: Progress) -> T:
        from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

        try:
            return asyncio.run(self._connect_and_call(ask, progress))
        except BerthError as error:
            server = "the built-in server" if self.cluster else self.settings.server
            raise self.reworded(failure_of(error, server, embedded=bool(self.cluster))) from None
        except ServerError as error:
            raise self.reworded(error) from None
        except (EmbeddedError, ValueError) as error:
            raise CliError(printable(str(error))) from None

    async def _connect_and_call(self, ask: "Callable[[Client], Awaitable[T]]", progress: Progress) -> T:
        async with AsyncExitStack() as stack:
            client = await self.connect(stack, progress)
            if self._should_name_source() and _claim_first_call():
                await self._name_source(client, progress)
            return await ask(client)

    def _should_name_source(self) -> bool:
        # The user has named any files just now. Which cluster a server or a kubeconfig means is easy to forget.
        reads_files = self.cluster not in ("", KUBERNETES)
        return sys.stdout.isatty() and not reads_files and not self.is_quiet

    async def _name_source(self, client: "Client", progress: Progress) -> None:
        from berth.errors import BerthError  # noqa: PLC0415 - imports gRPC

        with suppress(BerthError, TimeoutError):  # the command's own call reports a server that does not answer
            async with asyncio.timeout(_SOURCE_SECONDS):
                info = await client.server_info()
                progress.mention(f"From {self.source(info)}:")

    async def connect(self, stack: AsyncExitStack, progress: Progress) -> "Client":
        """Return a client that `stack` closes. Files or a real cluster are read now."""
        from berth.client import Client  # noqa: PLC0415 - imports gRPC

        credentials = _load_credentials(self.settings)
        reads_files = self.kubernetes is None and bool(self.cluster)
        if reads_files:
            with _without_collections():
                return await stack.enter_async_context(self._client_for_files(progress))

        if self.kubernetes is None:
            address = self.settings.server
        else:
            with _without_collections():
                address = await self._serve_snapshot(self.kubernetes, stack, progress)
        client = Client(address, deadline=self.timeout, credentials=credentials)
        client.waits_for_leader = False  # report an outage at once, instead of repeating the call
        return await stack.enter_async_context(client)

    def _client_for_files(self, progress: Progress) -> "Client":
        from berth.offline import OfflineClient  # noqa: PLC0415 - imports gRPC

        return OfflineClient(
            self.cluster,
            *self.more_clusters,
            deadline=self.timeout,
            config=self.config,
            scheduler_config=self.scheduler_config,
            progress=progress.show,
            note=progress.note,
        )

    async def _serve_snapshot(self, source: Kubernetes, stack: AsyncExitStack, progress: Progress) -> str:
        """List the real cluster, serve the snapshot in this process, and return the address of that server."""
        snapshot_server = snapshot(
            source.kubeconfig,
            source.context,
            namespace="" if source.everywhere else self.settings.namespace,
            subjects=source.scope.as_words(),
            seconds=self.timeout,
            progress=progress.show,
            config=self.config,
            scheduler_config=self.scheduler_config,
            as_user=source.as_user,
            as_groups=source.as_groups,
        )
        address, warnings = await stack.enter_async_context(snapshot_server)
        warn = source.warn or progress.warn
        for line in warnings:
            warn(printable(line))
        return address

    def item_ref(self, kind: str, name: str, uid: str = "") -> "pb.Item":
        """Return a reference to a Pod, or else a Run, in the session's namespace."""
        from berth.items import pod, run  # noqa: PLC0415 - imports protobuf

        if kind == "Pod":
            return pod(name, namespace=self.settings.namespace, uid=uid)
        return run(name, namespace=self.settings.namespace, uid=uid)


def _name_of_cluster(info: "GetServerInfoResponse") -> str:
    name = printable(info.cluster.name)
    # A server that follows a real cluster has an API server, and reports the kubeconfig's context as the name.
    if name and info.cluster.api_server:
        return f"context {name}"
    return name


def _claim_first_call() -> bool:
    """Return True only the first time in a command, so that the source of the answers is named once."""
    # A command may use several sessions, so the mark is kept in click's context, which lasts for the whole command.
    context = click.get_current_context(silent=True)
    if context is None or context.meta.get(__name__):
        return False
    context.meta[__name__] = True
    return True


@contextmanager
def _without_collections() -> "Iterator[None]":
    """Pause the garbage collector while a cluster is read. It would scan millions of live objects several times."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        # This moves all objects to the oldest generation, so that the next collection does not scan them either.
        gc.freeze()
        gc.unfreeze()
        if was_enabled:
            gc.enable()


async def now(client: "Client") -> datetime:
    """Return the time from which ages are computed: now, unless the server's clock is stopped (`--as-of`)."""
    info = await client.server_info()
    return info.as_of.ToDatetime(UTC) if info.HasField("as_of") else datetime.now(UTC)


def _load_credentials(settings: Settings) -> Any:
    if not settings.ca_file:
        return None
    from berth.tokens import tls_credentials  # noqa: PLC0415 - imports gRPC

    try:
        return tls_credentials(
            settings.ca_file, cert_file=settings.cert_file, key_file=settings.key_file, token_file=settings.token_file
        )
    except OSError as error:
        raise CliError(f"{error.filename}: {error.strerror}") from None
