"""An allocated device keeps its counters, whatever its driver publishes later."""

import pytest

from berth_server.api.requests import FilterRequest
from berth_server.kinds.pod.devices.stored import KEPT_COUNTERS
from testkit.calls.replays import check_replay
from testkit.groups.group_objects import stage
from testkit.objects.devices import CLAIM, allocated, device_claim, device_class, device_slice, results_of, uses
from testkit.pods import named, node_json, pod_json


def part(name, card, memory=4):
    return {"name": name, "consumesCounters": [{"counterSet": card, "counters": {"memory": {"value": memory}}}]}


def pool(*devices, name="n1", generation=1):
    """Build a pool with the cards `a` and `b`."""
    built = device_slice("n1")
    cards = [{"name": card, "counters": {"memory": {"value": 4}}} for card in "ab"]
    built["metadata"] |= {"name": name, "uid": name}
    built["spec"] |= {"devices": list(devices), "sharedCounters": cards}
    built["spec"]["pool"]["generation"] = generation
    return built


HELD, HALF, OTHER = part("held", "a"), part("half", "a", 2), part("other", "b")
CLUSTER = [node_json("n1"), device_class(), allocated(device_claim("held"), "n1", ["held"]), device_claim("a")]
POD = pod_json(resourceClaims=uses("a"))


def remembered(harness):
    return [related for related in harness.service.state.related.values() if related.kind == KEPT_COUNTERS]


@pytest.mark.parametrize("how", ["updated", "recreated", "new generation"])
@pytest.mark.parametrize(
    "held",
    [
        pytest.param([], id="removed"),
        pytest.param([part("held", "a", 2)], id="smaller"),
        pytest.param([{"name": "held"}], id="without counters"),
    ],
)
async def test_the_overlapping_part_stays_taken_and_another_card_stays_free(tmp_path, how, held):
    harness = await stage(*CLUSTER, pool(HELD, HALF, OTHER))
    if how == "updated":
        await harness.change("ResourceSlice", "n1", {"spec": {"devices": [*held, HALF, OTHER]}}, "")
    else:
        if how == "recreated":
            await harness.delete("ResourceSlice", "n1", "")
        harness.put(pool(*held, HALF, OTHER, name="new", generation=2))
    harness.put(POD)
    for _ in range(3):
        await harness.drive()
        await harness.rest()
    assert [result["device"] for result in results_of(harness.api.get(harness.ref(CLAIM, "a")))] == ["other"]
    assert set(await check_replay(harness, tmp_path)) == {"identical"}


@pytest.mark.parametrize("end", ["deallocated", "deleted", "published again"])
async def test_the_memory_ends_when_it_is_not_needed(end):
    harness = await stage(*CLUSTER, pool(HELD, HALF))
    await harness.delete("ResourceSlice", "n1", "")
    harness.pump()
    assert remembered(harness)
    if end == "deallocated":
        await harness.set_status(CLAIM, "held", allocation=None)
    elif end == "deleted":
        await harness.delete(CLAIM, "held")
    else:
        harness.put(pool(HELD, HALF))
    harness.pump()
    assert not remembered(harness)


async def test_a_device_that_was_removed_before_the_start_blocks_the_parts_of_its_pool():
    harness = await stage(*CLUSTER, pool(HALF, OTHER), POD)
    (reason,) = (await harness.service.filter(FilterRequest(named("a")))).diagnosis.reasons
    assert "2 in a pool that no longer has the counters of its allocated held" in reason.nearest_miss
