"""The priority and the share of a Run, beside the other features. tests/property/test_shares.py has the plain order."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from berth_server.api.requests import WaitRequest
from berth_server.config.file import PreemptionConfig, QueueConfig
from berth_server.inspection import pool_gauges
from berth_server.kinds.run.objects import GROUP_ANNOTATION, PRIORITY_LABEL
from berth_server.objects.followed import Absence
from berth_server.objects.item import PLACED_BY
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.absence import mark_absence
from berth_server.placement.queueing.pending_rows import what_is_ahead
from testkit.builders import runtime_pod, workspace
from testkit.cli import berth
from testkit.groups.group_objects import pod_group, room
from testkit.harness import Harness
from testkit.queueing.shares import BY_TEAM, priority_class, team_run

URGENT = priority_class("urgent", 1000)
POD = room(4)
RUNNING = [team_run(f"running-{number}", "a", on=POD) for number in range(4)]
SESSION = {"session": {}}
STANDING = QueueConfig(reserve_after=300)


async def driven(*objects, **options):
    harness = await Harness(URGENT, *objects, kinds=BY_TEAM, **options).start()
    await harness.drive()
    return harness


def scheduled(harness):
    return sorted(item.name for item in harness.service.state.items.values() if item.phase == "Scheduled")


async def free(harness, slots):
    for number in range(slots):
        await harness.delete("Run", f"running-{number}")
    await harness.drive()


@pytest.mark.parametrize(
    ("old_slots", "newcomer", "want"),
    [
        pytest.param(1, team_run("new", "b"), ["new"], id="a smaller share passes an equal Run"),
        pytest.param(1, team_run("new", "a"), ["old"], id="the same share does not"),
        pytest.param(2, team_run("new", "b"), [], id="a large Run keeps its place"),
        pytest.param(2, team_run("new", "a", "urgent"), ["new"], id="but not from a higher priority"),
    ],
)
async def test_against_a_standing_reservation(old_slots, newcomer, want):
    harness = await driven(POD, *RUNNING, team_run("old", "a", age=900, requests={"runs": old_slots}))
    await harness.service.standing.check(STANDING)
    assert harness.service.state.kept_places.standings
    harness.put(newcomer)
    await harness.drive()
    await free(harness, 1)
    assert scheduled(harness) == want


@pytest.mark.parametrize(
    ("other", "want"),
    [
        pytest.param(team_run("other", "b"), 0, id="a smaller share waits"),
        pytest.param(team_run("other", "b", age=800, requests={"runs": 99}), 1, id="its Run fits nowhere"),
        pytest.param(team_run("other", "b", runtime="go"), 1, id="it waits for another pool"),
    ],
)
async def test_a_standing_reservation_begins_in_its_turn(other, want):
    harness = await driven(POD, *RUNNING, team_run("old", "a", age=900, requests={"runs": 2}), other)
    for _ in range(2):
        await harness.service.standing.check(STANDING)
    assert len(harness.service.state.kept_places.standings) == want


async def test_a_standing_reservation_follows_the_label():
    harness = await driven(POD, *RUNNING, team_run("old", "a", "urgent", age=900, requests={"runs": 2}))
    await harness.service.standing.check(STANDING)
    await harness.label("Run", "old", **{PRIORITY_LABEL: None})
    await harness.drive()
    await harness.service.standing.check(STANDING)
    assert [standing.priority for standing in harness.service.state.kept_places.standings] == [0]


@pytest.mark.parametrize(
    ("team", "priority", "want"),
    [
        pytest.param("a", "urgent", ["old"], id="the priority of the group wins"),
        pytest.param("b", None, ["m0", "m1"], id="a group has the share of its members"),
    ],
)
async def test_a_group(team, priority, want):
    members = [team_run(f"m{number}", team, priority, annotations={GROUP_ANNOTATION: "g"}) for number in range(2)]
    harness = await driven(POD, *RUNNING, team_run("old", "a", age=900), pod_group(), *members)
    await free(harness, 2)
    assert scheduled(harness) == want


@pytest.mark.parametrize(("team", "priority"), [("a", "urgent"), ("b", None)], ids=["priority", "share"])
async def test_a_caller_in_line_goes_first(team, priority):
    mine = team_run("mine", team, priority)
    mine["metadata"]["labels"][PLACED_BY] = "me"
    harness = await driven(POD, *RUNNING, team_run("old", "a", age=900), mine)
    waiting = asyncio.create_task(harness.service.wait_for_reservation(WaitRequest(harness.run("mine"), "me", wait=30)))
    await harness.rest()
    await harness.drive()
    await free(harness, 1)
    assert [reservation.item.name for reservation in harness.reservations] == ["mine"]
    await waiting


@pytest.mark.parametrize(
    ("evicts_runs", "name", "want"),
    [
        pytest.param(False, "urgent", "low", id="off"),
        pytest.param(True, "urgent", "high", id="on"),
        pytest.param(True, "polite", "low", id="the class says Never"),
    ],
)
async def test_preemption(evicts_runs, name, want):
    objects = room(1), team_run("low", on=room(1), phase="Scheduled"), team_run("high", priority=name)
    polite = priority_class("polite", 1000, preemptionPolicy="Never")
    harness = await driven(polite, *objects, preemption=PreemptionConfig(enabled=True, runs=evicts_runs))
    await harness.advance(10)
    await harness.drive()
    assert scheduled(harness) == [want]


@pytest.mark.parametrize("slots", [0, 1], ids=["waiting", "placed"])
@pytest.mark.parametrize(
    ("absence", "want"), [(None, "does not exist"), (Absence.FORBIDDEN, "cannot list")], ids=["unknown", "forbidden"]
)
async def test_an_unknown_class_gives_an_event(slots, absence, want):
    notes = {}
    recorder = SimpleNamespace(record=lambda _, reason, note, **__: notes.update({reason: note}))
    harness = await driven(room(slots), recorder=recorder)
    mark_absence(harness.service.state, "Run", "PriorityClass", absence)
    harness.put(team_run("a", priority="typo"))
    await harness.drive()
    assert want in notes["UnknownPriorityClass"]
    assert len(scheduled(harness)) == slots


async def test_a_new_class_reaches_its_runs_in_short_steps(monkeypatch):
    harness = await driven(*(team_run(name, priority="late") for name in "abc"))
    with monkeypatch.context() as patch:
        patch.setattr(ShortSteps, "is_used_up", lambda _: True)
        harness.put(priority_class("late", 5))
        harness.pump()
    assert [harness.item(name).priority for name in "abc"] == [5, 0, 0]
    await harness.advance(1)
    assert [entry.priority for entry in harness.service.queue.all_entries()] == [5, 5, 5]


async def test_a_driver_that_pops_ahead_alternates():
    runs = [team_run(f"{team}{number}", team, age=age) for team, age in (("a", 90), ("b", 10)) for number in range(3)]
    harness = await Harness(POD, *runs, kinds=BY_TEAM).start()
    popped = [each.item.name for _ in range(4) for each in await harness.service.pop(max_items=32, wait=0)]
    assert popped == ["a0", "b0", "a1", "b1"]


async def test_waiting_runs_are_listed_in_the_order_of_their_placement():
    waiting = [team_run("a0", "a", age=90), *(team_run(f"b{number}", "b") for number in range(5))]
    harness = await driven(POD, *RUNNING, *waiting)
    names = [harness.service.state.items[row.entry.uid].name for row in harness.service.queue.rows()]
    assert names == ["b0", "b1", "b2", "b3", "a0", "b4"]


@pytest.mark.costly
@pytest.mark.parametrize("source", ["files", "dump"])
@pytest.mark.parametrize(
    ("first", "want_behind", "want_note"),
    [
        pytest.param(team_run("new", "a", "urgent"), "a higher priority (1000)", "has priority 1000", id="priority"),
        pytest.param(
            team_run("new", "secret", "typo"), "a smaller share (0 slots in use, against 4)", "not exist", id="share"
        ),
    ],
)
def test_each_view_tells_the_order(tmp_path, source, first, want_behind, want_note):
    runs = [{**run, "apiVersion": "kruntimes.io/v1alpha1"} for run in (*RUNNING, team_run("old", "a", age=90), first)]
    cluster, config, dump = (tmp_path / name for name in ("cluster.json", "config.yaml", "dump.json"))
    cluster.write_text("\n".join(map(json.dumps, [URGENT, {**POD, "apiVersion": "v1"}, *runs])))
    config.write_text("kinds: {run: {shareBy: team}}")
    flags = [f"--cluster={cluster}", f"--config={config}"]
    if source == "dump":
        berth("dump", str(dump), *flags)
        assert "secret" not in dump.read_text()
        flags = [f"--cluster={dump}"]

    _heads, new, old = berth("get", "pending", "-n", "ns", *flags).stdout.splitlines()
    assert ("run/new" in new, "behind" in new, f"behind {want_behind}" in old) == (True, False, True)
    assert f"It waits behind {want_behind}." in berth("why", "run/old", "-n", "ns", *flags).stdout
    assert want_note in berth("why", "run/new", "-n", "ns", *flags).stdout
    overview = berth("why", "-n", "ns", *flags).stdout
    assert (want_note in overview, f"It waits behind {want_behind}." in overview) == (True, True)


async def test_the_gauges_show_the_pools_that_wait_longest():
    unready, idle = runtime_pod("p2", ready="False"), runtime_pod("p3", runtime="idle")
    harness = await driven(POD, unready, idle, *RUNNING, team_run("a", age=90), team_run("b", runtime="go"))

    def gauges(runtime):
        names = "slots", "used_slots", "waiting_runs", "oldest_wait_seconds"
        return [harness.metric(f"berth_pool_{name}", runtime_namespace="ns", runtime=runtime) for name in names]

    pool_gauges.refresh(harness.service, 0)
    assert gauges("py") == [0, 0, 0, 0]
    pool_gauges.refresh(harness.service, 2)
    assert (gauges("py"), gauges("go"), gauges("idle")) == ([4, 4, 1, 90], [0, 0, 1, 60], [0, 0, 0, 0])
    assert harness.metric("berth_pools_omitted") == 1

    await harness.delete("Run", "b")
    harness.pump()
    pool_gauges.refresh(harness.service, 2)
    assert (gauges("go"), gauges("idle")) == ([0, 0, 0, 0], [2, 0, 0, 0])


async def test_the_gauges_count_all_slots_of_a_pod_with_a_session():
    harness = await driven(POD, team_run("session", on=POD, mode=SESSION))
    pool_gauges.refresh(harness.service, 1)
    assert harness.metric("berth_pool_used_slots", runtime_namespace="ns", runtime="py") == 4


@pytest.mark.parametrize(
    ("pods", "urgent_spec", "own_spec", "want_behind"),
    [
        pytest.param([POD], {"mode": SESSION}, {"mode": SESSION}, True, id="both wait for an empty Pod"),
        pytest.param([], {}, {}, True, id="both wait for any Pod"),
        pytest.param([POD], {"workspace": "w"}, {"mode": SESSION}, False, id="the urgent Run has lost its workspace"),
        pytest.param([POD], {"mode": SESSION}, {"workspace": "w"}, False, id="the other Run has"),
    ],
)
async def test_only_runs_that_compete_wait_behind_each_other(pods, urgent_spec, own_spec, want_behind):
    waiting = team_run("first", "a", "urgent", **urgent_spec), team_run("own", "a", **own_spec)
    queue = (await driven(*pods, RUNNING[0], workspace(phase="Lost"), *waiting)).service.queue
    assert bool(what_is_ahead(queue, queue.entry("ns/own"), queue.first_by_pool())) is want_behind


@pytest.mark.parametrize(
    ("mode", "want"), [({"task": {}}, "old"), (SESSION, "new")], ids=["a task waits", "a session passes"]
)
async def test_a_smaller_share_against_the_standing_reservation_of_a_session(mode, want):
    other_pod = runtime_pod("other", capacity={"runs": 1}, ready="False")
    lasting = team_run("lasting", "a", on=other_pod)
    harness = await driven(POD, other_pod, lasting, RUNNING[0], team_run("old", "a", age=900, mode=SESSION))
    await harness.service.standing.check(STANDING)
    harness.put(team_run("new", "b", mode=mode))
    await harness.drive()
    await free(harness, 1)
    await harness.advance(10)
    await harness.drive()
    assert scheduled(harness) == [want]
