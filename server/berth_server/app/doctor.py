"""`berth-server doctor`: checks whether a server with the given flags would work on its cluster.

It changes nothing. It prints the problems first, each with a remedy, and then a few lines on what is fine. This module
runs the checks in order. A `Checkup` makes their queries to the API server.
"""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime
from typing import Final

from berth.cli.doctor.findings import Finding, State, print_findings
from berth_server.api.ports import KubeError
from berth_server.app.check_apis import ApiChecks
from berth_server.app.check_host import check_certificates, check_clock, check_memory
from berth_server.app.check_leases import LeaseChecks
from berth_server.app.cluster_access import lease_namespace, user_agent
from berth_server.app.components import build_kinds, engines_of, groups_of
from berth_server.app.errors import StartError
from berth_server.app.kube_scheduler import preemption_warnings
from berth_server.app.needs import needed_rights
from berth_server.app.neighbours import neighbours
from berth_server.app.plugins import filter_warnings
from berth_server.config.file import Config
from berth_server.config.settings import KUBERNETES, Settings
from berth_server.framework.kinds import Kinds
from berth_server.kube.checkup import Checkup
from berth_server.kube.client.about import version_and_clock
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import CredentialsError, Source
from berth_server.kube.client.library import LibraryClient
from berth_server.objects.clock import SECOND

_PRINT_ORDER: Final = (State.FAILED, State.WARNING, State.OK)
_SUMMARY_BY_CHECK: Final = {"rights": "rights that Berth needs and has", "served": "APIs that are served"}
"""The checks with many findings. Their passed findings are printed as one count, after this text."""


def doctor(settings: Settings, config: Config) -> None:
    """Print every finding, and exit with 1 if a check failed. Raises StartError for a cluster from files."""
    if settings.cluster != KUBERNETES:
        raise StartError("doctor checks a real cluster: leave out --cluster")
    findings = _problems_first(examine(settings, config))
    has_failed = asyncio.run(print_findings(findings))
    sys.exit(1 if has_failed else 0)


async def _problems_first(findings: AsyncIterator[Finding]) -> AsyncIterator[Finding]:
    """Yield failures, then warnings, then what is fine, and last the summaries."""
    all_findings = [finding async for finding in findings]
    all_findings.sort(key=lambda finding: _PRINT_ORDER.index(finding.state))

    passed_by_check = Counter[str]()
    for finding in all_findings:
        if finding.state is State.OK and finding.check in _SUMMARY_BY_CHECK:
            passed_by_check[finding.check] += 1
        else:
            yield finding
    for check, count in passed_by_check.items():
        yield Finding(check, State.OK, f"{_SUMMARY_BY_CHECK[check]}: {count}")


async def examine(settings: Settings, config: Config, *, now: int | None = None) -> AsyncIterator[Finding]:
    """Run the checks and yield their findings. `now` is this machine's wall clock in microseconds."""
    for finding in (*check_certificates(settings), *_check_profiles(settings, config)):
        yield finding

    source = Source(settings.kubeconfig, settings.context)
    try:
        async with Connection(source, user_agent()) as connection, LibraryClient(connection) as client:
            async for finding in _check_cluster(settings, config, source, client, now):
                yield finding
    except CredentialsError as error:
        yield Finding("connection", State.FAILED, str(error), "Pass a kubeconfig file with --kubeconfig.")


def _check_profiles(settings: Settings, config: Config) -> Iterator[Finding]:
    """Build the profiles as `serve` does. Raises StartError."""
    engines = engines_of(config, Kinds(build_kinds(settings, config)))
    for warning in filter_warnings(engines):
        yield Finding("profiles", State.WARNING, warning, "To turn off only a score, leave the plugin's filter on.")
    for warning in preemption_warnings(settings, config):
        yield Finding("profiles", State.WARNING, warning, "Set preemption.enabled to true or false.")


async def _check_cluster(
    settings: Settings, config: Config, source: Source, client: LibraryClient, now: int | None
) -> AsyncIterator[Finding]:
    """Run the checks that need the API server. A failed request ends them."""
    connection = client.connection
    kinds = Kinds(build_kinds(settings, config), groups_of(settings, config))
    try:
        version, server_time = await version_and_clock(connection)
    except KubeError as error:
        remedy = "Check the address, the credentials and the proxy, and that the API server is running."
        yield Finding("connection", State.FAILED, str(error), remedy)
        return
    yield Finding("connection", State.OK, f"{connection.server} is {version}")

    local_time = now if now is not None else round(datetime.now(UTC).timestamp() * SECOND)
    yield check_clock(local_time, server_time)

    own_namespace = lease_namespace(settings, source)
    cluster_time = server_time or local_time
    try:
        async for finding in _check_objects(settings, config, kinds, client, own_namespace, now=cluster_time):
            yield finding
    except KubeError as error:
        yield Finding("connection", State.FAILED, str(error), "Run doctor again: the API server did not answer.")


async def _check_objects(
    settings: Settings, config: Config, kinds: Kinds, client: LibraryClient, own_namespace: str, now: int
) -> AsyncIterator[Finding]:
    """Check the resources, the rights, the Leases, other schedulers' Pods and the memory. Raises a KubeError."""
    checkup = Checkup(client)
    api_checks = ApiChecks(kinds, client.connection, checkup)
    async for finding in api_checks.check_resources(config):
        yield finding
    async for finding in api_checks.check_rights(needed_rights(settings, config, kinds, own_namespace)):
        yield finding

    lease_checks = LeaseChecks(checkup, own_namespace, now)
    async for finding in lease_checks.run(settings, config, has_runs=api_checks.has_runs):
        yield finding

    async for finding in neighbours(settings, config, kinds, checkup):
        yield finding
    for finding in await check_memory(kinds, checkup):
        yield finding
