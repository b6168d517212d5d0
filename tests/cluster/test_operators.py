"""The manual's manifests under the real JobSet and LeaderWorkerSet.

No wave starts below its minimum, and every wave that has room starts. Each Node has room for one Pod.
"""

from contextlib import AsyncExitStack, asynccontextmanager
from copy import deepcopy
from functools import partial
from uuid import uuid4

import pytest
import yaml

from berth.manifests.gangs import LABEL, MIN_COUNT, TOPOLOGY_KEY
from berth_server.kube.memory.edits import merge_patch
from testkit.cluster.berth import serving
from testkit.neighbours.programs import JOB_SET, LEADER_WORKER_SET
from testkit.neighbours.site import CONFIG, site
from testkit.paths import ROOT

pytestmark = [pytest.mark.cluster, pytest.mark.neighbours, pytest.mark.timeout(900)]
SIZE = 4
ROUNDS = ({"has_room": False}, {"has_room": True}, {"has_room": False, "fails_over": True})


def printed(name, **changes):
    manifest = yaml.safe_load((ROOT / "examples" / "gangs" / f"{name}.yaml").read_text())
    manifest["metadata"]["namespace"] = "default"
    return merge_patch(manifest, changes)


class Life:
    """One workload at a time, what can happen to it, and a Berth that can be replaced."""

    def __init__(self, here, berth):
        self.here, self._berth, self._manifest = here, berth, None

    async def start_berth(self):
        await self._berth.enter_async_context(serving(self.here.cluster.kubeconfig(), config=CONFIG))

    async def add_nodes(self, numbers):
        for number in numbers:
            await self.here.kubelet.add_node(f"n{number}", {"cpu": "1"}, labels={"rack": "a"})

    async def cordon(self, node, *, on=True):
        await self.here.objects.patch({"kind": "Node", "metadata": {"name": node}}, {"spec": {"unschedulable": on}})

    async def pods(self, what, holds):
        return await self.here.until(what, lambda: self.here.objects.listed("Pod"), holds)

    async def pod(self, prefix):
        pods = await self.here.objects.listed("Pod")
        return next(pod for pod in pods if pod["metadata"]["name"].startswith(prefix))

    async def wave(self, event, size=SIZE, *, node="n0", has_room=False, fails_over=False):
        """Expect `size` new Pods after an event. Without room, `node` is cordoned until they have been refused."""
        bound = self.here.kubelet.bound
        before = set(bound)

        def started():
            return sorted(name for uid, name in bound.items() if uid not in before)

        def all_show(word, pods):
            new = [pod for pod in pods if pod["metadata"]["uid"] not in before]
            is_settled = not any("deletionTimestamp" in pod["metadata"] for pod in pods)
            return is_settled and len(new) == size and all(word in str(pod["status"]) for pod in new)

        await self.cordon(node, on=not has_room)
        if fails_over:
            await self._berth.aclose()
        await event()
        if fails_over:
            await self.start_berth()
        if not has_room:
            await self.pods(f"{size} refused Pods", lambda pods: started() or all_show("Unschedulable", pods))
            assert started() == []
            await self.cordon(node, on=False)
        await self.pods(f"{size} new running Pods", partial(all_show, "Running"))
        assert len(started()) == size

    async def apply(self, manifest):
        self._manifest = manifest
        await self.here.objects.create(manifest)

    async def change(self, **spec):
        await self.here.objects.patch(self._manifest, {"spec": spec})

    async def delete(self):
        await self.here.objects.delete(self._manifest)
        await self.emptied()

    async def emptied(self):
        await self.pods("the end of all Pods", lambda pods: not pods)

    async def evict(self, prefix):
        name = (await self.pod(prefix))["metadata"]["name"]
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        self.here.cluster.call("POST", f"/api/v1/namespaces/default/pods/{name}/eviction", eviction)

    async def crash(self, prefix):
        """Restart a container more often than a Job allows by default."""
        await self.here.objects.replace(
            await self.pod(prefix), "/status/containerStatuses/0/restartCount", 7, "/status"
        )


@asynccontextmanager
async def life_under(operator, folder):
    async with site(folder, "default-scheduler", operator=operator) as here, AsyncExitStack() as berth:
        life = Life(here, berth)
        await life.add_nodes(range(SIZE))
        await life.start_berth()
        yield life


async def test_the_life_of_a_job_set(tmp_path):
    async with life_under(JOB_SET, tmp_path) as life:
        await life.wave(partial(life.apply, printed("job-set")))
        await life.delete()
        # As printed, it fails with its first Job, and the policy cannot be added later.
        restarting = printed("job-set", spec={"failurePolicy": {"maxRestarts": 9}})
        await life.wave(partial(life.apply, restarting), has_room=True)
        for conditions in ROUNDS:
            node = (await life.pod("slices-workers-1-0"))["spec"]["nodeName"]
            await life.wave(partial(life.evict, "slices-workers-1-0"), 1, node=node, **conditions)
            await life.wave(partial(life.crash, "slices-workers-0-1"), **conditions)
            await life.change(suspend=True)
            await life.emptied()
            await life.wave(partial(life.change, suspend=False), **conditions)
        await life.add_nodes([4, 5])
        jobs = (await life.here.objects.get(restarting))["spec"]["replicatedJobs"]
        jobs[0]["template"]["spec"] |= {"parallelism": 3, "completions": 3}
        await life.wave(partial(life.change, replicatedJobs=jobs), 2, has_room=True)


async def test_the_life_of_a_leader_worker_set(tmp_path):
    async with life_under(LEADER_WORKER_SET, tmp_path) as life:
        await life.wave(partial(life.apply, printed("leader-worker-set")))
        for conditions in ROUNDS:
            # The new leader races with the garbage collector. Its own Node stays open, so that it could start alone.
            for _ in range(4):
                node = (await life.pod("serve-0-3"))["spec"]["nodeName"]
                await life.wave(partial(life.evict, "serve-0"), node=node, **conditions)
            await life.wave(partial(life.evict, "serve-0-2"), **conditions)
            await life.wave(partial(life.crash, "serve-0-1"), **conditions)
            update = {"workerTemplate": {"metadata": {"labels": {"version": uuid4().hex}}}}
            await life.wave(partial(life.change, leaderWorkerTemplate=update), **conditions)
            await life.change(replicas=0)
            await life.emptied()
            await life.wave(partial(life.change, replicas=1), **conditions)
        await life.add_nodes([4])
        await life.wave(partial(life.change, leaderWorkerTemplate={"size": 5}), 5)
        await life.add_nodes(range(5, 10))
        await life.wave(partial(life.change, replicas=2), 5, node="n9")


def with_driver(order):
    manifest = printed("job-set", spec={"startupPolicy": {"startupPolicyOrder": order}})
    [jobs] = manifest["spec"]["replicatedJobs"]
    manifest["spec"]["replicatedJobs"] = [deepcopy(jobs) | {"name": name, "replicas": 1} for name in ("driver", "rest")]
    return manifest


async def test_ordered_jobs_hang_and_the_advice_works(tmp_path):
    async with life_under(JOB_SET, tmp_path) as life:
        await life.apply(with_driver("InOrder"))
        await life.pods("advice in a Pod's status", lambda pods: "AnyOrder" in str(pods))
        assert "AnyOrder" in await life.here.why("jobset/slices", "2 of 4")
        assert not life.here.kubelet.bound
        await life.delete()
        await life.wave(partial(life.apply, with_driver("AnyOrder")))
        await life.delete()
        apart = with_driver("InOrder")
        for jobs in apart["spec"]["replicatedJobs"]:
            gang = {"labels": {LABEL: jobs["name"]}, "annotations": {MIN_COUNT: "2"}}
            jobs["template"]["spec"]["template"]["metadata"] = gang
        await life.wave(partial(life.apply, apart), has_room=True)


async def test_a_leader_that_goes_first_hangs_or_splits_its_group(tmp_path):
    async with life_under(LEADER_WORKER_SET, tmp_path) as life:
        exclusive = {"annotations": {"leaderworkerset.sigs.k8s.io/exclusive-topology": "rack"}}
        await life.apply(printed("leader-worker-set", metadata=exclusive))
        await life.pods("advice in a Pod's status", lambda pods: TOPOLOGY_KEY in str(pods))
        assert TOPOLOGY_KEY in await life.here.why("lws/serve", "1 of 4")
        assert not life.here.kubelet.bound
        await life.delete()
        in_one_rack = {"workerTemplate": {"metadata": {"annotations": {TOPOLOGY_KEY: "rack"}}}}
        await life.wave(partial(life.apply, printed("leader-worker-set", spec={"leaderWorkerTemplate": in_one_rack})))
        await life.delete()
        await life.cordon("n0")
        await life.apply(printed("leader-worker-set", spec={"startupPolicy": "LeaderReady"}))
        await life.here.running("serve", 3)
        await life.here.refused("serve")
        assert "LeaderCreated" in await life.here.why("lws/serve", "Pending")
