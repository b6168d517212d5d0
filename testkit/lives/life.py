"""One history: what users, containers and a queue do to one gang, in a namespace and on a Node of its own."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Final

from berth_server.api.ports import NotFoundError
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.cluster.api import JSON, Api
from testkit.cluster.realistic.objects import Objects
from testkit.declared_gangs import LABEL, SOURCES
from testkit.lives.checker import RUN, Checker, has_ended, is_live
from testkit.pods import pod_json

GANG: Final = "train"
_SOURCES: Final = {source.name: source for source in SOURCES}
_SERVICES: Final = ("Deployment", "StatefulSet")
SORTS: Final = (
    *((kind, way) for way in (*_SOURCES, "PodGroup") for kind in ("Job", "Jobs", "CronJob", *_SERVICES)),
    *((kind, way) for way in ("all", "spec.scheduling") for kind in ("Job", "CronJob")),
)
"""Each kind of workload with each way to declare its gang. `Jobs` are a leader and its workers."""
_Step = Callable[[], Awaitable[None]]


class Life:
    """Consecutive seeds go through all SORTS."""

    def __init__(self, seed: int, api: Api, objects: Objects) -> None:
        self.name, self.checker = f"life-{seed}", Checker()
        self.kind, self.way = SORTS[seed % len(SORTS)]
        self.steps: list[str] = []
        self._api, self._objects, self._random = api, objects, Random(seed)
        self._minimum = self._random.choice((2, 3, 3))
        self._size = self._minimum + (self._random.random() < 0.25)
        self._serial = 0
        self._next: _Step | None = None
        self._clock = datetime.now(UTC) - timedelta(hours=1)

    async def begin(self) -> None:
        """Create the namespace, the Node, the PodGroup and the workload."""
        await self._objects.create({"kind": "Namespace", "metadata": {"name": self.name}})
        cpu = self._size + self._random.choice((-1, 0, 0, 1, 1))
        await self._objects.create(node(self.name, cpu))
        if group := self._group():
            await self._api.send("POST", self._groups_path(group), group)
        await self._submit()

    async def step(self) -> None:
        """Do one of the things that are possible now."""
        jobs, is_service = self._unfinished_jobs(), self.kind in _SERVICES
        is_short = sum(map(is_live, self.checker.all("Pod"))) > len(self._running())
        can_repeat = self.kind == "CronJob" or (self.kind == "Job" and not (self.way == "PodGroup" and jobs))
        weights: dict[_Step, int] = {
            self.change_room: 5 if is_short else 2,
            self.reuse_name: 1,
            self.succeed: 5 * bool(self._running() and not is_service),
            # A Job doubles its delay of ten seconds after each failure.
            self.fail: 2 * bool(self._running() and (is_service or "fail" not in self.steps)),
            self.collect: 3 * any(map(has_ended, self.checker.all("Pod"))),
            self.suspend: (8 if self.steps[-1:] == ["succeed"] else 1)
            * any(not job["spec"]["suspend"] for job in jobs),
            self.resume: 8 * any(job["spec"]["suspend"] for job in jobs),
            self.scale: 2 * (is_service or bool(jobs and self.kind != "Jobs")),
            self.edit: 3 * is_service + (self.kind == "CronJob" and not self._group()),
            self.run_again: 3 * (can_repeat and len(jobs) < 3),
        }
        (step,) = self._random.choices(list(weights), list(weights.values()))
        if self._next is not None:
            step, self._next = self._next, None
        elif step in (self.resume, self.run_again) and self._random.random() < 0.6:
            step, self._next = self.leave_too_little, step
        self.steps.append(step.__name__)
        with suppress(NotFoundError):  # a controller has deleted the Pod
            await step()

    async def change_room(self) -> None:
        """Less room than is in use stands for other work that takes what this gang frees."""
        await self._set_room(self._random.choice((1, self._size - 1, self._size, self._size + 1, 2 * self._size)))

    async def leave_too_little(self) -> None:
        """A split shows only if the next wave nearly fits."""
        await self._set_room(self.checker.used + self._minimum - 1)

    async def _set_room(self, cpu: int) -> None:
        await self._objects.patch(node(self.name, cpu), node(self.name, cpu), "/status")

    async def succeed(self) -> None:
        running = self._running()
        await self._end(running[: self._random.choice((1, self._size - 1, self._size))], "Succeeded")

    async def fail(self) -> None:
        await self._end([self._random.choice(self._running())], "Failed")

    async def collect(self) -> None:
        for pod in filter(has_ended, self.checker.all("Pod")):
            await self._objects.delete(pod)

    async def suspend(self) -> None:
        for job in self._unfinished_jobs():
            await self._objects.patch(job, {"spec": {"suspend": True}})

    async def resume(self) -> None:
        for job in self._unfinished_jobs():
            await self._objects.patch(job, {"spec": {"suspend": False}})

    async def scale(self) -> None:
        if self.kind in _SERVICES:
            self._size = self._random.choice((1, self._minimum, self._minimum + 1))
            await self._objects.patch(self._workload(), {"spec": {"replicas": self._size}})
            return
        job = self._unfinished_jobs()[0]
        count = self._random.randint(1, 4) if self.way == "all" else job["spec"]["parallelism"] + 1
        await self._objects.patch(job, {"spec": {"parallelism": count}})

    async def edit(self) -> None:
        """Change the size and the minimum together."""
        self._size = self._minimum = self._random.choice([count for count in (2, 3, 4) if count != self._minimum])
        if group := self._group():
            await self._api.send("PATCH", f"{self._groups_path(group)}/{GANG}", group, content_type=MERGE_PATCH)
        workload = self._workload()
        await self._objects.patch(workload, {"spec": workload["spec"]})

    async def run_again(self) -> None:
        """Start another run beside the others. A CronJob makes up for a time that it has missed."""
        self._serial += 1
        if self.kind == "Job":
            await self._objects.create(self._job(f"{GANG}-{self._serial}", self._size))
            return
        self._clock += timedelta(minutes=1)
        await self._objects.patch(self._workload(), {"spec": {"schedule": self._schedule()}})
        # After a new schedule the controller sleeps until the next time. Any other change wakes it.
        await self._objects.patch(self._workload(), {"metadata": {"labels": {"run": str(self._serial)}}})

    async def reuse_name(self) -> None:
        """Replace the workload, without waiting for its Pods to go."""
        for workload in self.checker.all(self.kind.removesuffix("s")):
            await self._objects.delete(workload, {"propagationPolicy": "Background"})
        await self._submit()

    async def _submit(self) -> None:
        self._serial += 1
        if self.kind == "Jobs":
            for name, size in (("workers", self._size - 1), ("leader", 1)):
                await self._objects.create(self._job(name, size, run=str(self._serial)))
            return
        await self._objects.create(self._workload())
        if self.kind == "CronJob":
            status = {"lastScheduleTime": f"{self._clock:%Y-%m-%dT%H:%M:00Z}"}
            await self._objects.patch(self._workload(), {"status": status}, "/status")
            await self.run_again()

    async def _end(self, pods: list[JSON], phase: str) -> None:
        for pod in pods:
            await self._objects.patch(pod, {"status": {"phase": phase}}, "/status")

    def _running(self) -> list[JSON]:
        running = [pod for pod in self.checker.all("Pod") if is_live(pod) and pod["status"]["phase"] == "Running"]
        return sorted(running, key=lambda pod: pod["metadata"]["name"].startswith("leader"))

    def _unfinished_jobs(self) -> list[JSON]:
        return [job for job in self.checker.all("Job") if self.checker.owed(job)]

    def _schedule(self) -> str:
        return f"{self._clock.minute} {self._clock.hour} {self._clock.day} {self._clock.month} *"

    def _workload(self) -> JSON:
        if self.kind == "Job":
            return self._job(GANG, self._size)
        if self.kind == "CronJob":
            job = {"spec": self._job(GANG, self._size)["spec"]}
            return self._object(self.kind, GANG, {"schedule": self._schedule(), "timeZone": "UTC", "jobTemplate": job})
        spec = {"replicas": self._size, "selector": {"matchLabels": {"app": GANG}}, "template": self._template(GANG)}
        policy = {"podManagementPolicy": "Parallel"} if self.kind == "StatefulSet" else {}
        return self._object(self.kind, GANG, spec | policy)

    def _job(self, name: str, size: int, run: str = "") -> JSON:
        completions = size if run else self._random.choice((size, 2 * size - 1, 2 * size, 3 * size))
        spec = {"parallelism": size, "completions": completions, "template": self._template(run, restartPolicy="Never")}
        if self.way == "spec.scheduling":
            spec["scheduling"] = {"schedulingPolicy": {"gang": {"minCount": self._minimum}}}
        return self._object("Job", name, spec)

    def _template(self, run: str, **spec: object) -> JSON:
        if self.way == "PodGroup":
            spec["schedulingGroup"] = {"podGroupName": GANG}
        metadata = {"labels": {"app": GANG}, "annotations": {RUN: run} if run else {}}
        template = {"metadata": metadata, "spec": pod_json(nodeSelector={"life": self.name}, **spec)["spec"]}
        if self.way == "all":
            return LABEL.join(template, GANG, "all")
        return _SOURCES[self.way].join(template, GANG, self._minimum) if self.way in _SOURCES else template

    def _group(self) -> JSON | None:
        if self.way == "PodGroup":
            version, spec = "scheduling.k8s.io/v1beta1", {"schedulingPolicy": {"gang": {"minCount": self._minimum}}}
        else:
            version, spec = _SOURCES.get(self.way, LABEL).api_version, {"minMember": self._minimum}
        return self._object("PodGroup", GANG, spec) | {"apiVersion": version} if version else None

    def _groups_path(self, group: JSON) -> str:
        return f"/apis/{group['apiVersion']}/namespaces/{self.name}/podgroups"

    def _object(self, kind: str, name: str, spec: JSON) -> JSON:
        return {"kind": kind, "metadata": {"name": name, "namespace": self.name}, "spec": spec}


def node(name: str, cpu: int) -> JSON:
    """Build the Node that the Pods with the node selector `life: NAME` go to."""
    amounts = {"cpu": str(cpu), "pods": "110"}
    status = {"capacity": amounts, "allocatable": amounts}
    return {"kind": "Node", "metadata": {"name": name, "labels": {"life": name}}, "status": status}
