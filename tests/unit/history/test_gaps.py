"""A record that does not explain its own waits gets no replayed figure."""

import asyncio
from random import Random

import pytest

from testkit.history import played
from testkit.history.objects import History, past_run, past_step, past_workflow, pods

SESSION = {"session": {}}


def behind_sessions(count, *, by_berth, first=0):
    """Every ten minutes a session takes the only Pod, and a task waits for it."""
    for second in range(first, first + 600 * count, 600):
        yield past_run(f"session-{second}", second, second, second + 300, mode=SESSION, by_berth=by_berth)
        yield past_run(f"task-{second}", second + 10, second + 300, second + 310, by_berth=by_berth)


def without(prefix, objects):
    return [each for each in objects if not each["metadata"]["name"].startswith(prefix)]


def calm(count, *, by_berth):
    return [past_run(f"calm-{n}", 9000 + 60 * n, 9000 + 60 * n, 9010 + 60 * n, by_berth=by_berth) for n in range(count)]


def outage(count, *, by_berth):
    return [past_run(f"hit-{n}", n, 300 + n, 301 + n, by_berth=by_berth) for n in range(count)]


def behind_tasks():
    """A Pod of two slots is never empty, so only a replay shows that something is missing."""
    yield past_run("function", 0, 0, 4000, by_berth=True)
    for second in range(0, 3600, 600):
        yield past_run(f"expired-{second}", second, second, second + 300, by_berth=True)
        yield past_run(f"task-{second}", second + 10, second + 300, second + 310, by_berth=True)


def cases(by_berth):
    sessions = list(behind_sessions(6, by_berth=by_berth))
    retried = [each | {"status": each["status"] | {"attempt": 2}} for each in without("session", sessions)]
    rows = {
        "sessions": (sessions, ""),
        "deleted sessions": (without("session", sessions), "6 of 6 jobs waited for a Pod that seems free"),
        "some in a long record": (without("session", sessions) + calm(100, by_berth=by_berth), "seems free"),
        "an outage": (outage(5, by_berth=by_berth) + calm(5, by_berth=by_berth), "from 2026-01-01T00:00:00Z"),
        "an outage in a long record": (outage(5, by_berth=by_berth) + calm(100, by_berth=by_berth), ""),
        "lost attempts": (retried, ""),
    }
    return [pytest.param(*row, id=f"{name}, {'Berth' if by_berth else 'kruntimes'}") for name, row in rows.items()]


STEPS = [past_step("w", f"job{number}", number, number, number + 1) for number in range(2)]


@pytest.mark.parametrize(
    ("runs", "want_gap"),
    [
        *cases(by_berth=False),
        *cases(by_berth=True),
        pytest.param(list(behind_tasks()), "", id="tasks"),
        pytest.param(without("expired", behind_tasks()), "their replay on the same number", id="expired tasks"),
        pytest.param([*STEPS, past_workflow("w", 0)], "", id="steps"),
        pytest.param(STEPS, "lacks the WorkflowRuns of 2 jobs", id="steps without their WorkflowRun"),
    ],
)
def test_only_a_record_with_a_gap_is_refused(tmp_path, runs, want_gap):
    report = History(tmp_path, [*runs, *pods(1, slots=2)]).report("--fewest-pods")
    assert [want_gap in gap for gap in report["gaps"]] == [True] * bool(want_gap)
    assert bool(report["fewestPods"]) == bool(report["replays"]) == (not want_gap)


def test_a_refusal_has_the_record_the_remedy_and_a_way_around(tmp_path):
    history = History(tmp_path, [*outage(5, by_berth=True), *calm(5, by_berth=True), *pods(1)])
    refused = history.ask("--fewest-pods")
    assert (refused.exit_code, "--allow-gaps" in refused.stderr) == (1, True)
    assert all(part in refused.stdout for part in ("RECORDED\n", "kubectl get runs -w -o json", "--since"))
    assert history.ask().exit_code == history.ask("--fewest-pods", "--since=2026-01-01T01:00").exit_code == 0

    allowed = history.ask("--fewest-pods", "--allow-gaps").stdout
    assert all(part in allowed for part in ("BERTH, 1 POD*", "too hopeful", "on at least 1 Pod."))


@pytest.mark.slow
@pytest.mark.parametrize("by_berth", [False, True], ids=["kruntimes", "Berth"])
@pytest.mark.parametrize("seed", range(2))
def test_played_sessions_are_missed(tmp_path, seed, by_berth):
    draw = Random(seed)
    work = played.builds(draw, 900, gap=120) + played.tasks(draw, 900, gap=20) + played.sessions(draw, 900, gap=120)
    objects = asyncio.run(played.record(work, 4, by_berth=by_berth))
    assert History(tmp_path, objects).report("--pods=4")["gaps"] == []
    assert History(tmp_path, without("session", objects)).report("--pods=4")["replays"] == []
