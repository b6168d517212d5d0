"""Steering: what a waiting gang has gathered is used last, and blocks nobody."""

import random

import pytest

from berth import whatif
from berth.v1.simulation_pb2 import SimulateRequest
from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem, GroupRef, PlanGroupRequest, ScoreRequest
from berth_server.app.dump_records import RECORDS
from berth_server.config.file import Config, QueueConfig
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.framework.standing import StandingReservations
from berth_server.groups.algorithm.bounds import Supply
from berth_server.inspection.replay import dump
from berth_server.inspection.replay.restore import load_dump
from berth_server.kube.memory.edits import merge_patch
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.queue.woken_entries import BURST_WORK
from berth_server.rpc.codec.simulation import simulate_request
from testkit.builders import node_for_runs, run, runtime_pod
from testkit.fakes.clock import no_pause
from testkit.groups.group_objects import RACK, composite, member_pod, member_run, pod_group, stage
from testkit.groups.steering import (
    AUTOSCALED,
    DEFAULTS,
    GPU,
    HOST,
    PODS,
    PREFERENCES,
    RUNS,
    SOON,
    WEB,
    added,
    arrive,
    busy,
    checked,
    configured,
    empty,
    gang,
    gpu_gang,
    waiting,
)
from testkit.objects.devices import device_claim, device_class, device_slice, uses
from testkit.pods import OURS, node_json, pod_json

TOGETHER = {
    "podAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"job": "g"}}, "topologyKey": RACK}
        ]
    }
}
SAME_SIZE = [thing for name in "abc" for thing in busy(f"a-{name}", cpu=4, **{RACK: "old"})]
GROWING = {
    "the cluster is too small": (busy("old"), gang(), DEFAULTS),
    "old Nodes could drain": (SAME_SIZE, gang(), DEFAULTS),
    "after reserveAfter": (busy("old", **AUTOSCALED), gang(), SOON),
    "a blocking reservation on fixed Nodes": ([*SAME_SIZE, *busy("old")], gang(), SOON),
    "a topology key": (SAME_SIZE, gang(key=RACK), DEFAULTS),
    "affinity between the members": (busy("old"), gang(labels={"job": "g"}, affinity=TOGETHER), DEFAULTS),
    "a small launcher": (busy("old"), [pod_group("g", 4), member_pod("a", cpu="400m"), *gang()[1:]], DEFAULTS),
    "a composite": (busy("old"), [composite(), *gang("g", 1, parent="c"), *gang("h", 2, parent="c")], DEFAULTS),
}


KUEUE = {"kueue.x-k8s.io/podset": "main"}


AVOIDS_WEB = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": HOST}
        ]
    }
}
CARDS = [device_class(), device_slice("old"), device_slice("new"), *map(device_claim, ("g0", "g1", "small"))]


TYPE = "node.kubernetes.io/instance-type"
EQUIPPED = added("equipped", age=600, cpu="0", offers={GPU: "2"}, labels={TYPE: "g6"})


def owners(harness):
    return {
        each.name: "soft" if each.only_steers else "hard" for each in harness.service.state.kept_places.all_standings
    }


@pytest.mark.parametrize(("old", "members", "config"), GROWING.values(), ids=GROWING)
async def test_a_gang_starts_on_the_nodes_that_are_added_one_by_one(old, members, config):
    harness = await waiting(*old, *members, config=config)
    for number in range(3):
        placed = await arrive(
            harness, empty(f"new{number}", **AUTOSCALED, **{RACK: "new"}), pod_json(f"s{number}", cpu="500m")
        )
        assert not placed[f"s{number}"].startswith("new")
    assert "g0" in PODS.placed(await checked(harness, config))
    assert owners(harness) == {}


async def test_a_new_node_that_starts_with_a_taint_is_kept_once_it_is_ready():
    booting = node_json("new", cpu="4", taints=[{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}])
    harness = await waiting(*busy("old"), booting, *gang())
    await harness.change("Node", "new", {"spec": {"taints": None}}, "")
    assert (await arrive(harness, pod_json("small")))["small"] == "old"


async def test_a_node_that_becomes_free_outside_the_plan_is_kept():
    harness = await waiting(*busy("old"), *SAME_SIZE, *busy("z", cpu=4, used=4), *gang())
    await harness.delete("Pod", "on-z")
    assert (await arrive(harness, pod_json("small")))["small"] == "old"


async def test_a_pod_that_ends_before_the_expected_start_is_steered_too():
    """The gang will not wait that long if its new Nodes stay free."""
    limited = [pod_json(f"on-{name}", on=name, activeDeadlineSeconds=600) for name in "abc"]
    harness = await waiting(*map(empty, "abc"), *limited, *gang())
    assert harness.service.state.kept_places.all_standings[0].window > 60
    assert (await arrive(harness, empty("new"), pod_json("short", activeDeadlineSeconds=60)))["short"] != "new"


async def test_runs_are_steered_too():
    running = [run(f"r{number}", on=runtime_pod("old")) for number in range(2)]
    members = [RUNS.member(f"g{number}") for number in range(4)]
    places = [*RUNS.place("old", 4), *RUNS.place("new", 2, rack="a")]
    harness = await waiting(*places, *running, pod_group("g", 4, key=RACK), *members)
    await arrive(harness, run("small"))
    assert RUNS.placed(harness)["small"] == "old"


@pytest.mark.parametrize(
    ("config", "waiters", "small", "want"),
    [
        pytest.param(DEFAULTS, gang(), {}, "old", id="equal priority"),
        pytest.param(DEFAULTS, gang(), {"priority": -1}, "old", id="lower priority"),
        pytest.param(DEFAULTS, gang(), {"priority": 1}, "old", id="higher priority"),
        pytest.param(DEFAULTS, gang(), {"cpu": "300m"}, "new", id="fits beside the member"),
        pytest.param(DEFAULTS, gang(), {"cpu": "2500m"}, "new", id="fits nowhere else"),
        pytest.param(DEFAULTS, gang(), {"nodeSelector": {HOST: "new"}}, "new", id="tied to the Node"),
        pytest.param(DEFAULTS, gang(), {"labels": KUEUE}, "old", id="admitted by Kueue"),
        pytest.param(QueueConfig(reserve_after=0), gang(), {}, "new", id="turned off"),
        pytest.param(DEFAULTS, [], {}, "new", id="nothing waits"),
        pytest.param(DEFAULTS, [pod_json("large", cpu="5")], {}, "new", id="a lone Pod waits"),
    ],
)
async def test_who_is_steered(config, waiters, small, want):
    harness = await waiting(*busy("old"), empty("new"), *waiters, config=config)
    assert (await arrive(harness, pod_json("small", **small)))["small"] == want


@pytest.mark.parametrize(
    ("owner", "want"),
    [
        pytest.param(gang(size=2, cpu="4"), "old", id="a gang"),
        pytest.param([pod_json("g", cpu="8")], "kept", id="a Pod"),
    ],
)
async def test_a_pod_that_a_hard_reservation_cannot_block_is_steered_for_a_gang(owner, want):
    harness = await waiting(*busy("old", used=2), *busy("kept", cpu=8), *owner, config=SOON)
    assert owners(harness) == {"g": "hard"}
    assert (await arrive(harness, pod_json("small", labels=KUEUE)))["small"] == want


async def test_pods_that_fit_nowhere_else_spoil_only_one_node():
    harness = await waiting(empty("new0"), empty("new1"), *gang())
    placed = await arrive(harness, *(pod_json(f"s{number}") for number in range(3)))
    assert len({placed[f"s{number}"] for number in range(3)}) == 1


def with_port(pod):
    if pod["kind"] == "Pod":
        pod["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    return pod


@pytest.mark.parametrize(
    ("members", "small"),
    [
        pytest.param(list(map(with_port, gang())), with_port(pod_json("small", cpu="100m")), id="a host port"),
        pytest.param(gang(affinity=AVOIDS_WEB), pod_json("small", cpu="100m", labels=WEB), id="its anti-affinity"),
        pytest.param(
            gang(labels=WEB), pod_json("small", cpu="100m", affinity=AVOIDS_WEB), id="the Pod's anti-affinity"
        ),
        pytest.param(
            [*CARDS, pod_group(), *(member_pod(name, cpu="3", resourceClaims=uses(name)) for name in ("g0", "g1"))],
            pod_json("small", cpu="100m", resourceClaims=uses("small")),
            id="a device",
        ),
    ],
)
async def test_steering_covers_more_than_requests(members, small):
    harness = await waiting(*busy("old"), empty("new"), *members)
    await arrive(harness, small)
    assert PODS.placed(await checked(harness))["small"] == "old"


@pytest.mark.parametrize(
    ("size", "key", "want"),
    [
        pytest.param(2, "", ["old", "old"], id="room elsewhere"),
        pytest.param(4, "", ["new0", "new0", "old", "old"], id="room for a part"),
        pytest.param(2, RACK, ["old", "old"], id="another domain"),
        pytest.param(3, RACK, ["new0", "new0", "new0"], id="no other domain"),
    ],
)
async def test_the_members_of_a_later_gang_are_steered(size, key, want):
    new = [empty(f"new{number}", **{RACK: "a"}) for number in range(2)]
    harness = await waiting(*busy("old", **{RACK: "b"}), *new, *gang())
    placed = await arrive(harness, *gang("h", size, cpu="1", key=key))
    assert sorted(placed[f"h{number}"] for number in range(size)) == want


async def planned_domain(harness, *things):
    for thing in things:
        harness.put(thing)
    harness.pump()
    plan = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", "ns", "h")))
    return plan.root.domain


@pytest.mark.parametrize(("first", "want"), [([], "a"), (gang(), "b")], ids=["no gang waits", "a gang waits"])
async def test_the_plan_of_a_later_gang_is_steered(first, want):
    """The later gang would fill more of rack a, which therefore has the higher score."""
    new = [empty(f"new{number}", **{RACK: "a"}) for number in range(2)]
    small = [node_json(f"small{number}", cpu="3", labels={RACK: "b"}) for number in range(9)]
    harness = await waiting(*small, *new, *first)
    assert await planned_domain(harness, *gang("h", 2, cpu="1", key=RACK)) == want


async def test_a_plan_is_steered_before_the_waiting_gang_has_a_reservation():
    """The Node of rack a comes after the last check, so the first gang has gathered nothing yet."""
    small = [node_json(f"small{number}", cpu="3", labels={RACK: "b"}) for number in range(9)]
    harness = await waiting(*small, *gang())
    domain = await planned_domain(harness, added("new", labels={RACK: "a"}), *gang("h", 2, cpu="1", key=RACK))
    assert (owners(harness), domain) == ({}, "b")


async def test_a_plan_is_steered_by_a_waiting_gang_of_runs():
    """Such a gang has only a reservation, because new Nodes cannot start it."""
    nodes = [node_for_runs(rack, labels={RACK: rack}) for rack in "ab"]
    wanted = runtime_pod("a", node="a", capacity={"runs": 4, "memory": 4})
    other = runtime_pod("b", node="b", capacity={"runs": 9})
    first = [pod_group("g", 2), *(member_run(f"g{number}", requests={"memory": 2}) for number in range(2))]
    harness = await waiting(*nodes, wanted, other, run("busy", on=wanted, requests={"memory": 1}), *first, config=SOON)
    later = [pod_group("h", 2, key=RACK), member_run("h0", "h"), member_run("h1", "h")]
    assert await planned_domain(harness, *later) == "b"


async def test_steering_does_not_spoil_the_only_placement_of_a_later_gang():
    """If the first member avoided the new Node, it would take the place of the second."""
    harness = await waiting(*busy("old"), empty("new"), *gang())
    later = [pod_group("h"), member_pod("h0", "h", cpu="2"), member_pod("h1", "h", cpu="2", nodeSelector={HOST: "old"})]
    assert (await arrive(harness, *later)).keys() >= {"h0", "h1"}


async def test_score_and_explain_say_when_steering_has_decided():
    harness = await waiting(*busy("old"), empty("new"), *gang())
    for namespace, owner in (("ns", "PodGroup ns/g"), ("other", "a PodGroup of another namespace")):
        harness.put(pod_json("small", namespace=namespace))
        harness.pump()
        small = ExistingItem("Pod", namespace, "small", "")
        scored = await harness.service.score(ScoreRequest(small))
        old, new = scored.rows
        assert (scored.chosen.name, old.candidate.name, old.steered) == ("old", "old", "")
        assert (new.total > old.total, new.steered) == (True, f"{owner} waits for this capacity")
        explained = await harness.inspector.explain(ExplainRequest(small))
        assert explained.notes == [f"new has the highest score, but is used last: {new.steered}."]
    member = await harness.inspector.explain(ExplainRequest(ExistingItem("Pod", "ns", "g0", "")))
    assert "PodGroup ns/g waits for capacity on new" in member.notes[0]


@pytest.mark.parametrize(("scheduler", "want"), [(OURS, "old"), ("default-scheduler", "new")])
async def test_the_forecast_of_a_drain_steers_only_the_pods_of_berth(scheduler, want):
    replica = pod_json("replica", on="leaving", scheduler=scheduler)
    replica["metadata"]["ownerReferences"] = [{"kind": "ReplicaSet", "name": "web", "controller": True}]
    harness = await waiting(*busy("old"), empty("new"), node_json("leaving", cpu="1"), replica, *gang())
    request = SimulateRequest(changes=[whatif.drain(whatif.node("leaving"))])
    answer = await harness.inspector.simulate(await simulate_request(request, no_pause(), deadline=None))
    assert dict(answer.evicted[0].placements) == {want: 1}


async def test_soft_reservations_share_the_limit_and_make_room_for_a_hard_one():
    config = QueueConfig(reserve_after=1.0, max_reservations=2)
    harness = await waiting(empty("new"), *busy("old", cpu=4), *gang("g"), *gang("h"), *gang("i"), config=config)
    assert owners(await checked(harness, config)) == {"g": "soft", "h": "soft"}
    await arrive(harness, pod_json("large", cpu="4", priority=-1, nodeSelector={HOST: "old"}))
    assert owners(await checked(harness, config)) == {"g": "soft", "large": "hard"}
    assert harness.metric("berth_standing_reservation_changes_total", change="created") == 1


def running(name, count, parent=""):
    members = (member_pod(f"{name}-on{number}", name, cpu="100m", on="old") for number in range(count))
    return [pod_group(name, 2, parent=parent), *members]


def large(name, count):
    return [member_pod(f"{name}{number}", name, cpu="3") for number in range(count)]


@pytest.mark.parametrize(
    ("things", "want"),
    [
        pytest.param([*running("g", 2), *large("g", 3)], {}, id="it runs, and has more members than its minimum"),
        pytest.param([*running("g", 1), *large("g", 1)], {}, id="it lacks one member"),
        pytest.param([*running("g", 0), *large("g", 2)], {"g": "soft"}, id="it lacks two"),
        pytest.param(
            [composite(), *running("g", 2, "c"), *running("h", 2, "c"), *large("h", 3)], {}, id="a composite runs"
        ),
        pytest.param(
            [composite(), *running("g", 1, "c"), *running("h", 1, "c"), *large("g", 1), *large("h", 1)],
            {"c": "soft"},
            id="two of its groups lack one member each",
        ),
    ],
)
async def test_only_a_gang_that_needs_several_more_members_steers(things, want):
    """Elastic jobs that run are older than a gang that waits, and would use up `maxReservations`."""
    harness = await waiting(*busy("old"), *SAME_SIZE, *(pod_json(f"more-{name}", on=f"a-{name}") for name in "abc"))
    await arrive(harness, *things)
    assert owners(await checked(harness)) == want


async def test_a_gang_that_never_fits_leaves_its_turn_to_the_next():
    config = QueueConfig(max_reservations=1, give_up_after=20.0)
    harness = await waiting(empty("new"), *gang("g"), *gang("h", 2), config=config)
    assert owners(harness) == {"g": "soft"}
    for _ in range(5):
        await checked(harness, config)
    assert owners(harness) == {"h": "soft"}


async def test_the_soft_form_becomes_hard_after_reserve_after():
    config = QueueConfig(reserve_after=100.0)
    harness = await waiting(*SAME_SIZE, *gang(), config=config)
    assert owners(harness) == {"g": "soft"}
    assert owners(await checked(harness, config, seconds=40)) == {"g": "hard"}


async def test_a_waiting_gang_costs_the_pods_that_fit_no_signature(monkeypatch):
    """A Pod cannot join the class of a gang, and its signature would be a fifth of its cost."""
    harness = await waiting(*busy("old"), empty("new"), *gang())
    monkeypatch.delattr(Reader, "signature")
    assert (await arrive(harness, pod_json("small")))["small"] == "old"


async def test_kept_capacity_is_judged_alike_for_one_row_and_for_all():
    nodes = [thing for used in range(1, 6) for thing in busy(f"n{used}", cpu=4, used=used)]
    harness = await waiting(*nodes, *busy("wide", cpu=5), *gang(size=6, cpu="3"), config=SOON)
    assert owners(harness) == {"g": "hard"}
    verdicts = set()
    for cpu in ("0", "100m", "1", "2", "9"):
        harness.put(pod_json(f"asks-{cpu}", cpu=cpu))
        harness.pump()
        cycle = harness.service.reader.new_cycle(harness.service.state.items[f"ns/asks-{cpu}"])
        view = cycle.view
        plugin = next(each for each in cycle.profile.filters if isinstance(each, StandingReservations))
        prepared = plugin.prepare(cycle.item, view)
        for nominated in (None, view.used // 2):
            view.nominated = nominated
            want = plugin.filter(prepared, view, slice(None)).tolist()
            assert [plugin.filter(prepared, view, slice(row, row + 1)).item() for row in range(len(want))] == want
            verdicts.update(want)
    assert verdicts == {0, 1}


async def test_a_dump_has_the_soft_form():
    harness = await waiting(*SAME_SIZE, empty("new"), *gang())
    taken = await dump.take(harness.service, Config(), None, redact=False)
    text = "".join([chunk async for chunk in dump.write(taken, RECORDS)])
    other = await stage()
    load_dump(other.service, dump.read(text.encode(), RECORDS))
    assert other.service.state.kept_places.all_standings == harness.service.state.kept_places.all_standings != ()
    assert other.service.state.kept_places.waiting_gangs == harness.service.state.kept_places.waiting_gangs != {}


@pytest.mark.parametrize("seed", range(6))
async def test_the_cached_choice_is_that_of_the_full_ranking(seed):
    draw = random.Random(seed)
    nodes = [thing for number in range(6) for thing in busy(f"n{number}", draw.choice((3, 4)), draw.randint(0, 2))]
    harness = await waiting(*nodes, *gang("g", 6), *gang("h", 6, cpu="2500m"))
    reader, steered = harness.service.reader, 0
    for number in range(12):
        fields = draw.choice(({}, {"labels": WEB}, {"affinity": AVOIDS_WEB}, {"labels": WEB, **PREFERENCES["apart"]}))
        harness.put(pod_json(f"s{number}", cpu=draw.choice(("200m", "600m")), **fields))
        harness.pump()
        cycle = reader.new_cycle(reader.state.items[f"ns/s{number}"])
        full = Evaluation(reader, cycle)
        want = cycle.view.columns.names[full.ranked.best()] if len(full.ranked.rows) else None
        steered += bool(full.ranked.costs.any())
        assert (await arrive(harness)).get(f"s{number}") == want
    assert steered


def promising(name="new", **more):
    return added(name, labels={"k8s.amazonaws.com/accelerator": "nvidia-l4"}, **more)


def tainted(key, **more):
    return added(taints=[{"key": key, "effect": "NoSchedule"}], **more)


def spend_allowance(harness):
    harness.service.queue._queues.woken_entries.wasted_work.charge(9 * BURST_WORK, 0, harness.clock.monotonic())


@pytest.mark.parametrize(
    ("members", "node", "want"),
    [
        pytest.param(gang(), added(), "old", id="complete"),
        pytest.param(gpu_gang(), promising(), "old", id="no GPUs yet"),
        pytest.param(gpu_gang(), added(), "new", id="no sign of GPUs"),
        pytest.param(gpu_gang(), added(labels={f"{GPU}.present": "true"}), "old", id="the vendor's label"),
        pytest.param(gpu_gang(), added(labels={f"{GPU}.present": "false"}), "new", id="the label denies it"),
        pytest.param(gpu_gang(), added(labels={"amd.com/gpu": "true"}), "new", id="another vendor"),
        pytest.param(gpu_gang(tolerations=[{"key": GPU, "operator": "Exists"}]), tainted(GPU), "old", id="its taint"),
        pytest.param([EQUIPPED, *gpu_gang()], added(labels={TYPE: "g6"}), "old", id="the type of a GPU Node"),
        pytest.param([EQUIPPED, *gpu_gang()], added(labels={TYPE: "m6"}), "new", id="another type"),
        pytest.param(gpu_gang(), promising(offers={GPU: "0"}), "old", id="zero GPUs"),
        pytest.param(gang(), tainted("node.kubernetes.io/not-ready"), "old", id="not ready"),
        pytest.param(gang(), tainted("a", labels={"karpenter.sh/registered": "true"}), "old", id="start-up taint"),
        pytest.param(gpu_gang(), added(offers={GPU: "1"}), "new", id="too few GPUs"),
        pytest.param(gpu_gang(), promising(age=600), "new", id="older than the gang"),
        pytest.param(gang(), tainted("dedicated"), "new", id="dedicated to others"),
        pytest.param(gang(nodeSelector={"pool": "a"}), added(), "new", id="another pool"),
        pytest.param(gang(cpu="5"), added(), "new", id="too small"),
        pytest.param(gpu_gang(), promising(cpu="16"), "new", id="room beside all members"),
    ],
)
async def test_a_new_node_is_used_last_before_any_attempt_of_the_gang(members, node, want):
    harness = await waiting(*busy("old"), *members)
    urgent = pod_json("small", priority=9, tolerations=[{"operator": "Exists"}])
    assert (await arrive(harness, node, urgent))["small"] == want


async def test_the_nodes_that_come_one_by_one_do_not_lengthen_the_backoff():
    harness = await waiting(*gang(size=7))
    for number in range(7):
        await checked(harness, seconds=30)
        await arrive(harness, added(f"new{number}", cpu="4" if number < 6 else "1"))
    await arrive(harness, added("last"))
    await harness.advance(3)
    assert "g0" in await arrive(harness)


async def test_a_node_that_was_starting_when_the_gang_came_is_new():
    harness = await waiting(
        *busy("old"), added(age=600, labels={"karpenter.sh/registered": "true", GPU: "true"}), *gpu_gang()
    )
    assert (await arrive(harness, pod_json("small")))["small"] == "old"


async def test_a_node_that_may_never_get_gpus_is_used_before_one_that_has_them():
    harness = await waiting(added("a", offers={GPU: "2"}), promising("b"), *gpu_gang())
    assert (await arrive(harness, pod_json("small")))["small"] == "b"


async def test_a_node_without_gpus_does_not_stay_new():
    harness = await waiting(*busy("old"), promising(), *gpu_gang())
    await checked(harness, seconds=DEFAULTS.give_up_after)
    assert (await arrive(harness, pod_json("small")))["small"] == "new"


@pytest.mark.parametrize(("kind", "name"), [("PodGroup", "g"), ("Pod", "g1")])
async def test_a_gang_that_cannot_start_any_more_leaves_its_new_nodes(kind, name):
    harness = await waiting(*busy("old"), promising(), *gpu_gang())
    await harness.delete(kind, name)
    assert (await arrive(await checked(harness), pod_json("small")))["small"] == "new"


@pytest.mark.parametrize(
    ("config", "node"),
    [
        pytest.param(QueueConfig(max_reservations=1), added(), id="a new Node"),
        pytest.param(QueueConfig(max_reservations=1), empty("new"), id="a freed Node"),
        pytest.param(QueueConfig(max_reservations=1, reserve_after=1.0), added(), id="behind a blocking reservation"),
    ],
)
async def test_a_gang_that_queues_elsewhere_does_not_switch_steering_off(config, node):
    queued = gang("a", cpu="1", nodeSelector={HOST: "fixed"})
    harness = await waiting(*busy("old"), *busy("fixed", used=3), *queued, *gang(), config=config)
    assert owners(harness).keys() == {"a"}
    assert (await arrive(harness, node, pod_json("small")))["small"] == "old"


@pytest.mark.parametrize(("is_spent", "passes_count", "want"), [(False, True, 0), (True, True, 1), (True, False, 0)])
@pytest.mark.parametrize("driver", [Driver, FourCallDriver], ids=["Plan", "four calls"])
async def test_a_lapse_of_the_order_is_counted_and_costs_no_new_node(driver, is_spent, passes_count, want, monkeypatch):
    if passes_count:
        monkeypatch.setattr(Supply, "meets", lambda *_: True)
    harness = await configured(*busy("old"), *gang(priority=5))
    harness.driver = driver(harness.service, harness.log)
    await harness.drive()
    if is_spent:
        spend_allowance(harness)
    assert (await arrive(harness, added(), pod_json("small")))["small"] == "old"
    assert harness.metric("berth_queue_order_lapses_total") == want


def owned(kind, name="tenant", **fields):
    reference = {"kind": kind, "name": "a", "controller": True}
    return merge_patch(pod_json(name, on="n", **fields), {"metadata": {"ownerReferences": [reference]}})


@pytest.mark.parametrize("large", [[pod_json("g", cpu="8")], gang(size=2, cpu="4")], ids=["a Pod", "a gang"])
@pytest.mark.parametrize(
    ("kind", "want"),
    [("ReplicaSet", "soft"), ("StatefulSet", "soft"), ("ReplicationController", "soft"), ("Job", "hard")],
)
async def test_a_start_that_needs_a_service_to_go_steers_and_does_not_block(large, kind, want):
    harness = await waiting(node_json("n", cpu="8"), owned(kind), *busy("old", used=2), *large, config=SOON)
    assert owners(harness) == {"g": want}
    placed = await arrive(harness, pod_json("s0"), pod_json("s1"))
    assert (placed["s0"], placed.get("s1")) == ("old", "n" if want == "soft" else None)


async def test_a_reservation_blocks_only_while_the_services_leave_enough():
    tenants = [owned("ReplicaSet"), owned("Job", "batch")]
    harness = await waiting(node_json("n", cpu="8"), *tenants, pod_json("g", cpu="7"), config=SOON)
    assert owners(harness) == {"g": "hard"}
    await arrive(harness, owned("ReplicaSet", "second"))
    assert owners(await checked(harness, SOON, seconds=40)) == {"g": "soft"}
