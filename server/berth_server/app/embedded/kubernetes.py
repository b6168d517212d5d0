"""An embedded server on a snapshot of a real cluster, for `berth --cluster kubernetes`.

The connection to the API server refuses writes. It stays open, because explanations read Events on demand.

This is how `berth why` answers without an installed server. `question` decides which resources are listed, once and
without a watch, and `gaps` reports those that could not be listed. The server's clock is stopped.
"""

import time
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from dataclasses import replace
from datetime import UTC, datetime
from importlib.metadata import version as version_of
from typing import Any, Final

from berth_server.api.ports import KubeError, RefusedError
from berth_server.api.server_info import ClusterInfo
from berth_server.app.embedded.dumps import read_config
from berth_server.app.embedded.gaps import GapError, Gaps
from berth_server.app.embedded.question import Question
from berth_server.app.embedded.routing import with_routing
from berth_server.app.embedded.server import listening
from berth_server.app.plugins import filter_warnings
from berth_server.app.wiring import ClusterAccess, Parts, StartError, build_parts, groups_of, kinds_of
from berth_server.config.file import Config
from berth_server.config.groups import OFF, VERSIONS, GroupsConfig
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import API_GROUP
from berth_server.inspection.explain.reason import QueueSource
from berth_server.kinds.pod.model.objects import POD
from berth_server.kube.client.about import cluster_uid, version_and_clock
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.discovery import serves
from berth_server.kube.client.retrying import RetryingConnection
from berth_server.kube.lister import Lister
from berth_server.kube.lookup import ClusterLookup
from berth_server.kube.scheme import Scheme
from berth_server.kube.snapshot import SnapshotStore
from berth_server.objects.followed import Absence, Api
from berth_server.objects.related import CANDIDATES
from berth_server.objects.timestamps import instant
from berth_server.observability.host_log import StdlibLog
from berth_server.placement.context.listings import mark_absence

USER_AGENT: Final = f"berth/{version_of('berth-scheduler')}"
_SETTINGS: Final = Settings(cluster="-", metrics_listen=None, driver="off")
"""The settings for a cluster from files. They enable both Runs and Pods, and disable leader election."""
_NEAR_SECONDS: Final = 0.01
"""An API server that answers within this time is on the same network, where compression only slows a list down."""


def namespace_of(kubeconfig: str, context: str) -> str:
    """Return the namespace of a kubeconfig context; empty if it has none. Raises StartError."""
    try:
        return Source(kubeconfig, context, like_kubectl=True).context_namespace()
    except CredentialsError as error:
        raise StartError(str(error)) from None


async def is_cluster_of(kubeconfig: str, context: str, api_server: str, uid: str) -> bool:
    """Whether the context names that API server, or a cluster with that UID. False if it cannot be found out."""
    try:
        source = Source(kubeconfig, context, like_kubectl=True)
        async with Connection(source, USER_AGENT, may_write=lambda _: False) as connection:
            # Behind a port-forward, a server knows its API server by an address inside the cluster.
            return connection.server == api_server or (uid != "" and await cluster_uid(connection) == uid)
    except (CredentialsError, KubeError):
        return False


@asynccontextmanager
async def serving(
    kubeconfig: str,
    context: str,
    *,
    namespace: str,
    subjects: Collection[str],
    seconds: float,
    progress: Callable[[str], None],
    config_file: str = "",
    scheduler_file: str = "",
    as_user: str = "",
    as_groups: Sequence[str] = (),
) -> AsyncIterator[tuple[str, list[str]]]:
    """Serve a snapshot of the cluster until the block ends. Yield its address and the warnings. Raises StartError.

    `subjects` say what the command asks about; see `gaps` and `Question.of`. `progress` gets a line of status at each
    step. `as_user` and `as_groups` impersonate, as in kubectl.
    """
    source = Source(kubeconfig, context, like_kubectl=True, as_user=as_user, as_groups=tuple(as_groups))
    total = 0
    warnings: list[str] = []
    given = read_config(config_file, warnings.append, scheduler_file)

    def count(objects: int) -> None:
        nonlocal total
        total += objects
        progress(f"listing the cluster: {total:,} objects")

    progress("")  # clears the status line, because an exec plugin may prompt on the terminal
    question = Question.of(subjects, namespace)
    async with AsyncExitStack() as stack:
        try:
            unopened = RetryingConnection(source, USER_AGENT, may_write=lambda _: False)
            connection = await stack.enter_async_context(unopened)
            progress(f"connecting to {connection.server}")
            as_of = await _server_time(connection)
            # `routing_doubt` is a warning if it is unknown whether a policy routes new Pods to Berth.
            config, routing_doubt = await with_routing(given, connection)
            config = replace(config, groups=await _served_groups(connection))
            connection.accepts_gzip = await _is_far(connection)
            kinds = Kinds(kinds_of(_SETTINGS, config), groups_of(_SETTINGS, config))
            lister = Lister(connection, Scheme(kinds.followed, kinds.decoder), namespace, seconds, count)
            count(0)  # shows the status line before the first page arrives
            store, parts = await _start(question, lister, config, as_of, stack)
            service = parts.service
            server = await stack.enter_async_context(listening(parts, grace=1.0))
            gaps = Gaps(kinds, store.listed, question.subjects, question.affecting(service.state))
            warnings += gaps.warnings() if question.needs_cluster(store, service.state) else gaps.without_placement()
        except (CredentialsError, GapError) as error:
            raise StartError(str(error)) from None
        except KubeError as error:
            is_unauthorized = isinstance(error, RefusedError) and error.code == 401
            fix = "log in again" if is_unauthorized else "check that kubectl reaches it"
            raise StartError(f"cannot read the cluster of {source}: {error}; {fix}") from None
        progress(f"evaluating {total:,} objects")
        warnings += filter_warnings(service.reader.engines)
        # Most users may not list policies. So warn only if the question is not about particular objects, and some
        # workload's Pod has one of Berth's scheduler names.
        scheduled = (item.scheduler for item in service.state.items.values() if item.owners)
        if routing_doubt and not question.names and not set(config.pods.scheduler_names).isdisjoint(scheduled):
            warnings.append(routing_doubt)
        # The user cannot see what is free on the Nodes. Record that in the state, so that no answer relies on them.
        if gaps.is_blind:
            mark_absence(service.state, POD, CANDIDATES, Absence.FORBIDDEN)
        await server.set_synced(synced=True)
        yield str(server.addresses[0]), warnings


async def _start(
    question: Question, lister: Lister, config: Config, as_of: datetime, stack: AsyncExitStack
) -> tuple[SnapshotStore, Parts]:
    """Start a service on as much of the cluster as the question needs. `stack` stops it."""
    connection = lister.connection
    named = ClusterInfo(connection.context, connection.server)
    lookup = ClusterLookup(connection)
    store = await stack.enter_async_context(aclosing(SnapshotStore(lister)))
    cluster = ClusterAccess(store, "a snapshot", as_of, named=named, lookup=lookup, queue_source=QueueSource.NONE)

    def new_parts() -> Parts:
        parts = build_parts(_SETTINGS, config, StdlibLog(), cluster=cluster, may_evict=False, has_metrics=False)
        stack.push_async_callback(parts.service.stop)
        stack.push_async_callback(parts.service.drain)
        return parts

    # A question about particular objects can often be answered from their namespace alone.
    if question.names:
        parts = new_parts()
        if await question.read_namespace(store, parts.service):
            return store, parts
    # The whole cluster needs a new service, because a service takes over existing nominations only when it starts.
    parts = new_parts()
    await question.read_cluster(store, parts.service)
    return store, parts


async def _server_time(connection: Connection) -> datetime:
    """Return the time at which the snapshot's clock stops.

    With this machine's clock, heartbeats could expire while a large cluster is listed, or because that clock is wrong.
    """
    _, wall = await version_and_clock(connection)
    return datetime.now(UTC) if wall is None else instant(wall)


async def _is_far(connection: Connection) -> bool:
    """Whether the API server is far enough away for compression to pay off.

    This times a small request, so an earlier request must have opened the socket.
    """
    began = time.monotonic()
    await version_and_clock(connection)
    return time.monotonic() - began > _NEAR_SECONDS


async def _served_groups(connection: Connection) -> GroupsConfig:
    """Return the newest served API versions of PodGroup and CompositePodGroup; None for one that is not served."""

    async def newest(field: str) -> Any:
        for version in VERSIONS[field]:
            if version != OFF and await serves(connection, Api(field, API_GROUP, version, f"{field.lower()}s")):
                return version
        return None

    return GroupsConfig(await newest("podGroup"), await newest("compositePodGroup"))
