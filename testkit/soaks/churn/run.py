"""One run of the churn test: start everything, churn under faults, let the cluster settle, and report."""

import asyncio
import time
from collections.abc import Coroutine
from contextlib import AsyncExitStack, aclosing, closing
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final

from testkit.cluster.admission import configuration, reviewing
from testkit.cluster.api import admin
from testkit.cluster.berth import until
from testkit.cluster.binaries import Binaries
from testkit.cluster.controllers import DEVICES, VOLUMES, controlling
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.kubelet import Kubelet, fake_kubelet
from testkit.cluster.observer import JSON_STORAGE
from testkit.cluster.processes import Cluster, running
from testkit.cluster.realistic.objects import Objects
from testkit.cluster.realistic.worlds import WORKLOAD
from testkit.cluster.tcp_proxy import running_proxy
from testkit.oracle.pods.world import labels
from testkit.soaks.churn import site, workloads
from testkit.soaks.churn.accounts import Accounts
from testkit.soaks.churn.callers import Callers
from testkit.soaks.churn.checker.checking import Checker
from testkit.soaks.churn.checker.feed import changes
from testkit.soaks.churn.checker.gangs import PartlyBoundGangs
from testkit.soaks.churn.checker.liveness import waiting_in_vain
from testkit.soaks.churn.checker.outcomes import BOUND, LOST, Outcomes
from testkit.soaks.churn.checker.state import Change
from testkit.soaks.churn.client import Client
from testkit.soaks.churn.faults import OF_BERTH, PATIENCE, REVIEWED, Faults
from testkit.soaks.churn.replicas import CONFIG, Replicas

CONTROLLERS: Final = ("deployment", "replicaset", "statefulset", "job", "disruption", "garbage-collector")
GATES: Final = ("--feature-gates=GenericWorkload=true",)
"""Without this gate, the controller manager makes no device claims for the members of a gang."""
LEAST_BOUND: Final = 0.95
"""The share of preemptors and of reservations that must be bound, among those that no higher priority displaces."""
_RBAC: Final = "rbac.authorization.k8s.io/v1"
_QUIET_SECONDS: Final = 3
"""Nothing may fit for this long, so that the controllers have made the Pods and claims that were still to come."""


@dataclass
class Report:
    """What happened in a run. It has passed if `problems` is empty."""

    seed: int
    seconds: float = 0.0
    counts: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        verdict = "FAILED" if self.problems else "passed"
        counts = (f"{count:7,} {name}" for name, count in self.counts.items())
        return "\n".join([f"Churn with seed {self.seed} {verdict} after {self.seconds:.0f} s", *counts, *self.problems])


async def churn(
    binaries: Binaries,
    folder: Path,
    seconds: float,
    seed: int,
    *,
    has_faults: bool = True,
    mode: "type[Run] | None" = None,
) -> Report:
    """Churn for at least `seconds`, and until every fault and milestone has happened. `folder` gets the logs.

    The first violation ends the run. Without faults, preemptions and gangs must also succeed. Call on the main thread.
    """
    report, began = Report(seed), time.monotonic()
    flags = (*scheduling_flags("PodGroupProtection"), *JSON_STORAGE)
    with running(binaries, folder, folder / "none", flags=flags) as cluster:
        run = (mode or Run)(cluster, seed, has_faults=has_faults)
        try:
            with controlling(cluster, *CONTROLLERS, *VOLUMES, *DEVICES, flags=GATES), closing(run.replicas):
                await run.play(seconds)
        except* AssertionError as failures:
            report.problems += _sentences(failures)
    report.seconds = time.monotonic() - began
    report.counts = {**run.checker.counts, "replicas started": run.replicas.started}
    report.counts |= {f"callers told {told}": count for told, count in sorted(run.callers.told.items())}
    report.problems += run.replicas.problems
    run.evaluate(report)
    return report


def _evaluate_outcomes(report: Report, run: "Run") -> None:
    preemptions, _ = run.outcomes.results()
    report.counts |= {f"preemptors {result}": count for result, count in sorted(preemptions.items())}
    if preemptions[BOUND] < LEAST_BOUND * (preemptions[BOUND] + preemptions[LOST]):
        report.problems.append(f"fewer than {LEAST_BOUND:.0%} of the preemptors were bound")
    told = run.callers.told
    if told["Bound"] < LEAST_BOUND * (told.total() - told["Revoked"]):
        report.problems.append(f"fewer than {LEAST_BOUND:.0%} of the callers' reservations were bound")
    report.problems += [f"gang {gang} stayed partly bound" for gang in run.partly_bound.late()]


def _sentences(error: BaseException) -> list[str]:
    if isinstance(error, BaseExceptionGroup):
        return [sentence for inner in error.exceptions for sentence in _sentences(inner)]
    return [str(error)]


class Run:
    """Raises AssertionError for a violation, and for a wait in vain."""

    client_class = Client
    edits: tuple[workloads.Step, ...] = ()
    """Change each workload of the tenants."""

    def __init__(self, cluster: Cluster, seed: int, *, has_faults: bool, config: dict = CONFIG) -> None:
        self._cluster = cluster
        self._seed = seed
        self._has_faults = has_faults
        self.checker = Checker()
        self.outcomes = Outcomes()
        self.partly_bound = PartlyBoundGangs()
        self._accounts = Accounts(cluster.folder)
        self.replicas = Replicas(cluster, config, self._accounts.server_flags)
        rng = Random(f"callers {seed}")
        self.callers = Callers(self.replicas, self.checker, self._accounts, rng, has_faults=has_faults)
        self.faults = Faults(cluster, self.replicas, self.checker, Random(f"faults {seed}"), self.callers.bind_during)

    async def play(self, seconds: float) -> None:
        cluster = self._cluster
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            api = await enter(admin(cluster))
            kubelet = await enter(fake_kubelet(cluster, stop_seconds=workloads.stop_seconds, exit_of=workloads.exit_of))
            webhook = await enter(reviewing(cluster, self.faults.review))
            await enter(running_proxy(self.replicas.service))
            tasks = await enter(asyncio.TaskGroup())

            def start(work: Coroutine[None, None, None]) -> asyncio.Task[None]:
                task = tasks.create_task(work)
                stack.callback(task.cancel)
                return task

            start(self._check())
            objects = Objects(api)
            await objects.discover("scheduling.k8s.io/v1beta1", "admissionregistration.k8s.io/v1", _RBAC)
            client = self.client_class(objects)
            await client.create(configuration("churn", webhook, REVIEWED, OF_BERTH))
            await self._accounts.grant(client)
            await self.build(client, kubelet)
            start(site.provision(client, self.checker.state))
            start(self.replicas.supervise())
            await until(lambda: self.replicas.are_ready, "the replicas have started", patience=PATIENCE)

            tenants = workloads.Tenants(client, Random(f"workloads {self._seed}"), *self.edits)
            churning = start(self.keep_busy(client, tenants))
            calling = start(self.callers.run(client))
            end = time.monotonic() + seconds
            if self._has_faults:
                await self.faults.play(is_over=lambda: time.monotonic() > end)
            else:
                await asyncio.sleep(seconds)
            await self._reach_milestones()
            churning.cancel()
            self.callers.is_over = True
            await calling

            # In a full cluster nothing fits, and that would prove little. So free some capacity, and look again.
            await self._settle()
            await self._see_pods_gone(await tenants.free_capacity())
            await self._settle()
            await self.faults.see_owed_events()
            await until(lambda: not self.checker.state.guarded_nodes, "Berth's taints are gone", patience=PATIENCE)

    async def build(self, client: Client, kubelet: Kubelet) -> None:
        await site.build(client, kubelet)

    async def keep_busy(self, client: Client, tenants: workloads.Tenants) -> None:
        """Create and delete the workloads that Berth's driver places, until cancelled."""
        await tenants.churn()

    def follow(self, revision: int, change: Change) -> None:
        """See a change before the checker applies it."""
        if not self._has_faults:
            self.outcomes.follow(revision, self.checker.state, change)
            self.partly_bound.follow(self.checker.state, change)

    def evaluate(self, report: Report) -> None:
        if self._has_faults:
            report.counts |= self.faults.counts
        else:
            _evaluate_outcomes(report, self)

    async def _check(self) -> None:
        async with aclosing(changes(self._cluster.etcd_url)) as feed:
            async for revision, change in feed:
                self.follow(revision, change)
                self.checker.check(revision, change)
                lines = [f"{name}, at revision {at}: {sentence}" for at, name, sentence in self.checker.violations]
                assert not lines, "\n".join(lines)
                assert not self.replicas.problems, "the log of a replica shows a problem"

    async def _reach_milestones(self) -> None:
        counts = self.checker.counts
        await until(lambda: all(counts.values()), "every count of the report is above 0", patience=PATIENCE)
        await until(lambda: self.callers.told["Bound"] >= 5, "callers have bound", patience=PATIENCE)

    async def _see_pods_gone(self, deleted: set[str]) -> None:
        def are_gone() -> bool:
            return not any(labels(pod)[WORKLOAD] in deleted for pod in self.checker.state.all("Pod"))

        await until(are_gone, "the Pods of deleted workloads are gone", patience=PATIENCE)

    async def _settle(self) -> None:
        """Wait until everything that plainly fits is bound."""
        deadline, quiet_seconds = time.monotonic() + PATIENCE, 0
        while quiet_seconds < _QUIET_SECONDS:
            await asyncio.sleep(1)
            await self._catch_up()
            waiting = list(waiting_in_vain(self.checker.state))
            assert not waiting or time.monotonic() < deadline, "\n".join(f"liveness: {line}" for line in waiting)
            quiet_seconds = 0 if waiting else quiet_seconds + 1

    async def _catch_up(self) -> None:
        # The checker skips the API server's own records, but the next renewal of a Lease takes it past them.
        revision = await asyncio.to_thread(self._cluster.revision)
        await until(lambda: self.checker.revision >= revision, "the checker has caught up", patience=PATIENCE)
