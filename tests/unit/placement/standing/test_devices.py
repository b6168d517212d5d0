"""Standing reservations for Pods and gangs that get their GPUs by claim."""

from dataclasses import replace

import pytest

from berth_server.api.requests import ExistingItem, PlanRequest
from berth_server.placement.standing.progress import REVIEW_SECONDS
from berth_server.state.kept_places import KeepCause, KeptPlace
from testkit.groups.group_objects import RACK, member_pod, pod_group, stage
from testkit.objects.devices import DRIVER, allocated, device_claim, device_class, device_slice, selectors, uses
from testkit.pods import pod_json
from testkit.queueing.kept_room import ON, checked, nodes, on, places, started


def gpu_in_use(node, age=60):
    """Build a Node whose only GPU is of the type `node[0]`, and the Pod that has claimed it."""
    pod = on(node, age=age, resourceClaims=uses(f"on-{node}"))
    devices = device_slice(node, attributes={"type": {"string": node[0]}})
    return [*nodes(node), devices, pod, allocated(device_claim(f"on-{node}"), node, users=[pod])]


def claiming(name, gpu_type, build=pod_json):
    pod = build(name, resourceClaims=uses(name))
    claim = device_claim(name, selectors=selectors(f"device.attributes['{DRIVER}'].type == '{gpu_type}'"))
    owner = {"apiVersion": "v1", "kind": "Pod", "name": name, "uid": pod["metadata"]["uid"], "controller": True}
    claim["metadata"]["ownerReferences"] = [owner]
    return [pod, claim]


async def test_claims_for_different_types_of_gpu_are_no_rivals():
    cluster = [device_class(), *gpu_in_use("a1"), *gpu_in_use("a2"), *gpu_in_use("b1")]
    harness = await stage(*cluster, *claiming("x", "a"), *claiming("y", "a"), *claiming("z", "b"))
    for _ in "xyz":
        await checked(harness, config=replace(ON, max_reservations=1))
    assert places(harness) == {"x": ["a1"], "z": ["b1"]}


async def test_a_freed_device_goes_to_the_gang():
    cluster = [device_class(), *gpu_in_use("a1"), *gpu_in_use("a2"), *gpu_in_use("a3", age=9000)]
    members = [*claiming("g0", "a", member_pod), *claiming("g1", "a", member_pod)]
    harness = await checked(await stage(*cluster, pod_group(age=90), *members))
    assert places(harness) == {"g": ["a1", "a2"]}
    harness.api.load(claiming("later", "a"))
    await harness.drive()
    await harness.delete("Pod", "on-a3")
    await harness.delete("ResourceClaim", "on-a3")
    await harness.drive()
    assert places(harness) == {"g": ["a2", "a3"]}
    assert not harness.service.state.items["ns/later"].assigned


def pod_with_gpus(name, node, devices, age):
    pod = on(node, name=name, age=age, cpu="0", resourceClaims=uses(name))
    return [pod, allocated(device_claim(name, len(devices)), node, devices, users=[pod])]


@pytest.mark.parametrize(
    ("pods_in_a", "pods_in_b", "want_rack"),
    [
        pytest.param((0, 4), (1, 1), "a", id="an empty Node outweighs the number of Pods"),
        pytest.param((1, 1), (0, 4), "b", id="also in the other rack"),
        pytest.param((0, 4), (0, 2), "b", id="with as many empty Nodes, fewer Pods decide"),
        pytest.param((0, 2), (0, 2), "a", id="a tie"),
    ],
)
async def test_a_gang_with_claims_moves_to_the_rack_in_which_most_members_fit(pods_in_a, pods_in_b, want_rack):
    """The Pods of a Node share its four GPUs. Those of rack b are younger, so the forecast prefers that rack."""

    def rack(letter, pod_counts, age):
        for number, pod_count in enumerate(pod_counts):
            node = f"{letter}{number}"
            yield from (*nodes(node), device_slice(node, 4))
            for n in range(pod_count):
                yield from pod_with_gpus(f"{node}-{n}", node, [f"d{d}" for d in range(n, 4, pod_count)], age)

    members = [member_pod(name, resourceClaims=uses(name)) for name in ("g0", "g1")]
    claims = [device_claim(name, 4) for name in ("g0", "g1")]
    harness = await started(device_class(), *rack("a", pods_in_a, 9000), pod_group(age=90, key=RACK), *members, *claims)
    assert places(harness) == {"g": ["a0", "a1"]}
    harness.api.load(rack("b", pods_in_b, 1))
    assert places(await checked(harness, REVIEW_SECONDS)) == {"g": [f"{want_rack}0", f"{want_rack}1"]}


@pytest.mark.parametrize("by", ["a nomination", "a reservation", "a bind"])
async def test_the_other_devices_stay_kept_when_a_higher_priority_takes_one(by):
    cluster = [device_class(), *nodes("a"), device_slice("a", 4), *pod_with_gpus("old", "a", ["d0"], age=60)]
    harness = await started(*cluster, pod_json("big", resourceClaims=uses("big")), device_claim("big", 4))
    labels = {} if by == "a bind" else {"berth.dev/placed-by": "me"}
    harness.api.load(
        [pod_json("urgent", priority=9, labels=labels, resourceClaims=uses("urgent")), device_claim("urgent")]
    )
    await harness.drive()
    state = harness.service.state
    if by == "a nomination":
        state.put_related(KeptPlace("a", KeepCause.PREEMPTION).related(state.items["ns/urgent"]))
    elif by == "a reservation":
        await harness.service.plan(PlanRequest(ExistingItem("Pod", "ns", "urgent", "ns/urgent"), "me"))
    assert state.occupancy.where("ns/urgent") or state.kept_places.is_nominee("ns/urgent")
    harness.api.load([pod_json("small", resourceClaims=uses("small")), device_claim("small")])
    await harness.drive()
    assert (places(harness), state.items["ns/small"].assigned) == ({"big": ["a"]}, False)


@pytest.mark.parametrize(
    ("nominated", "want"), [("a1", True), ("a2", False), ("", False)], ids=["here", "elsewhere", "none"]
)
async def test_a_nomination_goes_before_the_devices_that_are_kept_on_its_node(nominated, want):
    """A Pod can be nominated there while the recipient is nominated elsewhere, and so keeps no devices."""
    cluster = [device_class(), *nodes("a1", "a2"), device_slice("a1", 2), *pod_with_gpus("old", "a1", ["d0"], age=60)]
    harness = await started(*cluster, pod_json("big", resourceClaims=uses("big")), device_claim("big", 2))
    harness.api.load([pod_json("small", resourceClaims=uses("small")), device_claim("small")])
    harness.pump()
    state = harness.service.state
    if nominated:
        state.put_related(KeptPlace(nominated, KeepCause.PREEMPTION).related(state.items["ns/small"]))
    await harness.drive()
    assert (places(harness), state.items["ns/small"].assigned) == ({"big": ["a1"]}, want)


@pytest.mark.parametrize("when", ["before the reservation", "before its review"])
@pytest.mark.parametrize("how", ["deleted", "succeeded"])
async def test_a_claim_that_outlasts_its_pod_is_expected_to_end_too(how, when):
    users = [*pod_with_gpus("first", "a", ["d0"], age=60), *pod_with_gpus("second", "a", ["d1"], age=60)]
    big = [pod_json("big", resourceClaims=uses("big")), device_claim("big", 2)]
    harness = await stage(device_class(), *nodes("a"), device_slice("a", 2), *users, *big)
    if when == "before its review":
        await checked(harness)
    await (
        harness.delete("Pod", "first") if how == "deleted" else harness.set_status("Pod", "first", phase="Succeeded")
    )
    assert places(await checked(harness, REVIEW_SECONDS)) == {"big": ["a"]}
