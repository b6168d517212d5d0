"""Random histories of Workflows under faults. Only the played kruntimes judges them: no Run may miss its files.

    python -m testkit.kruntimes.stories FIRST_SEED COUNT

Two things do not happen, because docs/reference/runs.md names them as limits. No two schedulers place at once. And if
another scheduler has placed a Run that is no step in a job's workspace, nobody deletes that Run.
"""

import asyncio
import sys
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Final

from berth_server.api.errors import PlacementError
from berth_server.api.ports import KubeError, RefusedError
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.objects.item import Stage
from testkit.background import raise_if_any_died
from testkit.builders import runtime_pod
from testkit.fakes.clock import FakeClock, rest
from testkit.harness import Harness, new_metrics
from testkit.kruntimes import manifests, statuses
from testkit.kruntimes.controller import WORKSPACE, owned_by, status_of
from testkit.kruntimes.embedded_api import EmbeddedApi
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.scheduler import Scheduler
from testkit.kruntimes.virtual import seeded_store, start_berth
from testkit.kruntimes.workflows import run_name, workspace_name

_TICKS: Final = 45
_WATCHED: Final = ("Pod", "Run", WORKSPACE, "WorkflowRun")
_METRICS: Final = new_metrics()
_OTHER_CONTROLLER: Final = {"kind": "Pipeline", "metadata": {"name": "other", "uid": "other"}}


@dataclass
class _Replica:
    berth: Harness
    stalled_until: dict[str, int] = field(default_factory=lambda: defaultdict(int))
    """The tick until which the watch of each kind delivers nothing."""
    has_lost_runs: bool = False
    """Whether the stalled watch of Runs has expired, so that a list takes the place of its events."""


class Story:
    """Each story has only a few kinds of faults, so that these are frequent and meet each other."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.clock = FakeClock()
        self.store = seeded_store(self.clock, seed)
        self.api = EmbeddedApi(self.store.api, self.clock)
        self.kruntimes = Kruntimes(self.api)
        self.their_scheduler = Scheduler(self.kruntimes.cache)
        self.kruntimes.others.append(self.their_scheduler)
        self.replicas: list[_Replica] = []
        """The first one leads, unless kruntimes' scheduler does."""
        self.tick = 0
        self.numbers = count()
        self.workspace_of_run: dict[str, str] = {}
        self.shared: list[str] = []
        """The workspaces that are not a job's, and can have several Runs at a time."""
        self.released: list[str] = []
        self.write_faults = self.rng.choice([0.0, 0.2, 0.5])
        self.has_caller = self.rng.random() < 0.75
        """A caller takes any Pod that Berth allows. The driver would mostly choose a workspace's own Pod anyway."""
        self.visitors: set[str] = set()
        """The Runs that use a job's workspace, and are no steps."""
        self.keeps_visitors = False
        self.crashes_while_binding = False
        self.denies_first_binds = False
        """Whether the first Run of a shared workspace is not bound before the next restart, so that others pass it."""
        self.first_runs: dict[str, str] = {}
        """By shared workspace. A restart makes the name empty."""
        self.driver = self.rng.choice([Driver, FourCallDriver])
        self.leaderless_until = 0
        self.is_their_turn = False

    async def play(self) -> None:
        """Raises AssertionError if a Run has started where its files are not."""
        rng = self.rng
        for _ in range(4):
            self._add_pod()
        self.is_their_turn = rng.random() < 0.3
        self.replicas = [await self._new_replica() for _ in range(2)]
        self.store.held = True

        jobs = [self.start_workflow]
        visited_jobs = [self.start_workflow, self.visit_workspace]
        work = rng.choice([jobs, jobs, visited_jobs, visited_jobs, [self.share_workspace, self.add_shared_run]])
        faults = rng.choice(
            [
                [self.switch_scheduler, self.switch_and_restart, self.stop_controllers],
                [self.switch_scheduler, self.break_watch, self.stall_watch],
                [self.fail_over, self.stall_standby, self.delete_waiting_run],
                [self.fail_over, self.restart_all, self.replace_pod],
                [self.restart_all, self.replace_pod, self.sicken_pod, self.release],
                [self.switch_and_restart, self.delay_workflows],
                [self.upgrade_node, self.stall_watch],
            ]
        )
        self.crashes_while_binding = self.upgrade_node in faults or self.fail_over in faults
        self.denies_first_binds = self.share_workspace in work and self.restart_all in faults
        self.keeps_visitors = self.is_their_turn or self.switch_scheduler in faults or self.switch_and_restart in faults
        clean_ups = rng.choice([0.1, 1.0, 1.0, 1.0])
        try:
            for self.tick in range(_TICKS):
                for chance, choices in ((0.25, work), (clean_ups, [self.delete_finished_runs]), (0.3, faults)):
                    if rng.random() < chance:
                        with suppress(KubeError):
                            await rng.choice(choices)()
                await self._let_all_work()
                await self.clock.run_for(rng.choice([1] * 9 + [12]))
                self._judge()
        finally:
            for replica in self.replicas:
                await self._kill(replica)

    def _judge(self) -> None:
        raise_if_any_died()
        journal = self.kruntimes.journal
        assert not journal.missed_files, f"{journal.missed_files} did not find their files"
        pod_of_workspace: dict[str, str] = {}
        for start in journal.starts:
            if name := self.workspace_of_run.get(start.run):
                assert pod_of_workspace.setdefault(name, start.pod) == start.pod, f"{name} was used on two Pods"
        for name in self.released:
            assert self.kruntimes.phases(WORKSPACE)[name] == "Released", f"{name} was bound again"

    def outcomes(self) -> Counter[str]:
        """Count what has happened, so that a test can tell that the stories are not empty."""
        workspaces = self.kruntimes.cache.all(WORKSPACE).values()
        conditions = [each["type"] for one in workspaces for each in status_of(one).get("conditions", ())]
        return Counter([*self.kruntimes.phases("WorkflowRun").values(), *conditions])

    # --- one second --------------------------------------------------------------------------------------------

    async def _let_all_work(self) -> None:
        workspaces = self.kruntimes.workspaces
        misses_gaps = self.rng.random() < 0.5
        await self._elect()
        for turn in range(4):
            version = self.store.api.version
            # In its first turns, the controller of workspaces may be slower than that of Workflows.
            workspaces.is_frozen = misses_gaps and turn == 0
            while await self.kruntimes.step():
                pass
            for replica in self.replicas:
                await self._deliver(replica, [kind for kind in _WATCHED if replica.stalled_until[kind] <= self.tick])
            if self.replicas[0].berth.service.reader.replica.leader:
                await self._place(self.replicas[0].berth)
            await rest()
            if self.store.writes or self.store.late:
                await self._answer_writes()
            if turn and self.store.api.version == version:
                return

    async def _elect(self) -> None:
        """A new leader waits for its watches, but for that of workspaces only while it makes progress."""
        has_leader = self.tick >= self.leaderless_until
        self.their_scheduler.is_frozen = not (has_leader and self.is_their_turn)
        first = self.replicas[0]
        role = first.berth.service.reader.replica
        if has_leader and not self.is_their_turn and not role.leader:
            await self._deliver(first, ["Pod", "Run"])
            role.leader = True
            first.berth.service.scheduler.binding.pre_binder.take_over()

    async def _deliver(self, replica: _Replica, kinds: list[str]) -> None:
        if "Run" in kinds and replica.has_lost_runs:
            replica.has_lost_runs = False
            await replica.berth.relist("Run")
        for kind in kinds:
            replica.berth.pump(kind)

    async def _place(self, berth: Harness) -> None:
        if not self.has_caller:
            await berth.driver.step(wait=0)
            return
        state = berth.service.state
        runs = [
            run.name for run in state.items.values() if run.stage is Stage.PENDING and run.uid not in state.reserved
        ]
        for run in self.rng.sample(runs, len(runs)):
            pods = sorted(pod.name for pod in state.candidates.values())
            berth.run_in_background(_bind_to_any(berth, run, self.rng.sample(pods, len(pods))))

    async def _answer_writes(self) -> None:
        store = self.store
        if self.denies_first_binds:
            self._deny_first_binds()
        is_binding = any(write.status.get("assignedPod") and not write.answer.done() for write in store.writes)
        if is_binding and self.crashes_while_binding and self.rng.random() < 0.3:
            await self.fail_over()
            await rest()
        # A late bind does most harm just as its successor arrives.
        for write in list(store.late):
            if self.rng.random() < (0.4 if is_binding else 0.03):
                await store.land(write)
        for write in list(store.writes):
            if write.answer.done():  # its sender has died or given up
                store.writes.remove(write)
                store.late.append(write)
            elif self.rng.random() >= self.write_faults:
                await store.answer(write)
            elif (fault := self.rng.random()) < 0.1:
                store.refuse(write, _denial())
            elif fault < 0.6:
                store.lose(write)
        await rest()

    def _deny_first_binds(self) -> None:
        binds = [write for write in self.store.writes if write.status.get("assignedPod") and not write.answer.done()]
        for write in binds:
            run = write.ref.name
            if run in self.workspace_of_run and self.first_runs.setdefault(self.workspace_of_run[run], run) == run:
                self.store.refuse(write, _denial())

    # --- what users do -----------------------------------------------------------------------------------------

    async def start_workflow(self) -> None:
        def seconds() -> list[int]:
            return [self.rng.choice([1, 1, 2, 3, 12]) for _ in range(self.rng.randint(2, 3))]

        jobs = {"build": manifests.job(*seconds()), "test": manifests.job(*seconds(), needs=["build"])}
        await self.kruntimes.create(manifests.workflow_run(f"ci{next(self.numbers)}", **jobs))

    async def visit_workspace(self) -> None:
        """Somebody leaves files for a job that waits for another."""
        flows = self.kruntimes.cache.all("WorkflowRun").items()
        jobs = {flow: status_of(thing).get("jobs", {}).get("test", {}) for flow, thing in flows}
        for flow in self._pick(flow for flow, job in jobs.items() if job.get("phase") == "Waiting"):
            name = f"v{next(self.numbers)}"
            workspace = workspace_name(flow, "test")
            self.visitors.add(name)
            self.workspace_of_run[name] = self.workspace_of_run[run_name(flow, "test", "s0")] = workspace
            await self.kruntimes.create(manifests.task(name, "sleep 1", workspace=workspace))

    async def share_workspace(self) -> None:
        """Create the workspace of a person, or of another controller."""
        name = f"w{next(self.numbers)}"
        manifest = manifests.workspace(name)
        is_persons = self.rng.random() < 0.3
        if not is_persons:
            manifest["metadata"] |= owned_by(_OTHER_CONTROLLER)
        await self.kruntimes.create(manifest)
        await self._let_all_work()
        runtimed = self.kruntimes.runtimeds.get(self.kruntimes.status(name, WORKSPACE).get("boundPod"))
        if is_persons and runtimed:
            runtimed.files[name].add("input")
            await self.kruntimes.create(manifests.task(f"{name}-read", "cat input", workspace=name))
        self.shared.append(name)
        await self.add_shared_run()

    async def add_shared_run(self) -> None:
        for workspace in self.shared[-1:] * self.rng.randint(1, 3):
            name = f"r{next(self.numbers)}"
            self.workspace_of_run[name] = workspace
            retry = {"maxAttempts": 2, "backoff": "1s"}
            script = f"sleep {self.rng.choice([2, 2, 6])}"
            await self.kruntimes.create(manifests.task(name, script, workspace=workspace, retryPolicy=retry))

    async def release(self) -> None:
        for name in list(self.kruntimes.cache.all(WORKSPACE))[-1:]:
            workspace = self.kruntimes.cache.get(WORKSPACE, name)
            await self.kruntimes.cache.set_status(workspace, status_of(workspace) | {"phase": "Released"})
            self.released.append(name)

    async def delete_finished_runs(self) -> None:
        # A Workflow hangs if a step's Run goes before it has seen the end. That is seldom wanted here.
        awaited = self._running_steps() if self.rng.random() < 0.95 else set()
        if self.keeps_visitors:
            awaited = self._running_steps() | self.visitors
        for name, phase in self.kruntimes.phases().items():
            is_given_up = phase == "Running" and name.startswith("r") and self.rng.random() < 0.3
            if (phase in statuses.ENDED and name not in awaited) or is_given_up:
                await self.kruntimes.delete("Run", name)

    def _running_steps(self) -> set[str]:
        flows = self.kruntimes.cache.all("WorkflowRun").values()
        jobs = (job for flow in flows for job in status_of(flow).get("jobs", {}).values())
        return {step["runName"] for job in jobs for step in job["steps"] if step["phase"] == "Running"}

    async def delete_waiting_run(self) -> None:
        for name in self._pick(name for name, phase in self.kruntimes.phases().items() if phase == "Pending"):
            await self.kruntimes.delete("Run", name)

    # --- what happens to kruntimes -----------------------------------------------------------------------------

    def _add_pod(self) -> None:
        self.store.api.load([runtime_pod(f"p{next(self.numbers)}", capacity={"runs": self.rng.choice([1, 2])})])

    async def replace_pod(self) -> None:
        for name in self._pick(self.kruntimes.runtimeds):
            await self.kruntimes.delete("Pod", name)
            self._add_pod()

    async def sicken_pod(self) -> None:
        """Its Runs stay Scheduled until it recovers, or Berth rescues them."""
        for name in self._pick(self.kruntimes.runtimeds):
            runtimed = self.kruntimes.runtimeds[name]
            runtimed.is_healthy = not runtimed.is_healthy

    async def stop_controllers(self) -> None:
        self.kruntimes.are_controllers_down = not self.kruntimes.are_controllers_down and self.rng.random() < 0.5

    async def delay_workflows(self) -> None:
        """A long queue holds up the next steps, while the controller of workspaces is prompt."""
        self.kruntimes.workflows.is_frozen = True
        for _ in range(2):
            await self.clock.run_for(12)
            await self._let_all_work()
        self.kruntimes.workflows.is_frozen = False
        await self.switch_and_restart()

    # --- what happens to the schedulers ------------------------------------------------------------------------

    async def stall_watch(self) -> None:
        self.rng.choice(self.replicas).stalled_until[self.rng.choice(_WATCHED)] = self.tick + self.rng.randint(2, 15)

    async def stall_standby(self) -> None:
        self.replicas[-1].stalled_until[self.rng.choice([WORKSPACE, "WorkflowRun"])] = self.tick + 15

    async def break_watch(self) -> None:
        for replica in self.replicas:
            replica.has_lost_runs = True
            replica.stalled_until["Run"] = self.tick + self.rng.randint(5, 20)
            replica.stalled_until["WorkflowRun"] = self.tick + self.rng.choice([0, 25])

    async def fail_over(self) -> None:
        await self._kill(self.replicas.pop(0))
        self.replicas.append(await self._new_replica())
        self.leaderless_until = self.tick + self.rng.choice([0, 0, 3])

    async def restart_all(self) -> None:
        for replica in self.replicas:
            await self._kill(replica)
        self.replicas = [await self._new_replica() for _ in range(2)]
        self.first_runs = dict.fromkeys(self.first_runs, "")
        self.leaderless_until = self.tick + self.rng.choice([0, 3])

    async def upgrade_node(self) -> None:
        await self.restart_all()
        await self.replace_pod()

    async def switch_scheduler(self) -> None:
        """The Lease is handed over only when no write is in flight."""
        if not self.is_their_turn:
            await self.fail_over()
            self.store.writes.clear()
            self.store.late.clear()
        self.is_their_turn = not self.is_their_turn
        self.leaderless_until = self.tick + self.rng.choice([0, 3])

    async def switch_and_restart(self) -> None:
        """Berth is installed while no scheduler runs."""
        if not self.is_their_turn:
            await self.switch_scheduler()
            return
        self.their_scheduler.is_frozen = True
        self.leaderless_until = self.tick + 1
        for _ in range(3):
            await self.clock.run_for(1)
            await self._let_all_work()
            await self.delete_finished_runs()
        self.is_their_turn = False
        await self.restart_all()

    async def _new_replica(self) -> _Replica:
        return _Replica(await start_berth(self.clock, self.store, metrics=_METRICS, leader=False, driver=self.driver))

    async def _kill(self, replica: _Replica) -> None:
        replica.berth.kill()
        await replica.berth.driver.cancel_attempts()
        await replica.berth.service.scheduler.binding.pre_binder.stop()

    def _pick(self, names) -> list[str]:
        choices = sorted(names)
        return [self.rng.choice(choices)] if choices else []


def _denial() -> RefusedError:
    return RefusedError("denied", code=403, reason="Forbidden")


async def _bind_to_any(berth: Harness, run: str, pods: list[str]) -> None:
    for pod in pods:
        with suppress(PlacementError, KeyError):  # the Pod does not fit, or it or the Run has gone
            await berth.bind_target(run, pod)
            return


async def play_stories(seeds: range) -> Counter[str]:
    outcomes = Counter[str]()
    for seed in seeds:
        story = Story(seed)
        try:
            await story.play()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        outcomes += story.outcomes()
    return outcomes


if __name__ == "__main__":
    first_seed, story_count = map(int, sys.argv[1:])
    print(dict(asyncio.run(play_stories(range(first_seed, first_seed + story_count)))))
