"""Random histories of Workflows under faults. Only the played kruntimes judges them: no Run may miss its files.

    python -m testkit.kruntimes.stories FIRST_SEED COUNT

Two things do not happen, because docs/reference/runs.md names them as limits. No two schedulers place at once. And
while another scheduler leads, no Run is deleted before Berth's watches, if Berth runs, have shown its workspace.
"""

import asyncio
import sys
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from random import Random
from typing import Final

from berth_server.api.ports import KubeError, RefusedError
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from testkit.builders import KINDS, runtime_pod
from testkit.fakes.clock import FakeClock, rest
from testkit.harness import Harness, new_metrics
from testkit.kruntimes import manifests, statuses
from testkit.kruntimes.controller import WORKSPACE, owned_by, status_of
from testkit.kruntimes.embedded_api import EmbeddedApi
from testkit.kruntimes.played import Kruntimes
from testkit.kruntimes.scheduler import Scheduler
from testkit.kruntimes.virtual import seeded_store, start_berth
from testkit.kruntimes.workspaces import Workspaces

_TICKS: Final = 50
_WATCHED: Final = ("Pod", "Run", WORKSPACE)
_METRICS: Final = new_metrics()
_LAST_RELEASE: Final = Kinds([run_kind(moves_workspaces=False)])
"""0.11.0 neither moves nor marks a workspace."""
_OTHER_CONTROLLER: Final = {"kind": "Pipeline", "metadata": {"name": "other", "uid": "other"}}


@dataclass
class _Replica:
    berth: Harness
    is_old: bool
    stalled_until: dict[str, int] = field(default_factory=lambda: defaultdict(int))
    """The tick until which the watch of each kind delivers nothing."""


class Story:
    """Each story has only some of the faults, so that each of those is frequent in it."""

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
        self.write_faults = self.rng.choice([0.0, 0.1, 0.4])

    async def play(self) -> None:
        """Raises AssertionError if a Run has started where its files are not."""
        rng = self.rng
        for _ in range(3):
            self._add_pod()
        first = rng.choice(["kruntimes", "0.11.0", "Berth", "Berth"])
        self.their_scheduler.is_frozen = first != "kruntimes"
        self.replicas = [await self._new_replica(is_old=first == "0.11.0") for _ in range(2)]
        await self._take_over(may_skip_workspaces=False)
        self.store.held = True

        work = [self.start_workflow] * 2 + rng.choice([[], [self.share_workspace] + [self.add_shared_run] * 4])
        faults = [self.fail_over, self.restart_all, self.switch_scheduler, self.stall_watch, self.break_watch]
        faults += [self.replace_pod, self.sicken_pod, self.delete_waiting_run, self.release, self.stop_controllers]
        faults = [self.restart_all, *rng.sample(faults, 4)]
        clean_ups = rng.choice([0.1, 1.0, 1.0])
        try:
            for self.tick in range(_TICKS):
                for chance, choices in ((0.2, work), (0.3, faults), (clean_ups, [self.delete_finished_runs])):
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
        workspaces = next(each for each in self.kruntimes.controllers if isinstance(each, Workspaces))
        misses_gaps = self.rng.random() < 0.5
        for turn in range(4):
            version = self.store.api.version
            # In its first turns, the controller of workspaces may be slower than that of Workflows.
            workspaces.is_frozen = misses_gaps and turn == 0
            while await self.kruntimes.step():
                pass
            for replica in self.replicas:
                for kind in _WATCHED:
                    if replica.stalled_until[kind] <= self.tick:
                        replica.berth.pump(kind)
            if self.their_scheduler.is_frozen:
                await self.replicas[0].berth.driver.step(wait=0)
            await rest()
            if self.store.writes or self.store.late:
                await self._answer_writes()
            if turn and self.store.api.version == version:
                return

    async def _answer_writes(self) -> None:
        store = self.store
        for write in list(store.late):
            if self.rng.random() < 0.05:
                await store.land(write)
        for write in list(store.writes):
            if write.answer.done():  # its sender has died or given up
                store.writes.remove(write)
                store.late.append(write)
            elif self.rng.random() >= self.write_faults:
                await store.answer(write)
            elif (fault := self.rng.random()) < 0.1:
                store.refuse(write, RefusedError("denied", code=403, reason="Forbidden"))
            elif fault < 0.6:
                store.lose(write)
        await rest()

    # --- what users do -----------------------------------------------------------------------------------------

    async def start_workflow(self) -> None:
        def seconds() -> list[int]:
            return [self.rng.choice([2, 3, 6, 14]) for _ in range(self.rng.randint(2, 3))]

        jobs = {"build": manifests.job(*seconds()), "test": manifests.job(*seconds(), needs=["build"])}
        await self.kruntimes.create(manifests.workflow_run(f"ci{next(self.numbers)}", **jobs))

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

    async def add_shared_run(self) -> None:
        for workspace in self.shared[-1:] * self.rng.randint(1, 2):
            name = f"r{next(self.numbers)}"
            self.workspace_of_run[name] = workspace
            retry = {"maxAttempts": 2, "backoff": "1s"}
            script = f"sleep {self.rng.choice([2, 9])}"
            await self.kruntimes.create(manifests.task(name, script, workspace=workspace, retryPolicy=retry))

    async def release(self) -> None:
        for name in self.shared[-1:]:
            workspace = self.kruntimes.cache.get(WORKSPACE, name)
            await self.kruntimes.cache.set_status(workspace, status_of(workspace) | {"phase": "Released"})
            self.released.append(name)

    async def delete_finished_runs(self) -> None:
        if self.kruntimes.are_controllers_down:
            return  # the Workflow would repeat the step
        for replica in self.replicas:
            if replica.berth.waiting(WORKSPACE) and not self._is_marking():
                return
        for name, phase in self.kruntimes.phases().items():
            if phase in statuses.ENDED:
                await self.kruntimes.delete("Run", name)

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

    # --- what happens to the schedulers ------------------------------------------------------------------------

    async def stall_watch(self) -> None:
        self.rng.choice(self.replicas).stalled_until[self.rng.choice(_WATCHED)] = self.tick + self.rng.randint(2, 15)

    async def break_watch(self) -> None:
        """The events of a stalled watch are lost, and a list takes their place."""
        replica = self.rng.choice(self.replicas)
        await replica.berth.relist("Run")
        replica.stalled_until["Run"] = self.tick + self.rng.randint(5, 20)

    async def fail_over(self) -> None:
        """The dead leader's successor is of this release, as in a rolling upgrade."""
        await self._kill(self.replicas.pop(0))
        self.replicas.append(await self._new_replica())
        await self._take_over(may_skip_workspaces=not self.replicas[0].is_old)

    async def restart_all(self) -> None:
        for replica in self.replicas:
            await self._kill(replica)
        self.replicas = [await self._new_replica() for _ in range(2)]
        if self.rng.random() < 0.5:
            self.their_scheduler.is_frozen = True
        await self._take_over(may_skip_workspaces=False)

    async def switch_scheduler(self) -> None:
        """The Lease is handed over only when no write is in flight."""
        if self.their_scheduler.is_frozen:
            await self.fail_over()
            self.store.writes.clear()
            self.store.late.clear()
        self.their_scheduler.is_frozen = not self.their_scheduler.is_frozen
        await self._take_over(may_skip_workspaces=False)

    async def _take_over(self, *, may_skip_workspaces: bool) -> None:
        """A new leader waits for its watches, but for that of workspaces only while it makes progress."""
        berth = self.replicas[0].berth
        if self.replicas[0].stalled_until["Run"] > self.tick and self.rng.random() < 0.5:
            await berth.relist("Run")
        berth.pump("Pod", "Run")
        if not may_skip_workspaces:
            berth.pump(WORKSPACE)
        berth.service.reader.replica.leader = self.their_scheduler.is_frozen

    def _is_marking(self) -> bool:
        return self.their_scheduler.is_frozen and not self.replicas[0].is_old

    async def _new_replica(self, *, is_old: bool = False) -> _Replica:
        kinds = _LAST_RELEASE if is_old else KINDS
        return _Replica(await start_berth(self.clock, self.store, kinds=kinds, metrics=_METRICS, leader=False), is_old)

    async def _kill(self, replica: _Replica) -> None:
        replica.berth.kill()
        await replica.berth.driver.cancel_attempts()
        await replica.berth.service.scheduler.binding.pre_binder.stop()

    def _pick(self, names) -> list[str]:
        choices = sorted(names)
        return [self.rng.choice(choices)] if choices else []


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
