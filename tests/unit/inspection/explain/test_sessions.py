"""What the owner of a session learns: what would help, when it starts, and when it ends."""

import pytest

from berth_server.config.file import QueueConfig
from berth_server.objects.advice import RemedyKind
from berth_server.objects.timestamps import instant
from testkit.builders import NOW, ago, node_for_runs, run, runtime_pod, workspace
from testkit.explaining.asking import explain
from testkit.groups.group_objects import stage

P1, P2 = runtime_pod("p1"), runtime_pod("p2")
SESSION, FUNCTION, TASK = ({mode: {}} for mode in ("session", "function", "task"))
IDLE_FUNCTION = {"function": {"idleTimeoutSeconds": 60}}


def placed(name, pod, mode, timeout=None):
    return run(name, on=pod, mode=mode, timeout=timeout, status={"startTime": ago(60)})


@pytest.mark.parametrize(
    ("others", "spec", "want"),
    [
        pytest.param([placed("t", P2, TASK)], {"mode": SESSION}, {"Wait": ["t"]}, id="a task elsewhere"),
        pytest.param([placed("g", P2, FUNCTION, "5m")], {"mode": SESSION}, {"Wait": ["g"]}, id="a timeout"),
        pytest.param([placed("g", P2, IDLE_FUNCTION)], {"mode": SESSION}, {"Wait": ["g"]}, id="an idle timeout"),
        pytest.param([placed("g", P2, FUNCTION)], {"mode": SESSION}, {"Repair": ["f"]}, id="only functions"),
        pytest.param([placed("t", P1, TASK), workspace()], {"workspace": "w"}, {"Wait": ["t"]}, id="a task beside it"),
        pytest.param([placed("z", P1, FUNCTION), workspace()], {"workspace": "w"}, {"Repair": ["f"]}, id="pinned"),
    ],
)
async def test_no_remedy_is_to_wait_for_a_function(others, spec, want):
    answer = await explain(await stage(P1, P2, placed("f", P1, FUNCTION), *others, run(**spec)), "a")
    ending = [remedy for remedy in answer.remedies if remedy.awaited]
    assert {remedy.kind.value: [each.name for each in remedy.awaited] for remedy in ending} == want
    assert all("function" in remedy.message for remedy in ending if remedy.kind is RemedyKind.REPAIR)


async def test_the_only_pod_without_a_function_is_found_among_many():
    pods = [runtime_pod(f"p{number:02}") for number in range(20)]
    functions = [placed(f"f{number}", pod, FUNCTION) for number, pod in enumerate(pods[:-1])]
    tasks = [placed(name, pods[-1], TASK) for name in "st"]
    answer = await explain(await stage(*pods, *functions, *tasks, run(mode=SESSION)), "a")
    assert [remedy.kind for remedy in answer.remedies if remedy.awaited] == [RemedyKind.WAIT]


@pytest.mark.parametrize(
    ("on_p2", "want_pod"),
    [
        pytest.param([placed("s", P2, TASK), placed("t", P2, TASK)], ["p2"], id="tasks"),
        pytest.param([placed("s", P2, FUNCTION), placed("t", P2, TASK)], [], id="a function on each Pod"),
        pytest.param([placed("s", P2, FUNCTION, "5m"), placed("t", P2, TASK)], ["p2"], id="a timeout"),
        pytest.param([placed("s", P2, IDLE_FUNCTION), placed("t", P2, TASK)], ["p2"], id="an idle timeout"),
    ],
)
async def test_no_standing_reservation_waits_for_a_function(on_p2, want_pod):
    harness = await stage(P1, P2, placed("f", P1, FUNCTION), *on_p2, run("session", mode=SESSION))
    await harness.drive()
    await harness.service.scheduler.standing.check(QueueConfig(reserve_after=30.0))
    harness.put(run("later"))
    harness.pump()
    view = harness.service.state.view(harness.item("later"))
    assert [view.columns.names[row] for row, _recipient in view.kept_places] == want_pod
    await harness.drive()
    assert harness.status("later")["assignedPod"] == "p1"


@pytest.mark.parametrize(
    ("on_p1", "mode", "rivals", "want"),
    [
        pytest.param([(SESSION, "10m")], SESSION, [], (540, 540), id="behind a session"),
        pytest.param([(SESSION, "10m")], TASK, [], (540, 540), id="a task behind a session"),
        pytest.param([(TASK, "5m"), (TASK, "10m")], SESSION, [], (540, 540), id="behind the last of two tasks"),
        pytest.param([(TASK, "5m"), (FUNCTION, None)], SESSION, [], (1140, 1140), id="a function never leaves"),
        pytest.param([(SESSION, "10m")], SESSION, [(TASK, "1m")], (540, 600), id="one task can keep it out"),
        pytest.param([(SESSION, "10m")], TASK, [(SESSION, "1m")], (540, 600), id="one session can keep a task out"),
        pytest.param([(SESSION, "10m")], SESSION, [(TASK, None)], None, id="a rival without a timeout"),
    ],
)
async def test_the_expected_start(on_p1, mode, rivals, want):
    running = [placed(f"r{number}", P1, *each) for number, each in enumerate(on_p1)]
    waiting = [run(f"w{number}", mode=each, timeout=timeout) for number, (each, timeout) in enumerate(rivals)]
    harness = await stage(P1, P2, *running, placed("last", P2, SESSION, "20m"), *waiting, run(mode=mode))
    start = (await explain(harness, "a")).expected_start
    seconds = start and tuple((each - instant(NOW)).total_seconds() for each in (start.earliest, start.latest))
    assert seconds == want


@pytest.mark.parametrize(
    ("mode", "phase", "want_words"),
    [
        (SESSION, "Ready", "at 2026-01-01T00:04:00Z, in 4m"),
        (TASK, "Running", "at 2026-01-01T00:04:00Z, in 4m"),
        (FUNCTION, "Ready", "does not wait for a function"),
        (TASK, "Succeeded", None),
    ],
)
async def test_a_run_on_a_leaving_pod_learns_the_deadline(mode, phase, want_words):
    pod = runtime_pod("p1")
    pod["metadata"]["annotations"]["berth.dev/leaving"] = ago(-240)
    notes = (await explain(await stage(pod, run(on=pod, mode=mode, phase=phase)), "a")).notes
    leaving = [note for note in notes if "is leaving" in note]
    assert [want_words in note for note in leaving] == ([True] if want_words else [])


@pytest.mark.parametrize("workspaces", [[], [workspace(bound="home")]], ids=["empty", "with a workspace"])
async def test_a_session_prefers_any_pod_to_a_cordoned_one(workspaces):
    node = node_for_runs("old") | {"spec": {"unschedulable": True}}
    harness = await stage(
        node, runtime_pod("cordoned", node="old"), runtime_pod("home"), *workspaces, run(mode=SESSION)
    )
    await harness.drive()
    assert harness.status("a")["assignedPod"] == "home"
