"""Every sort of hold covers everything that its owner needs, also while only a part of that is free."""

import pytest

from testkit.calls.held_needs import NEEDS, Need, nominate, of_devices, retry, wait_long, waiting
from testkit.groups.group_objects import member_pod, pod_group
from testkit.harness import Harness
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, uses
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


def fits(harness: Harness, name: str) -> bool:
    reader = harness.service.reader
    return not reader.new_cycle(reader.state.items[f"ns/{name}"]).filter().all()


@pytest.mark.one_in(3)
@pytest.mark.parametrize("hold", [nominate, retry, wait_long])
@pytest.mark.parametrize("need", NEEDS.values(), ids=NEEDS)
async def test_a_hold_counts_against_equal_priorities_until_it_ends(need, hold):
    harness = await waiting(need, terminating=hold is nominate)
    await hold(harness)
    harness.put(pod_json("rival", priority=5, **need.rival))
    harness.put(pod_json("higher", priority=6, scheduler="other", **need.rival))
    harness.pump()
    assert (fits(harness, "rival"), fits(harness, "higher")) == (False, True)

    await harness.drive()
    await harness.delete("Pod", "owner")
    harness.pump()
    assert fits(harness, "rival")
    assert not harness.service.queue.waits_for_event("ns/rival")


async def test_a_hold_keeps_only_the_devices_that_its_owner_needs():
    """The owner waits for the CPU of the running Pod, and one of the two free devices is enough for it."""
    need = of_devices(device_claim("owner"), device_slice("n1", 3))
    harness = await waiting(Need(need.owner | {"cpu": "3"}, need.rival, need.things, need.running | {"cpu": "2"}))
    await retry(harness)
    harness.put(pod_json("rival", cpu="0", **need.rival))
    harness.pump()
    assert fits(harness, "rival")


async def test_an_owner_that_waits_for_devices_has_no_expected_start_and_takes_them_when_they_are_free():
    harness = await waiting(NEEDS["one of two devices"])
    await wait_long(harness)
    assert [standing.expected_start for standing in harness.service.state.kept_places.standings] == [None]
    harness.put(pod_json("rival", priority=5, resourceClaims=uses("rival")))
    await harness.drive()
    await harness.delete("Pod", "running")
    await harness.delete("ResourceClaim", "running")
    for _ in range(4):
        await harness.advance(5)
        await harness.drive()
    assert (node_of(harness, "owner"), node_of(harness, "rival")) == ("n1", "")


@pytest.mark.one_in(3)
@pytest.mark.parametrize("nodes", [["n1", "n1"], ["n1", "n2"]], ids=["one Node", "two Nodes"])
@pytest.mark.parametrize("late", ["v0", "v1"])
async def test_a_gang_waits_for_the_devices_of_its_last_victim(nodes, late):
    """The claim of one victim outlasts it, so one member fits already and the other does not."""
    things = [device_class(), pod_group("g", 2, priority=5)]
    for name in sorted(set(nodes)):
        things += [node_json(name), device_slice(name, nodes.count(name))]
    for number, node in enumerate(nodes):
        victim = pod_json(f"v{number}", on=node, resourceClaims=uses(f"v{number}"))
        claim = allocated(device_claim(f"v{number}"), node, [f"d{nodes[:number].count(node)}"], [victim])
        member = member_pod(f"m{number}", priority=5, resourceClaims=uses(f"m{number}"))
        things += [victim, claim, member, device_claim(f"m{number}")]
    harness = await Preempting(*things).start()
    await harness.run_for(1)
    await harness.delete("ResourceClaim", "v0" if late == "v1" else "v1")
    await harness.terminate("v0", "v1")
    await harness.run_for(3)
    assert sorted(map(harness.nominated, ("m0", "m1"))) == nodes
    await harness.delete("ResourceClaim", late)
    await harness.run_for(12, 2)
    assert sorted(node_of(harness, name) for name in ("m0", "m1")) == nodes
    await harness.service.stop()


async def test_a_hold_has_no_gap_while_its_owner_waits_for_the_victim_of_an_equal_preemptor():
    victims = [pod_json(name, on="n1") for name in ("v0", "v1")]
    harness = await Preempting(node_json(), *victims, pod_json("first", priority=5)).start()
    await harness.run_for(1)
    (own_victim,) = harness.evicted
    harness.put(pod_json("second", priority=5))
    await harness.run_for(1)
    held = []

    def look(*_):
        held.append(harness.service.state.kept_places.is_nominee("ns/first"))

    harness.store.admit = look  # a new plan would send a dry run, while other Pods are scheduled
    await harness.terminate(own_victim)
    for _ in range(10):
        await harness.run_for(0.1)
        look()
    assert set(held) == {True}

    await harness.terminate(*({"v0", "v1"} - {own_victim}))
    await harness.run_for(1)
    assert [harness.metric("berth_preemptions_total", result=name) for name in ("scheduled", "displaced")] == [2, 0]
