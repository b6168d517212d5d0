"""A caller's limits stop its evictions and reservations, but not its requests for new Nodes."""

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import BindRequest, ReleaseRequest
from berth_server.placement.preemption.waits import RECHECK_SECONDS
from testkit.calls.holders import ME, MINE, error_of, hold_on, waiting
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

POOL = {"pool": "scaled"}


async def test_a_gang_that_outgrows_the_limit_is_refused_before_it_evicts():
    nodes = [node_json(f"n{number}") for number in range(8)]
    victims = [pod_json(f"victim{number}", cpu="2", on=f"n{number}") for number in range(1, 8)]
    first, *others = (member_pod(f"g{number}", cpu="2", **MINE) for number in range(4))
    h = await Preempting(
        *nodes, *victims, pod_json("held", cpu="2", **MINE), pod_group("g", 4, priority=10), first
    ).start()
    await h.drive()
    await hold_on(h, "held", "n0")
    call = await waiting(h, "g0")
    for member in others:
        h.put(member)
    await h.run_for(3)
    assert ((await error_of(call)).reason, h.evicted) == (Reason.TOO_MANY_HELD, [])


async def two_waiting(seconds=600, **spec):
    """Return two waits that exceed the limit together, for Pods that need Nodes which do not exist yet."""
    h = await Preempting(node_json("system"), *(pod_json(name, **MINE, **spec) for name in "ab")).start()
    await h.drive()
    return h, [await waiting(h, name, seconds=seconds) for name in "ab"]


SHAPES = {"too large for every Node": {"cpu": "3"}, "its Nodes are scaled to zero": {"cpu": "2", "nodeSelector": POOL}}


@pytest.mark.parametrize("spec", SHAPES.values(), ids=SHAPES)
async def test_both_pods_ask_for_nodes_and_get_them_in_turn(spec):
    h, calls = await two_waiting(**spec)
    assert [h.condition(name)["reason"] for name in "ab"] == ["Unschedulable"] * 2
    for name in ("new1", "new2"):
        h.put(node_json(name, cpu="3", labels=POOL))
    await h.run_for(3)
    assert [call.done() for call in calls] == [True, False]
    assert h.condition("b")["reason"] == "TooManyHeld"
    await h.service.bind(BindRequest(calls[0].result().reservations[0].id, ME))
    await h.run_for(2)
    assert calls[1].result().reservations


async def test_a_wait_that_its_limit_holds_back_says_so():
    h, calls = await two_waiting(20, cpu="3")
    h.put(node_json("new", cpu="6"))
    await h.run_for(20)
    assert calls[1].result().reason == "TooManyHeld"
    assert "maxPercentOfPool" in calls[1].result().message


async def test_a_wait_evicts_only_once_it_is_within_the_limit():
    h, calls = await two_waiting(cpu="3")
    for number in "12":
        h.put(pod_json(f"victim{number}", cpu="3", on=f"new{number}"))
        h.put(node_json(f"new{number}", cpu="3"))
    await h.run_for(3)
    assert len(h.evicted) == 1
    await h.terminate(*h.evicted)
    await h.run_for(2)
    assert len(h.evicted) == 1
    await h.service.bind(BindRequest(calls[0].result().reservations[0].id, ME))
    await h.run_for(RECHECK_SECONDS)
    assert len(h.evicted) == 2
    calls[1].cancel()


async def test_short_waits_keep_no_more_than_the_limit():
    h, calls = await two_waiting(cpu="3")
    for call in calls:
        call.cancel()
    await h.rest()
    h.put(node_json("new", cpu="6"))
    h.put(pod_json("rival", cpu="3"))
    await h.run_for(3)
    assert (len(h.service.state.kept_places.nominees()), node_of(h, "rival")) == (1, "new")


def workers(count, cpu="4", group="g", **spec):
    return [member_pod(f"{group}{number}", group, cpu=cpu, **MINE, **spec) for number in range(count)]


def two_groups(key):
    """Return a tree of two gangs that each need two Nodes."""
    groups = [pod_group(name, 2, parent="c") for name in "gh"]
    return [composite("c", 2, key=key), *groups, *workers(2), *workers(2, group="h")]


ONE_PER_RACK = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "mine"}}, "topologyKey": "rack"}
        ]
    }
}
LAUNCHER = member_pod("launcher", cpu="2", **MINE)


@pytest.mark.parametrize(
    ("gang", "want_counted"),
    [
        pytest.param([pod_group("g", 2, key="rack"), *workers(2)], True, id="fits a rack"),
        pytest.param([pod_group("g", 2, key="rack"), *workers(3)], True, id="its minimum fits a rack"),
        pytest.param([pod_group("g", 4), *workers(4)], True, id="fits the cluster"),
        pytest.param(two_groups(""), True, id="a tree fits the cluster"),
        pytest.param([pod_group("g", 3, key="rack"), *workers(3)], False, id="too large for a rack"),
        pytest.param([pod_group("g", 2, key="row"), *workers(2)], False, id="no Node has its topology key"),
        pytest.param([pod_group("g", 3), *workers(3, nodeSelector={"rack": "r0"})], False, id="selects too few Nodes"),
        pytest.param([pod_group("g", 5), *workers(5, cpu="3")], False, id="the sum fits, but no Node takes two"),
        pytest.param([pod_group("g", 3, key="rack"), *workers(2), LAUNCHER], False, id="no place for its launcher"),
        pytest.param([pod_group("g", 3), *workers(3, "2", affinity=ONE_PER_RACK)], False, id="anti-affinity"),
        pytest.param(two_groups("rack"), False, id="a tree is too large for a rack"),
    ],
)
async def test_the_wait_of_a_gang_counts_only_if_it_could_fit_on_empty_nodes(gang, want_counted):
    """There are two racks of two Nodes with 5 CPUs, and only one Node is free."""
    nodes = [node_json(f"n{number}", cpu="5", labels={"rack": f"r{number // 2}"}) for number in range(4)]
    busy = [pod_json(f"busy{number}", cpu="4", on=f"n{number}", priority=100) for number in range(1, 4)]
    h = await Preempting(*nodes, *busy, pod_json("small", cpu="1", **MINE), *gang).start()
    await h.drive()
    call = await waiting(h, "g0")
    await h.run_for(3)
    assert not call.done()
    if want_counted:
        error = await error_of(hold_on(h, "small", "n0"))
        assert error.reason is Reason.TOO_MANY_HELD
        assert "(reservations.maxPercentOfPool)" in error.message
        assert "administrator" in error.message
    else:
        assert await hold_on(h, "small", "n0")
    call.cancel()


async def two_racks(*more):
    """Start with two racks of two empty Nodes with 5 CPUs."""
    nodes = [node_json(f"n{number}", cpu="5", labels={"rack": f"r{number // 2}"}) for number in range(4)]
    h = await Preempting(*nodes, pod_json("small", cpu="1", **MINE), *more).start()
    await h.drive()
    return h


async def test_a_gang_that_turns_out_too_large_during_its_wait_stops_counting():
    """A controller with a watch begins to wait at the first member."""
    first, *others = workers(3)
    h = await two_racks(pod_group("g", 3, key="rack"), first)
    call = await waiting(h, "g0")
    for member in others:
        h.put(member)
    await h.run_for(3)
    assert not call.done()
    assert await hold_on(h, "small", "n3")
    call.cancel()


async def test_a_gang_that_becomes_possible_is_served_once_it_is_within_the_limit():
    h = await two_racks(pod_group("g", 3, key="rack"), *workers(3))
    call = await waiting(h, "g0")
    small = await hold_on(h, "small", "n3")
    h.put(node_json("new", cpu="5", labels={"rack": "r0"}))
    await h.run_for(5)
    assert not call.done()
    await h.service.release(ReleaseRequest(small.id, ME))
    await h.run_for(5)
    assert len(call.result().reservations) == 3


async def test_waits_that_do_not_count_take_nothing_beyond_the_limit():
    gangs = [each for name in "fgh" for each in (pod_group(name, 3, key="rack", priority=10), *workers(3, group=name))]
    h = await two_racks(pod_json("victim", cpu="4", on="n0"), *gangs)
    calls = [await waiting(h, f"{name}0") for name in "fgh"]
    await h.run_for(200)
    assert not h.service.state.kept_places

    for number in range(8):
        h.put(node_json(f"new{number}", cpu="5", labels={"rack": f"r{number % 2}"}))
    await h.run_for(20)
    assert [len(call.result().reservations) for call in calls if call.done()] == [3]
    assert h.evicted == []
    assert not h.service.state.kept_places
    for call in calls:
        call.cancel()
