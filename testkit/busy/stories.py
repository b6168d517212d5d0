"""A small cluster of GPU Nodes in which a test tells a story: jobs come, end, and are drained or evicted.

Berth has the settings of the set-up All Pods. `Jobs` replaces each lost Pod as its controller would.
"""

from dataclasses import dataclass, field

from berth_server.kube.memory.edits import merge_patch
from testkit.busy.jobs import Jobs
from testkit.busy.setups import config_of_setup
from testkit.groups.gang_owners import job_json
from testkit.groups.group_objects import RACK
from testkit.groups.training import TrainingJob, gpu_node
from testkit.victims.preempting import Preempting

MINUTE = 60
HOUR = 3600
CHECK_SECONDS = 30
"""How often the standing reservations are checked. A server's 5 s would make a story of hours slow."""


@dataclass(eq=False)
class StoryJob(TrainingJob):
    """A Job with one group, whose first Pods may already have their Nodes."""

    minimum: int = 1
    tasks: int = 1
    """The Job's completions."""
    on: list = field(default_factory=list)
    pod_spec: dict = field(default_factory=dict)

    def objects(self):
        template = {"spec": {"schedulingGroup": {"podGroupName": self.name}} if len(self.gpus) > 1 else {}}
        fields = {"uid": f"{self.name}-uid", "age": self.age, "completions": self.tasks, "template": template}
        made = [job_json(self.name, len(self.gpus), self.minimum, None, **fields), *super().objects()]
        for group in (each for each in made if each["kind"] == "PodGroup"):
            group["spec"]["schedulingPolicy"]["gang"]["minCount"] = self.minimum
        for pod, node in zip((each for each in made if each["kind"] == "Pod"), self.on, strict=False):
            pod["spec"]["nodeName"] = node
        return made

    def member(self, role, name, age):
        return [merge_patch(pod, {"spec": self.pod_spec}) for pod in super().member(role, name, age)]


class Story:
    """The Nodes are n0, n1 and so on. Each has eight GPUs, and each Pod fills a Node unless it says otherwise."""

    def __init__(self, setup):
        self.config = config_of_setup(setup)
        self.jobs = Jobs(Preempting(config=self.config))
        self.jobs.on_loss = self._note_loss
        self.victims = []
        """The name of the job of each evicted Pod, sorted."""
        self._next_check = 0

    @property
    def harness(self):
        return self.jobs.harness

    async def start(self, nodes, *, nodes_in_rack=1000):
        for number in range(nodes):
            self.harness.api.load(gpu_node(f"n{number}", rack=f"r{number // nodes_in_rack}"))
        await self.harness.start()

    # --- what happens -----------------------------------------------------------------------------------------------

    async def submit(self, name, size=1, *, gpus=8, minimum=0, tasks=0, on="", in_rack=False, wait=1, **more):
        """Create a Job, and let `wait` seconds pass. A Job of several Pods is a gang, by default of all of them."""
        job = StoryJob(
            name,
            [[gpus] * size],
            key=RACK if in_rack else "",
            age=-self.jobs.now,
            mode="single",
            minimum=minimum or size,
            tasks=tasks or size,
            on=on.split(),
            **more,
        )
        self.jobs.submit(job)
        await self.wait(wait)
        return job

    async def finish(self, job):
        await self.jobs.end(job)
        await self.wait(0)

    async def finish_oldest_task(self, job):
        await self.jobs.succeed(min(self.jobs.placed(job), key=lambda pod: pod.created))
        await self.wait(2)

    async def drain(self, node):
        await self.harness.change("Node", node, {"spec": {"unschedulable": True}}, namespace="")
        for pod in [pod for pod in self.jobs.pods.values() if pod.node == node]:
            await self.jobs.lose(pod, "drained")
        await self.wait(0)

    async def fail_member(self, job):
        await self.jobs.lose(self.jobs.placed(job)[0])
        await self.wait(0)

    async def fail_over(self):
        self.jobs.harness = await Preempting(after=self.harness, config=self.config).start()
        self.harness.service.run_due_timers()
        await self.harness.service.scheduler.standing.take_over()

    async def wait(self, seconds):
        end = self.jobs.now + seconds
        await self._drive()
        while self.jobs.now < end:
            is_any_pending = any(map(self.jobs.pending, self.jobs.members))
            next_check = self._next_check if is_any_pending else end
            await self.harness.advance(max(min(end, next_check, self.jobs.next_deadline) - self.jobs.now, 0))
            if self.jobs.now >= self._next_check:
                self._next_check = self.jobs.now + CHECK_SECONDS
                await self.harness.service.scheduler.standing.check(self.config.queue)
            await self._drive()

    async def wait_for_reservation(self):
        await self.wait(self.config.queue.reserve_after + 100)

    async def _drive(self):
        while True:
            self.harness.pump()
            await self.harness.drive()
            await self.jobs.react()
            if not self.harness.pump():
                return

    # --- what a user sees -------------------------------------------------------------------------------------------

    def nodes_of(self, job):
        return sorted(pod.node for pod in self.jobs.placed(job)) if job in self.jobs.members else []

    def works(self, job):
        return len(self.nodes_of(job)) >= job.minimum

    def _note_loss(self, pod, cause):
        if cause == "evicted":
            self.victims = sorted([*self.victims, pod.job.name])
