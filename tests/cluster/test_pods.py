"""Pods on a real API server: the binding contract, and scheduling alongside another scheduler."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from berth_server.api.ports import ObjectRef
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kube.cluster import KubernetesStore
from berth_server.kube.scheme import Scheme
from berth_server.objects.clock import SystemClock
from testkit.cluster.api import JSON, Api, admin
from testkit.cluster.berth import serving, until
from testkit.cluster.configs import SCHEDULER, SCHEDULING
from testkit.cluster.creating import create_node, create_pod
from testkit.cluster.polling import until_told
from testkit.cluster.processes import Cluster
from testkit.contracts.bind import BindContract, BindSubject
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics
from testkit.kinds import pod_kind

pytestmark = pytest.mark.cluster


class TestContract(BindContract):
    """Runs the same suite as the embedded store."""

    @pytest.fixture
    async def subject(self, shared_cluster: Cluster) -> AsyncIterator[BindSubject]:
        """A store and a new namespace."""
        kinds = Kinds([pod_kind(Ownership())])
        metrics = new_metrics(kinds)
        scheme = Scheme(kinds.followed, kinds.decoder)
        async with admin(shared_cluster) as api:
            store = KubernetesStore(api.connection, scheme, metrics, NullLog(), SystemClock())
            namespace = await api.new_namespace()
            yield BindSubject(store, namespace, api.create, api.delete)
            await api.clear(namespace)


async def _until_condition(api: Api, namespace: str, name: str, status: str) -> JSON:
    async with asyncio.timeout(60):
        while True:
            raw = await api.get("Pod", namespace, name)
            for each in raw["status"].get("conditions") or ():
                if each["type"] == "PodScheduled" and each["status"] == status:
                    return raw
            await asyncio.sleep(0.05)


async def test_places_pods(shared_cluster: Cluster) -> None:
    """Berth binds its own Pods or marks them Unschedulable, and leaves another scheduler's Pod unbound."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await create_node(api, "pods-1", "2")
        try:
            for name, cpu, scheduler in (("a", "1", SCHEDULER), ("big", "3", SCHEDULER), ("theirs", "1", "another")):
                await create_pod(api, namespace, name, cpu, scheduler)
            async with serving(shared_cluster.kubeconfig(), config=SCHEDULING) as berth:
                bound = await _until_condition(api, namespace, "a", "True")
                waits = await _until_condition(api, namespace, "big", "False")
                assert bound["spec"]["nodeName"] == "pods-1"
                message = next(each for each in waits["status"]["conditions"] if each["type"] == "PodScheduled")
                assert (message["reason"], message["message"]) == ("Unschedulable", "0/1 nodes: 1 Insufficient cpu")
                assert "nodeName" not in (await api.get("Pod", namespace, "theirs"))["spec"]
                await api.delete(ObjectRef("Pod", namespace, "a"))
                await api.patch("Node", "", "pods-1", {"status": {"allocatable": {"cpu": "4"}}})
                await _until_condition(api, namespace, "big", "True")
                await until(lambda: not len(berth.service.reservations), "nothing is reserved")
        finally:
            await api.clear(namespace)
            await api.delete(ObjectRef("Node", "", "pods-1"))


async def test_events_tell_what_happened_to_pods(shared_cluster: Cluster) -> None:
    """The Pod gets a FailedScheduling Event while it waits, and a Scheduled Event when it is bound."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await create_node(api, "told-1", "1")
        try:
            pod = await create_pod(api, namespace, "a", "2")
            async with serving(shared_cluster.kubeconfig(), config=SCHEDULING):
                waited = await until_told(api, namespace, "a", "FailedScheduling")
                await api.patch("Node", "", "told-1", {"status": {"allocatable": {"cpu": "4"}}})
                told = await until_told(api, namespace, "a", "Scheduled")
        finally:
            await api.clear(namespace)
            await api.delete(ObjectRef("Node", "", "told-1"))
        failed, scheduled = waited["a", "FailedScheduling"], told["a", "Scheduled"]
        assert (failed["type"], failed["note"]) == ("Warning", "0/1 nodes: 1 Insufficient cpu")
        assert scheduled["type"] == "Normal"
        assert "told-1" in scheduled["note"]
        for event in (failed, scheduled):
            assert event["regarding"]["kind"] == "Pod"
            assert event["regarding"]["uid"] == pod["metadata"]["uid"]


async def test_keeps_room_that_another_scheduler_made(shared_cluster: Cluster) -> None:
    """A Pod waits while a Pod of equal priority is nominated for the Node, and is bound when the nomination ends."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await create_node(api, "kept-1", "2")
        try:
            await create_pod(api, namespace, "theirs", "2", "another")
            await api.patch("Pod", namespace, "theirs", {"status": {"nominatedNodeName": "kept-1"}})
            await create_pod(api, namespace, "ours", "1")
            async with serving(shared_cluster.kubeconfig(), config=SCHEDULING):
                await _until_condition(api, namespace, "ours", "False")
                await api.patch("Pod", namespace, "theirs", {"status": {"nominatedNodeName": None}})
                bound = await _until_condition(api, namespace, "ours", "True")
        finally:
            await api.clear(namespace)
            await api.delete(ObjectRef("Node", "", "kept-1"))
        assert bound["spec"]["nodeName"] == "kept-1"


async def test_clears_a_nomination_that_cannot_come_true(shared_cluster: Cluster) -> None:
    """The same write sets observedGeneration. A Pod with the label `runtime` gets a condition too."""
    async with admin(shared_cluster) as api:
        namespace = await api.new_namespace()
        await create_node(api, "stale-1", "2")
        try:
            for name, cpu in (("big", "3"), ("small", "1"), ("node", "1")):
                await create_pod(api, namespace, name, cpu)
            await api.patch("Pod", namespace, "big", {"status": {"nominatedNodeName": "stale-1"}})
            await api.patch("Pod", namespace, "node", {"metadata": {"labels": {"runtime": "nodejs"}}}, status=False)
            async with serving(shared_cluster.kubeconfig(), config=SCHEDULING):
                await _until_condition(api, namespace, "small", "True")
                waiting = [await _until_condition(api, namespace, name, "False") for name in ("big", "node")]
        finally:
            await api.clear(namespace)
            await api.delete(ObjectRef("Node", "", "stale-1"))
        assert "nominatedNodeName" not in waiting[0]["status"]
        shown = [
            (each["reason"], each["observedGeneration"]) for pod in waiting for each in pod["status"]["conditions"]
        ]
        assert shown == [("Unschedulable", 1), ("RuntimePod", 1)]
