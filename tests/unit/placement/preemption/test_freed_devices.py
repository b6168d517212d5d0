"""The time between the end of a preemptor's victims and the release of their devices."""

from unittest.mock import Mock

import pytest

from berth_server.placement.preemption import validity
from berth_server.placement.preemption.actuator import KEEP_SECONDS
from testkit.groups.group_objects import member_pod, pod_group
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, uses
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


def using(name, node, devices, priority):
    pod = pod_json(name, cpu="0", on=node, priority=priority, resourceClaims=uses(name))
    return [pod, allocated(device_claim(name, len(devices)), node, devices, [pod])]


def wanting(name, count, priority):
    return [device_claim(name, count), pod_json(name, cpu="0", priority=priority, resourceClaims=uses(name))]


def add(harness, things):
    for thing in things:
        harness.put(thing)


CLUSTER = [
    device_class(),
    *(thing for node in ("n1", "n2") for thing in (node_json(node), device_slice(node, 2))),
    *using("low0", "n1", ["d0"], 1),
    *using("low1", "n1", ["d1"], 1),
    *using("middling", "n2", ["d0", "d1"], 5),
]
GANG = [
    pod_group("g", 2, priority=10, key="kubernetes.io/hostname"),
    *(device_claim(name) for name in ("high", "peer")),
    *(member_pod(name, "g", cpu="0", priority=10, resourceClaims=uses(name)) for name in ("high", "peer")),
]
any_preemptor = pytest.mark.parametrize("preemptor", [wanting("high", 2, 10), GANG], ids=["Pod", "gang"])


async def half_released(preemptor):
    """Return a service whose preemptor's two victims have gone. Only the device of `low0` is free."""
    harness = await Preempting(*CLUSTER, *preemptor).start()
    await harness.run_for(1)
    await harness.terminate("low0", "low1")
    await harness.delete("ResourceClaim", "low0", "ns")
    await harness.run_for(1)
    return harness


@any_preemptor
async def test_a_preemptor_waits_for_the_devices_of_its_victims(preemptor):
    harness = await half_released(preemptor)
    add(harness, wanting("lower", 1, 2))
    await harness.run_for(KEEP_SECONDS - 10, step=5)
    assert (harness.evicted, harness.nominated("high"), node_of(harness, "lower")) == (["low0", "low1"], "n1", "")
    await harness.delete("ResourceClaim", "low1", "ns")
    await harness.run_for(2)
    assert node_of(harness, "high") == "n1"


@any_preemptor
async def test_no_review_reads_all_claims_while_the_victims_terminate(preemptor, monkeypatch):
    harness = await Preempting(*CLUSTER, *preemptor).start()
    await harness.run_for(1)
    scans = Mock(wraps=validity.released_soon)
    monkeypatch.setattr(validity, "released_soon", scans)
    harness.put(node_json("n3"))
    await harness.run_for(3)
    assert (harness.evicted, harness.nominated("high"), scans.call_count) == (["low0", "low1"], "n1", 0)


async def test_a_pod_says_once_that_it_waits_for_the_devices():
    harness = await half_released(wanting("high", 2, 10))
    assert harness.condition("high")["message"].endswith("on the nominated node are being deallocated")
    written = harness.store.written
    await harness.run_for(KEEP_SECONDS - 10, step=5)
    assert (harness.store.written, harness.nominated("high")) == (written, "n1")


async def test_a_pod_whose_claim_comes_late_says_at_once_that_no_device_is_left_for_it():
    harness = await half_released(wanting("high", 2, 10))
    claim, pod = wanting("lower", 1, 2)
    harness.put(pod)
    await harness.run_for(1)
    assert "resourceclaim not found" in harness.condition("lower")["message"]
    harness.put(claim)
    await harness.run_for(3)
    assert "cannot allocate all claims" in harness.condition("lower")["message"]


async def _higher_priority(harness):
    add(harness, wanting("highest", 1, 20))


async def _other_scheduler(harness):
    add(harness, using("highest", "n1", ["d0"], 20))


async def _device_fails(harness):
    await harness.change("ResourceSlice", "n1", {"spec": {"devices": [{"name": "d1"}]}}, "")


@any_preemptor
@pytest.mark.parametrize("is_released", [True, False], ids=["the other is released", "the other is not"])
@pytest.mark.parametrize("lose", [_higher_priority, _other_scheduler, _device_fails])
async def test_a_preemptor_that_has_lost_a_freed_device_plans_again_at_once(lose, is_released, preemptor):
    harness = await half_released(preemptor)
    await lose(harness)
    await harness.drive()
    if is_released:
        await harness.delete("ResourceClaim", "low1", "ns")
    await harness.run_for(3)
    assert (harness.evicted, harness.nominated("high")) == (["low0", "low1", "middling"], "n2")
