"""Every sort of hold covers everything that its owner needs, also while only a part of that is free."""

from dataclasses import dataclass, field

import pytest

from berth_server.config.queue import QueueConfig
from berth_server.state.holds import Hold
from testkit.builders import Json
from testkit.devices import allocated, device_claim, device_class, device_slice, uses
from testkit.group_objects import member_pod, pod_group
from testkit.harness import Harness
from testkit.pods import claim_json, class_json, node_json, node_of, pod_json, stage, storage_json
from testkit.preempting import Preempting
from testkit.volumes import HOSTNAME, STATIC, capacity_report, free_volume, mounts, reporting_driver, waiting_claim

WEB = {"app": "web"}
TERM = {"labelSelector": {"matchLabels": WEB}, "topologyKey": "zone"}
APART = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}
PORT = {"containers": [{"name": "main", "image": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
ON_N1, ON_N2 = ({"nodeSelector": {HOSTNAME: name}} for name in ("n1", "n2"))
MEMORY = [{"name": "gpu", "counters": {"memory": {"value": "2"}}}]


@dataclass
class Need:
    """`owner` waits for the Pod `running` on n1. `rival` would fit now, but would take a part of what it needs."""

    owner: Json
    rival: Json
    things: list[Json] = field(default_factory=list)
    running: Json = field(default_factory=lambda: {"cpu": "4"})


def partitioned() -> list[Json]:
    """A GPU that can be used whole, or as two halves."""
    devices, counters = device_slice("n1", 3), device_slice("counters", 0, where={"nodeName": "n1"})
    for device, size in zip(devices["spec"]["devices"], "112", strict=True):
        device["attributes"] = {"size": {"string": size}}
        device["consumesCounters"] = [{"counterSet": "gpu", "counters": {"memory": {"value": size}}}]
    devices["spec"]["pool"]["resourceSliceCount"] = 2
    del counters["spec"]["devices"]
    counters["spec"] |= {"pool": devices["spec"]["pool"], "sharedCounters": MEMORY}
    return [devices, counters]


def of_devices(owner: Json, *slices: Json) -> Need:
    in_use = allocated(device_claim("running"), "n1", users=[pod_json("running", uid="ns/running")])
    things = [device_class(), *slices, owner, device_claim("rival"), in_use]
    owner, rival, running = ({"resourceClaims": uses(name)} for name in ("owner", "rival", "running"))
    return Need(owner, rival, things, running)


def of_volumes(*things: Json, rival: str = "rival") -> Need:
    return Need({"volumes": mounts("owner")}, {"volumes": mounts(rival), "cpu": "0"}, list(things))


WHOLE = [{"cel": {"expression": "device.attributes['gpu.example.com'].size == '2'"}}]
CLAIMS = waiting_claim("owner"), waiting_claim("rival")
ONE_SLOT = storage_json("CSINode", "n1", spec={"drivers": [{"name": "disk", "allocatable": {"count": 1}}]})
ONCE = claim_json("owner", "v") | {"spec": {"volumeName": "v", "accessModes": ["ReadWriteOncePod"]}}
NEEDS = {
    "capacity": Need({"cpu": "4"}, ON_N1, running={}),
    "a host port": Need(PORT | APART, PORT | ON_N1, running={"labels": WEB}),
    "its anti-affinity in the zone": Need(APART, {"labels": WEB} | ON_N2, running={"labels": WEB}),
    "another's anti-affinity in the zone": Need({"labels": WEB}, APART | ON_N2),
    "one of two devices": of_devices(device_claim("owner", 2), device_slice("n1", 2)),
    "half of the counters": of_devices(device_claim("owner", selectors=WHOLE), *partitioned()),
    "a volume": of_volumes(class_json(provisioner=STATIC), free_volume("v"), *CLAIMS),
    "storage capacity": of_volumes(class_json(), reporting_driver(), capacity_report("all", "1Gi"), *CLAIMS),
    "an attach slot": of_volumes(
        ONE_SLOT,
        *(claim_json(name, name) for name in ("owner", "rival")),
        *(free_volume(name, on=["n1"]) for name in ("owner", "rival")),
    ),
    "a claim for one Pod": of_volumes(ONCE, free_volume("v"), rival="owner"),
}


async def nominate(harness: Harness) -> None:
    await harness.set_status("Pod", "owner", nominatedNodeName="n1")
    harness.pump()


async def retry(harness: Harness) -> None:
    state = harness.service.state
    state.put_related(Hold("n1").related(state.items["ns/owner"]))


async def wait_long(harness: Harness) -> None:
    await harness.drive()
    await harness.service.standing.check(QueueConfig(reserve_after=1))
    assert len(harness.service.state.holds.standings) == 1


def fits(harness: Harness, name: str) -> bool:
    reader = harness.service.reader
    return not reader.new_cycle(reader.state.items[f"ns/{name}"]).filter().all()


async def waiting(need: Need, *, terminating: bool = False) -> Harness:
    nodes = (node_json(name, cpu="4", labels={"zone": "a"}) for name in ("n1", "n2"))
    running = pod_json("running", on="n1", terminating=terminating, **need.running)
    return await stage(*nodes, *need.things, running, pod_json("owner", priority=5, **need.owner | ON_N1))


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
    assert [standing.expected_start for standing in harness.service.state.holds.standings] == [None]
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
        held.append(harness.service.state.holds.is_nominee("ns/first"))

    harness.store.admit = look  # a new plan would send a dry run, while other Pods are scheduled
    await harness.terminate(own_victim)
    for _ in range(10):
        await harness.run_for(0.1)
        look()
    assert set(held) == {True}

    await harness.terminate(*({"v0", "v1"} - {own_victim}))
    await harness.run_for(1)
    assert [harness.metric("berth_preemptions_total", result=name) for name in ("scheduled", "displaced")] == [2, 0]
