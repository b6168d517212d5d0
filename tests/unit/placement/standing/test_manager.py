"""What a standing reservation says, where it goes, when it moves, and how its changes are counted."""

from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from berth_server.groups.model.tree import Composite, Leaf
from berth_server.kinds.pod.model.neighbours import AUTOSCALED
from berth_server.objects.clock import SECOND
from berth_server.objects.steps import ShortSteps
from berth_server.placement.standing.creator import HOPELESS_SECONDS
from berth_server.placement.standing.eligibility import PERIOD_SECONDS
from berth_server.placement.standing.planner import StandingPlanner
from berth_server.placement.standing.progress import REVIEW_SECONDS
from berth_server.placement.standing.recipients import Recipient
from testkit.builders import NOW, ago
from testkit.calls.holders import avoiding
from testkit.groups.group_objects import RACK, composite, member_pod, pod_group, stage
from testkit.groups.training import REQUIRED
from testkit.pods import node_json, pod_json
from testkit.queueing.kept_room import ON, checked, nodes, on, places, started

SOFT = replace(ON, reserve_after=10_000.0)
BIG = pod_json("big", cpu="4", priority=3)


def gang(size, name="g", cpu="1", **group):
    return [pod_group(name, size, **group), *(member_pod(f"{name}{n}", name, cpu=cpu) for n in range(size))]


def standing(harness):
    [only] = harness.service.state.kept_places.all_standings
    return only


def changes(harness):
    names = ("created", "moved", "ended", "given_up", "displaced")
    counts = {name: harness.metric("berth_standing_reservation_changes_total", change=name) for name in names}
    return {name: number for name, number in counts.items() if number}


async def test_a_reservation_describes_its_owner_and_its_plan_also_after_a_review():
    harness = await started(*nodes("a"), on("a", 90), BIG)
    item = harness.service.state.items["ns/big"]
    first = standing(harness)
    assert (first.uid, first.title, first.priority, first.members) == ("ns/big", "Pod ns/big", 3, {"ns/big"})
    assert (first.order, first.pools) == (harness.service.queue.entry("ns/big").order, (item.pool,))
    assert (first.kept, first.assignments) == ({"node/a": tuple(sorted(item.requests))}, (("ns/big", "node/a"),))
    assert (first.created_at, first.expected_start, first.window) == (NOW, NOW + 90 * SECOND, 90 - PERIOD_SECONDS)
    assert (first.only_steers, first.partial_fit) == (False, ())
    assert standing(await checked(harness, REVIEW_SECONDS)) == replace(first, window=first.window - REVIEW_SECONDS)
    assert standing(await checked(harness, 58)) == replace(first, window=0)
    assert changes(harness) == {"created": 1}


async def test_without_declared_run_times_there_is_no_expected_start():
    found = standing(await started(*nodes("a"), on("a"), BIG))
    assert (found.expected_start, found.window) == (None, 0)


@pytest.mark.parametrize("first", range(5))
async def test_it_goes_to_the_node_that_is_free_first(first):
    running = [on(name, 100 + 10 * ((number - first) % 5)) for number, name in enumerate("abcde")]
    assert places(await started(*nodes(*"abcde"), *running, BIG)) == {"big": ["abcde"[first]]}


@pytest.mark.parametrize(
    ("own", "other", "moves"),
    [
        pytest.param(on("a", 90), on("b", 89, cpu="3"), True, id="an earlier start"),
        pytest.param(on("a", 90, cpu="3"), on("b", age=1), False, id="a guess does not beat a declared start"),
        pytest.param(on("a", cpu="2"), on("b", age=1), True, id="less is in use"),
        pytest.param(on("a"), on("b", age=1), False, id="as much is in use"),
    ],
)
async def test_a_review_moves_it_only_to_a_better_place(own, other, moves):
    harness = await started(*nodes("a"), own, BIG)
    harness.api.load([*nodes("b"), other])
    assert places(await checked(harness, REVIEW_SECONDS - 1)) == {"big": ["a"]}
    assert places(await checked(harness, 1)) == {"big": ["b" if moves else "a"]}
    assert (standing(harness).created_at, changes(harness)) == (NOW, {"created": 1} | ({"moved": 1} if moves else {}))


@pytest.mark.parametrize(
    ("own", "other", "moves"),
    [
        pytest.param(("1", "1"), ("3",), False, id="fewer Pods in the way, but more in use"),
        pytest.param(("3",), ("1", "1"), True, id="less in use, but more Pods in the way"),
        pytest.param(("1", "1"), ("2",), True, id="as much in use, and fewer Pods"),
    ],
)
async def test_beside_pods_that_repel_it_a_reservation_moves_to_no_fuller_place(own, other, moves):
    def repelling(node, cpus, age):
        labels = {"app": "db"}
        return [on(node, name=f"{node}{n}", cpu=cpu, age=age, labels=labels) for n, cpu in enumerate(cpus)]

    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "zone"}
    big = pod_json("big", cpu="4", affinity={"podAntiAffinity": {REQUIRED: [term]}})
    harness = await started(*nodes("a"), *repelling("a", own, 9000), big)
    harness.api.load([*nodes("b"), *repelling("b", other, 1)])
    assert places(await checked(harness, REVIEW_SECONDS)) == {"big": ["b" if moves else "a"]}


async def test_the_next_review_comes_a_whole_period_after_the_last():
    harness = await checked(await started(*nodes("a"), on("a", cpu="2"), BIG), REVIEW_SECONDS)
    harness.api.load([*nodes("b"), on("b", age=1)])
    assert places(await checked(harness, REVIEW_SECONDS - 1)) == {"big": ["a"]}
    assert places(await checked(harness, 1)) == {"big": ["b"]}


def cordon(harness):
    return harness.change("Node", "a", {"spec": {"unschedulable": True}}, "")


@pytest.mark.parametrize(
    ("happen", "seconds", "want"),
    [
        pytest.param(lambda harness: harness.delete("Pod", "big"), 1, "ended", id="its owner is deleted"),
        pytest.param(lambda harness: harness.delete("Pod", "on-a"), 15, "ended", id="its owner starts"),
        pytest.param(lambda harness: harness.delete("Node", "a", ""), 1, "ended", id="its Node is deleted"),
        pytest.param(cordon, REVIEW_SECONDS, "ended", id="its Node is cordoned"),
        pytest.param(lambda harness: harness.rest(), ON.give_up_after, "given_up", id="nothing happens"),
    ],
)
async def test_each_end_is_counted_once(happen, seconds, want):
    harness = await started(*nodes("a"), on("a"), BIG)
    await happen(harness)
    await checked(await checked(harness, seconds))
    assert (places(harness), changes(harness)) == ({}, {"created": 1, want: 1})
    is_logged = ("a standing reservation made no progress", {"owner": "Pod ns/big"}) in harness.log.lines
    assert is_logged == (want == "given_up")


@pytest.mark.parametrize(
    ("things", "title", "want_events"),
    [
        pytest.param([BIG], "Pod ns/big", ["big"], id="a Pod"),
        pytest.param(gang(2, cpu="2"), "PodGroup ns/g", ["g", "g0", "g1"], id="a gang"),
    ],
)
async def test_explain_and_events_say_that_the_room_was_given_up_until_the_work_starts(things, title, want_events):
    events = []
    recorder = SimpleNamespace(record=lambda about, reason, note, **_: events.append((about.name, reason, note)))
    harness = await checked(await stage(*nodes("a"), on("a"), *things, recorder=recorder))

    async def notes():
        answer = await harness.inspector.explain(ExplainRequest(ExistingItem("Pod", "ns", want_events[-1])))
        return [note for note in answer.notes if "queue.giveUpAfter" in note]

    assert not await notes()
    await checked(harness, ON.give_up_after)
    [note] = await notes()
    want = f"Capacity that was reserved for {title} was given up, because no more became free for 1m40s."
    assert note.startswith(want)
    assert [name for name, *said in events if said == ["ReservationGivenUp", note]] == want_events
    await harness.delete("Pod", "on-a")
    await checked(harness, 20)
    assert not await notes()


async def test_the_age_of_a_running_pod_counts_from_its_start():
    has_waited_long = on("b", age=60)
    has_waited_long["metadata"]["creationTimestamp"] = ago(18_000)
    assert places(await started(*nodes("a", "b"), on("a", age=3600), has_waited_long, BIG)) == {"big": ["b"]}


# --- a freed place ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("waiting", "freed", "want_kept", "want_small"),
    [
        pytest.param(gang(2, cpu="4"), "a3", ["a1", "a3"], "a2", id="it lets the fuller Node go"),
        pytest.param(gang(2, cpu="4", key=RACK), "a3", ["a1", "a3"], "a2", id="in its rack"),
        pytest.param(gang(2, cpu="4", key=RACK), "b1", ["a1", "a2"], "b1", id="not in another rack"),
        pytest.param(gang(2, cpu="4"), "a2", ["a1", "a2"], "", id="a Node of its plan"),
        pytest.param(gang(4, cpu="2"), "a3", ["a1", "a3"], "a2", id="two members on each Node"),
    ],
)
async def test_a_freed_node_goes_to_the_gang_before_a_younger_pod(waiting, freed, want_kept, want_small):
    running = [on("a1"), on("a2", cpu="3"), on("a3", cpu="4", age=9000), on("b1", cpu="4", age=9000)]
    harness = await started(*nodes("a1", "a2", "a3", "b1"), *running, *waiting)
    assert places(harness) == {"g": ["a1", "a2"]}
    small = pod_json("small")
    small["metadata"]["creationTimestamp"] = ago(0)
    harness.put(small)
    await harness.drive()
    await harness.delete("Pod", f"on-{freed}")
    await harness.drive()
    assert places(harness) == {"g": want_kept}
    assert harness.service.state.items["ns/small"].assigned_name == want_small


@pytest.mark.parametrize(("lost", "want"), [("a", ["b", "c"]), ("b", ["a", "c"])], ids=["the emptier", "the fuller"])
async def test_a_freed_node_replaces_a_kept_node_that_was_deleted(lost, want):
    running = [on("a"), on("b", cpu="3"), on("c", cpu="4", age=9000)]
    harness = await started(*nodes(*"abc"), *running, *gang(2, cpu="4"))
    await harness.delete("Node", lost, "")
    small = pod_json("small")
    small["metadata"]["creationTimestamp"] = ago(0)
    harness.put(small)
    await harness.delete("Pod", "on-c")
    await harness.drive()
    assert not harness.service.state.items["ns/small"].assigned
    assert places(harness) == {"g": want}


async def test_a_gang_keeps_no_freed_node_of_an_autoscaler():
    scaled = node_json("c", cpu="4", labels={AUTOSCALED: "true"})
    harness = await started(*nodes(*"ab"), scaled, on("a"), on("b"), on("c"), *gang(2, cpu="4"))
    await harness.delete("Pod", "on-c")
    assert places(await checked(harness, 1)) == {"g": ["a", "b"]}
    assert changes(harness) == {"created": 1}


async def test_a_gang_keeps_no_freed_node_that_its_own_anti_affinity_rules_out():
    term = {"labelSelector": {"matchLabels": {"app": "g"}}, "topologyKey": RACK}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    members = [member_pod(name, cpu="4", labels={"app": "g"}, affinity=apart) for name in ("g0", "g1")]
    running = [on("a1"), on("b1", cpu="3"), on("a2", cpu="4", age=9000)]
    harness = await started(*nodes("a1", "a2", "b1"), *running, pod_group(), *members)
    await harness.delete("Pod", "on-a2")
    await harness.drive()
    assert [name[0] for name in places(harness)["g"]] == ["a", "b"]


# --- the limit --------------------------------------------------------------------------------------------------------


def for_rack(name, rack, workers, launchers):
    selector = {RACK: rack} if rack else None
    if workers == 1:
        return [pod_json(name, cpu="4", nodeSelector=selector)]
    members = [member_pod(f"{name}{n}", name, cpu="4", nodeSelector=selector) for n in range(workers)]
    return [pod_group(name, workers + launchers), *members, *[member_pod(f"{name}-launcher", name)] * launchers]


@pytest.mark.parametrize("size", [(1, 0), (2, 0), (2, 1)], ids=["Pods", "gangs", "gangs whose launchers fit anywhere"])
@pytest.mark.parametrize(
    ("racks", "want"),
    [
        pytest.param(["a", "a", "b"], ["x", "z"], id="another node pool"),
        pytest.param(["a", "b", "b"], ["x", "y"], id="each has the limit"),
        pytest.param(["a", "", "a"], ["x"], id="an entry that can use both"),
    ],
)
async def test_only_the_reservations_of_rivals_count(racks, want, size):
    config = replace(ON, max_reservations=1)
    names = [f"{rack}{number}" for rack in "ab" for number in range(5)]
    waiting = [thing for name, rack in zip("xyz", racks, strict=True) for thing in for_rack(name, rack, *size)]
    harness = await stage(*nodes(*names), *map(on, names), *waiting)
    for _ in racks:
        await checked(harness, config=config)
    assert [each.name for each in harness.service.state.kept_places.standings] == want


async def test_a_pod_that_ends_elsewhere_cuts_no_backoff_of_a_gang_short():
    """The waiting Pod is woken, but a comparison rules it out. Its attempt would have to follow that of the gang."""
    harness = await stage(*nodes("a"), on("a", cpu="4"), node_json("tiny", cpu="100m"), *gang(2, cpu="2"))
    later = pod_json("later", cpu="4")
    later["metadata"]["creationTimestamp"] = ago(-1)
    harness.put(later)
    await harness.drive()
    harness.service.queue.activate("PodGroup/ns/g", harness.clock.monotonic())
    harness.put(pod_json("passing", on="tiny", cpu="10m"))
    await harness.delete("Pod", "passing")
    await harness.drive()
    assert harness.metric("berth_scheduling_cycle_duration_seconds_count", phase="decide_group") == 1


async def test_reservations_without_rivals_are_bounded_too(monkeypatch):
    monkeypatch.setattr("berth_server.placement.standing.eligibility.MAX_IN_A_POOL", 2)
    pinned = [pod_json(name, cpu="4", nodeSelector={RACK: name}) for name in "abc"]
    harness = await stage(*nodes(*"abc"), *map(on, "abc"), *pinned)
    for _ in pinned:
        await checked(harness, config=replace(ON, max_reservations=1))
    assert list(places(harness)) == ["a", "b"]


async def test_a_check_makes_one_reservation_and_a_higher_priority_displaces_the_last():
    config = replace(ON, max_reservations=2)
    owners = pod_json("x", cpu="4"), pod_json("y", cpu="3")
    harness = await started(*nodes(*"abc"), *(on(name, cpu="2") for name in "abc"), *owners, config=config)
    assert list(places(harness)) == ["x"]
    assert list(places(await checked(harness, config=config))) == ["x", "y"]
    harness.put(BIG)
    assert list(places(await checked(harness, config=config))) == ["big", "x"]
    assert changes(harness) == {"created": 3, "displaced": 1}


@pytest.mark.parametrize("things", [[BIG], gang(4)], ids=["a Pod", "the new members of an old group"])
async def test_an_owner_blocks_others_from_the_moment_that_it_has_waited_long_enough(things):
    young = [
        thing | {"metadata": thing["metadata"] | {"creationTimestamp": ago(20)}} if thing["kind"] == "Pod" else thing
        for thing in things
    ]
    harness = await checked(await started(*nodes("a"), on("a"), *young), 9)
    assert not harness.service.state.kept_places.standings
    assert (await checked(harness, 1)).service.state.kept_places.standings


@pytest.mark.parametrize(("owner", "config"), [([BIG], ON), (gang(2, "big", "2"), SOFT)], ids=["hard", "soft"])
async def test_an_owner_that_fits_no_node_is_looked_at_again_after_a_while(owner, config):
    harness = await started(*nodes("a", cpu="1"), *owner, config=config)
    harness.api.load([*nodes("b"), on("b", cpu="3")])
    assert not places(await checked(harness, HOPELESS_SECONDS - 1, config))
    assert places(await checked(harness, 1, config)) == {"big": ["b"]}


async def test_the_end_of_a_reservation_gives_hopeless_owners_another_try_but_its_beginning_does_not():
    harness = await started(*nodes("a"), on("a"), pod_json("huge", cpu="8", priority=9), BIG)
    harness.api.load([*nodes("b", cpu="8"), on("b", cpu="5")])
    assert places(await checked(harness, 1)) == {"big": ["a"]}
    await harness.delete("Pod", "big")
    assert places(await checked(harness, 1)) == {"huge": ["b"]}


async def test_an_owner_whose_capacity_is_free_does_not_sit_out_its_backoff():
    harness = await started(*nodes("a"), on("a"), *gang(4))
    queue = harness.service.queue
    await harness.drive()
    await harness.delete("Pod", "on-a")
    harness.pump()
    assert queue.is_backing_off("PodGroup/ns/g")
    await harness.service.scheduler.standing.check(ON)
    assert not queue.is_backing_off("PodGroup/ns/g")


async def test_an_owner_waits_for_a_pod_in_its_way_even_if_the_capacity_is_free():
    shy = pod_json("shy", **avoiding("noisy"))
    running = [on(name, limit, labels={"app": "noisy"}) for name, limit in (("a", 90), ("b", 50))]
    harness = await started(*nodes("a", "b"), *running, shy)
    for seconds in (0, REVIEW_SECONDS):
        await checked(harness, seconds)
        assert (places(harness), standing(harness).expected_start) == ({"shy": ["b"]}, None)


# --- the steering form ------------------------------------------------------------------------------------------------


def partial_fit(harness):
    return sorted((uid.removeprefix("ns/"), node.removeprefix("node/")) for uid, node in standing(harness).partial_fit)


async def test_a_gang_that_no_nodes_could_hold_keeps_only_what_it_has_gathered():
    harness = await started(*nodes("a", cpu="2"), *gang(3), config=SOFT)
    for seconds in (0, REVIEW_SECONDS):
        await checked(harness, seconds, SOFT)
        assert (standing(harness).only_steers, places(harness)) == (True, {"g": []})
        assert partial_fit(harness) == [("g0", "a"), ("g1", "a")]
    await cordon(harness)
    assert (places(await checked(harness, REVIEW_SECONDS, SOFT)), changes(harness)) == ({}, {})


async def test_a_failed_attempt_gathers_at_once_and_the_next_check_adds_the_plan():
    harness = await started(*nodes("a"), on("a", cpu="2"), config=SOFT)
    harness.api.load(gang(3))
    await harness.drive()
    assert (standing(harness).only_steers, places(harness), len(partial_fit(harness))) == (True, {"g": []}, 2)
    assert (places(await checked(harness, 0, SOFT)), standing(harness).only_steers) == ({"g": ["a"]}, True)


async def test_a_gang_gathers_in_the_domain_in_which_most_members_fit():
    """The scores prefer a1, which four members fill."""
    large = node_json("b1", cpu="100", pods="5", labels={RACK: "b"})
    harness = await started(*nodes("a1"), large, *gang(6, key=RACK), config=SOFT)
    assert [node for _, node in partial_fit(harness)] == ["b1"] * 5


async def test_one_check_gives_each_waiting_gang_its_soft_reservation():
    harness = await started(*nodes("a", "b"), on("a"), on("b"), *gang(7), *gang(8, "h"), config=SOFT)
    assert [each.name for each in harness.service.state.kept_places.all_standings if each.only_steers] == ["g", "h"]


@pytest.mark.parametrize("is_composite", [False, True], ids=["one group", "a composite"])
async def test_the_largest_members_gather_first(is_composite):
    things = [pod_group("g", 3), member_pod("a-launcher"), *(member_pod(name, cpu="4") for name in "xy")]
    if is_composite:
        things = [composite(), *gang(1, "a", parent="c"), *gang(2, "x", cpu="4", parent="c")]
    harness = await started(*nodes("n"), *things, config=SOFT)
    assert [name[0] for name, _ in partial_fit(harness)] == ["x"]


@pytest.mark.parametrize("has_progress", [False, True])
async def test_a_soft_reservation_is_given_up_in_silence_unless_it_gathers_more(has_progress):
    config = replace(SOFT, max_reservations=1)
    harness = await started(*nodes("a", cpu="1"), *gang(3), *gang(4, "h"), config=config)
    await checked(harness, 50, config)
    harness.api.load(nodes("b", cpu="1") * has_progress)
    await checked(harness, 0, config)
    assert list(places(await checked(harness, 49, config))) == ["g"]
    assert list(places(await checked(harness, 1, config))) == ["g" if has_progress else "h"]
    assert not changes(harness)
    assert "a standing reservation made no progress" not in dict(harness.log.lines)


ONE = Leaf("one", 1)
RUNNING = Leaf("running", 1, seats=("n1", "n1"))


@pytest.mark.parametrize(
    ("tree", "want"),
    [
        pytest.param(ONE, False, id="one member"),
        pytest.param(Leaf("g", 2), True, id="two members"),
        pytest.param(Leaf("g", 2, seats=("n1",)), False, id="one more member"),
        pytest.param(Composite("c", 2, (ONE, ONE)), True, id="two children of one member"),
        pytest.param(Composite("c", 1, (ONE, ONE)), False, id="one of them"),
        pytest.param(Composite("c", 1, (ONE, Leaf("g", 2))), True, id="a child is a gang"),
        pytest.param(Composite("c", 2, (ONE, ONE, RUNNING)), False, id="one child runs"),
        pytest.param(Composite("c", 3, (ONE, ONE, RUNNING)), True, id="its spare member helps no other child"),
    ],
)
def test_an_owner_is_a_gang_if_several_more_members_must_start_together(tree, want):
    assert Recipient(None, None, tree, []).is_gang is want


# --- a new leader -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("requests", [{}, {"memory": "1Mi"}], ids=["no memory request", "a memory request"])
async def test_a_new_leader_keeps_the_emptiest_node_although_it_has_more_pods(requests):
    """The forecast expects the young Pod that fills b to end first, but the last leader has drained a."""
    running = [on("a", name=name, age=9000, cpu="500m") for name in "xy"] + [on("b", cpu="4", age=1)]
    for pod in running:
        pod["spec"]["containers"][0]["resources"]["requests"] |= requests
    harness = await stage(*nodes("a", "b"), *running, BIG)
    await harness.drive()
    harness.service.scheduler.standing._eligibility.config = ON
    await harness.service.scheduler.standing.take_over()
    assert places(harness) == {"big": ["a"]}


async def test_a_new_leader_does_not_take_idle_nodes_that_the_gang_cannot_use_for_drained_ones():
    """Both racks have two Nodes for the gang. The last leader has drained a1, and b3 and b4 are merely idle."""
    usable = [node_json(name, cpu="4", labels={RACK: name[0]}) for name in ("a1", "a2", "b1", "b2")]
    cordoned = [node_json(name, cpu="4", labels={RACK: "b"}, unschedulable=True) for name in ("b3", "b4")]
    running = [on("a2", cpu="4", age=9000), on("b1", cpu="4", age=1), on("b2", cpu="4", age=1)]
    harness = await stage(*usable, *cordoned, *running, *gang(2, cpu="4", key=RACK))
    await harness.drive()
    harness.service.scheduler.standing._eligibility.config = ON
    await harness.service.scheduler.standing.take_over()
    assert places(harness) == {"g": ["a1", "a2"]}


async def test_a_new_leader_that_runs_out_of_time_says_so_and_begins_to_work(monkeypatch):
    harness = await stage(*nodes("a", "b"), on("a"), on("b"), BIG, pod_json("next", cpu="4"))
    await harness.drive()
    plan = StandingPlanner.soonest_plan

    def slowly(*arguments, **options):
        harness.clock.advance(PERIOD_SECONDS)
        return plan(*arguments, **options)

    monkeypatch.setattr(StandingPlanner, "soonest_plan", slowly)
    harness.service.scheduler.standing._eligibility.config = ON
    await harness.service.scheduler.standing.take_over()
    assert list(places(harness)) == ["big"]
    assert ("not all standing reservations were derived in time", {}) in harness.log.lines


# --- the cluster changes during a check -------------------------------------------------------------------------------


async def deletes_the_owner(harness):
    await harness.delete("Pod", "g0")


async def deletes_its_node(harness):
    await harness.delete("Node", "a", "")


async def binds_a_member(harness):
    await harness.delete("Pod", "g0")
    harness.put(member_pod("g0", on="b", cpu="0"))


@pytest.mark.one_in(4)
@pytest.mark.parametrize("happen", [deletes_the_owner, deletes_its_node, binds_a_member])
@pytest.mark.parametrize("occasion", ["the first check", "a review", "a new leader"])
async def test_a_change_in_any_pause_leaves_no_reservation_for_what_is_gone(occasion, happen, monkeypatch):
    countdown = None

    async def pause(_):
        nonlocal countdown
        if countdown is None:
            return False
        countdown -= 1
        if countdown == 0:
            await happen(harness)
            harness.pump()
        return True

    monkeypatch.setattr(ShortSteps, "__call__", pause)
    for pauses in count(1, 5):
        harness = await stage(*nodes("a", "b"), on("a", 50), on("b", 90, cpu="4"), *gang(4))
        await harness.drive()
        keeper = harness.service.scheduler.standing
        if occasion == "a review":
            await checked(harness)
            await harness.advance(REVIEW_SECONDS)
        keeper._eligibility.config = ON
        countdown = pauses
        await (keeper.take_over() if occasion == "a new leader" else keeper.check(ON))
        if countdown > 0:
            break  # it has no more pauses
        countdown = None
        if happen is not deletes_its_node:
            assert not any("ns/g0" in each.members for each in harness.service.state.kept_places.all_standings)
            continue
        if occasion != "a review":
            assert places(harness).get("g") != ["a"]
        assert places(await checked(harness, HOPELESS_SECONDS / 2)) == {"g": ["b"]}
    assert pauses > 1
