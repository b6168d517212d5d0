"""Stands in for the controllers and kubelets of training jobs: starts, stops and replaces their Pods."""

import heapq
from collections import Counter
from dataclasses import dataclass
from itertools import count
from math import inf

from berth_server.objects.writes import DeleteObject
from testkit.builders import ago
from testkit.groups.training import GPU, TrainingJob
from testkit.objects.devices import CLAIM
from testkit.victims.preempting import GRACE_SECONDS

FIRST_BACKOFF = 10
LONGEST_BACKOFF = 360


@dataclass(eq=False)
class Pod:
    name: str
    job: TrainingJob
    role: str
    """The name of the job's first Pod with this index."""
    created: float
    node: str = ""
    has_started: bool = False
    is_leaving: bool = False
    is_deleted: bool = False

    @property
    def gpus(self):
        return self.job.gpus[self.role]


class Jobs:
    """A lost Pod is replaced after 10 s, which double with each loss. A JobSet replaces all its Pods.

    A job that loses more Pods than its `backoff_limit` fails, and its other Pods are deleted.

    Call `react` after the driver has run, and at `next_deadline`.
    """

    def __init__(self, harness):
        self.harness = harness
        """A `Preempting`. Replace it after a failover."""
        self.pods = {}
        """The Pods that wait or use a Node, by name."""
        self.members = {}
        """For each job, its Pods that are not leaving, by role."""
        self.failed_nodes = set()
        self.on_start = lambda pod: None
        self.on_loss = lambda pod, cause: None
        """The cause is evicted, drained, failed or restarted."""
        self.on_failure = lambda job: None
        self._failures = Counter()
        self._began = harness.clock.monotonic()
        self._losses = Counter()
        self._deletions_seen = 0
        self._numbers = count()
        self._timers = [(inf,)]

    @property
    def now(self):
        return self.harness.clock.monotonic() - self._began

    @property
    def next_deadline(self):
        return self._timers[0][0]

    def later(self, seconds, action, *arguments):
        heapq.heappush(self._timers, (self.now + seconds, next(self._numbers), action, arguments))

    async def react(self):
        """Start the Pods that were bound, stop those that were evicted, and do what is due."""
        items = self.harness.service.state.items
        for pod in [pod for pod in self.pods.values() if not pod.has_started]:
            item = items.get(f"ns/{pod.name}")
            if item and item.assigned:
                pod.node = item.assigned_name
                pod.has_started = True
                await self.harness.set_status("Pod", pod.name, phase="Running", startTime=ago(-self.now))
                self.on_start(pod)
        for name in self.harness.api.deleted[self._deletions_seen :]:
            self._deletions_seen += 1
            if name in self.pods:
                await self.lose(self.pods[name], "evicted")
        while self.next_deadline <= self.now:
            _time, _number, action, arguments = heapq.heappop(self._timers)
            await action(*arguments)

    # --- jobs -------------------------------------------------------------------------------------------------------

    def submit(self, job):
        self.members[job] = {role: Pod(role, job, role, -job.age) for role in job.gpus}
        self.pods |= self.members[job]
        self.harness.api.load([*job.stateful_sets(), *job.objects()])

    def placed(self, job):
        return [pod for pod in self.members[job].values() if pod.node]

    def pending(self, job):
        return [pod for pod in self.members[job].values() if not pod.node]

    async def end(self, job, between=None):
        """The members end one by one, and each claim goes after its Pod. `between` is awaited after each step."""
        pending = self.pending(job)
        del self.members[job]
        for pod in pending:
            await self._remove(pod)
        for pod in [pod for pod in reversed(self.pods.values()) if pod.job is job]:
            await self._remove(pod, between)
        for thing in reversed([*job.stateful_sets(), *job.objects()]):
            if thing["kind"] not in ("Pod", CLAIM):
                await self.harness.delete(thing["kind"], thing["metadata"]["name"])

    async def succeed(self, pod):
        """The Pod has done its task, and the Job starts its next task at once."""
        del self.members[pod.job][pod.role]
        del self.pods[pod.name]
        await self.harness.set_status("Pod", pod.name, phase="Succeeded")
        self.later(1, self._replace, pod.job)

    # --- losses -----------------------------------------------------------------------------------------------------

    async def lose(self, pod, cause="failed"):
        """A failed Pod frees its Node at once. Any other takes its grace period."""
        job = pod.job
        if pod.is_leaving or job not in self.members:
            return
        pod.is_leaving = True
        del self.members[job][pod.role]
        self.on_loss(pod, cause)
        if cause == "failed" or not pod.node:
            await self._remove(pod)
        else:
            await self.harness.api.apply(DeleteObject("Pod", "ns", pod.name, f"ns/{pod.name}", version=0))
            self.later(GRACE_SECONDS, self._remove, pod)
        self._failures[job] += cause != "restarted"
        if job.backoff_limit is not None and self._failures[job] > job.backoff_limit:
            self.later(0, self._fail, job)
        elif len(self.members[job]) == len(job.gpus) - 1:
            self.later(min(FIRST_BACKOFF * 2 ** self._losses[job], LONGEST_BACKOFF), self._replace, job)
            self._losses[job] += 1
            if job.controller == "JobSet":
                self.later(0, self._restart, job)

    async def _fail(self, job):
        if job in self.members:
            self.on_failure(job)
            await self.end(job)

    async def _restart(self, job):
        for pod in list(self.members.get(job, {}).values()):
            await self.lose(pod, "restarted")

    async def _replace(self, job):
        for role in job.gpus:
            if job in self.members and role not in self.members[job]:
                pod = Pod(f"{role}-r{next(self._numbers)}", job, role, self.now)
                self.pods[pod.name] = self.members[job][role] = pod
                self.harness.api.load(job.member(role, pod.name, age=-self.now))

    async def _remove(self, pod, between=None):
        if pod.is_deleted:
            return
        pod.is_deleted = True
        kinds = ("Pod", CLAIM) if pod.job.claims and pod.gpus else ("Pod",)
        for kind in kinds:
            await self.harness.delete(kind, pod.name)
            if kind == kinds[-1]:
                del self.pods[pod.name]
            if between:
                await between()

    async def fail_node(self, node, seconds):
        """The Node takes no Pod for a while, and its Pods fail."""
        self.failed_nodes.add(node)
        await self._set_taints(node, GPU, "node.kubernetes.io/unreachable")
        for pod in [pod for pod in self.pods.values() if pod.node == node]:
            await self.lose(pod)
        self.later(seconds, self._mend_node, node)

    async def _mend_node(self, node):
        self.failed_nodes.discard(node)
        await self._set_taints(node, GPU)

    async def _set_taints(self, node, *keys):
        taints = [{"key": key, "effect": "NoSchedule"} for key in keys]
        await self.harness.change("Node", node, {"spec": {"taints": taints}}, namespace="")
