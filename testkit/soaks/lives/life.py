"""One history: what users, containers and a queue do to one gang, in a namespace and on Nodes of its own."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Final

import berth
from berth_server.api.ports import ConflictError, NotFoundError
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.cluster.api import JSON, Api
from testkit.cluster.realistic.objects import Objects
from testkit.groups.declared_gangs import LABEL, SOURCES
from testkit.objects.manifests import node_manifest
from testkit.objects.volumes import CLAIM, COMPLETED, mounts, provisioned, waiting_claim
from testkit.pods import pod_json
from testkit.soaks.lives.checker import PLACED_BY, RUN, Checker, has_ended, is_bound, is_callers, is_live

GANG: Final = "train"
OPERATOR: Final = "Operator"
_SOURCES: Final = {source.name: source for source in SOURCES}
_SERVICES: Final = ("Deployment", "StatefulSet")
SORTS: Final = (
    *((kind, way) for way in (*_SOURCES, "PodGroup") for kind in ("Job", "Jobs", "CronJob", *_SERVICES)),
    *((kind, way) for way in ("all", "spec.scheduling") for kind in ("Job", "CronJob")),
    *(("Pods", way) for way in _SOURCES),
    *((OPERATOR, way) for way in (*_SOURCES, "PodGroup")),
)
"""Each kind of workload with each way to declare its gang.

`Jobs` are a leader and its workers, and `Pods` have no controller. For OPERATOR, see `operated.py`.
"""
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
        self.shares_claim = self._random.random() < 0.25
        self._cpu, self._labels = "1", {}
        """What varies in the template from run to run."""
        self._held, self._reservation_id = None, ""

    async def begin(self) -> None:
        """Create the namespace, the Node, the PodGroup and the workload."""
        await self._objects.create({"kind": "Namespace", "metadata": {"name": self.name}})
        cpu = self._size + self._random.choice((-1, 0, 0, 1, 1))
        for each in self._nodes(cpu):
            await self._objects.create(each)
        if self.shares_claim:
            spec = waiting_claim("data", accessModes=["ReadWriteMany"])["spec"]
            await self._objects.create(self._object(CLAIM, "data", spec))
        if group := self._group():
            await self._api.send("POST", self._groups_path(group), group)
        await self._submit()

    async def step(self) -> None:
        """Do one of the things that are possible now."""
        jobs, is_service = self._unfinished_jobs(), self.kind in _SERVICES
        is_short = sum(map(is_live, self.checker.all("Pod"))) > len(self._running())
        can_repeat = self.kind == "CronJob" or (self.kind == "Job" and not (self.way == "PodGroup" and jobs))
        can_overlap = self.kind == "CronJob" or (self.kind == "Job" and self.way != "PodGroup")
        weights: dict[_Step, int] = {
            self.change_room: 5 if is_short else 2,
            self.reuse_name: 3 if is_service else 1,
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
            self.run_by_mistake: 2 * (can_overlap and len(jobs) < 3),
            self.run_for_caller: 2 * (can_overlap and len(jobs) < 3),
        }
        if self.kind == "Pods":
            weights = {self.change_room: 1, self.collect: 1, self.finish: 0 if is_short else 4}
        await self._take_one(weights)

    async def _take_one(self, weights: dict[_Step, int]) -> None:
        (step,) = self._random.choices(list(weights), list(weights.values()))
        if self._next is not None:
            step, self._next = self._next, None
        elif step in (self.resume, self.run_again, self.reuse_name) and self._random.random() < 0.6:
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
        for each in self._nodes(cpu):
            await self._objects.patch(each, each, "/status")

    def _nodes(self, cpu: int) -> list[JSON]:
        if not self.shares_claim:
            return [node_of_life(self.name, cpu)]
        return [node_of_life(self.name, cpu - cpu // 2), node_of_life(f"{self.name}.b", cpu // 2)]

    async def provision(self) -> None:
        """Give the claim a volume that all Nodes reach, once the scheduler asks for it."""
        for claim in self.checker.all(CLAIM):
            if volume := provisioned(claim):
                name = volume["metadata"]["name"]
                del volume["spec"]["nodeAffinity"]
                with suppress(ConflictError):  # the checker has not seen the previous call yet
                    await self._objects.create(volume | {"metadata": {"name": name}})
                bound = {"metadata": {"annotations": {COMPLETED: "yes"}}, "spec": {"volumeName": name}}
                await self._objects.patch(claim, bound)

    async def finish(self) -> None:
        """Let Pods without a controller succeed. The next ones come in two steps."""
        await self._end(self._running(), "Succeeded")
        self._next = self.create_first

    async def create_first(self) -> None:
        self._serial += 1
        await self._create_pods(range(1))
        self._next = self.create_rest

    async def create_rest(self) -> None:
        await self._create_pods(range(1, self._size))

    async def _create_pods(self, numbers: range) -> None:
        for number in numbers:
            pod = {"kind": "Pod", **self._template(str(self._serial))}
            pod["metadata"] |= {"name": f"{GANG}-{self._serial}-{number}", "namespace": self.name}
            await self._objects.create(pod)

    async def run_by_mistake(self) -> None:
        """Start a run that can never fit. The next has a corrected template, and room."""
        await self._set_room(self.checker.used + self._size)
        await self.run_again(cpu="100")
        self._next = self.run_again

    async def run_for_caller(self) -> None:
        """Start a run that `call` holds while the next arrives. The checker sees no hold, so there is room for all."""
        await self._set_room(50)
        await self.run_again(labels={PLACED_BY: "caller"})
        self._next = self.run_again

    async def renew(self, client: berth.Client) -> None:
        if self._held is not None:
            with suppress(berth.BerthError):  # Berth may be down, and `call` reports a loss
                await client.renew_reservation(self._reservation_id, hold=120)

    async def call(self, client: berth.Client) -> None:
        """Between two rounds, hold the caller's new run, or bind the one that is held."""
        try:
            if self._held is not None:
                held, self._held = self._held, None
                if (await client.bind_group(held)).failed:
                    self.checker.problems.append("the caller's run was not bound")
            elif self.steps[-1:] == ["run_for_caller"]:
                *_, newest = (pod for pod in self.checker.all("Pod") if is_callers(pod) and not is_bound(pod))
                self._held = berth.pod(newest["metadata"]["name"], namespace=self.name, uid=newest["metadata"]["uid"])
                self._reservation_id = (await client.reserve_group(self._held, hold=120)).reservation_id
        except berth.BerthError as error:
            self.checker.problems.append(f"the caller has failed: {error}")
        self.checker.is_held = self._held is not None and self.way == "PodGroup"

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

    async def run_again(self, cpu: str = "1", labels: JSON | None = None) -> None:
        """Start another run beside the others. A CronJob makes up for a time that it has missed."""
        self._cpu, self._labels = cpu, labels or {}
        self._serial += 1
        if self.kind == "Job":
            await self._objects.create(self._job(f"{GANG}-{self._serial}", self._size))
            return
        await self._objects.replace(self._workload(), "/spec/jobTemplate", self._workload()["spec"]["jobTemplate"])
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
        if self.kind == "Pods":
            await self._create_pods(range(self._size))
            return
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
        spec = {
            "replicas": self._size,
            "selector": {"matchLabels": {"app": GANG}},
            "template": self._template(str(self._serial)),
        }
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
        if self.shares_claim:
            spec["volumes"] = mounts("data")
        metadata = {"labels": {"app": GANG, **self._labels}, "annotations": {RUN: run} if run else {}}
        template = {
            "metadata": metadata,
            "spec": pod_json(cpu=self._cpu, nodeSelector={"life": self.name}, **spec)["spec"],
        }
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


def node_of_life(name: str, cpu: int) -> JSON:
    """Build the Node that the Pods with the node selector `life: NAME` go to. NAME ends at a dot."""
    return node_manifest(name, cpu, {"life": name.partition(".")[0]}, memory="")
