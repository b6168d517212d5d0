"""The simulated kubelet, on an embedded store with a fake clock."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from berth_server.api.ports import ObjectRef
from berth_server.app.demo.kubelet import Kubelet
from berth_server.framework.kinds import Kinds
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kube.memory.store import EmbeddedStore
from berth_server.kube.scheme import Scheme
from testkit.fakes.clock import FakeClock, rest
from testkit.kinds import pod_kind
from testkit.pods import pod_json


class Playing:
    """A simulated kubelet with its store and clock."""

    def __init__(self) -> None:
        kinds = Kinds([pod_kind(Ownership())])
        self.time = FakeClock()
        self.store = EmbeddedStore(Scheme(kinds.followed, kinds.decoder))
        self.kubelet = Kubelet(self.store, self.time, duration=20, sleep=self.time.sleep)

    def status(self, name: str = "a") -> Any:
        return self.store.get(ObjectRef("Pod", "ns", name))["status"]

    async def bind(self, name: str = "a") -> None:
        raw = self.store.get(ObjectRef("Pod", "ns", name))
        await self.store.bind(ObjectRef("Pod", "ns", name), "n1", version=int(raw["metadata"]["resourceVersion"]))
        await rest()


@pytest.fixture
async def playing() -> AsyncIterator[Playing]:
    """A running kubelet with two Pods: `a` terminates and `b` does not."""
    playing = Playing()
    playing.store.load([pod_json("a", restartPolicy="Never"), pod_json("b")])
    task = asyncio.create_task(playing.kubelet.run())
    await rest()
    yield playing
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_only_its_own_gate_is_removed_and_the_pod_then_starts(playing: Playing) -> None:
    playing.store.load([pod_json("c", gates=["berth.dev/play"]), pod_json("d", gates=["berth.dev/play", "other"])])
    await playing.time.run_for(6)
    assert playing.store.get(ObjectRef("Pod", "ns", "d"))["spec"]["schedulingGates"] == [{"name": "other"}]
    await playing.bind("c")
    await playing.time.run_for(2)
    assert playing.status("c")["phase"] == "Running"


async def test_a_bound_pod_runs_and_ends(playing: Playing) -> None:
    """A bound Pod is Running after 1 s and Succeeded after its duration. An unbound Pod stays Pending."""
    await playing.time.run_for(10)
    assert playing.status()["phase"] == "Pending"
    await playing.bind()
    await playing.time.run_for(1)
    assert playing.status()["phase"] == "Running"
    assert {each["type"]: each["status"] for each in playing.status()["conditions"]} == {
        "PodScheduled": "True",
        "Ready": "True",
    }
    await playing.time.run_for(20)
    assert playing.status()["phase"] == "Succeeded"


async def test_a_pod_of_a_service_runs_on(playing: Playing) -> None:
    """A Pod with the default restart policy never terminates."""
    await playing.bind("b")
    await playing.time.run_for(100)
    assert playing.status("b")["phase"] == "Running"


async def test_a_pod_that_is_deleted_ends_nothing_else(playing: Playing) -> None:
    """The other Pods still start."""
    await playing.bind("a")
    await playing.bind("b")
    await playing.store.delete(ObjectRef("Pod", "ns", "a"))
    await playing.time.run_for(2)
    assert playing.status("b")["phase"] == "Running"
