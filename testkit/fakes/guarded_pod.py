"""The real guard around one fake Runtime Pod, on a virtual clock."""

import asyncio
import json
from functools import wraps

import msgspec
from aiohttp.test_utils import make_mocked_request
from prometheus_client import CollectorRegistry

from berth_server.api.ports import (
    GoneError,
    Listing,
    NotFoundError,
)
from berth_server.guard.admission import Admission
from berth_server.guard.mark import GuardedPod
from berth_server.guard.metrics import GuardMetrics
from berth_server.guard.upkeep import Upkeep
from berth_server.guard.view import FOLLOWS, GuardView
from berth_server.guard.webhook import Webhook
from berth_server.guard.work import GuardedRun
from berth_server.kinds.run.objects import WorkflowRun
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.virtual_time import VirtualLoop
from testkit.builders import step_of_job, workflow_of_job
from testkit.fakes.log import NullLog
from testkit.hold_faults.virtual_time import LoopClock

NAME = "runtime-py-1"
LABELS = {"runtime": "py", "app": "kruntimes-py", "pod-template-hash": "h"}
EVICTION = {"operation": "CREATE", "resource": {"resource": "pods"}, "subResource": "eviction"}
DELETION = {
    "operation": "DELETE",
    "resource": {"resource": "pods"},
    "userInfo": {"username": "system:serviceaccount:kube-system:replicaset-controller"},
}
BINDING = {
    "operation": "UPDATE",
    "resource": {"resource": "persistentworkspaces"},
    "subResource": "status",
    "object": {"status": {"boundPod": NAME}},
    "oldObject": {},
}
UNINSTALL = {"operation": "CREATE", "resource": {"resource": "clusterroles"}, "namespace": ""}
REPLICA_SET = {"kind": "ReplicaSet", "name": "runtime-py", "uid": "rs", "controller": True}


class World:
    """A Pod and its work, and a guard with a timeout of 300 s. It stands in for the `GuardClient` and the `Store`."""

    def __init__(self):
        self.clock = LoopClock(asyncio.get_running_loop())
        metadata = {"namespace": "data", "name": NAME, "uid": "u", "resourceVersion": "1", "labels": LABELS}
        metadata["ownerReferences"] = [REPLICA_SET]
        self.pod = {"metadata": metadata, "status": {"phase": "Running"}}
        self.has_rival = False
        self.budget = ""
        """Why a disruption budget refuses evictions."""
        self.replicas = 0
        """Of the Pod's ReplicaSet."""
        self.read_seconds = 0
        self.write_seconds = 0
        self.behind = set()
        """The kinds whose watches lack a change."""
        self.listed = {}
        """The Runs and the WorkflowRuns that the next list shows, by kind."""
        self.faults = []
        """What the next writes raise."""
        self.writes = 0
        self.events = []
        self.registry = CollectorRegistry()
        self.view = GuardView(self, self.clock)
        metrics = GuardMetrics(self.registry)
        self.upkeep = Upkeep(self, self.view, self.clock, NullLog(), metrics, events=True, timeout=300)
        self.watches_end = asyncio.Event()
        self.restart(timeout=300)

    def restart(self, timeout):
        self.upkeep._timeout = timeout
        admission = Admission(self, self.view, self.clock, NullLog(), timeout)
        self.webhook = Webhook(admission, lambda: b"secret", lambda: self.view.is_complete)

    @property
    def lost(self):
        return self.registry.get_sample_value("berth_guard_lost_runs_total")

    @property
    def state(self):
        if "deletionTimestamp" in self.pod["metadata"]:
            return "deleted"
        if "pod-template-hash" not in self.pod["metadata"]["labels"]:
            return "released"
        return "closed" if "berth.dev/leaving" in self.pod["metadata"].get("annotations", {}) else "open"

    def change(self, patch):
        self.pod = merge_patch(self.pod, patch)
        self.view.apply(msgspec.convert(self.pod, GuardedPod))

    def add_sibling(self, name, patch=None):
        pod = merge_patch(self.pod, {"metadata": {"name": name, "uid": name}})
        self.view.apply(msgspec.convert(merge_patch(pod, patch or {}), GuardedPod))

    def set_run(self, name="a", phase="Running", mode="task", namespace="data", *, is_gone=False, **status):
        metadata = {"namespace": namespace, "name": name, "uid": name}
        spec = {"mode": {mode: {}}}
        status = {"phase": phase, "assignedPod": NAME, **status}
        run = msgspec.convert({"metadata": metadata, "spec": spec, "status": status}, GuardedRun)
        self.view.apply(run, is_gone=is_gone)

    def set_spec(self, spec, name="a", **status):
        """Report a Run with this spec."""
        metadata = {"namespace": "data", "name": name, "uid": name}
        status = {"phase": "Running", "assignedPod": NAME, **status}
        self.view.apply(msgspec.convert({"metadata": metadata, "spec": spec, "status": status}, GuardedRun))

    def set_workflow(self, *, is_gone=False, **phases):
        """Report a WorkflowRun whose job has the steps s0 and s1."""
        self.view.apply(msgspec.convert(workflow_of_job(**phases), WorkflowRun), is_gone=is_gone)

    def set_step(self, step, phase, *, is_gone=False):
        """Report the Run of a step. It is on the Pod, unless it is Pending."""
        self.view.apply(guarded_step(step, phase), is_gone=is_gone)

    async def post(self, body, path="/secret", headers=None):
        call = make_mocked_request("POST", path, headers, payload=Payload(body))
        return await self.webhook(call)

    async def ask(self, request):
        """Return the refusal, or "" if the request is allowed."""
        response = json.loads((await self.post(review(request))).body)["response"]
        assert response["uid"] == "r"
        assert response["allowed"] or response["status"]["code"] == 429
        return "" if response["allowed"] else response["status"]["message"]

    async def keep_evicting(self, seconds):
        for _ in range(seconds // 5):
            await self.ask(EVICTION)
            await asyncio.sleep(5)

    async def list(self, kind):
        pods = [msgspec.convert(self.pod, GuardedPod)]
        yield Listing(kind, 1, pods if kind == "Pod" else self.listed.get(kind, []))

    async def watch(self, _kind, _since):
        await self.watches_end.wait()
        self.watches_end.clear()
        raise GoneError("too old")
        yield

    async def last_served_change(self, kind, _since):
        return 2 if kind in self.behind else 1

    async def is_other_scheduler_running(self, _now):
        return self.has_rival

    async def refusal_of_budget(self, _pod):
        return self.budget

    async def replicas_of_controller(self, _pod):
        return self.replicas

    async def read(self, _namespace, name):
        await asyncio.sleep(self.read_seconds)
        if name != self.pod["metadata"]["name"]:
            raise NotFoundError(name)
        return msgspec.convert(self.pod, GuardedPod)

    async def write(self, pod, mark):
        await asyncio.sleep(self.write_seconds)
        if self.faults:
            raise self.faults.pop()
        self.writes += 1
        patch = {"metadata": mark.as_metadata()}
        if pod.metadata.name == self.pod["metadata"]["name"]:
            self.change(patch)
        else:
            self.add_sibling(pod.metadata.name, patch)

    async def delete(self, _pod=None):
        if self.faults:
            raise self.faults.pop()
        self.change({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})

    async def report(self, _pod, _type, reason, _note, _now):
        self.events.append(reason)


class Payload:
    def __init__(self, body):
        self._chunks = [b"", body]

    async def readany(self):
        return self._chunks.pop()

    def set_read_chunk_size(self, _size):
        pass


def guarded_step(step, phase):
    run = step_of_job(step, step, namespace="data")
    run["status"] = {"phase": phase, "assignedPod": "" if phase == "Pending" else NAME}
    return msgspec.convert(run, GuardedRun)


def review(request):
    return json.dumps({"request": {"uid": "r", "namespace": "data", "name": NAME, "userInfo": {}} | request}).encode()


def in_virtual_time(test):
    async def play(arguments):
        made = World()
        tasks = [asyncio.create_task(made.view.follow(each.kind)) for each in FOLLOWS]
        tasks.append(asyncio.create_task(made.upkeep.run(asyncio.Event())))
        await asyncio.sleep(0.5)
        await test(**arguments | {"world": made})
        assert not any(task.done() for task in tasks)

    @wraps(test)
    def run(**arguments):
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.run(play(arguments))

    return run
