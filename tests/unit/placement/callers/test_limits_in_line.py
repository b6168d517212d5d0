"""A caller's limits stop its evictions and reservations, but not its requests for new Nodes."""

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import BindRequest
from berth_server.placement.preemption.waits import RECHECK_SECONDS
from testkit.calls.holders import ME, MINE, error_of, hold_on, waiting
from testkit.groups.group_objects import member_pod, pod_group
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
