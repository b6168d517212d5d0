"""Builds the requests of a simulation from parsed arguments, and makes the Simulate calls.

`berth simulate` uses a `Scenario`, as do the other verbs for larger manifests, and the what-if page. Usually a scenario
takes one Simulate call. There are further calls in these cases:

- `--add nodes=auto` tries several numbers of Nodes.
- If the server does not watch PodGroups, gangs that were translated from other kinds are simulated as single Pods.
- If something does not fit, one call finds out whether tolerating the taints of GPU Nodes would help. Other calls find
  which Pod sets of a gang fail. A Pod set is the Pods of one template, such as the workers of a RayCluster.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

import click

from berth import whatif
from berth.application import Application
from berth.cli.candidate_specs import CandidateSpec
from berth.cli.cluster_changes import RequestedChanges, resolve_name
from berth.cli.failures import is_not_watched
from berth.cli.fewest_added import find_fewest_added
from berth.cli.groups import Named
from berth.cli.inputs import TOLERATE, warn_of_invalid_fields, with_file_and_line
from berth.cli.manifests import subjects_of
from berth.cli.session import Session
from berth.cli.simulation_report import SimulationReport
from berth.client import Client
from berth.errors import InvalidArgumentError
from berth.v1 import simulation_pb2 as pb
from berth.v1.resources_pb2 import VERDICT_CODE_UNSCHEDULABLE

_MAX_ADDED: Final = 5000
"""The most candidates that a search for `auto` adds, counting those of the other --add options."""
TAINT_CAVEAT: Final = f"ExtendedResourceToleration, with which it fits; if the cluster has this plugin, add {TOLERATE}"
"""Follows "Not evaluated: ". It names the admission plugin that lets Pods with GPUs tolerate the taint of GPU Nodes."""


@dataclass(frozen=True, slots=True)
class Scenario:
    """What to place, and how to change the cluster first.

    `application` has the manifests, and `names` the existing objects to place before them. The fields from `count` to
    `preempt`, and `update`, are the options of `berth simulate` with the same names. `remedies` asks the server for
    changes with which everything would fit.
    """

    session: Session
    application: Application
    names: Sequence[Named] = ()
    count: int | Literal["max"] | None = None
    copies: int | Literal["max"] | None = None
    add: Sequence[CandidateSpec] = ()
    resize: Sequence[CandidateSpec] = ()
    cordon: Sequence[CandidateSpec] = ()
    drain: Sequence[CandidateSpec] = ()
    without: Sequence[CandidateSpec | Named] = ()
    preempt: bool = False
    remedies: bool = False
    update: bool = False
    warns: bool = True
    """Whether to warn of invalid manifests, and to make the further calls that explain why something does not fit.

    False for a second question about the same input, because the first has done both.
    """

    def run(self, profile: str) -> SimulationReport:
        """Check the arguments, connect, and simulate. Raises UsageError and CliError."""
        self._check_counts()
        translated_title = self._title_of_translated_workload()
        if self.count and translated_title:
            return self._with_count_as_copies(translated_title).run(profile)
        self._check_additions()
        self._add_caveats()

        session = self._session_with_scope()
        has_anything_to_place = self.application.entries or self.names or self.drain
        if self.update and not has_anything_to_place:  # the release changes no workload
            return SimulationReport(self.application, pb.SimulateResponse(fits=True))
        return session.call(lambda client: self.ask(client, profile))

    def _check_counts(self) -> None:
        if self.count and self.copies:
            raise click.UsageError("give --count or --copies, not both")
        if self.update and (self.count or self.copies or self.preempt):
            raise click.UsageError("--update cannot be used with --count, --copies or --preempt")

    def _title_of_translated_workload(self) -> str:
        """Return the title of the first workload that is simulated as other manifests, or else an empty string."""
        for workload in self.application.workloads:
            if workload.translated:
                return workload.title
        return ""

    def _with_count_as_copies(self, translated_title: str) -> "Scenario":
        """Return a scenario that copies the whole input in place of --count. Raises UsageError.

        A translated workload, such as a JobSet, is simulated as other manifests. A count of each of these would not be
        a count of the workload.
        """
        if self.names or len(self.application.workloads) > 1:
            raise click.UsageError(
                f"--count cannot copy {translated_title} separately; use --copies for the whole input"
            )
        return replace(self, count=None, copies=self.count)

    def _check_additions(self) -> None:
        automatic = [addition for addition in self.add if addition.is_auto]
        asks_for_max = "max" in (self.count, self.copies)
        if len(automatic) > 1 or (automatic and asks_for_max):
            raise click.UsageError("--add: give `auto` once, and not together with `max`")

    def _add_caveats(self) -> None:
        """Add caveats to the entries of `application`, in place, for what they ask and this scenario does not model."""
        entries = self.application.entries
        for entry in entries:
            # `origin` is the object in the file. It is `exclusive` if each replica wants a domain of its own.
            if self.copies and entry.origin.exclusive:
                entry.origin.caveats.append("the exclusive topology between copies, which may share a domain")
        if self.drain and self.application.skipped["PodDisruptionBudget"] and entries:
            entries[0].origin.caveats.append("the PodDisruptionBudgets of the input, for the drain")

    def _session_with_scope(self) -> Session:
        """Return a session that knows what `--cluster kubernetes` must read."""
        manifests = [entry.manifest for entry in self.application.entries]
        # A drain places the evicted Pods or Runs again.
        evicted_kinds = ["Pod" if drained.is_node else "Run" for drained in self.drain]
        return self.session.with_scope(*subjects_of(*self.names, *manifests), *evicted_kinds)

    async def ask(self, client: Client, profile: str) -> SimulationReport:
        """Like `run`, with an open client and valid arguments."""
        try:
            report = await self._simulate_or_search(client, profile)
        except InvalidArgumentError as error:
            if is_not_watched(error):
                # The server does not watch PodGroups. Try again without the groups that stand in for other gangs.
                ungrouped = self.application.without_gangs()
                if len(ungrouped.entries) < len(self.application.entries):
                    return await replace(self, application=ungrouped).ask(client, profile)
            raise with_file_and_line(self.application, error, first_step=len(self.names)) from None

        if report.answer.fits or not self.warns:
            return report
        await self._add_taint_caveats(client, profile, report)
        pod_set_reports = await self._simulate_pod_sets_of_failing_gangs(client, profile, report)
        return replace(report, without_gang=pod_set_reports)

    @property
    def _has_auto_addition(self) -> bool:
        return any(addition.is_auto for addition in self.add)

    async def _simulate_or_search(self, client: Client, profile: str) -> SimulationReport:
        if not self._has_auto_addition:
            return await self.simulate_once(client, profile)

        async def simulate_adding(auto_count: int) -> SimulationReport:
            return await self.simulate_once(client, profile, auto_count)

        max_added = _MAX_ADDED - sum(addition.count for addition in self.add)
        return await find_fewest_added(simulate_adding, max_added, copies=int(self.copies or 1))

    async def _add_taint_caveats(self, client: Client, profile: str, report: SimulationReport) -> None:
        """Add a caveat to each workload that fails only for the taints of its extended resources, such as GPUs."""
        results = self._results_of_manifests(report)
        tolerating_results = await self.fit_if_tolerating(client, profile)
        workloads = self.application.workloads
        for workload, result, fits_if_tolerating in zip(workloads, results, tolerating_results, strict=False):
            if fits_if_tolerating and not result.fits:
                first_step = workload.parts[0]  # each part has the manifests of one step
                first_step[0].origin.caveats.append(TAINT_CAVEAT)

    async def fit_if_tolerating(self, client: Client, profile: str) -> list[bool]:
        """Return for each workload whether it fits if it tolerates the taints of its extended resources.

        The list is empty if no workload has such resources.
        """
        tolerating = self.application.tolerating_extended_resources()
        if tolerating.entries == list(self.application.entries):
            return []
        scenario = replace(self, application=tolerating, warns=False, remedies=False)
        report = await scenario.simulate_once(client, profile)
        return [result.fits for result in self._results_of_manifests(report)]

    async def _simulate_pod_sets_of_failing_gangs(
        self, client: Client, profile: str, report: SimulationReport
    ) -> dict[str, SimulationReport]:
        """Return a report on the Pod sets of each failing gang, placed without the gang, by the workload's title.

        The search for a gang stops at the first Pod set that fails, so the gang's own result would hide the others.
        """
        if self.update or self.copies or self._has_auto_addition:
            return {}
        reports = {}
        for workload, result in zip(self.application.workloads, self._results_of_manifests(report), strict=False):
            # A mixed gang has several Pod sets, such as a head and its workers.
            if workload.has_mixed_gang and result.verdict.code == VERDICT_CODE_UNSCHEDULABLE:
                entries = [entry for part in workload.parts for entry in part]
                only_this_workload = replace(self.application, entries=entries)
                pod_sets = only_this_workload.without_gangs(with_caveat=False)
                scenario = replace(self, application=pod_sets, names=(), remedies=False, warns=False)
                reports[workload.title] = await scenario.simulate_once(client, profile)
        return reports

    def _results_of_manifests(self, report: SimulationReport) -> list[pb.SimulationResult]:
        """Return the results that follow those of the named objects, starting with one for each workload."""
        return report.results()[len(self.names) :]

    async def simulate_once(self, client: Client, profile: str, auto_count: int = 0) -> SimulationReport:
        """Make one Simulate call. `auto_count` is the number of candidates to add for `auto`."""
        named_steps = []
        for named in self.names:
            reference = await resolve_name(client, self.session, named)
            named_steps.append(whatif.step(reference, self.count))

        answer = await client.simulate(
            *named_steps,
            *self.application.steps(self.count),
            changes=await self._requested_changes().to_messages(client, auto_count),
            objects=self.application.objects,
            copies=self.copies,
            preempt=self.preempt,
            remedies=self.remedies,
            update=self.update,
            profile=profile,
        )

        is_first_call = auto_count == 0  # a search for `auto` makes further calls, which must not repeat the warnings
        if self.warns and is_first_call:
            manifest_results = answer.results[len(named_steps) :]
            warn_of_invalid_fields(self.application, [result.verdict for result in manifest_results])
        return SimulationReport(
            self.application,
            answer,
            counting=self.count == "max",
            copies=bool(self.copies),
            preempts=self.preempt,
            updates=self.update,
            adds=not (self.update or self.count),
        )

    def _requested_changes(self) -> RequestedChanges:
        # If no existing object is named, `--add pods=2` adds Runtime Pods to the namespace of the first manifest.
        if self.application.entries and not self.names:
            pool_namespace = self.application.entries[0].origin.namespace
        else:
            pool_namespace = self.session.settings.namespace
        return RequestedChanges(
            self.session,
            pool_namespace,
            add=self.add,
            resize=self.resize,
            cordon=self.cordon,
            drain=self.drain,
            without=self.without,
        )
