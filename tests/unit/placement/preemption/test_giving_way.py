"""Which of two preemptors gives way, if they want the same victims or the same place."""

import asyncio

import pytest

from berth_server.objects.writes import DeleteObject
from berth_server.queue.backoff import PREEMPTOR_BACKOFF
from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Pod", "a gang"])
async def test_a_partly_bound_gang_lets_a_higher_priority_plan_first(is_gang):
    nodes = [node_json(name, cpu="1", labels={"open": open_}) for name, open_ in (("n0", "no"), ("n1", "yes"))]
    partly_bound = [
        pod_group(priority=10),
        member_pod("a", on="n0", priority=10, phase="Pending"),
        member_pod("b", priority=10),
    ]
    spec = {"priority": 30, "nodeSelector": {"open": "yes"}}
    urgent = (
        [pod_group("u", 1, priority=30), member_pod("urgent", "u", **spec)] if is_gang else [pod_json("urgent", **spec)]
    )
    h = await Preempting(*nodes, pod_json("victim", on="n1"), *partly_bound, *urgent).start()
    await h.run_for(12)
    assert h.evicted == ["victim"]
    await h.terminate("victim")
    await h.run_for(3)
    assert node_of(h, "urgent") == "n1"


@pytest.mark.parametrize("is_gang", [False, True], ids=["Pods", "gangs"])
@pytest.mark.parametrize(
    ("leaves_anyway", "want"),
    [
        pytest.param("", "first", id="both have evicted"),
        pytest.param("second", "first", id="the first has evicted"),
        pytest.param("first", "second", id="the second has evicted"),
        pytest.param("first second", "first", id="neither has evicted"),
    ],
)
async def test_of_two_equals_the_one_that_evicted_keeps_its_place_or_else_the_earlier(leaves_anyway, want, is_gang):
    names = ("first", "second")
    h = await Preempting(node_json(cpu="2"), *(pod_json(f"before-{name}", on="n1") for name in names)).start()
    for name in names:
        if name in leaves_anyway:
            staying = next(pod for pod in ("before-first", "before-second") if pod not in h.evicted)
            await h.api.apply(DeleteObject("Pod", "ns", staying, h.get(staying)["metadata"]["uid"], version=0))
        gang = [pod_group(name, 1, priority=10), member_pod(name, name, priority=10)]
        for thing in gang if is_gang else [pod_json(name, priority=10)]:
            h.put(thing)
        await h.run_for(2)
    assert [h.nominated(name) for name in names] == ["n1", "n1"]
    h.put(pod_json("top", on="n1", priority=100))
    await h.run_for(3)
    assert [name for name in names if h.nominated(name)] == [want]


@pytest.mark.parametrize("is_gang", [False, True], ids=["Pods", "gangs"])
@pytest.mark.parametrize("writes_between", range(4))
async def test_two_preemptors_that_come_together_both_evict_soon(writes_between, is_gang):
    victims = [pod_json(f"on-{node}", on=node) for node in ("n0", "n1")]
    h = await Preempting(node_json("n0", cpu="1"), node_json("n1", cpu="1"), *victims).start()
    h.store.held = True
    attempts = 0
    for step in range(60):
        for name, priority, at in (("low", 10, 0), ("high", 20, 1 + writes_between)):
            gang = [pod_group(name, 1, priority=priority), member_pod(name, name, priority=priority)]
            h.api.load([] if step != at else gang if is_gang else [pod_json(name, priority=priority)])
        h.pump()
        await h.advance(0.1)
        attempts += await h.driver.step(wait=0)
        await h.rest()
        for write in h.store.writes[:1] if step else ():
            await h.store.answer(write)
    assert (h.evicted, {h.nominated("low"), h.nominated("high")}) == (["on-n0", "on-n1"], {"n0", "n1"})
    assert attempts <= 8


async def test_a_gang_rests_while_its_victims_stop_and_are_replaced():
    names = [f"n{number}" for number in range(6)]
    things = [each for name in names for each in (node_json(name, cpu="1"), pod_json(f"on-{name}", on=name))]
    members = [member_pod(f"for-{name}", priority=10) for name in names]
    h = await Preempting(*things, pod_group(minimum=6, priority=10), *members).start()
    await h.drive()
    for name in names:
        h.put(pod_json(f"after-{name}"))
        await h.terminate(f"on-{name}")
    assert all(node_of(h, f"for-{name}") for name in names)
    assert h.metric("berth_scheduling_cycle_duration_seconds_count", phase="decide_group") == 2


def _work(name, is_gang, **spec):
    if is_gang:
        return [pod_group(name, 1, priority=spec["priority"]), member_pod(name, name, **spec)]
    return [pod_json(name, **spec)]


@pytest.mark.parametrize("is_gang", [False, True], ids=["a Pod", "a gang"])
@pytest.mark.parametrize("is_preemptor_a_gang", [False, True], ids=["a Pod preempts", "a gang preempts"])
@pytest.mark.parametrize("priority", [5, 10, 20], ids=["lower", "equal", "higher"])
async def test_a_nomination_between_reserve_and_bind_fails_no_bind(priority, is_preemptor_a_gang, is_gang):
    """The Node has room for both, but not while the victim and its preemptor both count."""
    reserved = _work("reserved", is_gang, priority=10)
    h = await Preempting(node_json(cpu="3"), pod_json("victim", cpu="2", on="n1"), *reserved).start()
    may_bind = asyncio.Event()

    def delayed(bind):
        async def call(*arguments, **options):
            await may_bind.wait()
            return await bind(*arguments, **options)

        return call

    h.service.bind, h.service.bind_group = delayed(h.service.bind), delayed(h.service.bind_group)
    for arrivals in ([], _work("preemptor", is_preemptor_a_gang, cpu="2", priority=priority)):
        h.api.load(arrivals)
        h.pump()
        await h.driver.step(wait=0)
        await h.rest()
    assert (h.nominated("preemptor"), node_of(h, "reserved")) == ("n1", "")

    may_bind.set()
    await h.drive()
    assert (h.evicted, node_of(h, "reserved")) == (["victim"], "n1")
    await h.terminate("victim")
    assert node_of(h, "preemptor") == "n1"


@pytest.mark.parametrize("is_later_a_gang", [False, True], ids=["a Pod", "a gang"])
async def test_a_gang_rests_while_the_victim_of_a_later_preemptor_is_in_its_way(is_later_a_gang):
    victims = [pod_json(name, on="n1") for name in ("v1", "v2")]
    h = await Preempting(node_json(cpu="2100m"), *victims, *_work("first", True, priority=10)).start()
    await h.run_for(1)
    [own_victim] = h.evicted
    h.api.load(_work("later", is_later_a_gang, priority=10))
    await h.run_for(1)
    await h.terminate(own_victim)
    attempts = h.metric("berth_scheduling_cycle_duration_seconds_count", phase="decide_group")
    for number in range(10):
        h.put(pod_json(f"waits{number}"))
        h.put(pod_json(f"ends{number}", cpu="1m", on="n1", priority=10))
        await h.drive()
        await h.delete("Pod", f"ends{number}")
        await h.drive()
    assert h.metric("berth_scheduling_cycle_duration_seconds_count", phase="decide_group") == attempts

    await h.terminate(*{"v1", "v2"} - {own_victim})
    await h.run_for(PREEMPTOR_BACKOFF)
    assert (node_of(h, "first"), node_of(h, "later")) == ("n1", "n1")
