"""Gangs after their first start: members succeed, fail, terminate, lose their candidate, or have scheduling gates."""

import pytest

from berth_server.groups.model import succeeded
from berth_server.groups.model.objects import group_of
from berth_server.groups.model.seats import counted_seat
from berth_server.objects.conditions import with_own_conditions
from berth_server.objects.timestamps import instant
from berth_server.placement.queueing.completeness import RELEASE_SECONDS
from berth_server.placement.queueing.group_entries import REPORT_SECONDS
from berth_server.placement.writes.dispatcher import STATUS_SLOTS
from testkit.builders import NOW, ago
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group, stage
from testkit.groups.members import KINDS, Pods
from testkit.pods import condition_of, node_json, pod_json

kinds = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)


def leaving(member):
    return member | {"metadata": member["metadata"] | {"deletionTimestamp": ago(1)}}


async def settle(harness, seconds=1.0):
    """Deliver all events, and let the server schedule and write conditions."""
    for _ in range(2):
        harness.pump()
        await harness.drive()
        await harness.advance(seconds)
    await harness.drive()


async def restarted(harness):
    """Start a new server on the same objects."""
    seen = [(kind, name) for kind, names in harness.seen.items() for name in names]
    return await stage(*(harness.api.get(harness.ref(kind, name, namespace)) for kind, (namespace, name) in seen))


def message(harness, kind, name):
    return condition_of(harness, name).get("message", "") if kind.kind == "Pod" else harness.status(name)["message"]


@pytest.mark.one_in(5)
@kinds
@pytest.mark.parametrize("key", ["", RACK], ids=["anywhere", "in one rack"])
@pytest.mark.parametrize("then", ["", "collect", "restart", "collect restart", "restart collect"])
@pytest.mark.parametrize(
    ("phases", "want"),
    [
        pytest.param(("Succeeded", "Failed"), True, id="replacement"),
        pytest.param(("Succeeded", "Succeeded"), True, id="last wave"),
        pytest.param(("Failed", "Failed"), False, id="nothing succeeded"),
    ],
)
async def test_succeeded_members_count(kind, key, then, phases, want):
    harness = await stage(pod_group(key=key), *map(kind.member, "ab"), *kind.place("p", 2, rack="r"))
    await settle(harness)
    for name, phase in zip("ab", phases, strict=True):
        await harness.set_status(kind.kind, name, phase=phase)
    harness.pump()
    for step in then.split():
        if step == "collect":
            for name in "ab":
                await harness.delete(kind.kind, name)
            await settle(harness)
        else:
            harness = await restarted(harness)
    harness.put(kind.member("c"))
    await settle(harness)
    assert ("c" in kind.placed(harness)) is want


@kinds
async def test_successes_add_up_across_restarts(kind):
    harness = await stage(pod_group(minimum=3), *map(kind.member, "abc"), *kind.place("p", 3))
    await settle(harness)
    for name, phase in zip("abc", ("Succeeded", "Succeeded", "Failed"), strict=True):
        await harness.set_status(kind.kind, name, phase=phase)
        await harness.delete(kind.kind, name)
        await settle(harness)
        harness = await restarted(harness)
    harness.put(kind.member("d"))
    await settle(harness)
    assert kind.placed(harness) == {"d": "p"}


@kinds
async def test_a_recorded_member_that_still_exists_counts_once(kind):
    harness = await stage(pod_group(minimum=3), kind.member("a", on="p", phase="Succeeded"), *kind.place("p", 3))
    await settle(harness)
    harness.put(kind.member("b"))
    await settle(harness)
    assert "b" not in kind.placed(harness)


@kinds
async def test_a_complete_later_wave_is_all_or_nothing(kind):
    done = [kind.member(name, on="p", phase="Succeeded") for name in "ab"]
    harness = await stage(pod_group(), *done, *map(kind.member, "cd"), *kind.place("p", 1))
    await settle(harness)
    assert not {"c", "d"} & set(kind.placed(harness))


@kinds
async def test_a_member_that_exits_because_it_is_deleted_has_not_succeeded(kind):
    harness = await stage(pod_group(), leaving(kind.member("a", on="p")), kind.member("b"), *kind.place("p", 2))
    await harness.set_status(kind.kind, "a", phase="Succeeded")
    await settle(harness)
    await harness.delete(kind.kind, "a")
    await settle(harness)
    assert kind.placed(harness) == {}


@kinds
@pytest.mark.parametrize("key", ["", RACK], ids=["anywhere", "in one rack"])
@pytest.mark.parametrize("collected", [False, True], ids=["kept", "collected"])
async def test_a_finished_child_counts(kind, key, collected):
    groups = [composite(key=key), pod_group("g", 1, parent="c", key=key), pod_group("h", 1, parent="c", key=key)]
    harness = await stage(*groups, kind.member("a", on="p", phase="Succeeded"), *kind.place("p", 1, rack="r"))
    if collected:
        await harness.delete(kind.kind, "a")
    harness.put(kind.member("b", "h"))
    await settle(harness)
    assert "b" in kind.placed(harness)


async def test_the_record_fits_in_a_condition():
    group = group_of((await stage(pod_group(minimum=999))).seen["PodGroup"]["ns", "g"])
    condition = succeeded.condition_for(group, {f"{number:0253}" for number in range(2000)})
    assert len(with_own_conditions(b"", [condition], instant(NOW))[0]["message"]) <= 32_768
    assert condition.message.startswith("999 succeeded: ")


@kinds
async def test_terminating_members_do_not_make_up_the_minimum(kind):
    """Two gangs of 3 restart on 4 free slots. Their new members arrive in turns."""
    old = [leaving(kind.member(f"old-{group}{number}", group, on="p")) for group in "gh" for number in range(3)]
    harness = await stage(pod_group("g", 3), pod_group("h", 3), *old, *kind.place("p", 10))
    for name in ("g0", "h0", "g1", "h1", "g2", "h2"):
        harness.put(kind.member(name, name[0]))
        await settle(harness)
    assert {name for name in kind.placed(harness) if "old" not in name} == {"g0", "g1", "g2"}


@kinds
async def test_a_gang_whose_members_are_all_terminating_chooses_a_new_domain(kind):
    old = [leaving(kind.member(name, on="p")) for name in "ab"]
    places = [*kind.place("p", 2, rack="r1"), *kind.place("q", 2, rack="r2")]
    harness = await stage(pod_group(key=RACK), *old, *map(kind.member, "cd"), *places)
    await settle(harness)
    assert kind.placed(harness) == {"a": "p", "b": "p", "c": "q", "d": "q"}


@kinds
async def test_a_member_whose_candidate_is_gone_does_not_block_its_replacement(kind):
    members = [kind.member("a", on="p"), kind.member("b", on="gone"), kind.member("c")]
    harness = await stage(pod_group(key=RACK), *members, *kind.place("p", 2, rack="r"))
    await settle(harness)
    assert kind.placed(harness)["c"] == "p"


@kinds
async def test_a_member_counts_again_when_its_candidate_appears(kind):
    harness = await stage(pod_group(), kind.member("a", on="late"), kind.member("b"), *kind.place("p", 1))
    await settle(harness)
    assert "b" not in kind.placed(harness)
    for thing in kind.place("late", 1):
        harness.put(thing)
    await settle(harness)
    assert kind.placed(harness)["b"] == "p"


async def test_a_member_that_is_being_bound_counts_on_a_replacement_of_its_node():
    """A binding names the Node, so it lands on the new one, and ties the group to that Node's domain."""
    harness = await stage(
        pod_group(minimum=1, key=RACK), member_pod("a"), node_json("n", labels={RACK: "r"}), held=True
    )
    await harness.driver.step(wait=0)
    await harness.rest()
    await harness.delete("Node", "n", "")
    harness.put(node_json("n", uid="new"))
    harness.pump()
    assert counted_seat(harness.service.state, harness.service.state.items["ns/a"]) == "new"


# --- scheduling gates -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("minimum", "want"), [(2, "ab"), (None, "ab"), (3, "")], ids=["spare", "basic", "required"])
async def test_a_gated_member_holds_only_a_group_that_needs_it(minimum, want):
    members = [member_pod("a"), member_pod("b"), member_pod("x", gates=["wait"])]
    harness = await stage(pod_group(minimum=minimum), *members, node_json(cpu="9"))
    await harness.drive()
    assert "".join(sorted(Pods().placed(harness))) == want


@pytest.mark.parametrize("minimum", [None, 2], ids=["basic", "gang"])
@pytest.mark.parametrize(("released", "want"), [("abcd", "large"), ("ab", "small")], ids=["all", "some"])
async def test_members_that_are_released_together_are_decided_together(minimum, released, want):
    racks = [*Pods().place("small", 2, rack="r1"), *Pods().place("large", 4, rack="r2")]
    harness = await stage(pod_group(minimum=minimum, key=RACK), *(member_pod(n, gates=["x"]) for n in "abcd"), *racks)
    for name in released:
        await harness.advance(RELEASE_SECONDS / 2)
        await harness.change("Pod", name, {"spec": {"schedulingGates": None}})
        harness.pump()
        await harness.drive()
    if released != "abcd":
        await settle(harness, RELEASE_SECONDS)
    assert Pods().placed(harness) == dict.fromkeys(released, want)


# --- status messages --------------------------------------------------------------------------------------------------


@kinds
@pytest.mark.parametrize(
    ("groups", "seats", "want"),
    [
        pytest.param([], "", "names PodGroup ns/g, which does not exist", id="no group"),
        pytest.param([pod_group(parent="c")], "", "CompositePodGroup ns/c, which does not exist", id="no parent"),
        pytest.param([pod_group(minimum=3)], "", "has 1 of 3 members", id="too few members"),
        pytest.param([pod_group(minimum=0)], "", "minCount: must be an integer of at least 1", id="invalid"),
        pytest.param([pod_group(parent="c"), composite(parent="c")], "", "cycle of parents", id="cycle"),
        pytest.param([pod_group(key=RACK)], "pq", "scheduled members are in 2 domains", id="error"),
    ],
)
async def test_every_waiting_member_is_told_the_cause(kind, groups, seats, want):
    places = [*kind.place("p", 2, rack="r1"), *kind.place("q", 2, rack="r2")]
    harness = await stage(*groups, kind.member("a"), *(kind.member(f"on-{on}", on=on) for on in seats), *places)
    await settle(harness, REPORT_SECONDS)
    assert want in message(harness, kind, "a")
    assert kind.kind == "Run" or condition_of(harness, "a")["reason"] != "Unschedulable"  # no Node would help


async def test_the_messages_of_a_gang_do_not_delay_the_next_bind():
    """No message is answered. They take only the few slots of their lane."""
    members = [member_pod(f"m{number}", cpu="9") for number in range(100)]
    harness = await stage(pod_group(minimum=100), *members, node_json(cpu="9"), held=True)
    await harness.driver.step(wait=0)
    await harness.rest()
    harness.put(pod_json("z"))
    harness.pump()
    await harness.driver.step(wait=0)
    await harness.rest()
    assert [write.ref.name[0] for write in harness.store.writes] == ["m"] * STATUS_SLOTS + ["z"]


async def test_members_that_arrive_one_by_one_get_no_message():
    harness = await stage(pod_group(minimum=4), node_json(cpu="9"))
    for name in "abc":
        harness.put(member_pod(name))
        await settle(harness, REPORT_SECONDS / 4)
    assert condition_of(harness, "a") == {}
