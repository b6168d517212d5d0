"""Runs many histories side by side on one API server, in rounds.

In some rounds Berth is down, and starts afresh. In every other round the garbage collector is slow.
"""

import asyncio
import json
import os
import signal
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from berth import Client
from testkit.cluster.api import admin
from testkit.cluster.binaries import require
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import Cluster, Process, running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.e2e.process import COMMAND
from testkit.groups.declared_gangs import COSCHEDULING, VOLCANO, crd_of
from testkit.objects.volumes import CLAIM
from testkit.pods import class_json, pod_json
from testkit.programs.ports import free_port
from testkit.soaks.churn.checker.feed import changes
from testkit.soaks.lives.life import Life, node_of_life
from testkit.soaks.lives.operated import life_of

_CONTROLLERS: Final = ("deployment", "replicaset", "statefulset", "job", "cronjob")
_KINDS: Final = ("Pod", "Node", "Job", "CronJob", "Deployment", "StatefulSet", "PodGroup", "ConfigMap", CLAIM)
_CONFIG: Final = {
    "kinds": {"run": {"mode": "off"}, "pod": {"mode": "schedule"}},
    "groups": {"podGroup": "v1beta1"},
    # The checker cannot see a standing reservation, and would take the kept capacity for free.
    "queue": {"reserveAfter": "0"},
}
_QUIET_SECONDS: Final = 1.5
"""The Job controller gathers the changes of Pods for a second."""
STUCK_SECONDS: Final = 45.0
"""What is overdue after this long without any write will not happen. It exceeds the backoffs of Jobs and of Berth."""


@dataclass(frozen=True)
class Report:
    problems: list[str]
    waves: int
    steps: Counter[str]


class _Rounds:
    def __init__(self, cluster: Cluster, objects: Objects, lives: Iterable[Life]) -> None:
        self._cluster, self._objects = cluster, objects
        self.lives = {life.name: life for life in lives}
        self._last_write = time.monotonic()
        self._probed = ""

    async def follow(self) -> None:
        async for _, change in changes(self._cluster.etcd_url):
            metadata = (change.after or change.before)["metadata"]
            life = self.lives.get(metadata.get("namespace") or metadata["name"].partition(".")[0])
            if life is not None and change.kind in _KINDS:
                life.checker.follow(change.before, change.after)
                self._last_write = time.monotonic()
            elif change.is_bind:
                self._probed = metadata["name"]

    async def play(
        self, berth: Process, collector: Process, client: Client, rounds: int, restarts: Sequence[int]
    ) -> None:
        await in_parallel((life.begin() for life in self._sound()), at_once=4)
        await self._settle("probe")
        for number in range(rounds):
            if number in restarts:
                berth.kill()
            if number % 2:
                os.kill(collector.pid, signal.SIGSTOP)
            await in_parallel((life.step() for life in self._sound()), at_once=4)
            if number in restarts:
                berth.start()
            if number % 2:
                await self._catch_up(f"probe-{number}-uncollected")
                os.kill(collector.pid, signal.SIGCONT)
            await self._settle(f"probe-{number}")
            if callers := [life for life in self._sound() if "run_for_caller" in life.steps[-2:]]:
                await in_parallel((life.call(client) for life in callers), at_once=4)
                await self._settle(f"probe-{number}-called")  # which also gives Berth the time to store the holds

    async def renew(self, client: Client) -> None:
        while True:
            await asyncio.gather(*(life.renew(client) for life in self._sound()))
            await asyncio.sleep(20)

    async def provision(self) -> None:
        while True:
            for life in self._sound():
                await life.provision()
            await asyncio.sleep(0.5)

    def _sound(self) -> list[Life]:
        return [life for life in self.lives.values() if not life.checker.problems]

    async def _catch_up(self, probe: str) -> None:
        """Wait until the writes stop. A new Pod on a new Node shows that Berth and the checkers have caught up."""

        async def is_bound() -> bool:
            return self._probed == probe

        await self._objects.create(node_of_life(probe, 1))
        spec = pod_json(nodeSelector={"life": probe})["spec"]
        await self._objects.create({"kind": "Pod", "metadata": {"name": probe, "namespace": "default"}, "spec": spec})
        await eventually("Berth to bind a Pod without a gang", is_bound)
        self._last_write = time.monotonic()
        while (left := self._last_write + _QUIET_SECONDS - time.monotonic()) > 0:  # noqa: ASYNC110 -- writes extend it
            await asyncio.sleep(left)

    async def _settle(self, probe: str) -> None:
        """Wait until nothing is overdue."""
        await self._catch_up(probe)
        while (quiet := time.monotonic() - self._last_write) < STUCK_SECONDS:
            if quiet > _QUIET_SECONDS and not any(any(life.checker.overdue()) for life in self._sound()):
                break
            await asyncio.sleep(0.25)
        for life in self._sound():
            life.checker.problems += life.checker.overdue()
            life.checker.end_round()


async def live(folder: Path, seeds: range, rounds: int, server: str = COMMAND) -> Report:
    """Run one history for each seed. `server` is the path of the berth-server to test."""
    for source in (COSCHEDULING, VOLCANO):
        (folder / f"{source.name}.yaml").write_text(json.dumps(crd_of(source, has_status=True)))
    flags = (*scheduling_flags("ServiceAccount", "PodGroupProtection"), "--storage-media-type=application/json")
    restarts = Random(seeds.start).sample(range(rounds), rounds // 3)
    with (
        running(require(), folder, folder, flags=flags) as cluster,
        controlling(cluster, *_CONTROLLERS, flags=workload_flags()[1:]),
        controlling(cluster, "garbage-collector") as collector,
    ):
        address = f"127.0.0.1:{free_port()}"
        async with (
            admin(cluster) as api,
            fake_kubelet(cluster),
            Client(address, deadline=60) as client,
            asyncio.TaskGroup() as tasks,
        ):
            objects, berth = Objects(api), berth_process(cluster, server, address)
            await objects.discover()
            await objects.create(class_json() | {"metadata": {"name": "standard"}})
            lives = [life_of(seed, api, objects) for seed in seeds]
            game = _Rounds(cluster, objects, lives)
            background = [tasks.create_task(work) for work in (game.follow(), game.provision(), game.renew(client))]
            berth.start()
            try:
                await game.play(berth, collector, client, rounds, restarts)
            finally:
                berth.kill()
                for task in background:
                    task.cancel()
    problems = [
        f"{life.name} ({life.kind}, {life.way}) after {', '.join(['begin', *life.steps])}: {problem}"
        for life in lives
        for problem in life.checker.problems[:1]
    ]
    problems += [line for line in (folder / "berth.log").read_text().splitlines() if "Traceback" in line]
    steps = Counter(step for life in lives for step in life.steps) + Counter(restart_berth=len(restarts))
    steps["share_claim"] = sum(life.shares_claim for life in lives)
    return Report(problems, sum(life.checker.waves for life in lives), steps)


def berth_process(cluster: Cluster, server: str, address: str) -> Process:
    config = cluster.folder / "berth.json"
    config.write_text(json.dumps(_CONFIG))
    where = ("--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig()), "--config", str(config))
    quiet = ("--listen", address, "--metrics-listen", "off", "--leader-elect", "off", "--events", "off")
    return Process([server, "serve", *where, *quiet], cluster.folder / "berth.log")
