"""The first Pod after a start builds no index that covers the whole cluster."""

import pytest

from berth_server.kinds.pod.eligibility import Ownership
from berth_server.placement.cycle.shared_indexes import build_shared_indexes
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
