"""Every Workflow ends, and no Pod is overcommitted, beside large Runs, gangs, sessions, priorities and callers."""

from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from berth_server.api.errors import PlacementError
from berth_server.config.file import Config, QueueConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.framework.kinds import Kinds
from berth_server.kinds.run.kind import run_kind
from berth_server.kinds.run.objects import GROUP_ANNOTATION
from berth_server.objects.priority_classes import PRIORITY_LABEL
from testkit.groups.group_objects import FOLLOWED, pod_group
from testkit.kruntimes import manifests
from testkit.kruntimes.controller import phase_of, status_of
from testkit.kruntimes.virtual import start_berth, virtual_cluster
from testkit.sampling import sampled

URGENT = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}, "value": 9}
OPTIONS = {"config": Config(queue=QueueConfig(reserve_after=3.0)), "kinds": Kinds([run_kind()], FOLLOWED)}
ARRIVAL_SECONDS = 30
MOST_IDLE_SECONDS = 15
"""Far below the minute after which a kept slot ends by itself, so that two Runs that wait for each other show."""


class World:
    def __init__(self, cluster, rng, slots, options):
        self.cluster = cluster
        self.kruntimes = cluster.kruntimes
        self.rng = rng
        self.slots = slots
        self.options = options

    async def create(self, manifest):
        is_urgent = self.rng.random() < 0.2
        await self.kruntimes.create(manifests.labelled(manifest, {PRIORITY_LABEL: "urgent"} if is_urgent else {}))

    async def workflow(self, name):
        def draw_job():
            return manifests.job(*(self.rng.randint(1, 4) for _ in range(self.rng.randint(1, 4))))

        await self.create(manifests.workflow_run(name, **{f"j{n}": draw_job() for n in range(self.rng.randint(1, 4))}))

    async def task(self, name):
        requests = {"runs": self.rng.randint(1, self.slots)}
        await self.create(manifests.task(name, f"sleep {self.rng.randint(1, 6)}", resources={"requests": requests}))

    async def session(self, name):
        await self.create(manifests.session(name, lease_seconds=self.rng.randint(1, 6)))

    async def gang(self, name):
        self.cluster.berth.put(pod_group(name, 2))
        for number in range(2):
            member = manifests.task(f"{name}-{number}", "sleep 2")
            member["metadata"]["annotations"] = {GROUP_ANNOTATION: name}
            await self.kruntimes.create(member)

    async def caller(self, _name):
        """Reserve any Pod for a waiting Run, as a second driver would, and let the reservation expire."""
        waiting = sorted(name for name, phase in self.kruntimes.phases().items() if phase == "Pending")
        for name in self.rng.sample(waiting, min(len(waiting), 2)):
            with suppress(PlacementError):
                pod = self.rng.choice(sorted(self.kruntimes.runtimeds))
                await self.cluster.berth.reserve(name, pod, owner="caller", hold=2.0)

    async def restart(self, _name):
        self.cluster.berth.kill()
        self.cluster.berth = await start_berth(self.cluster.berth.clock, self.cluster.berth.store, **self.options)

    def check_capacity(self):
        used = Counter()
        for run in self.kruntimes.cache.all("Run").values():
            if phase_of(run) in ("Scheduled", "Running", "Ready"):
                requests = run["spec"].get("resources", {}).get("requests", {"runs": 1})
                is_session = "session" in run["spec"]["mode"]
                used[status_of(run)["assignedPod"]] += self.slots if is_session else requests["runs"]
        assert max(used.values(), default=0) <= self.slots

    def unfinished(self):
        return self.kruntimes.unfinished() | self.kruntimes.unfinished("WorkflowRun")


@pytest.mark.parametrize("case", sampled(range(60), fast=2))
async def test_all_work_ends_within_the_capacity(seed, case):
    rng = Random(f"{seed} {case}")
    slots = rng.randint(1, 3)
    options = OPTIONS | {"driver": [Driver, FourCallDriver][case % 2]}
    async with virtual_cluster(rng.randint(2, 3), slots, seed=case, **options) as cluster:
        cluster.berth.put(URGENT)
        world = World(cluster, rng, slots, options)
        others = [world.task, world.session, world.gang, world.caller, world.restart]
        events = [world.workflow, world.workflow, *rng.sample(others, 3)]
        second = last_busy = 0
        while second < ARRIVAL_SECONDS or world.unfinished():
            if second < ARRIVAL_SECONDS and rng.random() < 0.5:
                await rng.choice(events)(f"w{second}")
            await cluster.run_for(1)
            world.check_capacity()
            second += 1
            if world.kruntimes.executing() or not world.unfinished():
                last_busy = second
            assert second - last_busy < MOST_IDLE_SECONDS, f"nothing runs, but {world.unfinished()} wait"

        assert set(world.kruntimes.phases("WorkflowRun").values()) <= {"Succeeded"}
        assert not any(item.job_slot for item in cluster.berth.service.state.items.values())


async def test_these_worlds_make_standing_reservations():
    async with virtual_cluster(1, 2, **OPTIONS) as cluster:
        await cluster.kruntimes.create(manifests.task("long", "sleep 99"))
        await cluster.run_for(1)
        await cluster.kruntimes.create(manifests.session("sandbox"))
        await cluster.run_for(15)
        assert len(cluster.berth.service.state.kept_places.standings) == 1
