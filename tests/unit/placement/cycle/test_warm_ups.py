"""The first Pod after a start builds no index that covers the whole cluster."""

import asyncio

import pytest

from berth_server.kinds.pod.eligibility import Ownership
from berth_server.placement.cycle.warm_ups import REFRESH_SECONDS, build_shared_indexes, refresh_on_standby
from testkit.lived_in.cluster import LivedIn
from testkit.pods import SCHEDULING, stage


@pytest.mark.parametrize("shape", [{"kind": "StatefulSet"}, {"kind": "Job", "gpus": 1}], ids=["volumes", "devices"])
@pytest.mark.parametrize("ownership", [SCHEDULING, Ownership()], ids=["a scheduler", "only reads Pods"])
async def test_no_step_is_left_for_the_first_pod(shape, ownership):
    world = LivedIn(6, pods_per_node=6)
    pending = world.workload(replicas=1, **shape).pending()
    harness = await stage(*world.objects, *pending, claims=ownership)
    reader = harness.service.reader
    await build_shared_indexes(reader)
    pod = reader.state.items[pending[-1]["metadata"]["uid"]]
    steps = list(reader.profile_of(pod).warm_up(pod, reader.state, indexes_only=True))
    assert bool(steps) == (not ownership.schedulers)


async def test_a_standby_counts_the_nodes_that_have_changed_since_its_start():
    world = LivedIn(6, pods_per_node=6)
    pending = world.workload(replicas=1, kind="StatefulSet").pending()
    harness = await stage(*world.objects, *pending)
    reader = harness.service.reader
    await build_shared_indexes(reader)
    reader.replica.leader = False
    refreshing = asyncio.create_task(refresh_on_standby(reader))
    for running in [item for item in reader.state.items.values() if item.assigned][::2]:
        await harness.delete("Pod", running.name, running.namespace)
    harness.pump()
    await harness.rest()
    await harness.advance(REFRESH_SECONDS)
    await harness.rest()
    refreshing.cancel()

    pod = reader.state.items[pending[-1]["metadata"]["uid"]]
    assert not list(reader.profile_of(pod).warm_up(pod, reader.state, indexes_only=True))
