"""Reads the input of `berth simulate --helm`: a release as the API server would store it.

The file is the output of a dry run of Helm. Each of its objects is then tried in a dry run on the real API server,
which shows what would be stored and what would be refused. This module prints the notes from these dry runs.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace

import click

from berth.application import Application, InputError, helm
from berth.application.helm import awaits_pods, describe_unawaited
from berth.application.helm_objects import TriedObject
from berth.application.values import text
from berth.cli.arguments import inputs
from berth.cli.connection.session import KUBERNETES, Kubernetes, Session
from berth.cli.failures import CliError
from berth.cli.output.printing import print_line
from berth.cli.output.table import abridged_list, printable
from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.simulate.simulation_sums import sum_of_workload
from berth.cli.simulate.simulation_text import is_stuck, may_get_stuck
from berth.cli.wording.verdicts import first_negative
from berth.embedded import EmbeddedError, try_release
from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED, VERDICT_CODE_UNSCHEDULABLE, Verdict
from berth.v1.simulation_pb2 import SimulationResult


@dataclass(frozen=True, slots=True)
class TriedUpgrade:
    """What there is to simulate, and what the dry runs add to the answer.

    Attributes:
        application: The objects of the release.
        refused: A result for each object that the API server has refused.
        dropped: The titles of the workloads and limits that the upgrade deletes.
        cluster_name: Where the dry runs were made, such as "context staging".
        stalled: Why Helm would wait in vain, by the title of the object.
        unawaited: The kind, namespace and name of each workload for whose Pods Helm does not wait.
    """

    application: Application
    refused: list[SimulationResult]
    dropped: list[str]
    cluster_name: str
    stalled: dict[str, str]
    unawaited: set[tuple[str, str, str]]

    def add_findings_to(self, report: SimulationReport) -> SimulationReport:
        """Return the report with what only the dry runs show. Refusals are written into `report.answer` in place."""
        report = self._warn_of_unawaited(report)
        # The simulation still counts the workloads, ResourceQuotas and LimitRanges that the upgrade deletes.
        if self.dropped and _predicts_trouble(report):
            titles = abridged_list(self.dropped, 80)
            report = _extend_conclusion(report, f"this still counts {titles}, which the upgrade deletes")
        if self.cluster_name:
            report = _extend_conclusion(report, f"checked in {self.cluster_name}")
        if self.stalled:
            report = replace(report, stalled=self.stalled)
            report.answer.fits = False
            report.answer.verdict.CopyFrom(Verdict(code=VERDICT_CODE_UNSCHEDULABLE))
        if self.refused:
            report.answer.fits = False
            report.answer.refused.extend(self.refused)
            report.answer.verdict.CopyFrom(self.refused[0].verdict)
        return report

    def _warn_of_unawaited(self, report: SimulationReport) -> SimulationReport:
        """Turn the failures of Pods for which Helm does not wait into warnings, and take them out of the verdict."""
        answer = report.answer
        warnings = {}
        deciding = [*answer.refused, *answer.evicted]
        for workload, steps in report.steps_by_workload():
            if workload is None or workload.parts[0][0].origin.name not in self.unawaited:
                deciding += steps
                continue
            total = sum_of_workload(workload, steps)
            if not total.fits or is_stuck(total):
                problem = describe_unawaited(total.kind, "they would not start now")
                warnings[total.title] = f"{total.title}: {problem}"
                print_line(f"warning: {warnings[total.title]}", err=True)
                for step in steps:  # no rollout gets stuck
                    step.ClearField("forecast")
                    step.ClearField("rollout")
        if not warnings:
            return report

        answer.verdict.CopyFrom(first_negative(step.verdict for step in deciding))
        application = replace(report.application, warnings=[*report.application.warnings, *warnings.values()])
        return replace(report, application=application, unawaited=tuple(warnings))


def _predicts_trouble(report: SimulationReport) -> bool:
    return not report.answer.fits or any(may_get_stuck(result) for result in report.answer.results)


def _extend_conclusion(report: SimulationReport, clause: str) -> SimulationReport:
    conclusion = f"{report.conclusion}; {clause}" if report.conclusion else clause
    return replace(report, conclusion=conclusion)


def read(session: Session, files: Sequence[str], kinds_file: str, *, force: bool) -> TriedUpgrade:
    """Read the release, and try its objects. Raises UsageError and CliError.

    `kinds_file` is the path of --kinds, which describes custom workload kinds. `force` is Helm's --force-conflicts.
    """
    cluster = session.kubernetes
    if cluster is None or len(files) != 1:
        raise click.UsageError(f"--helm needs one -f, and --cluster {KUBERNETES}")

    try:
        release = helm.read_release(files[0], getattr(sys.stdin, "buffer", None))
        tried, cluster_name = _dry_run_objects(release, cluster, force=force)
        application = helm.of_upgrade(tried, release.namespace, kinds_file or inputs.default_kinds(os.environ))
    except (InputError, EmbeddedError) as error:
        raise CliError(printable(str(error))) from None

    _print_force_replace_note(release)
    _print_unvalidated(tried)
    _print_api_warnings(tried)
    _print_caveats(tried)
    inputs.print_remarks(application)

    return TriedUpgrade(
        application=inputs.with_requested_tolerations(application),
        refused=[_result_of_refusal(resource) for resource in tried if resource.refusal],
        dropped=helm.dropped_obstacles(tried),
        cluster_name=cluster_name,
        stalled={resource.title: resource.stall for resource in tried if resource.stall},
        unawaited=_unawaited_workloads(tried, release.namespace),
    )


def _unawaited_workloads(tried: Sequence[TriedObject], namespace: str) -> set[tuple[str, str, str]]:
    workloads = [resource for resource in tried if not awaits_pods(resource, tried, namespace)]
    return {(each.body["kind"], each.namespace or namespace, text(each.body, "metadata", "name")) for each in workloads}


def _dry_run_objects(
    release: helm.HelmRelease, cluster: Kubernetes, *, force: bool
) -> tuple[Sequence[TriedObject], str]:
    """Try each object of the release on the API server. Return the results, and the name of the cluster."""
    cluster_name = ""

    def remember_cluster(name: str) -> None:
        nonlocal cluster_name
        cluster_name = name

    dry_runs = try_release(
        release,
        cluster.kubeconfig,
        cluster.context,
        as_user=cluster.as_user,
        as_groups=cluster.as_groups,
        force=force,
        connected=remember_cluster,
    )
    tried = asyncio.run(dry_runs)
    return tried, cluster_name


def _print_force_replace_note(release: helm.HelmRelease) -> None:
    # Helm's output does not show whether --force-replace was given. With server-side apply, the flag is not allowed.
    is_upgrade = release.version > 1
    if is_upgrade and not release.is_server_side:
        click.echo("note: the answer is for an upgrade without --force-replace (--force in Helm 3)", err=True)


def _print_unvalidated(tried: Sequence[TriedObject]) -> None:
    """Print why a dry run could not validate an object. Objects with the same reason share a line."""
    titles_by_reason: dict[str, list[str]] = {}
    for resource in tried:
        if resource.why_unvalidated:
            titles_by_reason.setdefault(resource.why_unvalidated, []).append(resource.title)
    for reason, titles in titles_by_reason.items():
        click.echo(printable(f"note: could not validate {', '.join(titles)}: {reason}"), err=True)


def _print_api_warnings(tried: Sequence[TriedObject]) -> None:
    """Print the API server's warnings about each object, such as one about a deprecated field."""
    for resource in tried:
        for warning in resource.api_warnings:
            click.echo(printable(f"note: {resource.title}: the API server warns: {warning}"), err=True)


def _print_caveats(tried: Sequence[TriedObject]) -> None:
    """Print what else the user should know about an object, although it predicts no failure.

    Objects with the same caveat share a line.
    """
    all_caveats = [caveat for resource in tried for caveat in resource.caveats]
    distinct_caveats = dict.fromkeys(all_caveats)
    for caveat in distinct_caveats:
        titles = ", ".join(resource.title for resource in tried if caveat in resource.caveats)
        click.echo(printable(f"note: {titles}: {caveat}"), err=True)


def _result_of_refusal(tried: TriedObject) -> SimulationResult:
    kind = tried.body["kind"]
    name = text(tried.body, "metadata", "name")
    verdict = Verdict(code=VERDICT_CODE_REFUSED, reason="UpdateRefused", message=tried.refusal)
    return SimulationResult(
        title=tried.title, kind=kind, name=name, reason=verdict.reason, message=verdict.message, verdict=verdict
    )
