"""Pauses, rescues, leaving Pods, cordons and failovers meet in one small pool."""

from collections import Counter
from itertools import count
from random import Random

import pytest

from berth_server.config.file import Config
from berth_server.state.pauses import Pauses
from testkit.builders import ago, node_for_runs, run, runtime_pod
from testkit.harness import Harness

NODES = ("n0", "n1", "n2")
TICK_SECONDS = 4


class Pool:
    """Plays kruntimes, with Pods of two slots. A broken Pod fails its Runs, and a stuck one claims none."""

    def __init__(self, rng, leader, standby):
        self.rng = rng
        self.leader = leader
        self.standby = standby
        self.numbers = count()
        self.troubles_by_pod = {}
        self.pod_by_run = {}

    def add_pod(self):
        name = f"p{next(self.numbers)}"
        self.troubles_by_pod[name] = set()
        self.leader.put(runtime_pod(name, node=self.rng.choice(NODES)))

    def add_run(self):
        mode = "session" if self.rng.random() < 0.05 else "task"
        name = f"{mode}{next(self.numbers)}"
        self.pod_by_run[name] = None
        self.leader.put(run(name, mode={mode: {}}))

    async def replace(self, pod):
        del self.troubles_by_pod[pod]
        await self.leader.delete("Pod", pod)
        self.add_pod()

    async def disturb(self):
        pod = self.rng.choice(list(self.troubles_by_pod))
        troubles = self.troubles_by_pod[pod]
        match event := self.rng.choice(["broken", "stuck", "unready", "leaving", "cordon", "replace", "failover"]):
            case "cordon":
                spec = {"unschedulable": self.rng.random() < 0.6}
                await self.leader.change("Node", self.rng.choice(NODES), {"spec": spec}, "")
            case "replace":
                await self.replace(pod)
            case "failover":
                self.leader.kill()
                self.leader = self.standby
                self.leader.pump()
                self.leader.service.reader.replica.leader = True
                self.standby = await standby_of(self.leader)
            case _:
                troubles ^= {event}
                mark = {"berth.dev/leaving": ago(-9999) if "leaving" in troubles else None}
                await self.leader.change("Pod", pod, {"metadata": {"annotations": mark}})
                await self.leader.set_ready(pod, str("unready" not in troubles))

    async def tick(self):
        for replica in (self.leader, self.standby):
            replica.pump()
            replica.service.scheduler.recovery.rescuer.check()
        await self.leader.rest()
        await self.leader.drive()
        self.check()
        for name, pod in list(self.pod_by_run.items()):
            await self.execute(name, self.troubles_by_pod.get(pod))
        await self.leader.clock.run_for(TICK_SECONDS)

    def check(self):
        open_pods = {pod for pod, troubles in self.troubles_by_pod.items() if not troubles & {"unready", "leaving"}}
        slots = Counter()
        for name, before in self.pod_by_run.items():
            pod = self.pod_by_run[name] = self.leader.status(name).get("assignedPod")
            is_session = name.startswith("session")
            slots[pod] += 2 if is_session else 1
            if pod != before:
                assert pod is None or pod in open_pods
                assert not (is_session and before in self.troubles_by_pod)
        assert all(slots[pod] <= 2 for pod in self.troubles_by_pod)
        for replica in (self.leader, self.standby):
            assert len(replica.service.state.indexes.get(Pauses)) <= len(open_pods) // 2

    async def execute(self, name, troubles):
        """`troubles` is None for a Run without a living Pod."""
        phase = self.leader.status(name).get("phase")
        if phase == "Scheduled" and troubles is not None and not troubles & {"stuck", "unready"}:
            await self.leader.set_status("Run", name, phase="Running")
        elif phase == "Running":
            has_failed = troubles is None or "broken" in troubles
            await self.leader.set_status("Run", name, phase="Failed" if has_failed else "Succeeded")
            await self.leader.delete("Run", name)
            del self.pod_by_run[name]


async def standby_of(leader):
    return await Harness(config=Config(), clock=leader.clock, store=leader.store, leader=False).start()


@pytest.mark.costly
@pytest.mark.parametrize("size", [2, 3, 4])
async def test_no_run_is_misplaced_or_stranded(size, seed):
    leader = await Harness(*map(node_for_runs, NODES), config=Config()).start()
    pool = Pool(Random(seed + size), leader, await standby_of(leader))
    for _ in range(size):
        pool.add_pod()
    for _ in range(200):
        if pool.rng.random() < 0.15:
            await pool.disturb()
        if len(pool.pod_by_run) < 10:
            pool.add_run()
        await pool.tick()

    for pod in [pod for pod, troubles in pool.troubles_by_pod.items() if troubles]:
        await pool.replace(pod)
    for _ in range(50):
        await pool.tick()
    assert not pool.pod_by_run
