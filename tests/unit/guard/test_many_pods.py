"""Many removals at once, through the guard's real client, on a slow API server and a virtual clock."""

import asyncio
import json

import msgspec
import pytest

from berth_server.guard.admission import Admission
from berth_server.guard.cluster import GuardClient
from berth_server.guard.mark import GuardedPod, mark_of
from berth_server.guard.marking import Removal
from berth_server.guard.view import GuardView
from berth_server.guard.work import GuardedRun
from berth_server.kube.client.connection import Response
from berth_server.kube.client.library import LibraryClient
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.virtual_time import VirtualLoop
from testkit.fakes.guarded_pod import LABELS, REPLICA_SET
from testkit.fakes.log import NullLog
from testkit.hold_faults.virtual_time import LoopClock

BUDGET = "Cannot evict pod as it would violate the pod's disruption budget."


class Server:
    """Has busy Pods of one ReplicaSet, which a heartbeat changes every 5 s. Each request takes `delay` seconds."""

    def __init__(self, pods, delay=0.02, replicas=0, dry_run=(0, 201, "")):
        self.delay = delay
        self.replicas = replicas
        self.dry_run = dry_run
        """The seconds, the code and the message of an eviction."""
        self.patches = 0
        self.names = [f"runtime-py-{number}" for number in range(pods)]

    def remove_all(self, *, is_eviction):
        """Repeat each request until its Pod is marked, or for 15 minutes. Return how many Pods were let go."""
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            return runner.run(self._remove_all(is_eviction))

    @property
    def marked(self):
        return len(self.view.marked)

    async def _remove_all(self, is_eviction):
        self.clock = LoopClock(asyncio.get_running_loop())
        self.view = GuardView(self, self.clock)
        self.pods = {}
        for name in self.names:
            identity = {"namespace": "data", "name": name, "uid": name}
            metadata = identity | {"labels": LABELS, "ownerReferences": [REPLICA_SET]}
            self._store(name, {"metadata": metadata, "status": {"phase": "Running"}})
            run = {"metadata": identity | {"uid": f"run-{name}"}, "status": {"phase": "Running", "assignedPod": name}}
            self.view.apply(msgspec.convert(run, GuardedRun))

        async with LibraryClient(self) as client:
            admission = Admission(GuardClient(client, self._leases, "guard"), self.view, self.clock, NullLog(), None)
            removals = (Removal("data", name, is_eviction) for name in self.names)
            return sum(await asyncio.gather(*(self._is_let_go(admission, each) for each in removals)))

    async def _is_let_go(self, admission, removal):
        end = self.clock.monotonic() + 900
        while mark_of(self.view.pods["data", removal.name]).deadline is None and self.clock.monotonic() < end:
            if not await admission.review_removal(removal):
                return True
            await asyncio.sleep(10)
        return False

    def _store(self, name, pod):
        self.pods[name] = pod
        self.view.apply(msgspec.convert(pod, GuardedPod))

    async def last_served_change(self, _kind, since):
        return since

    async def _leases(self):
        await asyncio.sleep(self.delay)
        return {}

    async def request(self, method, url, body=None, **_):
        if method == "POST":
            seconds, code, message = self.dry_run
            await asyncio.sleep(seconds)
            return answer(code, {"kind": "Status", "message": message})
        await asyncio.sleep(self.delay)
        name = url.rpartition("/")[2]
        if name not in self.pods:
            return answer(200, {"metadata": {"name": name, "uid": "rs"}, "spec": {"replicas": self.replicas}})

        version = str(int(self.clock.monotonic() + self.names.index(name) * 0.7) // 5)
        if method == "PATCH":
            self.patches += 1
            changes = json.loads(body)["metadata"]
            if changes.get("resourceVersion", version) != version:
                return answer(409, {})
            changes.pop("ownerReferences", None)
            self._store(name, merge_patch(self.pods[name], {"metadata": changes}))
        return answer(200, merge_patch(self.pods[name], {"metadata": {"resourceVersion": version}}))


def answer(code, content):
    return Response(code=code, body=json.dumps(content).encode(), retry_after=None)


@pytest.mark.costly
@pytest.mark.parametrize(
    ("pods", "delay", "is_eviction"),
    [
        pytest.param(300, 0.3, False, id="a scale-down"),
        pytest.param(300, 0.3, True, id="a drain"),
        pytest.param(40, 2, False, id="a release takes longer than a heartbeat"),
        pytest.param(600, 2, False, id="the last Pod waits for more than two minutes"),
    ],
)
def test_every_busy_pod_is_marked_and_none_goes(pods, delay, is_eviction):
    server = Server(pods, delay)
    assert server.remove_all(is_eviction=is_eviction) == 0
    assert server.marked == pods
    assert server.patches < 1.5 * pods


def test_no_more_than_the_surplus_is_released():
    server = Server(40, 0.3, replicas=38)
    assert server.remove_all(is_eviction=False) == 0
    assert server.marked == 2


@pytest.mark.costly
def test_a_scale_down_looks_at_each_pod_only_a_few_times(monkeypatch):
    looks = []
    controller = GuardedPod.controller.fget
    monkeypatch.setattr(GuardedPod, "controller", property(lambda pod: looks.append(pod) or controller(pod)))
    Server(200).remove_all(is_eviction=False)
    assert len(looks) < 20 * 200


@pytest.mark.parametrize(
    ("dry_run", "want_marked"),
    [
        pytest.param((0, 429, BUDGET), 0, id="a budget refuses"),
        pytest.param((10, 201, ""), 3, id="another webhook hangs"),
        pytest.param((0, 429, "Too many requests"), 3, id="the API server is busy"),
        pytest.param((0, 403, "forbidden"), 3, id="the right is missing"),
        pytest.param((0, 500, "more than one PodDisruptionBudget"), 3, id="two budgets"),
    ],
)
def test_only_the_refusal_of_a_budget_keeps_a_pod_open(dry_run, want_marked):
    server = Server(3, dry_run=dry_run)
    assert server.remove_all(is_eviction=True) == 0
    assert server.marked == want_marked
