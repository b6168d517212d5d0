"""`berth-server doctor`: checks whether a server with the given flags would work on its cluster.

It changes nothing. It prints the problems first, each with a remedy, and then a few lines on what is fine.

`kinds.followed` has the resources that the server would list and watch, by kind. A `Checkup` queries the API server.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509

from berth.cli.findings import Finding, State, memory_warnings, print_findings
from berth.manifests.gangs import LABEL, MIN_COUNT
from berth.manifests.limits import problem_of, read_bytes
from berth_server.api.ports import KubeError
from berth_server.app.kube_scheduler import RACE, preemption_warnings, remedy_of, rival_lease
from berth_server.app.needs import needed_rights
from berth_server.app.neighbours import neighbours
from berth_server.app.plugins import filter_warnings
from berth_server.app.wiring import StartError, engines_of, groups_of, kinds_of, lease_namespace, user_agent
from berth_server.config.file import Config
from berth_server.config.groups import OFF, VERSIONS
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.framework.kinds import Kinds
from berth_server.groups.model.objects import API_GROUP
from berth_server.kube.checkup import Checkup, NeededRight
from berth_server.kube.client.about import version_and_clock
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.discovery import older_api, serves
from berth_server.kube.client.library import LibraryClient
from berth_server.kube.election.election import LeaseRecord
from berth_server.objects.clock import SECOND
from berth_server.objects.followed import Api, Followed, Role
from berth_server.objects.reports import LIMITATIONS
from berth_server.objects.timestamps import micros
from berth_server.observability.memory import memory_limit

KRUNTIMES_LEASE: Final = "kruntimes-scheduler.kruntimes.com"
"""The Lease of kruntimes' own scheduler, which Berth replaces."""
MOST_SKEW: Final = 10.0
"""The tolerated clock skew in seconds. Berth rejects heartbeats that are more than 30 s off from its own clock."""
ALIVE_SECONDS: Final = 60.0
"""A Lease that has not been renewed for this long counts as expired."""
ENDS_SOON_DAYS: Final = 14
"""A certificate that expires within this many days gets a warning."""
_BASE_BYTES: Final = 160 * 2**20
_BYTES_FOR_EACH_POD: Final = 11 * 2**10
"""The memory for one Pod, with its share of Nodes, volumes and controllers.

This figure and _BASE_BYTES follow from docs/reference/performance.md.
"""
_NO_WORKLOAD_API: Final = Finding(
    "gangs",
    State.OK,
    "the Workload API is off: without the gate GenericWorkload, the API server drops spec.schedulingGroup of Pods",
    f"Such Pods are bound one by one. Declare gangs with the label {LABEL} and the annotation {MIN_COUNT}.",
)
_ORDER: Final = (State.FAILED, State.WARNING, State.OK)
_COUNTED: Final = {"rights": "rights that Berth needs and has", "served": "APIs that are served"}
"""The checks with many findings. Their passed findings are printed as one count, after this text."""


def doctor(settings: Settings, config: Config) -> None:
    """Print every finding, and exit with 1 if a check failed. Raises StartError for a cluster from files."""
    if settings.cluster != KUBERNETES:
        raise StartError("doctor checks a real cluster: leave out --cluster")
    failed = asyncio.run(print_findings(_problems_first(examine(settings, config))))
    sys.exit(1 if failed else 0)


async def _problems_first(findings: AsyncIterator[Finding]) -> AsyncIterator[Finding]:
    """Yield failures, then warnings, then what is fine. The passed findings of a check in _COUNTED become one."""
    every = [finding async for finding in findings]
    passed = Counter[str]()
    for finding in sorted(every, key=lambda finding: _ORDER.index(finding.state)):
        if finding.state is State.OK and finding.check in _COUNTED:
            passed[finding.check] += 1
        else:
            yield finding
    for check, count in passed.items():
        yield Finding(check, State.OK, f"{_COUNTED[check]}: {count}")


async def examine(settings: Settings, config: Config, *, now: int | None = None) -> AsyncIterator[Finding]:
    """Run the checks and yield their findings. `now` is this machine's wall clock in microseconds."""
    for finding in (*_certificates(settings), *_profiles(settings, config)):
        yield finding
    source = Source(settings.kubeconfig, settings.context)
    try:
        async with Connection(source, user_agent()) as connection, LibraryClient(connection) as client:
            async for finding in _cluster(settings, config, source, client, now):
                yield finding
    except CredentialsError as error:
        yield Finding("connection", State.FAILED, str(error), "Pass a kubeconfig file with --kubeconfig.")


async def _cluster(
    settings: Settings, config: Config, source: Source, client: LibraryClient, now: int | None
) -> AsyncIterator[Finding]:
    """Run the checks that need the API server. A failed request ends them."""
    connection = client.connection
    checkup = Checkup(client)
    kinds = Kinds(kinds_of(settings, config), groups_of(settings, config))
    try:
        version, server_time = await version_and_clock(connection)
    except KubeError as error:
        remedy = "Check the address, the credentials and the proxy, and that the API server is running."
        yield Finding("connection", State.FAILED, str(error), remedy)
        return
    yield Finding("connection", State.OK, f"{connection.server} is {version}")
    local_time = now if now is not None else round(datetime.now(UTC).timestamp() * SECOND)
    yield _clock(local_time, server_time)
    namespace = lease_namespace(settings, source)
    try:
        unserved: set[Api] = set()
        async for finding in _resources(config, kinds, client, unserved):
            yield finding
        async for finding in _rights(needed_rights(settings, config, kinds, namespace), kinds, checkup, unserved):
            yield finding
        async for finding in _leases(settings, config, kinds, checkup, unserved, namespace, server_time or local_time):
            yield finding
        async for finding in neighbours(settings, config, kinds, checkup):
            yield finding
        for finding in await _memory(kinds, checkup):
            yield finding
    except KubeError as error:
        yield Finding("connection", State.FAILED, str(error), "Run doctor again: the API server did not answer.")


async def _resources(config: Config, kinds: Kinds, client: LibraryClient, unserved: set[Api]) -> AsyncIterator[Finding]:
    """Check which of the watched resources the API server serves, and add the others to `unserved`."""
    connection = client.connection
    for followed in kinds.followed.values():
        # An older cluster may serve the resource only in an earlier API version, such as v1beta1.
        api = followed.served_as(await older_api(connection, followed))
        if not await serves(connection, api):
            unserved.add(followed.api)
        yield _served(followed, api.version, served=followed.api not in unserved)
    if all(followed.api in unserved for followed in kinds.followed.values() if followed.role is Role.ITEM):
        remedy = "Install kruntimes, or set kinds.pod.mode to read or schedule."
        yield Finding("kinds", State.WARNING, "there is nothing to schedule: Pods are off", remedy)
    if config.pods.mode == "schedule" and not await _has_workload_api(connection):
        yield _NO_WORKLOAD_API


async def _rights(
    rights: Iterable[NeededRight], kinds: Kinds, checkup: Checkup, unserved: set[Api]
) -> AsyncIterator[Finding]:
    """Ask the API server about each right. A missing right is only a warning if Berth can work without it.

    A *limitation* says what Berth cannot do without a right. It is empty if Berth cannot work at all.
    """
    unlisted = set()  # the resources that Berth may not list
    # LIMITATIONS covers the resources that are read on demand and not watched, such as Events.
    limitations = LIMITATIONS | {kind: followed.limitation for kind, followed in kinds.followed.items()}
    for right in rights:
        granted = await checkup.may(right)
        if not granted and right.verb == "list":
            unlisted.add(right.api)
        # An optional resource that can be listed but not watched would go stale, so that is a failure.
        limitation = limitations[right.api.name] if right.api in unlisted else ""
        # A write that prepares a bind, such as one to a claim, has a limitation of its own.
        target = kinds.followed.get(right.api.name)
        if target is not None and (right.verb, right.subresource) in target.writes:
            limitation = target.write_limitation
        # Another verb may do instead: Berth can renew its Lease with `patch` in place of `update`.
        if not granted and right.fallback and await checkup.may(replace(right, verb=right.fallback)):
            limitation = f"Berth uses {right.fallback}, which no built-in FlowSchema prioritizes"
        yield _right(right, limitation, granted=granted, served=right.api not in unserved)


async def _leases(
    settings: Settings,
    config: Config,
    kinds: Kinds,
    checkup: Checkup,
    unserved: set[Api],
    namespace: str,
    now: int,
) -> AsyncIterator[Finding]:
    """Check Berth's own Lease, and those of the schedulers that Berth is meant to replace."""
    async for finding in _own_lease(settings, checkup, namespace, now):
        yield finding
    runs = kinds.followed.get("Run")
    schedules_runs = settings.role == "scheduler" and runs is not None and runs.api not in unserved
    # If Berth shares that scheduler's Lease, only one of the two leads at a time.
    if schedules_runs and settings.lease_name != KRUNTIMES_LEASE:
        async for finding in _kruntimes_scheduler(checkup, namespace, now):
            yield finding
    if (rival := rival_lease(settings, config, namespace)) is not None:
        rival_namespace, rival_name = rival
        yield await _kube_scheduler(checkup, rival_namespace, rival_name, now)


async def _memory(kinds: Kinds, checkup: Checkup) -> Iterable[Finding]:
    """Compare the limit of the container in which doctor runs with what a server would need for the cluster's Pods."""
    limit = memory_limit()
    pods = kinds.followed["Pod"]
    if not limit:
        return ()
    if pods.selector:
        return ()  # the server would watch only the Runtime Pods, so the number of all Pods says nothing
    if not await checkup.may(NeededRight("list", pods.api)):
        return ()
    count = await checkup.count(pods.api)
    needed = _BASE_BYTES + count * _BYTES_FOR_EACH_POD
    return memory_warnings(f"for {count:,} Pods, a server in this container needs about", needed, limit)


async def _has_workload_api(connection: Connection) -> bool:
    for version in VERSIONS["podGroup"]:
        if version != OFF and await serves(connection, Api("PodGroup", API_GROUP, version, "podgroups")):
            return True
    return False


def _served(followed: Followed, version: str, *, served: bool) -> Finding:
    """Return the finding for one watched resource. `version` is the API version that Berth would use."""
    api = f"{followed.api.resource} {version}"
    # Berth never writes in an older API version, and can read only some of those versions.
    if version != followed.api.version and (followed.writes or not followed.reads(version)):
        problem = f"only {api} is served, so {followed.limitation}"
        return Finding("served", State.WARNING, problem, f"Upgrade Kubernetes until it serves {followed.api.version}.")
    if served:
        return Finding("served", State.OK, f"{api} is served")
    if followed.role is Role.GROUP:
        remedy = "Enable that API in kube-apiserver, or set `groups` in the configuration to a version that is served."
        return Finding("served", State.WARNING, f"{api} is not served: members of groups wait", remedy)
    if followed.addon:  # an API that a cluster may lack
        return Finding("add-on", State.OK, f"{api} is not served: it counts as empty until it is installed")
    remedy = "Install kruntimes, or set kinds.run.mode to auto." if followed.api.group else "Check the server's URL."
    return Finding("served", State.FAILED, f"{api} is not served", remedy)


def _right(right: NeededRight, limitation: str, *, granted: bool, served: bool) -> Finding:
    group = right.api.group or '""'
    where = f"in namespace {right.namespace}" if right.namespace else "everywhere"
    what = f"{right.verb} {right.resource} of {group} {where}"
    if granted:
        return Finding("rights", State.OK, f"may {what}")
    remedy = f"Add verb {right.verb} on resource {right.resource} of apiGroup {group} to Berth's role."
    if not served:
        return Finding("rights", State.WARNING, f"may not {what}, which is needed once that API is served", remedy)
    if limitation:
        return Finding("rights", State.WARNING, f"may not {what}, so {limitation}", remedy)
    return Finding("rights", State.FAILED, f"may not {what}", remedy)


def _clock(local_time: int, server_time: int | None) -> Finding:
    """Compare this machine's clock with the API server's. Both times are in microseconds."""
    if server_time is None:
        return Finding("clock", State.WARNING, "the API server sends no Date header", "Compare the clocks by hand.")
    skew = (local_time - server_time) / SECOND
    # The Date header is truncated to whole seconds, so equal clocks show a skew of 0 to 1 s. Report only what is
    # beyond.
    certain_skew = max(0.0, skew - 1, -skew)
    message = f"{certain_skew:.0f} s {'ahead of' if skew > 0 else 'behind'} the API server's"
    if abs(skew) <= MOST_SKEW:
        return Finding("clock", State.OK, message)
    return Finding("clock", State.FAILED, message, "Synchronize the clocks with NTP: Berth may reject heartbeats.")


async def _own_lease(settings: Settings, checkup: Checkup, namespace: str, now: int) -> AsyncIterator[Finding]:
    leases = await checkup.leases(settings.lease_name, namespace)
    title = f"{namespace}/{settings.lease_name}"
    if not settings.leader_elect:
        yield Finding("lease", State.OK, "not used: --leader-elect off")
    elif leases is None:
        return  # the missing right has its own finding
    elif (own := leases.get(namespace)) is None or not own.holder:
        yield Finding("lease", State.OK, f"{title} has no holder: the first replica to start will lead")
    elif _age(own, now) < ALIVE_SECONDS:
        yield Finding("lease", State.OK, f"{title} is held by {_holder(own, now)}")
    else:
        yield Finding("lease", State.OK, f"{title} was held by {_holder(own, now)}: it has expired")


async def _kruntimes_scheduler(checkup: Checkup, namespace: str, now: int) -> AsyncIterator[Finding]:
    """Report each kruntimes scheduler that still renews its Lease, and so competes for the same Runs."""
    others = await checkup.leases(KRUNTIMES_LEASE, namespace)
    if others is None:
        remedy = "To see whether the kruntimes scheduler runs, run doctor as a user who may list Leases."
        yield Finding("lease", State.WARNING, f"may not read {KRUNTIMES_LEASE}", remedy)
        return
    for where, record in others.items():
        if record.holder and _age(record, now) < ALIVE_SECONDS:
            yield Finding(
                "lease",
                State.FAILED,
                f"{where}/{KRUNTIMES_LEASE} is held by {_holder(record, now)}",
                f"Stop that scheduler, or share its Lease: --lease-name {KRUNTIMES_LEASE} --lease-namespace {where}.",
            )


async def _kube_scheduler(checkup: Checkup, namespace: str, name: str, now: int) -> Finding:
    title = f"{namespace}/{name}"
    leases = await checkup.leases(name, namespace)
    if leases is None:
        remedy = f"To see whether kube-scheduler runs, allow Berth to get the Lease {title}."
        return Finding("lease", State.WARNING, f"may not read {title}", remedy)
    record = leases.get(namespace)
    if record is not None and record.holder and _age(record, now) < ALIVE_SECONDS:
        message = f"{RACE}: {title} is held by {_holder(record, now)}"
        return Finding("lease", State.FAILED, message, remedy_of(namespace, name))
    return Finding("lease", State.OK, f"kube-scheduler does not renew {title}")


def _profiles(settings: Settings, config: Config) -> Iterator[Finding]:
    """Build the profiles as `serve` does. Raises StartError."""
    for warning in filter_warnings(engines_of(config, Kinds(kinds_of(settings, config)))):
        yield Finding("profiles", State.WARNING, warning, "To turn off only a score, leave the plugin's filter on.")
    for warning in preemption_warnings(settings, config):
        yield Finding("profiles", State.WARNING, warning, "Set preemption.enabled to true or false.")


def _holder(record: LeaseRecord, now: int) -> str:
    at = f" at {record.address}" if record.address else ""
    return f"{record.holder}{at}, renewed {max(_age(record, now), 0):.0f} s ago"


def _age(record: LeaseRecord, now: int) -> float:
    """Return the seconds since the Lease was renewed. `now` is in microseconds."""
    renewed = micros(record.renewed)
    return float("inf") if renewed is None else (now - renewed) / SECOND


def _certificates(settings: Settings) -> Iterator[Finding]:
    files = () if settings.tls is None else (settings.tls.certificate, settings.tls.client_ca)
    for path in files:
        if path is not None:
            yield _certificate(path)


def _certificate(path: Path) -> Finding:
    try:
        chain = x509.load_pem_x509_certificates(read_bytes(path))
    except (OSError, ValueError) as error:
        problem = problem_of(error) if isinstance(error, OSError) else error
        return Finding("certificate", State.FAILED, f"{path}: {problem}", "Pass a PEM certificate file.")
    ends = min(certificate.not_valid_after_utc for certificate in chain)
    days = (ends - datetime.now(UTC)).days
    if days < 0:
        return Finding(
            "certificate", State.FAILED, f"{path} expired on {ends:%Y-%m-%d}", "Renew it: clients reject it."
        )
    if days < ENDS_SOON_DAYS:
        return Finding(
            "certificate", State.WARNING, f"{path} expires in {days} days", "Renew it; no restart is needed."
        )
    return Finding("certificate", State.OK, f"{path} is valid until {ends:%Y-%m-%d}")
