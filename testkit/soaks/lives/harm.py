"""The judge of harm: whatever starts under an earlier release must start now.

In each history, workloads of Kubernetes' own controllers share the name of one gang. The steps follow from the seed
alone, so each server gets the same ones. There is room for all Pods, so no gang has to start in part, and nothing
excuses a Pod that waits. `life.py` has the histories with too little room.
"""

import asyncio
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from berth_server.api.ports import NotFoundError
from testkit.cluster.api import JSON, admin
from testkit.cluster.binaries import require
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.kruntimes import in_parallel
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.groups.declared_gangs import LABEL
from testkit.pods import pod_json
from testkit.programs.ports import free_port
from testkit.soaks.churn.checker.feed import changes
from testkit.soaks.lives.checker import is_bound, is_live
from testkit.soaks.lives.run import STUCK_SECONDS, berth_process

_SORTS: Final = {
    "deployment": ("Deployment", {}),
    "recreating": ("Deployment", {"strategy": {"type": "Recreate"}}),
    "replicaset": ("ReplicaSet", {}),
    "controller": ("ReplicationController", {}),
    "ordered": ("StatefulSet", {"podManagementPolicy": "OrderedReady"}),
    "parallel": ("StatefulSet", {"podManagementPolicy": "Parallel"}),
    "daemons": ("DaemonSet", {}),
    "job": ("Job", {"completions": 100}),
}
_ROLLING_KINDS: Final = ("Deployment", "StatefulSet", "DaemonSet")
_NODES: Final = 5
"""Also the largest size of a workload, because a DaemonSet has one Pod on a Node."""
_QUIET_SECONDS: Final = 5.0
"""Longer than Berth waits for more members to arrive."""

Started = Counter[tuple[str, str]]
"""How many Pods of its latest template each workload has on Nodes, by namespace and name."""


@dataclass
class _Workload:
    sort: str
    name: str
    size: int
    revision: int = 0

    @property
    def kind(self) -> str:
        return _SORTS[self.sort][0]


class _History:
    def __init__(self, seed: int, objects: Objects) -> None:
        self.name = f"life-{seed}"
        self.pods: dict[str, JSON] = {}
        self._objects = objects
        self._random = Random(seed)
        self._minimum = self._random.choice((2, 3, 4))
        self._workloads: list[_Workload] = []
        self.steps = [f"minimum {self._minimum}"]

    async def step(self) -> None:
        if not self._workloads:
            await self._objects.create({"kind": "Namespace", "metadata": {"name": self.name}})
        if len(self._workloads) < 2 or self._random.random() < 0.1:
            workload, step = self._draw_workload(), self.create
        else:
            workload = self._random.choice(self._workloads)
            steps = [self.scale, self.scale]
            if workload.kind in _ROLLING_KINDS:
                steps.append(self.roll_out)
            if workload.kind != "Job":  # which would back off
                steps.append(self.lose_pods)
            step = self._random.choice(steps)
        await step(workload)
        self.steps.append(f"{step.__name__} {workload.name} ({workload.size})")

    def started(self) -> Started:
        latest = {(workload.name, str(workload.revision)) for workload in self._workloads}
        labels = [pod["metadata"]["labels"] for pod in self.pods.values() if is_live(pod) and is_bound(pod)]
        return Counter((self.name, each["app"]) for each in labels if (each["app"], each["revision"]) in latest)

    def _draw_workload(self) -> _Workload:
        """Workloads of one sort look like copies of each other, so those are drawn more often."""
        sort = self._random.choice([*_SORTS, *(workload.sort for workload in self._workloads * 2)])
        size = self._random.choice((1, self._minimum - 1, self._minimum, self._minimum))
        self._workloads.append(_Workload(sort, f"{sort}{len(self._workloads)}", size))
        return self._workloads[-1]

    async def create(self, workload: _Workload) -> None:
        await self._label_nodes(workload)
        await self._objects.create(self._manifest(workload))

    async def scale(self, workload: _Workload) -> None:
        workload.size = self._random.choice([size for size in range(_NODES + 1) if size != workload.size])
        await self._label_nodes(workload)
        await self._objects.patch(self._manifest(workload), {"spec": _size_field(workload)})

    async def roll_out(self, workload: _Workload) -> None:
        workload.revision += 1
        await self._objects.patch(self._manifest(workload), self._manifest(workload))

    async def lose_pods(self, workload: _Workload) -> None:
        pods = [pod for pod in self.pods.values() if pod["metadata"]["labels"]["app"] == workload.name]
        for pod in pods[:2]:
            with suppress(NotFoundError):
                await self._objects.delete(pod)

    async def _label_nodes(self, workload: _Workload) -> None:
        """The size of a DaemonSet is the number of Nodes that it selects."""
        for number in range(_NODES if workload.kind == "DaemonSet" else 0):
            labels = {f"{self.name}.{workload.name}": "yes" if number < workload.size else None}
            node = {"kind": "Node", "metadata": {"name": f"n{number}", "labels": labels}}
            await self._objects.patch(node, node)

    def _manifest(self, workload: _Workload) -> JSON:
        kind, fields = _SORTS[workload.sort]
        app = {"app": workload.name}
        template = {"metadata": {"labels": {**app, "revision": str(workload.revision)}}, "spec": pod_json()["spec"]}
        spec = {**fields, **_size_field(workload)}
        if kind == "DaemonSet":
            template["spec"]["nodeSelector"] = {f"{self.name}.{workload.name}": "yes"}
        if kind == "Job":
            template["spec"]["restartPolicy"] = "Never"
        else:
            spec["selector"] = app if kind == "ReplicationController" else {"matchLabels": app}
        spec["template"] = LABEL.join(template, "shards", self._minimum)
        return {"kind": kind, "metadata": {"name": workload.name, "namespace": self.name}, "spec": spec}


def _size_field(workload: _Workload) -> JSON:
    if workload.kind == "DaemonSet":
        return {}
    return {"parallelism" if workload.kind == "Job" else "replicas": workload.size}


class Record:
    """What has started after each round under one server, and the first harm in each history."""

    def __init__(self) -> None:
        self.rounds: list[Started] = []
        self.harms: dict[str, str] = {}


class _Rounds:
    def __init__(self, objects: Objects, seeds: range) -> None:
        self.record = Record()
        self._objects = objects
        histories = [_History(seed, objects) for seed in seeds]
        self._histories = {history.name: history for history in histories}
        self._last_write = time.monotonic()

    async def follow(self, etcd_url: str) -> None:
        async for _, change in changes(etcd_url):
            metadata = (change.after or change.before)["metadata"]
            history = self._histories.get(metadata.get("namespace"))
            if history is None or change.kind != "Pod":
                continue
            self._last_write = time.monotonic()
            if change.after:
                history.pods[metadata["uid"]] = change.after
            else:
                del history.pods[metadata["uid"]]

    async def play(self, want: Started) -> None:
        """Take a step in each history, and wait until the writes stop. Wait longer while a Pod of `want` is missing."""
        await in_parallel((history.step() for history in self._histories.values()), at_once=4)
        await self._wait_for_berth()
        self._last_write = time.monotonic()
        while time.monotonic() - self._last_write < (STUCK_SECONDS if self._missing(want) else _QUIET_SECONDS):  # noqa: ASYNC110 -- writes extend it
            await asyncio.sleep(1)
        for (name, workload), count in self._missing(want).items():
            steps = ", ".join(self._histories[name].steps)
            self.record.harms[name] = f"{name} ({steps}): {count} Pods of {workload} no longer start"
        self.record.rounds.append(self._started())

    async def _wait_for_berth(self) -> None:
        metadata = {"name": f"probe-{len(self.record.rounds)}", "namespace": "default"}
        probe = {"kind": "Pod", "metadata": metadata, "spec": pod_json()["spec"]}

        async def has_node() -> bool:
            return is_bound(await self._objects.get(probe))

        await self._objects.create(probe)
        await eventually("Berth to bind a Pod without a gang", has_node)

    def _started(self) -> Started:
        started = Started()
        for history in self._histories.values():
            started.update(history.started())
        return started

    def _missing(self, want: Started) -> dict[tuple[str, str], int]:
        missing = want - self._started()
        return {(name, app): count for (name, app), count in missing.items() if name not in self.record.harms}


async def record(folder: Path, seeds: range, rounds: int, server: str, earlier: Record | None = None) -> Record:
    """Run one history for each seed under a berth-server, and compare each round with the `earlier` record."""
    flags = (*scheduling_flags("ServiceAccount"), "--storage-media-type=application/json")
    with running(require(), folder, folder, flags=flags) as cluster, controlling(cluster, *WORKLOADS):
        async with admin(cluster) as api, fake_kubelet(cluster) as kubelet, asyncio.TaskGroup() as tasks:
            objects = Objects(api)
            await objects.discover()
            for number in range(_NODES):
                await kubelet.add_node(f"n{number}", {"cpu": "10000", "memory": "100Ti", "pods": "10000"})
            game = _Rounds(objects, seeds)
            following = tasks.create_task(game.follow(cluster.etcd_url))
            berth = berth_process(cluster, server, f"127.0.0.1:{free_port()}")
            berth.start()
            try:
                for number in range(rounds):
                    await game.play(earlier.rounds[number] if earlier else Started())
            finally:
                berth.kill()
                following.cancel()
    return game.record
