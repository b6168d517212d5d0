"""Who gets a Node that a caller, a preemptor, a running gang and a waiting gang want."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.api.requests import ExistingItem, PlanRequest, ReserveGroupRequest
from berth_server.config.file import Config, PreemptionConfig, QueueConfig
from berth_server.kube.memory.edits import merge_patch
from berth_server.state.reservation_records import End
from testkit.builders import ago
from testkit.groups.gang_owners import job_json, pods_of
from testkit.groups.group_objects import composite, member_pod, pod_group
from testkit.groups.training import HOST, REQUIRED
from testkit.pods import node_json, node_of, pod_json
from testkit.victims.preempting import Preempting

QUEUE = QueueConfig(reserve_after=40.0, max_reservations=1, give_up_after=86_400.0)
CONFIG = Config(queue=QUEUE, preemption=PreemptionConfig(enabled=True))
LOWER, EQUAL, HIGHER, TOP = 5, 10, 15, 100
RACK_A = {"nodeSelector": {"rack": "a"}}
OLD = {"status": {"startTime": ago(86_400)}}


def at_each_priority(*wants):
    """Those of the first party in the test's name. The second has EQUAL."""
    cases = zip((LOWER, EQUAL, HIGHER), wants, strict=True)
    return pytest.mark.parametrize(("priority", "want"), list(cases), ids=["lower", "equal", "higher"])


async def cluster(nodes, *things, cpu="1"):
    """The first letter of a Node is its rack."""
    made = [node_json(name, cpu=cpu, labels={"rack": name[0]}) for name in nodes.split()]
    return await after(await Preempting(*made, *things, config=CONFIG).start())


async def after(h, *things, seconds=0):
    for thing in things:
        thing["metadata"]["creationTimestamp"] = ago(1000 - h.clock.monotonic())
        h.put(thing)
    for step in [0] + [5] * (seconds // 5):
        h.pump()
        await h.advance(step)
        await h.drive()
        await h.service.scheduler.standing.check(QUEUE)
        await h.drive()
    return h


def busy(node, priority=TOP, **more):
    return pod_json(f"on-{node}", on=node, priority=priority, **more)


def running(nodes, priority=EQUAL, lacks=0, **more):
    members = [member_pod(f"g-{node}", on=node, priority=priority, **more) for node in nodes.split()]
    return [pod_group(minimum=len(members) + lacks, priority=priority, age=6000), *members]


def replacement(name="new", priority=EQUAL, **more):
    return member_pod(name, priority=priority, **more)


def waiting(size, priority=EQUAL, **more):
    members = [member_pod(f"w{n}", "w", priority=priority, **more) for n in range(size)]
    return [pod_group("w", size, priority=priority, age=600), *members]


def kept(h):
    return " ".join(sorted(uid[5:] for uid in h.service.state.kept_places.standing("PodGroup/ns/w").kept))


async def hold(h, priority, **more):
    """Have a caller reserve a place, and return whether it has one."""
    await after(h, pod_json("held", priority=priority, labels={"berth.dev/placed-by": "me"}, **more))
    await h.service.plan(PlanRequest(ExistingItem("Pod", "ns", "held", "ns/held"), "me"))
    return "ns/held" in h.service.state.reserved


# --- each pair --------------------------------------------------------------------------------------------------------


@at_each_priority("", "a1", "a1")
async def test_a_replacement_and_kept_room(priority, want):
    h = await cluster("a1 a2 b1", busy("a2"), *running("b1", priority, lacks=1), *waiting(2, **RACK_A))
    await after(h, replacement(priority=priority), seconds=35)
    assert (node_of(h, "new"), kept(h)) == (want, "a1 a2")


PORT = {"containers": [{"name": "main", "ports": [{"containerPort": 22, "hostPort": 22}]}]}
APART = {
    "cpu": "0",
    "labels": {"job": "any"},
    "affinity": {
        "podAntiAffinity": {REQUIRED: [{"labelSelector": {"matchLabels": {"job": "any"}}, "topologyKey": HOST}]}
    },
}


@pytest.mark.parametrize("fails_over", [False, True], ids=["one leader", "a new leader"])
@pytest.mark.parametrize("need", [{}, PORT, APART], ids=["capacity", "a host port", "anti-affinity"])
@at_each_priority("a1", "a1", "a1")
async def test_a_replacement_and_room_that_is_kept_until_its_gang_ends(priority, want, need, fails_over):
    h = await cluster("a1 a2 a3", busy("a3", **need), *running("a1 a2", priority, **need), *waiting(3, **need))
    await h.delete("Pod", "g-a1")
    await after(h, seconds=10)
    h.put(replacement(priority=priority, **need))
    if fails_over:
        h = await Preempting(after=h, config=CONFIG).start()
        h.service.run_due_timers()
        await h.service.scheduler.standing.take_over()
    await h.run_for(1)
    assert (node_of(h, "new"), kept(h)) == (want, "a1 a2 a3")


@pytest.mark.parametrize("when", ["before", "meanwhile", "at a failover"])
@at_each_priority("a3", "a3", "a3")
async def test_a_nomination_and_kept_room(priority, want, when):
    """The gang cannot evict enough. Its reservation is made at the time `when`."""
    soon = {"activeDeadlineSeconds": 600, "status": {"startTime": ago(0)}}
    h = await cluster("a1 a2 a3", busy("a1", **soon), busy("a2", **soon), busy("a3", 0))
    urgent = [pod_json("urgent", priority=priority)]
    for things in (urgent, waiting(2)) if when == "meanwhile" else (waiting(2), urgent):
        h.api.load(things)
        await after(h, seconds=15)
    await h.delete("Pod", "on-a3")
    if when == "at a failover":
        h = await Preempting(after=h, config=CONFIG).start()
        h.service.run_due_timers()
        await h.service.scheduler.standing.take_over()
    await after(h, seconds=10)
    assert (node_of(h, "urgent"), kept(h), h.evicted) == (want, "a1 a2", ["on-a3"])


@at_each_priority([], [], ["on-a2"])
async def test_a_new_preemptor_and_kept_room(priority, want):
    h = await cluster("a1 a2 a3", busy("a2", 0), busy("a3"), *waiting(3))
    await after(h, pod_json("urgent", priority=priority, nodeSelector={HOST: "a2"}), pod_json("small"), seconds=35)
    assert (h.evicted, kept(h), node_of(h, "small")) == (want, "a1 a2 a3", "")


@at_each_priority("urgent", "urgent", "new")
async def test_a_replacement_and_a_nomination(priority, want):
    urgent = pod_json("urgent", priority=EQUAL, **RACK_A)
    h = await cluster("a1 b1", busy("a1", 0), *running("b1", priority, lacks=1), urgent)
    await after(h, replacement(priority=priority))
    await h.terminate("on-a1")
    assert node_of(await after(h, seconds=5), want) == "a1"


@pytest.mark.parametrize("is_member", [False, True], ids=["a preemptor", "a replacement"])
@at_each_priority("", "", "a1")
async def test_a_newcomer_and_a_callers_reservation(priority, want, is_member):
    h = await cluster("a1 b1", *running("b1", priority, lacks=1))
    assert await hold(h, EQUAL)
    await after(h, (replacement if is_member else pod_json)("new", priority=priority), seconds=5)
    assert node_of(h, "new") == want


@at_each_priority(False, False, True)
async def test_a_caller_and_kept_room(priority, want):
    h = await cluster("a1 a2", busy("a2"), *waiting(2))
    assert (await hold(h, priority), kept(h)) == (want, "a1 a2")


@at_each_priority("a1 a2", "a1 a2", "a1 a2")
async def test_a_callers_reservation_and_room_that_is_kept_later(priority, want):
    h = await cluster("a1 a2", busy("a2"))
    assert await hold(h, priority)
    h.api.load(waiting(2))
    assert (kept(await after(h)), list(h.service.state.reserved)) == (want, ["ns/held"])


@pytest.mark.parametrize("size", [1, 2], ids=["one member", "two"])
async def test_kept_room_rests_while_its_gang_is_reserved_and_counts_again_afterwards(size):
    pods = [busy(node, cpu="3") for node in ("a1", "a2")[:size]]
    h = await cluster(" ".join(("a1", "a2")[:size]), *pods, *waiting(size, cpu="3"), cpu="4")
    for pod in pods:
        await h.delete("Pod", pod["metadata"]["name"])
    h.pump()
    await h.service.reserve_group(ReserveGroupRequest(ExistingItem("Pod", "ns", "w0", "ns/w0"), "me"))
    await after(h, pod_json("beside"))
    assert node_of(h, "beside")

    h.service.reservations.drop_group("PodGroup/ns/w", End.RELEASED)
    h.put(pod_json("later", cpu="2"))
    h.pump()
    plan = await h.service.plan(PlanRequest(ExistingItem("Pod", "ns", "later", "ns/later"), "me", dry_run=True))
    assert plan.verdict.is_negative


@pytest.mark.parametrize("place", ["nominated", "reserved"])
@pytest.mark.parametrize("room", ["vacated", "gathered"])
async def test_a_gang_with_places_does_not_count_twice_with_its_kept_room(room, place):
    """Half of a1 is kept for the gang. Its place is on the same half, so another Pod can have the rest."""
    labels = {"berth.dev/placed-by": "me"} if (room, place) == ("vacated", "reserved") else {}
    gang = [replacement(f"for-a{n}", cpu=n, nodeSelector={HOST: f"a{n}"}, labels=labels) for n in "12"]
    h = await cluster("a1 a2 b1 c1", busy("a2"), pod_json("victim", on="a2"), busy("c1"), cpu="2")
    if room == "vacated":
        h.api.load([*running("a1 b1", lacks=1), *waiting(1, cpu="2", nodeSelector={HOST: "c1"})])
        await (await after(h)).delete("Pod", "g-a1")
    else:
        h.api.load([pod_group(minimum=2, priority=EQUAL, age=600), *gang])
    await after(h)
    [own] = [each for each in h.service.state.kept_places.standings if each.name == "g"]
    assert ("node/a1" in own.kept, own.is_vacated) == (True, room == "vacated")

    h.api.load(gang if room == "vacated" else [])
    await h.delete("Pod", "on-a2")
    if place == "nominated":
        await h.run_for(3)
        assert h.nominated("for-a1") == "a1"
    else:
        await h.delete("Pod", "victim")
        h.pump()
        await h.service.reserve_group(ReserveGroupRequest(ExistingItem("Pod", "ns", "for-a1", "ns/for-a1"), "me"))
        assert h.service.state.reserved["ns/for-a1"] == "node/a1"
    h.put(pod_json("beside", priority=EQUAL, nodeSelector={HOST: "a1"}))
    await h.run_for(1)
    assert node_of(h, "beside") == "a1"


async def with_places_in_rack_b(place, *things):
    """Rack a is kept for a gang, which is nominated or reserved in rack b."""
    gang = [pod_group("w", 2, priority=EQUAL, age=600, key="rack"), *waiting(2, cpu="2")[1:]]
    h = await cluster("a1 a2 c1", busy("a2"), *things, *gang, cpu="2")
    h.api.load([node_json(name, cpu="2", labels={"rack": "b"}) for name in ("b1", "b2")])
    if place == "nominated":
        await after(h, busy("b1", 0), busy("b2", 0), seconds=10)
        assert h.nominated("w0") in ("b1", "b2")
    else:
        h.pump()
        await h.service.reserve_group(ReserveGroupRequest(ExistingItem("Pod", "ns", "w0", "ns/w0"), "me"))
    assert kept(h) == "a1 a2"
    return h


@at_each_priority("", "", "a1")
async def test_a_gang_that_is_nominated_elsewhere_keeps_its_gathered_room(priority, want):
    """Its preemption may yet be called off."""
    h = await with_places_in_rack_b("nominated")
    await after(h, pod_json("other", priority=priority, nodeSelector={HOST: "a1"}))
    assert node_of(h, "other") == want


@pytest.mark.parametrize("priority", [LOWER, EQUAL, HIGHER], ids=["lower", "equal", "higher"])
async def test_a_preemptor_keeps_the_node_that_it_got_while_kept_room_rested(priority):
    h = await with_places_in_rack_b("reserved", busy("a1", 0))
    await after(h, pod_json("preemptor", cpu="2", priority=priority, nodeSelector={HOST: "a1"}))
    assert h.nominated("preemptor") == "a1"

    await h.delete("Node", "b1", namespace="")
    await after(h, seconds=5)
    await after(h, pod_json("later", nodeSelector={HOST: "a2"}))
    assert (h.nominated("preemptor"), node_of(h, "later")) == ("a1", "")
    await h.terminate("on-a1")
    await h.run_for(1)
    assert node_of(h, "preemptor") == "a1"


# --- what the waiting gang loses --------------------------------------------------------------------------------------


async def gathering(*more, lacks=0):
    """The waiting gang has gathered two Nodes of three, and small Pods want any place."""
    h = await cluster("a1 a2 a3 b1 b2", busy("a3"), *running("b1 b2", lacks=lacks), *waiting(3, **RACK_A), *more)
    return await after(h, *(pod_json(f"small{n}", priority=EQUAL) for n in range(3)))


async def starts_with_its_last_node(h):
    await h.delete("Pod", "on-a3")
    return bool(node_of(await after(h, seconds=10), "w0"))


async def test_only_the_members_that_the_minimum_lacks_get_kept_room():
    h = await after(await gathering(lacks=1), *map(replacement, "xyz"), seconds=60)
    assert [name for name in (*"xyz", "small0") if node_of(h, name)] == ["x"]


async def test_a_replacement_may_evict_on_kept_room():
    h = await cluster("a1 a2", busy("a1", 0), *running("a2", lacks=1), *waiting(2))
    await after(h, replacement(), seconds=30)
    await h.terminate("on-a1")
    assert (node_of(h, "new"), kept(h)) == ("a1", "a1 a2")


@pytest.mark.parametrize(
    ("lacks", "want"),
    [pytest.param((1, 1), 2, id="both have lost a Pod"), pytest.param((0, 2), 0, id="the second is new")],
)
async def test_each_job_of_one_group_is_a_gang_of_its_own(lacks, want):
    fields = {"minimum": 2, "way": None, "priority": EQUAL}
    jobs = list(zip("xy", lacks, strict=True))
    placed = [pod for job, count in jobs for pod in pods_of(job, 2 - count, on="b1", **fields)]
    pending = [pod for job, count in jobs for pod in pods_of(job, count, **fields)]
    owners = {"metadata": {"ownerReferences": [{"kind": "CronJob", "name": "c", "uid": "c", "controller": True}]}}
    placed += [merge_patch(job_json(name, 2, 2, None, age=age), owners) for name, age in (("x", 900), ("y", 300))]
    h = await cluster("a1 b1", busy("a1", cpu="2"), pod_group(priority=EQUAL), *placed, *waiting(4), cpu="2")
    await after(h, *pending, seconds=10)
    await h.delete("Pod", "on-a1")
    await after(h, seconds=20)
    assert [node_of(h, pod["metadata"]["name"]) for pod in pending].count("a1") == want


async def test_a_gang_that_was_half_bound_passes_any_priority():
    h = await cluster("a1 a2 b1", busy("a2"), *running("b1", LOWER, lacks=1, phase="Pending"), *waiting(2, **RACK_A))
    assert node_of(await after(h, replacement(priority=LOWER)), "new") == "a1"


@pytest.mark.parametrize("is_deleted", [False, True], ids=["failed", "deleted"])
async def test_a_gang_that_fails_over_and_over_gets_its_own_place_back(is_deleted):
    h = await gathering()
    for old, new in (("g-b1", "x"), ("x", "y"), ("y", "z")):
        await (h.delete("Pod", old) if is_deleted else h.set_status("Pod", old, phase="Failed"))
        await after(await after(h, seconds=10), replacement(new))
        assert node_of(h, new) == "b1"
    assert await starts_with_its_last_node(h)


async def test_the_places_of_two_members_that_are_lost_on_one_node_add_up():
    members = [member_pod(f"g{n}", on=node, priority=EQUAL) for n, node in enumerate(("b1", "b1", "b2"))]
    gang = [pod_group(minimum=3, priority=EQUAL, age=6000), *members]
    h = await cluster("a1 b1 b2", busy("a1"), busy("b2"), *gang, *waiting(2, **RACK_A), cpu="2")
    for lost in ("g0", "g1"):
        await h.delete("Pod", lost)
        await after(h)
    assert not node_of(await after(h, pod_json("small", priority=EQUAL)), "small")


@pytest.mark.parametrize("need", [{}, PORT, APART], ids=["capacity", "a host port", "anti-affinity"])
@pytest.mark.parametrize("has_sibling", [False, True], ids=["alone", "beside a whole gang of a basic composite"])
@pytest.mark.parametrize(("others", "want"), [(["b1"], {"node/b1"}), ([], set())], ids=["other work", "no other work"])
async def test_no_reservation_waits_for_its_own_gang_to_end(others, want, has_sibling, need):
    """The gang's members are expected to end first."""
    soon = {"activeDeadlineSeconds": 600, "status": {"startTime": ago(0)}}
    gang = running("a1 a2", lacks=1, **soon, **need)
    if has_sibling:
        gang[0] = pod_group(minimum=3, priority=EQUAL, parent="top")
        sibling = [pod_group("h", 1, priority=EQUAL, parent="top"), member_pod("h0", "h", on="far", priority=EQUAL)]
        gang += [composite("top", None, priority=EQUAL), *sibling, node_json("far", unschedulable=True)]
    h = await cluster(" ".join(["a1", "a2", *others]), *gang, *(busy(node, **OLD, **need) for node in others))
    await after(h, replacement(**need), seconds=80)
    assert {uid for standing in h.service.state.kept_places.all_standings for uid in standing.kept} == want


async def test_a_reservation_may_wait_for_a_member_of_its_gang_that_terminates():
    leaving = member_pod("leaves", on="a2", priority=EQUAL, terminating=True)
    h = await after(await cluster("a1 a2", *running("a1", lacks=1), leaving), replacement(), seconds=80)
    assert [list(standing.kept) for standing in h.service.state.kept_places.standings] == [["node/a2"]]


async def test_a_surplus_member_may_wait_for_a_member_of_its_gang():
    """The tasks of a Job may end one by one."""
    soon = {"activeDeadlineSeconds": 600, "status": {"startTime": ago(0)}}
    h = await after(await cluster("a1 b1", *running("a1", **soon), busy("b1", **OLD)), replacement(), seconds=80)
    assert [list(standing.kept) for standing in h.service.state.kept_places.standings] == [["node/a1"]]


async def test_a_further_job_of_a_group_may_wait_for_the_job_that_runs():
    fields = {"minimum": 2, "way": None, "priority": EQUAL}
    soon = {"activeDeadlineSeconds": 600, "status": {"startTime": ago(0)}}
    owners = {"metadata": {"ownerReferences": [{"kind": "CronJob", "name": "c", "uid": "c", "controller": True}]}}
    jobs = [merge_patch(job_json(name, 2, 2, None, age=age), owners) for name, age in (("x", 900), ("y", 300))]
    first_job = pods_of("x", 2, on="a1", **soon, **fields)
    h = await cluster("a1 b1", pod_group(priority=EQUAL), *jobs, *first_job, busy("b1", cpu="2", **OLD), cpu="2")
    await after(h, *pods_of("y", 2, **fields), seconds=80)
    assert [list(standing.kept) for standing in h.service.state.kept_places.standings] == [["node/a1"]]


async def test_a_reservation_may_wait_for_a_member_of_its_basic_group():
    members = [member_pod("g0", on="a1", priority=EQUAL), replacement()]
    h = await after(await cluster("a1", pod_group(minimum=None, priority=EQUAL), *members), seconds=80)
    assert [list(standing.kept) for standing in h.service.state.kept_places.standings] == [["node/a1"]]


@pytest.mark.parametrize(
    ("happen", "seconds"),
    [
        pytest.param(lambda h: h.rest(), 40, id="no replacement comes"),
        pytest.param(lambda h: h.delete("Pod", "g-b2"), 0, id="the gang ends"),
        pytest.param(lambda h: h.delete("PodGroup", "g"), 0, id="its group is deleted"),
        pytest.param(lambda h: set_minimum(h, 1), 0, id="it shrinks"),
        pytest.param(lambda h: h.change("Pod", "g-b2", {"metadata": {"deletionTimestamp": ago(-30)}}), 0, id="restart"),
    ],
)
async def test_a_vacated_place_is_not_kept_for_long(happen, seconds):
    h = await gathering()
    await h.delete("Pod", "g-b1")
    assert not node_of(await after(h), "small0")
    await happen(h)
    await after(h, seconds=seconds)
    assert "b1" in {node_of(h, f"small{n}") for n in range(3)}


async def test_a_vacated_place_is_shown_as_such():
    h = await gathering()
    await h.delete("Pod", "g-b1")
    await after(h, pod_json("late", priority=EQUAL, nodeSelector={HOST: "b1"}))
    answer = await h.inspector.explain(ExplainRequest(ExistingItem("Pod", "ns", "late")))
    assert answer.cause.message == "a free place is kept for a running gang that has lost a member"
    assert "PodGroup ns/g keeps free capacity, because it has a lost member to replace." in answer.notes
    assert "reserved for PodGroup ns/g, which has a lost member to replace" in str(answer.plan.diagnosis)
    rows = (await h.inspector.list_reservations(ListQuery(namespace="ns", page_size=10))).rows
    assert [(row.candidate.name, row.uid) for row in rows if row.name == "g"] == [("b1", "PodGroup/ns/g")]


async def test_a_vacated_place_ends_with_its_gang_without_an_attempt_or_a_check():
    h = await gathering()
    await h.delete("Pod", "g-b1")
    await after(h)
    await h.delete("Pod", "g-b2")
    h.pump()
    assert [each.name for each in h.service.state.kept_places.standings] == ["w"]


async def test_a_new_leader_does_not_give_the_only_reservation_to_a_preemptor():
    urgent = pod_json("urgent", priority=HIGHER)
    h = await cluster("a1 a2 b1", busy("a1"), busy("a2"), busy("b1", 0), urgent, *waiting(2))
    h = await Preempting(after=h, config=CONFIG).start()
    h.service.run_due_timers()
    await h.service.scheduler.standing.take_over()
    assert kept(h) == "a1 a2"


def young(node, cpu, priority=TOP):
    """A Pod that the forecast expects to end soon."""
    return busy(node, priority, cpu=cpu, status={"startTime": ago(0)})


@pytest.mark.parametrize("preemptor", ["", "before its victim has gone", "after its victim has gone"])
@pytest.mark.parametrize("rack", ["a", "c"], ids=["the first rack", "the last rack"])
@pytest.mark.parametrize("key", ["", "rack"], ids=["anywhere", "in one rack"])
@pytest.mark.parametrize("in_use", ["0", "1"], ids=["empty Nodes", "half-empty Nodes"])
async def test_a_new_leader_keeps_the_nodes_that_the_old_one_has_drained(in_use, key, rack, preemptor):
    """The gang has drained two Nodes of a rack, and waits for the third."""
    drained = [f"{rack}1", f"{rack}2"]
    last = f"{rack}3"
    full = ["b1", "b2", "b3"]
    pods = [*(busy(node, cpu=in_use) for node in drained), busy(last, EQUAL, cpu="2"), *(young(n, "2") for n in full)]
    members = [member_pod(f"w{n}", "w", priority=EQUAL, cpu="2") for n in range(3)]
    gang = [pod_group("w", 3, priority=EQUAL, age=600, key=key), *members]
    h = await cluster(" ".join([*drained, last, *full]), *pods, *gang, cpu="2")
    if preemptor:
        await after(h, pod_json("urgent", priority=HIGHER, cpu="2", nodeSelector={HOST: last}))
    if preemptor.startswith("after"):
        await h.delete("Pod", f"on-{last}")

    h = await Preempting(after=h, config=CONFIG).start()
    h.service.run_due_timers()
    await h.service.scheduler.standing.take_over()
    await after(h, pod_json("small", priority=EQUAL), seconds=10)
    assert not node_of(h, "small")
    assert set(drained) < set(kept(h).split())
    if preemptor.startswith("after"):
        assert node_of(h, "urgent") == last


@pytest.mark.parametrize(
    ("is_cordoned", "seconds", "want"),
    [
        pytest.param(False, 20, "b1", id="it goes in time"),
        pytest.param(False, 35, "a1", id="it outlasts its grace period"),
        pytest.param(True, 0, "a1", id="its Node is drained"),
    ],
)
async def test_a_replacement_waits_for_the_place_of_a_member_that_terminates(is_cordoned, seconds, want):
    h = await gathering()
    await h.change("Node", "b1", {"spec": {"unschedulable": is_cordoned}}, "")
    await h.change("Pod", "g-b1", {"metadata": {"deletionTimestamp": ago(-30)}})
    await after(h, replacement(), seconds=seconds)
    assert bool(node_of(h, "new")) == (want == "a1")
    await h.terminate("g-b1")
    assert node_of(await after(h, seconds=5), "new") == want


async def test_a_caller_gets_the_vacated_place_of_its_gang_at_once():
    h = await gathering()
    await h.delete("Pod", "g-b1")
    await after(await after(h), replacement(labels={"berth.dev/placed-by": "me"}), seconds=10)
    await h.service.reserve_group(ReserveGroupRequest(ExistingItem("Pod", "ns", "new", "ns/new"), "me"))
    assert h.service.state.reserved == {"ns/new": "node/b1"}


async def test_no_place_is_kept_for_the_gang_of_another_scheduler():
    h = await cluster("a1 a2 b1 b2", busy("a2"), *running("b1 b2", scheduler="other"), *waiting(2, **RACK_A))
    await h.delete("Pod", "g-b1")
    assert node_of(await after(h, pod_json("small")), "small") == "b1"


@pytest.mark.parametrize("kind", ["DaemonSet", "ReplicaSet"])
async def test_a_higher_priority_needs_a_gang_to_end_if_the_other_pods_never_do(kind):
    owner = {"apiVersion": "apps/v1", "kind": kind, "name": "s", "uid": "s", "controller": True}
    lasting = [merge_patch(busy(node), {"metadata": {"ownerReferences": [owner]}}) for node in ("a1", "a2")]
    h = await cluster("a1 a2 a3", *lasting, busy("a3", cpu="2"), *running("a1 a2", LOWER), *waiting(4), cpu="2")
    await h.delete("Pod", "g-a1")
    assert node_of(await after(h, replacement(priority=LOWER)), "new") == "a1"


async def test_a_spare_member_that_fits_nowhere_does_not_count_as_the_replacement():
    h = await after(await cluster("a1 a2", *running("a1 a2"), *waiting(2)), replacement("extra", cpu="2"), seconds=5)
    await h.delete("Pod", "g-a1")
    assert node_of(await after(h, replacement(), seconds=10), "new") == "a1"


async def test_a_gang_gets_its_reservation_soon_after_a_nomination_on_its_nodes():
    h = await cluster("a1 a2", busy("a2", EQUAL), pod_json("urgent", priority=TOP, nodeSelector={HOST: "a2"}))
    h.api.load(waiting(2))
    await (await after(h, seconds=5)).terminate("on-a2")
    assert not node_of(await after(await after(h, seconds=10), pod_json("small")), "small")


async def test_one_unstarted_member_does_not_put_a_running_gang_before_a_higher_priority():
    starting = member_pod("starts", on="b2", priority=LOWER, phase="Pending")
    h = await cluster("a1 a2 b1 b2", busy("a2"), *running("b1", LOWER, lacks=2), starting, *waiting(2, **RACK_A))
    assert not node_of(await after(h, replacement(priority=LOWER), seconds=70), "new")


async def test_a_gang_that_restarts_whole_does_not_take_what_was_gathered_meanwhile():
    h = await gathering()
    for member in ("g-b1", "g-b2"):
        await h.delete("Pod", member)
    await after(await after(h, seconds=5), *map(replacement, "xy"), seconds=70)
    assert await starts_with_its_last_node(h)


def set_minimum(h, count):
    return h.change("PodGroup", "g", {"spec": {"schedulingPolicy": {"gang": {"minCount": count}}}})


@pytest.mark.parametrize("minimum", [2, 3], ids=["above its minimum", "with its minimum"])
async def test_a_gang_that_grows_gets_no_kept_room(minimum):
    h = await gathering()
    await set_minimum(h, minimum)
    await after(h, replacement(), seconds=120)
    assert await starts_with_its_last_node(h)


async def test_a_replacement_that_waits_long_does_not_take_the_only_reservation():
    h = await gathering(node_json("b3", cpu="2"), busy("b3", cpu="2"), lacks=1)
    await after(h, replacement(cpu="2"), seconds=120)
    assert [each.name for each in h.service.state.kept_places.standings if each.name in "gw"] == ["g", "w"]
    assert await starts_with_its_last_node(h)
