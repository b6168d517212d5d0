"""What `berth history` says would have happened."""

import asyncio
import re
import signal
from functools import partial
from itertools import count
from random import Random

import pytest
import yaml

from berth.cli.output.terminal import Progress
from berth_server.app.embedded.history import answer, replay, what_if
from berth_server.placement.standing.manager import StandingManager
from testkit.history import played
from testkit.history.objects import PRIORITY, History, past_run, past_step, past_workflow, pods
from testkit.queueing.shares import priority_class

ONE_AFTER_ANOTHER = [past_run(f"r{number}", 0, 100 * number, 100 * number + 100) for number in range(6)]
GPU = {"requests": {"gpu": 1}}
CACHE = {"labelSelector": {"matchLabels": {"app": "cache"}}, "topologyKey": "kruntimes.io/runtime-pod"}
BESIDE_CACHE = {"runAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [CACHE]}}


def shares(report):
    return {each["pods"]: round(each["within"], 2) for each in report["replays"]}


def test_more_pods_and_the_fewest(tmp_path):
    report = History(tmp_path, [*ONE_AFTER_ANOTHER, *pods(1)]).report("--pods=1", "--pods=3", "--fewest-pods")
    assert shares(report) == {1: 0.17, 3: 0.5, 6: 1}
    assert (report["fewestPods"], report["isLowerBound"]) == (6, False)
    assert report["replays"][0].keys() == report["recorded"].keys()
    assert report["notes"][-1] == "Deleted Runs are not counted."


@pytest.mark.parametrize(
    ("runs", "flags", "want"),
    [
        pytest.param(ONE_AFTER_ANOTHER, "--within=100s", "start within 1m40s on 3 Pods.", id="a longer wait"),
        pytest.param([past_run("a", 0, 0, 9)], "", "on 1 Pod.", id="fewer than today"),
        pytest.param([past_run("a", 0, 0, 9, ttlSecondsAfterFinished=9)], "", "on at least 1 Pod.", id="a TTL"),
        pytest.param([past_run("a", 0, 0, 9, affinity=BESIDE_CACHE)], "", "On no number of Pods", id="no size"),
        pytest.param([past_run("a", 0, 0, 9, affinity=BESIDE_CACHE)], "--within=1h", "On no number", id="nor later"),
        pytest.param([past_run("a", 0, 0, 90), past_run("b", 9, None, 20)], "", "on 2 Pods.", id="one has given up"),
        pytest.param(
            [past_run("a", 0, 0, 90), past_run("b", 9, None, 20, resources=GPU)], "", "on 1 Pod.", id="as it had to"
        ),
    ],
)
def test_the_sentence_about_the_size(tmp_path, runs, flags, want):
    assert want in History(tmp_path, [*runs, *pods(2)]).ask("--fewest-pods", *flags.split()).stdout


def waits_by_team(tmp_path, objects, *flags):
    [replayed] = History(tmp_path, objects).report(*flags)["replays"]
    return {team["team"]: team["medianSeconds"] for team in replayed["teams"] if team["jobs"]}


BLOCKER = past_run("blocker", 0, 0, 120, team="a")
URGENT = {"apiVersion": "scheduling.k8s.io/v1"} | priority_class("urgent", 9)


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([past_run("b", 30, 120, 150, team="b")], {"b": 90}, id="it waits for the slot"),
        pytest.param([past_run("b", 30, None, 60, team="b")], {"b": 30}, id="a cancelled one waits no longer"),
        pytest.param(
            [past_run("b", 30, 30, 60, team="b", labels={"berth.dev/placed-by": "x"})], {"b": 90}, id="caller"
        ),
        pytest.param([past_run("b", 30, 120, 150, team="b", mode={"session": {}})], {"b": 90}, id="a session"),
        pytest.param([past_run("b", 30, 120, 150, team="b", workspace={"name": "w"})], {"b": 90}, id="a workspace"),
        pytest.param([past_run("b", 3e7, 3e7, 3e7 + 9, team="b")], {"b": 0}, id="a year later"),
        pytest.param(
            [
                past_run("b", 0, 120, 150, team="b"),
                past_run("c", 30, 150, 180, team="c", labels={PRIORITY: "urgent"}),
                URGENT,
            ],
            {"b": 150, "c": 90},
            id="a priority",
        ),
        pytest.param(
            [
                past_workflow("w", 0, labels={"berth.dev/team": "b"}, first={}, second={"pre": ["first"]}),
                past_step("w", "first", 0, 0, 60, runtime="go"),
                past_step("w", "second", 60, 120, 130),
            ],
            {"b": 60},
            id="a job of another Runtime comes first",
        ),
    ],
)
def test_the_scheduler_decides_who_waits(tmp_path, objects, want):
    assert waits_by_team(tmp_path, [BLOCKER, *objects, *pods(1)], "runtime/py", "--pods=1") == {"a": 0} | want


def test_a_job_arrives_earlier_if_its_need_ends_earlier(tmp_path):
    workflow = past_workflow("w", 0, first={}, second={"pre": ["first"]})
    steps = [past_step("w", "first", 1, 120, 130), past_step("w", "second", 131, 131, 260)]
    follower = past_run("follower", 20, 260, 270, team="b")
    assert waits_by_team(tmp_path, [BLOCKER, workflow, *steps, follower], "--pods=2")["b"] == 90


def test_a_period_keeps_the_jobs_that_run_at_its_start(tmp_path):
    objects = [BLOCKER, past_run("b", 30, 120, 150, team="b")]
    assert waits_by_team(tmp_path, objects, "--pods=1", "--since=2026-01-01T00:00:10") == {"b": 90}


@pytest.mark.parametrize(
    ("config", "want"),
    [pytest.param("kinds: {run: {shareBy: berth.dev/team}}", 90, id="shares"), pytest.param("{}", 210, id="none")],
)
def test_a_configuration_applies(tmp_path, config, want):
    (tmp_path / "berth.yaml").write_text(config)
    objects = [BLOCKER, past_run("second", 1, 120, 240, team="a"), past_run("b", 30, 240, 250, team="b")]
    assert waits_by_team(tmp_path, objects, f"--config={tmp_path / 'berth.yaml'}")["b"] == want


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([past_run("a", 0, 0, 9, resources=GPU)], "requests 1 gpu.*export `pods`", id="no Pods"),
        pytest.param(
            [past_run("a", 0, resources=GPU), BLOCKER, *pods(1)], "requests 1 gpu.*--since", id="still waiting"
        ),
        pytest.param([past_run("a", 0, 0, 9, resources={"requests": {"runs": 2}}), *pods(3)], "2 runs", id="large"),
        pytest.param([past_run("a", 0, 0, 9, affinity=[1]), *pods(1)], "spec.affinity", id="an invalid spec"),
    ],
)
def test_work_that_can_never_start_is_refused(tmp_path, objects, want):
    assert re.search(f"Run ns/a could never start.*{want}", History(tmp_path, objects).error("--pods=1"))


@pytest.mark.parametrize(
    ("run", "want"),
    [
        pytest.param(past_run("a", 0, 0, 9, runtime="go", resources=GPU), "Run ns/a could never", id="impossible work"),
        pytest.param(past_run("a", 0, runtime="go"), "no Run of the Runtime ns/go has started", id="all still wait"),
        pytest.param(past_run("a", 0, None, 90, runtime="go"), "no duration is known", id="all have given up"),
    ],
)
def test_a_refused_runtime_gets_no_size_and_the_others_do(tmp_path, run, want):
    result = History(tmp_path, [run, BLOCKER]).ask("--fewest-pods", "--allow-gaps", "-o", "yaml")
    sizes = {each["runtime"]: each["fewestPods"] for each in yaml.safe_load_all(result.stdout)}
    assert (sizes, result.exit_code) == ({"go": None, "py": 1}, 1)
    assert want in result.stderr


@pytest.mark.parametrize("value", ["w", ["w"], {"name": 3}, {"requests": 3}], ids=str)
@pytest.mark.parametrize("field", ["workspace", "affinity", "resources", "timeout"])
def test_a_run_that_failed_for_its_spec_does_no_harm(tmp_path, field, value):
    failed = past_run("a", 0, None, 9, **{field: value})
    assert shares(History(tmp_path, [failed, BLOCKER]).report("--pods=1")) == {1: 1}


def test_a_run_that_cannot_start_is_late_for_any_limit(tmp_path):
    history = History(tmp_path, [past_run("a", 0, 0, 9, affinity=BESIDE_CACHE)])
    assert shares(history.report("--pods=1", "--within=1h")) == {1: 0}


MONTHS = 90 * 86400


@pytest.mark.parametrize(
    "runs",
    [
        pytest.param([past_run("a", 0, 0, MONTHS), past_run("b", 1, 1, 9, pod="p1")], id="behind a function"),
        pytest.param([past_run("a", 0, affinity=BESIDE_CACHE), past_run("b", MONTHS, MONTHS)], id="forgotten"),
    ],
)
def test_a_wait_of_months_costs_few_checks(tmp_path, monkeypatch, runs):
    checks = count()
    check = StandingManager.check

    async def counted_check(*arguments):
        assert next(checks) < 400
        await check(*arguments)

    monkeypatch.setattr(StandingManager, "check", counted_check)
    assert shares(History(tmp_path, runs).report("--pods=1")) == {1: 0.5}


def test_a_large_run_gets_its_reservation_beside_a_forgotten_run(tmp_path):
    forgotten = past_run("forgotten", -MONTHS, affinity=BESIDE_CACHE, team="a")
    stream = [past_run(f"r{n}", 30 * n, 30 * n, 30 * n + 70, pod=f"p{n % 3}", team="a") for n in range(40)]
    large = past_run("large", 45, 45, 50, pod="p3", resources={"requests": {"runs": 2}}, team="b")
    assert waits_by_team(tmp_path, [forgotten, *stream, large, *pods(4, slots=2)], "--pods=1")["b"] < 450


@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([past_run("a", 0, 0, 9, resources=GPU), *pods(1, gpu=1)], "Deleted Runs", id="Pods with a GPU"),
        pytest.param(
            [past_run("a", 0, None, 9, resources=GPU), BLOCKER], "median duration for 1 Run", id="it has given up"
        ),
        pytest.param([past_run("a", 0, 0, 9, labels={PRIORITY: "x"})], "PriorityClass x", id="an unknown class"),
        pytest.param([past_run("a", 0, 0, 9, affinity=BESIDE_CACHE)], "could not start at all: a.", id="no cache"),
    ],
)
def test_a_replay_says_what_it_assumes(tmp_path, objects, want):
    assert want in " ".join(History(tmp_path, objects).report("--pods=1")["notes"])


@pytest.mark.parametrize(("flags", "want_jobs"), [([], 4), (["--since=1d"], 6)], ids=["the newest", "more"])
def test_a_replay_takes_the_newest_runs(tmp_path, monkeypatch, flags, want_jobs):
    monkeypatch.setattr(answer, "_MOST_REPLAYED_RUNS", 4)
    report = History(tmp_path, [past_run(f"r{n}", n, n, n + 1) for n in range(6)]).report("--pods=1", *flags)
    assert [play["jobs"] for play in (report["recorded"], *report["replays"])] == [want_jobs] * 2
    assert any("the newest 4 of the 6 Runs" in note for note in report["notes"]) == (not flags)


def test_an_interrupt_ends_a_replay(tmp_path, monkeypatch, request):
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
    request.addfinalizer(partial(signal.signal, signal.SIGINT, before))
    lines = []

    def interrupt(_progress, line):
        if line.startswith("replaying"):
            lines.append(line)
            signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(Progress, "show", interrupt)
    assert History(tmp_path, ONE_AFTER_ANOTHER).error("--pods=1") == "Aborted!"
    assert [line.rpartition(",")[0] for line in lines] == ["replaying on 1 Pod: 1 of 6 jobs"]


def work_of(seed):
    draw = Random(seed)
    return played.builds(draw, span=900, gap=60, shards=10) + played.tasks(draw, span=900, gap=40)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_replay_foretells_what_berth_does_whether_it_skips_or_not(tmp_path, monkeypatch, seed):
    history = History(tmp_path, asyncio.run(played.record(work_of(seed), 5, by_berth=False)))
    truth = played.share_in_time(asyncio.run(played.record(work_of(seed), 4, by_berth=True)))
    quick = shares(history.report("--pods=4", "--pods=6"))
    monkeypatch.setattr(what_if, "replay", partial(replay.replay, may_skip=False))
    assert quick == pytest.approx(shares(history.report("--pods=4", "--pods=6")), abs=0.04)
    assert quick[4] == pytest.approx(truth, abs=0.06)  # these days are short: one job is more than a point
