"""Filter and preempt protect holds, and rejected Pods are woken."""

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.ports import RefusedError
from berth_server.placement.extender.guard import CONFLICTS, RESERVED
from berth_server.placement.extender.waker import MIN_SAMPLE
from berth_server.placement.writes.dispatcher import STATUS_SLOTS
from berth_server.placement.writes.reconciler import MESSAGES_A_SECOND
from testkit.calls.extender import WITH_EXTENDER, WITH_HOST_PORT, Rig, rig_of, theirs
from testkit.calls.held_needs import NEEDS, ON_N2, nominate, retry, wait_long, waiting
from testkit.pods import node_json, pod_json

NODES = (node_json("n1", labels={"zone": "a"}), node_json("n2", labels={"zone": "a"}), node_json("n3"))
HELD = pod_json("held")
TERM = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "x"}}}
REPELS = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}
X = {"labels": {"app": "x"}}
ZONE_A = {"n1": CONFLICTS, "n2": CONFLICTS}


def asking(**requests):
    return {"containers": [{"name": "main", "image": "main:1", "resources": {"requests": requests}}]}


@pytest.mark.parametrize(
    ("held", "pod", "others", "want"),
    [
        pytest.param({}, {"cpu": "1"}, [], {}, id="fits exactly beside it"),
        pytest.param({}, {"cpu": "1001m"}, [], {"n1": RESERVED}, id="needs a millicore of it"),
        pytest.param({}, {}, [theirs("o", on="n1")], {"n1": RESERVED}, id="a bound Pod has the rest"),
        pytest.param({}, {"cpu": "9"}, [], {"n1": RESERVED}, id="other Nodes are kube-scheduler's to judge"),
        pytest.param({}, asking(memory="9Gi"), [], {}, id="so are resources that are not held"),
        pytest.param({}, asking(**{"example.com/gpu": "1"}), [], {}, id="and those that no Node advertises"),
        pytest.param(WITH_HOST_PORT, WITH_HOST_PORT, [], {"n1": CONFLICTS}, id="a host port"),
        pytest.param(REPELS, X, [], ZONE_A, id="the reserved Pod repels it"),
        pytest.param(X, REPELS, [], ZONE_A, id="it repels the reserved Pod"),
        pytest.param({}, REPELS, [theirs("o", on="n2", **X)], {}, id="it repels only a bound Pod"),
    ],
)
async def test_filter_rejects_what_would_break_a_reservation(held, pod, others, want):
    """The Pod is not in the view. After the release it is woken, and passes."""
    rig = await rig_of(*NODES, pod_json("held", **held), *others)
    reservation = await rig.reserve()
    rig.harness.put(theirs(**pod))
    assert rig.filter("n3", "n2", "n1", "unknown") == want
    async with rig.waking():
        if want:
            assert rig.filter(last := max(want)) == {last: want[last]}
        assert not await rig.is_woken()
        await rig.release(reservation)
        assert await rig.is_woken() == bool(want)
    assert rig.filter("n1", "n2", "n3") == {}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("hold", [nominate, retry, wait_long])
@pytest.mark.parametrize("need", NEEDS.values(), ids=NEEDS)
async def test_filter_and_bind_guard_every_hold_against_equal_priorities(need, hold):
    rig = Rig(await waiting(need, terminating=hold is nominate, claims=WITH_EXTENDER))
    await hold(rig.harness)
    rig.harness.put(theirs(priority=5, **need.rival))
    rig.harness.put(theirs("higher", priority=6, **need.rival))
    rig.harness.pump()
    node = "n2" if need.rival.get("nodeSelector") == ON_N2["nodeSelector"] else "n1"
    async with rig.waking():
        assert (list(rig.filter(node)), rig.filter(node, name="higher")) == ([node], {})
        with pytest.raises(PlacementError, match="reserved through Berth"):
            await rig.bind(node)
        await rig.harness.delete("Pod", "owner")
        assert await rig.is_woken()
    assert rig.filter(node) == {}


@pytest.mark.parametrize(
    ("spec", "want"), [({"cpu": "2"}, RESERVED), (WITH_HOST_PORT, CONFLICTS)], ids=["capacity", "port"]
)
async def test_a_nomination_holds_if_kube_scheduler_sees_the_victim_go_first(spec, want):
    nominated = pod_json("held", status={"nominatedNodeName": "n1"}, **spec)
    rig = await rig_of(*NODES, nominated, theirs("victim", on="n1", terminating=True, **spec), theirs(**spec))
    assert rig.filter("n1", "n2") == {"n1": want}


async def test_the_nominations_of_kube_scheduler_are_its_own_business():
    rig = await rig_of(*NODES, theirs("other", cpu="2", status={"nominatedNodeName": "n1"}), theirs())
    assert rig.filter("n1") == {}


async def test_the_last_pod_slot_is_capacity():
    rig = await rig_of(node_json("n1", pods="1"), HELD, theirs(cpu="0"))
    await rig.reserve()
    assert rig.filter("n1") == {"n1": RESERVED}


async def test_a_reservation_follows_a_change_of_the_nodes():
    rig = await rig_of(*NODES, HELD, theirs(cpu="2"))
    await rig.reserve("n2")
    assert rig.filter("n1", "n2") == {"n2": RESERVED}
    await rig.harness.delete("Node", "n1", "")
    rig.harness.pump()
    assert rig.filter("n2", "n3") == {"n2": RESERVED}


async def test_preempt_drops_nodes_where_evictions_leave_too_little():
    bound = [theirs(f"v{number}", on=f"n{number}") for number in (1, 2)]
    rig = await rig_of(*NODES, HELD, *bound, theirs("small"), theirs("large", cpu="2"))
    await rig.reserve()
    victims = {f"n{number}": [rig.stored(f"v{number}")["metadata"]["uid"], "unknown"] for number in (1, 2)}
    assert rig.extender.preempt(rig.manifest("small"), victims) == ["n1", "n2"]
    assert rig.extender.preempt(rig.manifest("large"), victims) == ["n2"]


@pytest.mark.parametrize(
    ("event", "want"),
    [
        pytest.param("expired", True, id="the reservation expires"),
        pytest.param("neighbour", True, id="a bound Pod leaves"),
        pytest.param("smaller", False, id="too little is freed"),
        pytest.param("elsewhere", False, id="capacity is freed on another Node"),
        pytest.param("bound", False, id="the Pod was bound meanwhile"),
    ],
)
async def test_what_wakes_a_pod(event, want):
    others = theirs("neighbour", on="n1", cpu="900m"), theirs("smaller", on="n1", cpu="50m")
    rig = await rig_of(*NODES, HELD, theirs(cpu="500m"), *others, theirs("elsewhere", on="n2"))
    await rig.reserve()
    async with rig.waking():
        assert rig.filter("n1")
        if event == "bound":
            await rig.bind("n2")
            rig.harness.pump()
        await (rig.harness.advance(31) if event in ("expired", "bound") else rig.harness.delete("Pod", event))
        assert await rig.is_woken() is want
    assert rig.harness.metric("berth_extender_waiting_pods") == (event in ("smaller", "elsewhere"))


@pytest.mark.costly
async def test_a_wake_up_overtakes_a_backlog_of_messages():
    backlog = [pod_json(f"large{number}", cpu=f"{9000 + number}m") for number in range(4 * MESSAGES_A_SECOND)]
    rig = await rig_of(*NODES, HELD, theirs(cpu="2"), *backlog)
    reservation = await rig.reserve()
    rig.filter("n1")
    async with rig.waking():
        await rig.harness.drive()
        await rig.release(reservation)
        await rig.harness.advance(1)
        assert await rig.is_woken()


async def test_a_failed_wake_up_is_repeated():
    rig = await rig_of(*NODES, HELD, theirs(cpu="2"))
    reservation = await rig.reserve()
    rig.filter("n1")
    rig.harness.store.failures.append(RefusedError("forbidden", code=403, reason="Forbidden"))
    async with rig.waking():
        await rig.release(reservation)
        assert not await rig.is_woken()
        await rig.harness.advance(1)
        assert await rig.is_woken()
    assert [rig.harness.metric("berth_extender_wakeups_total", result=each) for each in ("failed", "sent")] == [1, 1]


@pytest.mark.parametrize(
    ("spec", "want"),
    [pytest.param({}, False, id="alone"), pytest.param({"schedulingGroup": {"podGroupName": "g"}}, True, id="member")],
)
async def test_a_pod_that_is_retried_first_needs_no_wake_up(spec, want):
    """Every writer is busy with an earlier Pod."""
    earlier = [f"e{number}" for number in range(STATUS_SLOTS)]
    rig = await rig_of(*NODES, HELD, *(theirs(name, cpu="2") for name in earlier), theirs(cpu="2", **spec), held=True)
    reservation, store = await rig.reserve(), rig.harness.store
    async with rig.waking():
        assert all(rig.filter("n1", name=name) for name in [*earlier, "p"])
        await rig.release(reservation)
        await rig.harness.rest()
        assert rig.filter("n1") == {}
        store.held = False
        for write in list(store.writes):
            await store.answer(write)
        assert await rig.is_woken() is want


async def test_a_new_leader_wakes_what_its_predecessor_rejected():
    def waiting(name, message):
        return theirs(name, status={"conditions": [{"type": "PodScheduled", "status": "False", "message": message}]})

    rig = await rig_of(*NODES, waiting("p", f"0/3 nodes are available: 3 {RESERVED}."), waiting("other", "no cpu"))
    async with rig.waking():
        assert [await rig.is_woken(name) for name in ("p", "other")] == [True, False]


@pytest.mark.parametrize("spare", [pytest.param(True, id="another Node"), pytest.param(False, id="no other Node")])
async def test_a_rejected_sample_is_retried_once(spare):
    names = [f"n{number}" for number in range(MIN_SAMPLE)]
    nodes = [node_json(name, cpu="4") for name in [*names, *(["spare"] if spare else [])]]
    rig = await rig_of(*nodes, *(pod_json(name) for name in names), theirs(cpu="4"))
    for name in names:
        await rig.reserve(name, name, owner=name)
    async with rig.waking():
        for _ in range(2):
            assert len(rig.filter(*names)) == MIN_SAMPLE
            await rig.harness.rest()
    assert rig.harness.metric("berth_extender_wakeups_total", result="sent") == spare
