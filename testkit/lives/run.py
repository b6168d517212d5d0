"""Runs many histories side by side on one API server, in rounds. In some rounds Berth is down, and starts afresh."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from testkit.churn.checker.feed import changes
from testkit.cluster.api import admin
from testkit.cluster.binaries import require
from testkit.cluster.controllers import controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import Cluster, Process, running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.declared_gangs import COSCHEDULING, VOLCANO, crd_of
from testkit.e2e.process import ANY_PORT, COMMAND
from testkit.lives.life import Life, node
from testkit.pods import pod_json

_CONTROLLERS: Final = ("deployment", "replicaset", "statefulset", "job", "cronjob", "garbage-collector")
_KINDS: Final = ("Pod", "Node", "Job", "CronJob", "Deployment", "StatefulSet", "PodGroup")
_CONFIG: Final = {
    "kinds": {"run": {"mode": "off"}, "pod": {"mode": "schedule"}},
    "groups": {"podGroup": "v1beta1"},
    # The checker cannot see a standing reservation, and would take the kept capacity for free.
    "queue": {"reserveAfter": "0"},
}
_QUIET_SECONDS: Final = 1.5
"""The Job controller gathers the changes of Pods for a second."""
_STUCK_SECONDS: Final = 45.0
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
            life = self.lives.get(metadata.get("namespace") or metadata["name"])
            if life is not None and change.kind in _KINDS:
                life.checker.follow(change.before, change.after)
                self._last_write = time.monotonic()
            elif change.is_bind:
                self._probed = metadata["name"]

    async def play(self, berth: Process, rounds: int, restarts: Sequence[int]) -> None:
        await in_parallel((life.begin() for life in self._sound()), at_once=4)
        await self._settle("probe")
        for number in range(rounds):
            if number in restarts:
                berth.kill()
            await in_parallel((life.step() for life in self._sound()), at_once=4)
            if number in restarts:
                berth.start()
            await self._settle(f"probe-{number}")

    def _sound(self) -> list[Life]:
        return [life for life in self.lives.values() if not life.checker.problems]

    async def _settle(self, probe: str) -> None:
        """Wait until nothing is overdue. A new Pod on a new Node shows that Berth and the checkers have caught up."""

        async def is_bound() -> bool:
            return self._probed == probe

        await self._objects.create(node(probe, 1))
        spec = pod_json(nodeSelector={"life": probe})["spec"]
        await self._objects.create({"kind": "Pod", "metadata": {"name": probe, "namespace": "default"}, "spec": spec})
        await eventually("Berth to bind a Pod without a gang", is_bound)
        self._last_write = time.monotonic()
        while (quiet := time.monotonic() - self._last_write) < _STUCK_SECONDS:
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
    ):
        async with admin(cluster) as api, fake_kubelet(cluster), asyncio.TaskGroup() as tasks:
            objects, berth = Objects(api), _berth(cluster, server)
            await objects.discover()
            lives = [Life(seed, api, objects) for seed in seeds]
            game = _Rounds(cluster, objects, lives)
            following = tasks.create_task(game.follow())
            berth.start()
            try:
                await game.play(berth, rounds, restarts)
            finally:
                berth.kill()
                following.cancel()
    problems = [
        f"{life.name} ({life.kind}, {life.way}) after {', '.join(['begin', *life.steps])}: {problem}"
        for life in lives
        for problem in life.checker.problems[:1]
    ]
    problems += [line for line in (folder / "berth.log").read_text().splitlines() if "Traceback" in line]
    steps = Counter(step for life in lives for step in life.steps) + Counter(restart_berth=len(restarts))
    return Report(problems, sum(life.checker.waves for life in lives), steps)


def _berth(cluster: Cluster, server: str) -> Process:
    config = cluster.folder / "berth.json"
    config.write_text(json.dumps(_CONFIG))
    where = ("--cluster", "kubernetes", "--kubeconfig", str(cluster.kubeconfig()), "--config", str(config))
    quiet = ("--listen", ANY_PORT, "--metrics-listen", "off", "--leader-elect", "off", "--events", "off")
    return Process([server, "serve", *where, *quiet], cluster.folder / "berth.log")
