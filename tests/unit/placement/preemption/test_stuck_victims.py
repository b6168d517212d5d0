"""A preemptor leaves a Node on which its victims hang, unless that costs more than one stuck Pod justifies."""

from collections import Counter

import pytest

from testkit.groups.group_objects import member_pod, pod_group
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

pytestmark = pytest.mark.costly
POD = [pod_json("p0", priority=100)]


def gang(size):
    return [pod_group("g", size, priority=100), *(member_pod(f"p{number}", priority=100) for number in range(size))]


def full_node(name, priority=0, pods=6):
    return [node_json(name, cpu=str(pods)), *(pod_json(f"{name}{n}", on=name, priority=priority) for n in range(pods))]


async def victims_until_placed(berth, hangs):
    """Return the Node of each victim. `hangs` says by the victims so far whether the latest never ends."""
    seen = []
    for _ in range(90):
        await berth.run_for(10, step=5)
        for name in list(berth.api.deleted)[len(seen) :]:
            seen.append(name)
            if not hangs(seen):
                await berth.terminate(name)
        if node_of(berth, "p0"):
            return "".join(name[0] for name in seen)
    pytest.fail(f"the preemptor has evicted {seen} in vain")


def on_a(victims):
    return victims[-1].startswith("a")


def only_the_first(victims):
    return len(victims) == 1


@pytest.mark.parametrize(
    ("preemptor", "other_priority", "hangs", "want_victims"),
    [
        pytest.param(POD, 0, on_a, "ab", id="a sick Node"),
        pytest.param(gang(1), 0, on_a, "ab", id="a gang of one"),
        pytest.param(POD, 90, on_a, "aab", id="two stuck Pods justify a higher priority"),
        pytest.param(gang(2), 90, on_a, "aabb", id="also for a gang"),
        pytest.param(POD, 90, only_the_first, "aa", id="one stuck Pod does not"),
        pytest.param(gang(2), 90, only_the_first, "aaa", id="nor for a gang"),
        pytest.param(POD, 100, only_the_first, "aa", id="no other Node has victims"),
    ],
)
async def test_where_a_preemptor_evicts_after_a_victim_hangs(preemptor, other_priority, hangs, want_victims):
    berth = await Preempting(*full_node("a"), *full_node("b", other_priority), *preemptor).start()
    assert await victims_until_placed(berth, hangs) == want_victims


def running_gang(**spec):
    members = (member_pod(f"b{number}", "bystander", on="b") for number in range(6))
    return [node_json("b", cpu="6"), pod_group("bystander", 6, **spec), *members]


@pytest.mark.parametrize("preemptor", [POD, gang(1)], ids=["a Pod", "a gang"])
@pytest.mark.parametrize(
    ("elsewhere", "victims_there"),
    [
        pytest.param(running_gang(disruptionMode={"all": {}}), 6, id="a gang that is evicted whole"),
        pytest.param(running_gang(), 1, id="a gang that would lose its minimum"),
        pytest.param(
            [node_json("b", cpu="1"), *(pod_json(f"b{number}", on="b", cpu="250m") for number in range(4))],
            4,
            id="several small Pods",
        ),
    ],
)
@pytest.mark.parametrize("hangs", [only_the_first, on_a], ids=["one stuck Pod", "a sick Node"])
async def test_only_a_second_stuck_pod_justifies_stopping_more_pods(preemptor, elsewhere, victims_there, hangs):
    berth = await Preempting(*full_node("a"), *elsewhere, *preemptor).start()
    assert await victims_until_placed(berth, hangs) == ("aa" + "b" * victims_there if hangs is on_a else "aa")


async def test_a_preemptor_keeps_the_room_that_its_other_victims_have_freed():
    berth = await Preempting(*full_node("a"), *full_node("b"), pod_json("p0", cpu="4", priority=100)).start()
    assert await victims_until_placed(berth, only_the_first) == "aaaaa"


@pytest.mark.parametrize("preemptor", [POD, gang(1)], ids=["a Pod", "a gang"])
async def test_pods_that_others_have_deleted_do_not_make_a_node_sick(preemptor):
    finalized = [pod_json(name, on="a", cpu="0") for name in "xy"]
    for pod in finalized:
        pod["metadata"] |= {"deletionTimestamp": "2020-01-01T00:00:00Z", "finalizers": ["example.com/backup"]}
    berth = await Preempting(*full_node("a"), *full_node("b", 90), *finalized, *preemptor).start()
    assert await victims_until_placed(berth, only_the_first) == "aa"


async def test_a_preemptor_leaves_one_sick_node_after_the_other():
    berth = await Preempting(*full_node("a"), *full_node("b"), *full_node("c"), *POD).start()
    assert await victims_until_placed(berth, lambda victims: victims[-1][0] != "c") == "abc"


async def test_a_gang_on_several_nodes_leaves_only_the_sick_one():
    berth = await Preempting(*full_node("a"), *full_node("b", 1), *full_node("c", 2), *gang(8)).start()
    assert Counter(await victims_until_placed(berth, on_a)) == {"a": 6, "b": 6, "c": 2}
