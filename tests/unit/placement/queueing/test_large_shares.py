"""A team with most slots gives way to a team without any."""

import pytest

from testkit.builders import runtime_pod, workspace
from testkit.queueing.shares import team_run
from testkit.queueing.teams import SESSION, checked_for, driven, free, scheduled

GPU_POD = runtime_pod("p", capacity={"runs": 8, "gpu": 2})
ONE_GPU = {"requests": {"gpu": 1}}
NEW = team_run("new", "b")


async def with_due_run(teams, old_spec, last_spec):
    """Each letter is the team of a Run in the full pool. `free` takes the first, and the last has `last_spec`."""
    running = [team_run(f"running-{number}", team, on=GPU_POD) for number, team in enumerate(teams[:-1])]
    running.append(team_run("last", teams[-1], on=GPU_POD, **last_spec))
    harness = await driven(GPU_POD, workspace(bound="p"), *running, team_run("old", "a", age=900, **old_spec))
    await checked_for(harness, 300)
    return harness


@pytest.mark.parametrize(
    ("teams", "old_spec", "last_spec", "newcomer", "want_due"),
    [
        pytest.param("caaaaaaa", {}, {}, NEW, False, id="seven of eight slots"),
        pytest.param("cccaaaaa", {}, {}, NEW, False, id="five"),
        pytest.param("ccccaaaa", {}, {}, NEW, True, id="half"),
        pytest.param("caaaaaaa", {}, {"requests": {"gpu": 2}}, NEW, False, id="most slots and all GPUs"),
        pytest.param("ccccccca", {}, {"requests": {"gpu": 2}}, NEW, True, id="one slot and all GPUs"),
        pytest.param("cbaaaaaa", {}, {}, NEW, True, id="the other team has a slot"),
        pytest.param("caaaaaaa", {}, {}, team_run("new", "b", mode=SESSION), False, id="the other wants a session"),
        pytest.param("caaaaaaa", {}, {}, team_run("new", "b", requests={"tpu": 1}), True, id="the other never fits"),
        pytest.param("caaaaaaa", {}, {}, team_run("new", "b", "urgent"), True, id="the other goes first anyway"),
        pytest.param("caaaaaaa", {}, {}, team_run("new", "b", runtime="go"), True, id="the other is in another pool"),
        pytest.param("caaaaaaa", ONE_GPU, {}, NEW, True, id="it needs a GPU"),
        pytest.param("caaaaaaa", {"requests": {"runs": 2}}, {}, NEW, True, id="it is large"),
        pytest.param("caaaaaaa", {"mode": SESSION}, {}, NEW, True, id="it is a session"),
        pytest.param("caaaaaaa", {"workspace": "w"}, {}, NEW, True, id="it is tied to a Pod"),
    ],
)
async def test_a_team_with_most_slots_gives_way_to_one_without(teams, old_spec, last_spec, newcomer, want_due):
    harness = await with_due_run(teams, old_spec, last_spec)
    harness.put(newcomer)
    await harness.drive()
    await checked_for(harness, 0)
    assert harness.service.queue.shares.is_due("ns/old") == want_due


@pytest.mark.parametrize(
    "mode", [{"function": {}}, {"function": {"idleTimeoutSeconds": 60}}, {"task": {}}], ids=["endless", "idle", "task"]
)
@pytest.mark.parametrize(
    ("rivals", "want_passing"),
    [
        pytest.param("bcbcbc", 2, id="two teams alternate"),
        pytest.param("bcdbcd", 3, id="a third team comes late"),
        pytest.param("bcdefghijklmn", 10, id="new teams keep coming"),
    ],
)
async def test_a_team_that_does_not_shrink_lets_each_other_team_pass_once(mode, rivals, want_passing):
    """Seven slots stay in use. Two rivals always wait for the eighth."""
    running = [team_run(f"running-{number}", "a", on=GPU_POD, mode=mode) for number in range(7)]
    harness = await driven(GPU_POD, *running, team_run("eighth", "z", on=GPU_POD), team_run("old", "a", age=900))
    await checked_for(harness, 300)
    harness.put(team_run("first", rivals[0]))
    order = ["eighth"]
    for number, team in enumerate(rivals[1:]):
        harness.put(team_run(f"rival-{number}", team))
        await harness.drive()
        await checked_for(harness, 1)
        await harness.delete("Run", order[-1])
        await harness.drive()
        order += [name for name in scheduled(harness) if name not in order]
    assert order[1:].index("old") == want_passing


async def test_a_team_is_due_again_once_the_other_has_a_slot():
    harness = await with_due_run("ccaaaaaa", {}, {})
    for name in ("new0", "new1"):
        harness.put(team_run(name, "b"))
    await harness.drive()
    for number in range(2):
        await checked_for(harness, 0)
        await harness.delete("Run", f"running-{number}")
        await harness.drive()
    assert scheduled(harness) == ["new0", "old"]


async def test_nobody_gives_way_for_ever_to_a_run_whose_gpu_is_never_freed():
    harness = await with_due_run("ccaaaaaa", {}, {"requests": {"gpu": 2}})
    harness.put(team_run("new", "b", **ONE_GPU))
    await harness.drive()
    await checked_for(harness, 300)
    harness.put(team_run("passing", "d"))
    await harness.drive()
    await free(harness, 1)
    assert (scheduled(harness), harness.service.queue.shares.is_due("ns/old")) == (["passing"], False)
    await checked_for(harness, 300)
    assert harness.service.queue.shares.is_due("ns/old")
