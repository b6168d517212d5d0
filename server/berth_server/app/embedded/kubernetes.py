"""An embedded server on a snapshot of a real cluster, for `berth --cluster kubernetes`.

The connection to the API server refuses writes. It stays open, because explanations read Events on demand.

This is how `berth why` answers without an installed server. `listing` decides which resources are listed, once and
without a watch, and `gaps` reports those that could not be listed. The server's clock is stopped.

If a Berth is installed and gets routed Pods, the snapshot takes over its settings (`with_routing`), so that both answer
alike.
"""

import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from http import HTTPStatus
from importlib.metadata import version as version_of
from typing import Any, Final

import msgspec

from berth_server.api.ports import KubeError, RefusedError
from berth_server.api.server_info import ClusterInfo
from berth_server.app.cluster_access import ClusterAccess
from berth_server.app.components import build_kinds, filter_warnings, groups_of
from berth_server.app.embedded.gaps import GapError, Gaps
from berth_server.app.embedded.hosting import listening, read_config
from berth_server.app.embedded.listing import start_on_all_namespaces, try_start_on_namespace
from berth_server.app.embedded.question import Question
from berth_server.app.errors import StartError
from berth_server.app.wiring import Parts, build_parts
from berth_server.config.faults import ConfigError
from berth_server.config.file import OFF, VERSIONS, Config, GroupsConfig, PreemptionConfig
from berth_server.config.loading import parse_config
from berth_server.config.settings import Settings
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import API_GROUP
from berth_server.inspection.explain.reason import QueueSource
from berth_server.kube.client.connection import Connection, RetryingConnection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.discovery import serves, version_and_clock
from berth_server.kube.informer.pages import page_of
from berth_server.kube.lookup import ClusterLookup
from berth_server.kube.scheme import Scheme
from berth_server.kube.snapshot import Lister, SnapshotStore
from berth_server.objects.candidate import POD
from berth_server.objects.followed import Absence, Api
from berth_server.objects.json_repair import decode_served
from berth_server.objects.json_values import at
from berth_server.objects.related import CANDIDATES
from berth_server.objects.timestamps import instant
from berth_server.observability.logging import StdlibLog
from berth_server.placement.context.absence import mark_absence
from berth_server.state.cluster import ClusterState

USER_AGENT: Final = f"berth/{version_of('berth-scheduler')}"
_SETTINGS: Final = Settings(cluster="-", metrics_listen=None, driver="off")
"""The settings for a cluster from files. They enable both Runs and Pods, and disable leader election."""
_NEAR_SECONDS: Final = 0.01
"""An API server that answers within this time is on the same network, where compression only slows a list down."""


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

    `subjects` say what the command asks about; see `gaps` and `Question.of`. `seconds` is each request's timeout.
    `progress` gets a line of status at each step. `as_user` and `as_groups` impersonate, as in kubectl.
    """
    source = Source(kubeconfig, context, like_kubectl=True, as_user=as_user, as_groups=tuple(as_groups))
    warnings: list[str] = []
    user_config = read_config(config_file, warnings.append, scheduler_file)
    progress("")  # clears the status line, because an exec plugin may prompt on the terminal
    question = Question.of(subjects, namespace)
    counter = ObjectCounter(progress)

    async with AsyncExitStack() as stack:
        with failing_with_start_error(source):
            connection = await connect_read_only(source, stack)
            progress(f"connecting to {connection.server}")
            as_of = await server_time(connection)

            # Find out which resources to list.
            config, routing_warning = await with_routing(user_config, connection)
            served_groups = await _discover_group_versions(connection)
            # If the installed Berth ignores the cluster's PodGroups, no answer may promise that their gangs start.
            ignores_groups = served_groups.pod_group is not None and config.groups.pod_group == OFF
            config = replace(config, groups=GroupsConfig(OFF) if ignores_groups else served_groups)
            connection.accepts_gzip = await is_far(connection)
            kinds = Kinds(build_kinds(_SETTINGS, config), groups_of(_SETTINGS, config))

            # List them, and serve the result.
            lister = Lister(connection, Scheme(kinds.followed, kinds.decoder), namespace, seconds, counter.add)
            counter.show()
            store, parts = await _start_service(question, lister, config, as_of, stack)
            state = parts.service.state
            server = await stack.enter_async_context(listening(parts, grace=1.0))

            # Check whether the lists are enough for an answer.
            gaps = Gaps(kinds, store.listed, question.subjects, question.relevant_kinds(state))
            warnings += gaps.warnings() if question.needs_cluster(store, state) else gaps.warnings_without_placement()

        progress(f"evaluating {counter.total:,} objects")
        warnings += filter_warnings(parts.service.reader.engines)
        if routing_warning and _routing_may_matter(question, config, state):
            warnings.append(routing_warning)
        if gaps.explains_without_capacity:
            # The user cannot see what is free on the Nodes. Record that in the state, so that no answer relies on them.
            mark_absence(state, POD, CANDIDATES, Absence.FORBIDDEN)

        await server.set_synced(synced=True)
        yield str(server.addresses[0]), warnings


@contextmanager
def failing_with_start_error(source: Source) -> Iterator[None]:
    """Turn every failure to read the cluster into a StartError for the user."""
    try:
        yield
    except (CredentialsError, GapError) as error:
        raise StartError(str(error)) from None
    except KubeError as error:
        is_unauthorized = isinstance(error, RefusedError) and error.code == HTTPStatus.UNAUTHORIZED
        fix = "log in again" if is_unauthorized else "check that kubectl reaches it"
        raise StartError(f"cannot read the cluster of {source}: {error}; {fix}") from None


async def connect_read_only(source: Source, stack: AsyncExitStack) -> RetryingConnection:
    """Open a connection that refuses writes. `stack` closes it."""
    connection = RetryingConnection(source, USER_AGENT, may_write=lambda _: False)
    return await stack.enter_async_context(connection)


async def _start_service(
    question: Question, lister: Lister, config: Config, as_of: datetime, stack: AsyncExitStack
) -> tuple[SnapshotStore, Parts]:
    """Start a service on as much of the cluster as the question needs. `stack` stops it."""
    connection = lister.connection
    info = ClusterInfo(connection.context, connection.server)
    lookup = ClusterLookup(connection)
    store = await stack.enter_async_context(aclosing(SnapshotStore(lister)))
    cluster = ClusterAccess(
        store, origin="a snapshot", frozen_at=as_of, fixed_info=info, lookup=lookup, queue_source=QueueSource.NONE
    )

    def new_parts(*, only_explains: bool) -> Parts:
        parts = build_parts(
            _SETTINGS,
            config,
            StdlibLog(),
            cluster=cluster,
            may_evict=False,
            has_metrics=False,
            only_explains=only_explains,
        )
        stack.push_async_callback(parts.service.stop)
        stack.push_async_callback(parts.service.drain)
        return parts

    # A question about particular objects can often be answered from their namespace alone.
    if question.names:
        parts = new_parts(only_explains=True)
        if await try_start_on_namespace(question, store, parts.service):
            return store, parts

    # The whole cluster needs a new service, because a service takes over existing nominations only when it starts.
    parts = new_parts(only_explains=False)
    await start_on_all_namespaces(question, store, parts.service)
    return store, parts


async def server_time(connection: Connection) -> datetime:
    """Return the time at which the snapshot's clock stops.

    With this machine's clock, heartbeats could expire while a large cluster is listed, or because that clock is wrong.
    """
    _, wall = await version_and_clock(connection)
    return datetime.now(UTC) if wall is None else instant(wall)


async def is_far(connection: Connection) -> bool:
    """Whether the API server is far enough away for compression to pay off.

    This times a small request, so an earlier request must have opened the socket.
    """
    began = time.monotonic()
    await version_and_clock(connection)
    return time.monotonic() - began > _NEAR_SECONDS


async def _discover_group_versions(connection: Connection) -> GroupsConfig:
    return GroupsConfig(
        pod_group=await _newest_served_version(connection, "podGroup"),
        composite_pod_group=await _newest_served_version(connection, "compositePodGroup"),
    )


async def _newest_served_version(connection: Connection, config_key: str) -> Any:
    """Return the newest API version of a kind of group that the cluster serves, or None if it serves none."""
    plural = f"{config_key.lower()}s"
    for version in VERSIONS[config_key]:  # newest first
        if version != OFF and await serves(connection, Api(config_key, API_GROUP, version, plural)):
            return version
    return None


class ObjectCounter:
    """Counts the listed objects, and shows their number in the status line."""

    def __init__(self, progress: Callable[[str], None]) -> None:
        self._progress = progress
        self.total = 0

    def add(self, count: int) -> None:
        """Count the objects of a page."""
        self.total += count
        self.show()

    def show(self) -> None:
        """Update the status line."""
        self._progress(f"listing the cluster: {self.total:,} objects")


# --- which Pods the cluster routes to Berth -----------------------------------------------------------------------

POLICIES: Final = Api("MutatingAdmissionPolicy", "admissionregistration.k8s.io", "v1", "mutatingadmissionpolicies")
_LABEL: Final = "berth.dev/routing"
"""The label by which the chart's policy is found."""
_ANNOTATION: Final = "berth.dev/config"
_EFFECT_OF_UNKNOWN_ROUTING: Final = (
    "so answers assume that no new Pod is routed to Berth; if some are, pass the server's --config"
)


async def with_routing(user_config: Config, connection: Connection) -> tuple[Config, str]:
    """Return `user_config` with the settings of Pods, groups and preemption of the Berth that gets routed Pods.

    The second value is a warning if the routing cannot be found out, and otherwise "".

    The user's own settings win. Profiles are never taken, because the cluster must not choose which plugins run here.

    The chart can install a MutatingAdmissionPolicy that gives new Pods Berth's schedulerName. That policy has the
    server's configuration in an annotation. With it, a snapshot answers as the server would.
    """
    if user_config.pods.routing.enabled:
        return user_config, ""
    try:
        installed = await _read_installed_config(connection)
    except _UnknownRoutingError as error:
        return user_config, f"{error}, {_EFFECT_OF_UNKNOWN_ROUTING}"
    if installed is None:
        return user_config, ""

    user_has_set_preemption = user_config.preemption != PreemptionConfig()
    preemption = user_config.preemption if user_has_set_preemption else installed.preemption
    pods = replace(installed.pods, pack=user_config.pods.pack or installed.pods.pack)
    return replace(user_config, pods=pods, groups=installed.groups, preemption=preemption), ""


async def _read_installed_config(connection: Connection) -> Config | None:
    """Return the configuration in the routing policy, or None if the cluster has no such policy."""
    try:
        if not await serves(connection, POLICIES):
            return None
        page = await connection.request("GET", POLICIES.path(), params={"labelSelector": _LABEL})
        policies = page_of(page).items
    except KubeError:
        raise _UnknownRoutingError(f"cannot list {POLICIES.plural}") from None

    if not policies:
        return None
    if len(policies) > 1:
        raise _UnknownRoutingError(f"several {POLICIES.plural} have the label {_LABEL}")
    return _parse_annotation(decode_served(msgspec.json.Decoder(), policies[0]))


def _parse_annotation(policy: Any) -> Config:
    annotations = at(policy, "metadata", "annotations")  # empty if the policy has none
    try:
        return parse_config(annotations[_ANNOTATION])
    except (KeyError, ConfigError):
        problem = f"this version cannot read the annotation {_ANNOTATION} of the routing policy"
        raise _UnknownRoutingError(problem) from None


def _routing_may_matter(question: Question, config: Config, state: ClusterState) -> bool:
    """Whether to warn that Berth could not find out if a policy routes new Pods to it.

    Most users may not list policies. So they are warned only if the question is not about particular objects, and some
    workload's Pod has one of Berth's scheduler names.
    """
    if question.names:
        return False
    berth_names = set(config.pods.scheduler_names)
    return any(item.owners and item.scheduler in berth_names for item in state.items.values())


class _UnknownRoutingError(Exception):
    """It cannot be found out whether the cluster routes Pods to Berth. The message says why."""
