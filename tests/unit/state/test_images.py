"""A change of a Node's images reaches the Pods that use them, and leaves all other caches and waiting Pods alone."""

import pytest

from berth_server.framework.class_cache import ClassCache
from berth_server.framework.cycle import Cycle
from berth_server.state.pool import MAX_IMAGE_FACETS
from testkit.pods import POD_PROFILE, node_json, pod_json
from testkit.victims.preemption import World


def report(world, name, image, mebibytes):
    node = node_json(name)
    node["status"]["images"] = [{"names": [image], "sizeBytes": mebibytes * 2**20}]
    world.state.put_candidate(*World([node]).state.candidates.values(), monotonic=0, wall=0)


def decided(world, cache):
    view = world.state.view(pod := world.pod("ns", "a"))
    return view.columns.names[cache.decide(Cycle(POD_PROFILE, pod, view))[0]]


@pytest.mark.parametrize("others", [0, MAX_IMAGE_FACETS], ids=["cached", "pushed-out-of-the-cache"])
def test_decisions_follow_the_images(others):
    world, cache = World([node_json("n1"), node_json("n2"), pod_json()]), ClassCache()
    (pool,) = world.state.pools.values()
    assert decided(world, cache) == "n1"
    for *change, want in (
        ("n2", "main:1", 300, "n2"),
        ("n1", "main:1", 600, "n1"),
        ("n2", "main:1", 900, "n2"),
        ("n2", "other:1", 900, "n1"),
    ):
        for number in range(others):
            pool.image_facet("other", (f"{change}{number}",), list)
        report(world, *change)
        assert decided(world, cache) == want


def test_an_unrelated_image_resets_nothing_and_wakes_nobody():
    world = World([node_json("n1"), node_json("n2"), pod_json()])
    decided(world, ClassCache())
    (pool,) = world.state.pools.values()
    facets, generation, _ = pool.facets, pool.facet_generation, world.state.take_events()
    report(world, "n1", "other:1", 500)
    assert pool.facets is facets
    assert (pool.facet_generation, world.state.take_events()) == (generation, [])
