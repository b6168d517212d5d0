"""Builds the requests of a simulation from parsed arguments, and searches for the number of candidates to add.

`berth simulate` uses a `Scenario`, as do the other verbs for larger manifests, and the what-if page. Usually a scenario
takes one Simulate call. There are further calls in these cases:

- `--add nodes=auto` tries several numbers of Nodes; see `_fewest`.
- If the server does not watch PodGroups, gangs that were translated from other kinds are simulated as single Pods.
- If something does not fit, one call finds out whether tolerating the taints of GPU Nodes would help. Other calls find
  which Pod sets of a gang fail. A Pod set is the Pods of one template, such as the workers of a RayCluster.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Literal

import click

from berth import items, whatif
from berth.application import Application
from berth.cli.candidate_specs import CandidateSpec
from berth.cli.failures import is_not_watched
from berth.cli.groups import Named, look_up
from berth.cli.inputs import TOLERATE, warn_of_invalid_fields, with_file_and_line
from berth.cli.lookup import means_node
from berth.cli.manifests import subjects_of
from berth.cli.options import ANY_GROUP, ANY_KIND
from berth.cli.session import Session
from berth.cli.simulation_report import SimulationReport
from berth.cli.simulation_text import LIMIT_REACHED, may_get_stuck
from berth.cli.table import abridged_list
from berth.client import Client
from berth.errors import InvalidArgumentError
from berth.v1 import simulation_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest
from berth.v1.resources_pb2 import VERDICT_CODE_UNSCHEDULABLE, Item

_GROUPS: Final = {"PodGroup": items.pod_group, "CompositePodGroup": items.composite_pod_group}
_MAX_ADDED: Final = 5000
TAINT_CAVEAT: Final = f"ExtendedResourceToleration, with which it fits; if the cluster has this plugin, add {TOLERATE}"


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
    refused: Sequence[pb.SimulationResult] = ()
    """The objects of the input that the API server has refused in a dry run."""
    dropped: Sequence[str] = ()
    """The titles of the workloads and limits that the upgrade deletes. The simulation keeps them."""
    cluster: str = ""
    """The cluster in which the dry runs were made, such as "context staging"."""
    warns: bool = True
    """Whether to print warnings about invalid manifests. False for a second question about the same input."""

    def run(self, profile: str) -> SimulationReport:
        """Ask the server. Raises UsageError and CliError."""
        workloads = self.application.workloads
        self._check_counts()
        # A translated workload, such as a JobSet, is simulated as other manifests. A count of each of these would not
        # be a count of the workload, so the whole input is copied instead.
        title = next((workload.title for workload in workloads if workload.translated), "")
        if self.count and title:
            if self.names or len(workloads) > 1:
                raise click.UsageError(f"--count cannot copy {title} separately; use --copies for the whole input")
            return replace(self, count=None, copies=self.count).run(profile)
        self._check_additions()
        self._add_caveats()
        manifests = [entry.manifest for entry in self.application.entries]
        # The scope tells `--cluster kubernetes` what it must read. A drain places the evicted Pods or Runs again.
        evicted_kinds = ["Pod" if drained.is_node else "Run" for drained in self.drain]
        session = self.session.with_scope(*subjects_of(*self.names, *manifests), *evicted_kinds)
        if self.update and not (manifests or self.names or self.drain):  # the release changes no workload
            report = SimulationReport(self.application, pb.SimulateResponse(fits=True))
        else:
            report = session.call(lambda client: self.ask(client, profile))
        return self._with_upgrade_facts(report)

    def _check_counts(self) -> None:
        if self.count and self.copies:
            raise click.UsageError("give --count or --copies, not both")
        if self.update and (self.count or self.copies or self.preempt):
            raise click.UsageError("--update cannot be used with --count, --copies or --preempt")

    def _check_additions(self) -> None:
        automatic = sum(addition.is_auto for addition in self.add)
        if automatic > 1 or (automatic and "max" in (self.count, self.copies)):
            raise click.UsageError("--add: give `auto` once, and not together with `max`")

    def _add_caveats(self) -> None:
        """Note what the input asks for and this scenario does not model."""
        entries = self.application.entries
        for entry in entries:
            # `origin` is the object in the file. It is `exclusive` if each replica wants a domain of its own.
            if self.copies and entry.origin.exclusive:
                entry.origin.caveats.append("the exclusive topology between copies, which may share a domain")
        if self.drain and self.application.skipped["PodDisruptionBudget"] and entries:
            entries[0].origin.caveats.append("the PodDisruptionBudgets of the input, for the drain")

    def _with_upgrade_facts(self, report: SimulationReport) -> SimulationReport:
        """Add what only the client knows of an upgrade: the objects that it deletes, and those that were refused."""
        if self.dropped and (not report.answer.fits or any(map(may_get_stuck, report.answer.results))):
            caveat = f"this still counts {abridged_list(self.dropped, 80)}, which the upgrade deletes"
            report = replace(report, conclusion=f"{report.conclusion}; {caveat}" if report.conclusion else caveat)
        if self.cluster:
            checked = f"checked in {self.cluster}"
            report = replace(report, conclusion=f"{report.conclusion}; {checked}" if report.conclusion else checked)
        if self.refused:
            report.answer.fits = False
            report.answer.refused.extend(self.refused)
            report.answer.verdict.CopyFrom(self.refused[0].verdict)
        return report

    async def ask(self, client: Client, profile: str) -> SimulationReport:
        """Like `run`, with an open client and valid arguments."""
        application = self.application
        try:
            if not any(addition.is_auto for addition in self.add):
                report = await self._once(client, profile, automatic=0)
            else:
                max_added = _MAX_ADDED - sum(addition.count for addition in self.add)
                report = await _fewest(
                    lambda added: self._once(client, profile, added), max_added, int(self.copies or 1)
                )
        except InvalidArgumentError as error:
            # If the server does not watch PodGroups, try again without the groups that stand in for other gangs.
            ungrouped = application.without_gangs() if is_not_watched(error) else application
            if len(ungrouped.entries) < len(application.entries):
                return await replace(self, application=ungrouped).ask(client, profile)
            raise with_file_and_line(application, error, first_step=len(self.names)) from None
        if self.warns and not report.answer.fits:
            results = self._of_manifests(report)
            would_fit = await self.fit_if_tolerating(client, profile)
            for workload, result, fits in zip(application.workloads, results, would_fit, strict=False):
                if fits and not result.fits:
                    first_step = workload.parts[0]  # each part has the manifests of one step
                    first_step[0].origin.caveats.append(TAINT_CAVEAT)
            report = replace(report, without_gang=await self._without_gangs(client, profile, report))
        return report

    def _of_manifests(self, report: SimulationReport) -> list[pb.SimulationResult]:
        """Return the results that follow those of the named objects, starting with one for each workload."""
        return report.results()[len(self.names) :]

    async def _without_gangs(
        self, client: Client, profile: str, report: SimulationReport
    ) -> dict[str, SimulationReport]:
        """Return a report on the Pod sets of each failing gang, placed without the gang, by the workload's title.

        The search for a gang stops at the first Pod set that fails, so the gang's own result would hide the others.
        """
        reports: dict[str, SimulationReport] = {}
        if self.update or self.copies or any(addition.is_auto for addition in self.add):
            return reports
        for workload, result in zip(self.application.workloads, self._of_manifests(report), strict=False):
            # A mixed gang has several Pod sets, such as a head and its workers.
            if workload.has_mixed_gang and result.verdict.code == VERDICT_CODE_UNSCHEDULABLE:
                of_workload = replace(self.application, entries=[entry for part in workload.parts for entry in part])
                alone = replace(
                    self,
                    application=of_workload.without_gangs(with_caveat=False),
                    names=(),
                    remedies=False,
                    warns=False,
                )
                reports[workload.title] = await alone._once(client, profile, automatic=0)  # noqa: SLF001
        return reports

    async def fit_if_tolerating(self, client: Client, profile: str) -> list[bool]:
        """Return for each workload whether it fits if it tolerates the taints of its extended resources.

        The list is empty if no workload has such resources.
        """
        tolerating = self.application.tolerating_extended_resources()
        if tolerating.entries == list(self.application.entries):
            return []
        scenario = replace(self, application=tolerating, warns=False, remedies=False)
        report = await scenario._once(client, profile, automatic=0)  # noqa: SLF001
        return [result.fits for result in self._of_manifests(report)]

    async def _once(self, client: Client, profile: str, automatic: int) -> SimulationReport:
        """Make one Simulate call. `automatic` is the number of candidates to add for `auto`."""
        application = self.application
        # If no existing object is named, `--add pods=2` adds Runtime Pods to the namespace of the first manifest.
        pool_namespace = self.session.settings.namespace
        if application.entries and not self.names:
            pool_namespace = application.entries[0].origin.namespace
        named = [whatif.step(await self._named(client, name), self.count) for name in self.names]
        answer = await client.simulate(
            *named,
            *application.steps(self.count),
            changes=await self._changes(client, pool_namespace, automatic),
            objects=application.objects,
            copies=self.copies,
            preempt=self.preempt,
            remedies=self.remedies,
            update=self.update,
            profile=profile,
        )
        if self.warns and automatic == 0:  # a search for `auto` warns in its first call only
            warn_of_invalid_fields(application, [result.verdict for result in answer.results[len(named) :]])
        return SimulationReport(
            application,
            answer,
            counting=self.count == "max",
            copies=bool(self.copies),
            preempts=self.preempt,
            updates=self.update,
            adds=not (self.update or self.count),
        )

    async def _changes(self, client: Client, pool_namespace: str, automatic: int) -> list[pb.ClusterChange]:
        """Return the changes to the cluster. `pool_namespace` is the namespace of Runtime Pods that have no name."""

        def key(spec: CandidateSpec) -> pb.CandidateKey:
            namespace = self.session.settings.namespace if spec.name else pool_namespace
            return whatif.node(spec.name) if spec.is_node else whatif.runtime_pod(spec.name, namespace=namespace)

        gone = [
            key(named) if isinstance(named, CandidateSpec) else await self._removed(client, named)
            for named in self.without
        ]
        changes = [whatif.add(key(added), added.count, added.capacity) for added in self.add if not added.is_auto]
        if automatic:
            changes += [whatif.add(key(added), automatic, added.capacity) for added in self.add if added.is_auto]
        changes += [whatif.resize(key(resized), resized.capacity) for resized in self.resize]
        changes += [whatif.cordon(key(cordoned)) for cordoned in self.cordon]
        changes += [whatif.drain(key(drained)) for drained in self.drain]
        changes += map(whatif.without, gone)
        return changes

    async def _removed(self, client: Client, named: Named) -> pb.CandidateKey | Item | PlanGroupRequest:
        """Resolve a name of --without. A bare name means a Node only if no Run has that name."""
        kind, name = named
        if kind == ANY_KIND and await means_node(client, self.session, name):
            return whatif.node(name)
        return await self._named(client, named)

    async def _named(self, client: Client, named: Named) -> Item | PlanGroupRequest:
        kind, name = named
        if kind == ANY_GROUP:
            kind = (await look_up(client, self.session, named)).kind
        if kind in _GROUPS:
            return _GROUPS[kind](name, namespace=self.session.settings.namespace)
        return self.session.item_ref(kind, name)


async def _fewest(
    attempt: Callable[[int], Awaitable[SimulationReport]], max_added: int, copies: int
) -> SimulationReport:
    """Find the fewest added candidates with which everything fits, by doubling and then by bisection.

    `attempt` simulates with a given number of added candidates. If 5 are needed, it is called with 0, 1, 2, 4, 8, 6 and
    5.
    """
    best = await attempt(0)
    if best.answer.fits:
        return replace(best, conclusion="nothing needs to be added")
    # More than one candidate for each Pod or Run cannot help.
    most = max(min(max_added, copies * sum(result.items_requested for result in best.results())), 1)
    low = high = 0
    while not best.answer.fits:
        if any(result.reason == LIMIT_REACHED for result in best.results()):
            return replace(best, conclusion=f"the search reached a limit after adding {high}")
        if high == most:
            # The addition of `auto` comes last, and `like` names the candidate that the server has copied.
            return replace(best, conclusion=f"adding {high} like {best.answer.added[-1].like} is not enough")
        low = high
        high = min(max(high * 2, 1), most)
        best = await attempt(high)
    # From here on, `low` candidates are too few and `high` are enough.
    while high - low > 1:
        middle = (low + high) // 2
        if (tried := await attempt(middle)).answer.fits:
            best = tried
            high = middle
        else:
            low = middle
    return replace(best, conclusion=f"add {high} like {best.answer.added[-1].like}")
