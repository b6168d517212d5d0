"""Reads the input of `berth simulate --helm`: a release as the API server would store it.

The file is the output of a dry run of Helm. Each of its objects is then tried in a dry run on the real API server,
which shows what would be stored and what would be refused. This module prints the notes from these dry runs.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass

import click

from berth.application import Application, InputError, helm
from berth.application.helm_objects import TriedObject
from berth.application.values import text
from berth.cli import inputs
from berth.cli.failures import CliError
from berth.cli.session import KUBERNETES, Session
from berth.cli.table import printable
from berth.embedded import EmbeddedError, try_release
from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED, Verdict
from berth.v1.simulation_pb2 import SimulationResult


@dataclass(frozen=True, slots=True)
class TriedUpgrade:
    """What there is to simulate, and what the dry runs add to the answer.

    Attributes:
        application: The objects of the release.
        refused: A result for each object that the API server has refused.
        dropped: The titles of the workloads and limits that the upgrade deletes.
        cluster: Where the dry runs were made, such as "context staging".
    """

    application: Application
    refused: list[SimulationResult]
    dropped: list[str]
    cluster: str


def read(session: Session, files: Sequence[str], kinds_file: str, *, force: bool) -> TriedUpgrade:
    """Read the release, and try its objects. Raises UsageError and CliError.

    `kinds_file` is the path of --kinds, which describes custom workload kinds. `force` is Helm's --force-conflicts.
    """
    cluster = session.kubernetes
    if cluster is None or len(files) != 1:
        raise click.UsageError(f"--helm needs one -f, and --cluster {KUBERNETES}")
    cluster_name = ""

    def remember_cluster(name: str) -> None:
        nonlocal cluster_name
        cluster_name = name

    try:
        release = helm.read_release(files[0], getattr(sys.stdin, "buffer", None))
        tried = asyncio.run(
            try_release(
                release,
                cluster.kubeconfig,
                cluster.context,
                as_user=cluster.as_user,
                as_groups=cluster.as_groups,
                force=force,
                connected=remember_cluster,
            )
        )
        application = helm.of_upgrade(tried, release.namespace, kinds_file or inputs.default_kinds(os.environ))
    except (InputError, EmbeddedError) as error:
        raise CliError(printable(str(error))) from None
    # Helm's output does not show whether --force-replace was given. With server-side apply, the flag is not allowed.
    is_upgrade = release.version > 1
    if is_upgrade and not release.is_server_side:
        click.echo("note: the answer is for an upgrade without --force-replace (--force in Helm 3)", err=True)
    _print_unvalidated(tried)
    _print_api_warnings(tried)
    _print_caveats(tried)
    inputs.print_remarks(application)  # the warnings about the manifests, and the count of skipped objects
    # The simulation still counts the workloads, ResourceQuotas and LimitRanges that the upgrade deletes.
    deleted_titles = helm.dropped_obstacles(tried)
    return TriedUpgrade(
        application=inputs.with_requested_tolerations(application),
        refused=[_refused(resource) for resource in tried if resource.refusal],
        dropped=deleted_titles,
        cluster=cluster_name,
    )


def _print_unvalidated(tried: Sequence[TriedObject]) -> None:
    """Print why a dry run could not validate an object (its `note`). Objects with the same reason share a line."""
    for reason in dict.fromkeys(resource.note for resource in tried if resource.note):
        titles = ", ".join(resource.title for resource in tried if resource.note == reason)
        click.echo(printable(f"note: could not validate {titles}: {reason}"), err=True)


def _print_api_warnings(tried: Sequence[TriedObject]) -> None:
    """Print the API server's warnings about each object (its `remarks`), such as one about a deprecated field."""
    for resource in tried:
        for warning in resource.remarks:
            click.echo(printable(f"note: {resource.title}: the API server warns: {warning}"), err=True)


def _print_caveats(tried: Sequence[TriedObject]) -> None:
    """Print what else the user should know about an object (its `notes`), although it predicts no failure.

    Objects with the same caveat share a line.
    """
    for caveat in dict.fromkeys(caveat for resource in tried for caveat in resource.notes):
        titles = ", ".join(resource.title for resource in tried if caveat in resource.notes)
        click.echo(printable(f"note: {titles}: {caveat}"), err=True)


def _refused(tried: TriedObject) -> SimulationResult:
    kind = tried.body["kind"]
    name = text(tried.body, "metadata", "name")
    verdict = Verdict(code=VERDICT_CODE_REFUSED, reason="UpdateRefused", message=tried.refusal)
    return SimulationResult(
        title=tried.title, kind=kind, name=name, reason=verdict.reason, message=verdict.message, verdict=verdict
    )
