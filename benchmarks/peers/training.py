"""A full GPU cluster on a real API server, in which jobs end, new jobs join a backlog, and unrelated Pods arrive."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from itertools import count
from random import Random
from typing import Final

from benchmarks.peers.case import NAMESPACE, RACK, ZONE, World, nodes, pod, with_system_pods
from benchmarks.peers.timing import BoundPod, collection_of, create_object
from berth_server.kube.client.connection import MERGE_PATCH
from berth_server.kube.memory.edits import merge_patch
from testkit.cluster.api import JSON, Api
from testkit.cluster.kruntimes import in_parallel
from testkit.groups.training import CONTROLLERS, GPUS_A_NODE, TrainingJob, gpu_node

_NODES: Final = 96
_NODES_IN: Final = {RACK: 16, ZONE: 48, "": _NODES}
"""The size of a domain, by its topology key."""
_GANG_SIZES: Final = {2: 20, 3: 8, 4: 20, 6: 8, 8: 18, 12: 6, 16: 10, 32: 6, 64: 4}
"""Each with its weight."""
_MEDIAN_SECONDS: Final = 300
_SECONDS_BETWEEN_MEMBERS: Final = 0.2


class Job:
    """A random job. Its seed and number decide everything, so both schedulers get the same jobs."""

    def __init__(self, seed: int, number: int) -> None:
        random = Random(f"{seed} {number}")
        size = 1 if random.random() < 0.25 else random.choices(list(_GANG_SIZES), list(_GANG_SIZES.values()))[0]
        self._key = "" if size == 1 else random.choices(("", RACK, ZONE), (6, 3, 1))[0]
        most_gpus = 64 if self._key == RACK else 128
        workers = [random.choice([gpus for gpus in (1, 2, 4, 8) if gpus * size <= most_gpus])] * size
        self.spec = TrainingJob(
            f"j{number:04}",
            [[0], workers] if self._key == ZONE else [workers],  # a launcher needs no GPU
            key=RACK if self._key == RACK else "",
            tree_key=ZONE,
            priority=random.choices((0, 100, 1000), (6, 3, 1))[0],
            controller=CONTROLLERS[number % len(CONTROLLERS)],
            extra_memory=number,
        )
        self.seconds = max(_MEDIAN_SECONDS * random.lognormvariate(0, 1.2), 5)
        self.arrival_delay = random.uniform(1, 30)
        self.share_left = random.random()
        """Of its duration, if it runs from the beginning."""
        objects = list(map(_as_manifest, self.spec.objects()))
        self.groups = [each for each in objects if each["kind"] != "Pod"]
        self.pods = [each for each in objects if each["kind"] == "Pod"]

    def place(self, free_gpus: list[int]) -> bool:
        """Assign the members by first fit, and subtract their GPUs. Return False if they do not all fit."""
        width = _NODES_IN[self._key]
        for first in range(0, _NODES, width):
            left = free_gpus.copy()
            chosen = []
            for gpus in self.spec.gpus.values():
                node = next((node for node in range(first, first + width) if left[node] >= gpus), None)
                if node is not None:
                    left[node] -= gpus
                    chosen.append(node)
            if len(chosen) == len(self.pods):
                free_gpus[:] = left
                for member, node in zip(self.pods, chosen, strict=True):
                    member["spec"]["nodeName"] = f"gpu-{node:03}"
                return True
        return False


class Users:
    """Acts as the users, controllers and kubelets, and counts what the scheduler does for them."""

    def __init__(self, api: Api, seed: int) -> None:
        self.started = 0
        self.finished = 0
        self._api = api
        self._jobs = (Job(seed, number) for number in count())
        self._tasks = asyncio.TaskGroup()
        self._first_running: list[Job] = []
        self._job_of_unbound_pod: dict[str, Job] = {}
        self._created_at: dict[str, float] = {}
        """For each unrelated Pod."""
        self._bound_at: dict[str, float] = {}

    async def fill(self, backlog: int) -> None:
        """Begin as a scheduler would have left the cluster: jobs that fit run, and `backlog` others wait."""
        free_gpus = [GPUS_A_NODE] * _NODES
        jobs = [next(self._jobs) for _ in range(backlog + _NODES // 2)]
        jobs.sort(key=lambda job: -job.spec.priority)
        while backlog:
            job = jobs.pop(0) if jobs else next(self._jobs)
            if job.place(free_gpus):
                self._first_running.append(job)
            else:
                backlog -= 1
            await self._submit(job)

    async def act(self, bindings: AsyncIterator[BoundPod]) -> None:
        """Run until cancelled. Each start is soon followed by a new job, so the backlog keeps its length."""
        async with self._tasks as tasks:
            tasks.create_task(self._create_unrelated_pods())
            for running in self._first_running:
                tasks.create_task(self._run(running, running.seconds * running.share_left))
            async for bound in bindings:
                self._bound_at.setdefault(bound.metadata.name, time.monotonic())
                job = self._job_of_unbound_pod.pop(bound.metadata.name, None)
                if job and self._job_of_unbound_pod.keys().isdisjoint(job.spec.gpus):
                    self.started += 1
                    tasks.create_task(self._start(job))
            raise ConnectionError("the watch of Pods has ended")

    def unrelated_waits(self) -> list[float]:
        """Return how long each unrelated Pod has waited, also those that still wait."""
        return [self._bound_at.get(name, time.monotonic()) - created for name, created in self._created_at.items()]

    async def _create_unrelated_pods(self) -> None:
        for number in count():
            await asyncio.sleep(Random(number).uniform(2.5, 7.5))
            self._created_at[f"small-{number}"] = time.monotonic()
            await create_object(self._api, pod("small", number, {"cpu": "10m"}))

    async def _submit(self, job: Job) -> None:
        if job not in self._first_running:
            self._job_of_unbound_pod |= dict.fromkeys(job.spec.gpus, job)
        for objects in (job.groups, job.pods):
            await in_parallel(create_object(self._api, each) for each in objects)
        if job in self._first_running:
            await self._set_phase(job, "Running")

    async def _start(self, job: Job) -> None:
        successor = next(self._jobs)
        await self._set_phase(job, "Running")
        self._tasks.create_task(self._run(job, job.seconds))
        await asyncio.sleep(successor.arrival_delay)
        await self._submit(successor)

    async def _run(self, job: Job, seconds: float) -> None:
        await asyncio.sleep(seconds)
        await self._set_phase(job, "Succeeded", _SECONDS_BETWEEN_MEMBERS)
        self.finished += 1
        for each in (*job.pods, *reversed(job.groups)):
            path = f"{collection_of(each)}/{each['metadata']['name']}"
            if each["kind"] != "Pod":  # no controller runs that would remove a group's finalizer
                await self._api.send("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE_PATCH)
            await self._api.send("DELETE", path, {"gracePeriodSeconds": 0})

    async def _set_phase(self, job: Job, phase: str, gap_seconds: float = 0) -> None:
        for name in job.spec.gpus:
            await self._api.patch("Pod", NAMESPACE, name, {"status": {"phase": phase}})
            await asyncio.sleep(gap_seconds)


def empty_cluster() -> World:
    """Return the GPU Nodes, two Nodes for the unrelated Pods, and the system's Pods."""
    cpu_nodes = nodes(2, {"cpu": "96", "memory": "1Ti", "pods": "1000"})
    return with_system_pods(World([*cpu_nodes, *map(_as_manifest, _gpu_nodes())], ()))


def _gpu_nodes() -> Iterator[JSON]:
    for number in range(_NODES):
        yield from gpu_node(f"gpu-{number:03}", f"r{number // _NODES_IN[RACK]}", f"z{number // _NODES_IN[ZONE]}")


def _as_manifest(stored: JSON) -> JSON:
    """Remove what the API server sets, and leave a Pod to the default scheduler."""
    manifest: JSON = merge_patch(stored, {"metadata": dict.fromkeys(("uid", "resourceVersion", "namespace"))})
    if stored["kind"] != "Node":
        changes = {"metadata": {"namespace": NAMESPACE}, "spec": {"schedulerName": None}, "status": None}
        manifest = merge_patch(manifest, changes)
    return manifest
