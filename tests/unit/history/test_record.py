"""What `berth history` says has happened."""

import json

import pytest
import yaml

from testkit.cli import berth
from testkit.history.objects import TEAM, History, at, past_run, past_step, past_workflow, pods, save

SESSION = {"session": {}}


def test_the_report_on_a_runtime(tmp_path):
    runs = [past_run("sweep", 0, 0, 3600, team="data"), past_run("late", 600, 3600, 5400, team="web")]
    assert History(tmp_path, [*runs, *pods(1)]).ask().stdout.splitlines() == [
        "Runtime ns/py, Jan 01 00:00 to Jan 01 01:30 UTC",
        "2 jobs (2 Runs) used 100% of 1 Pod of 1 slot.",
        "",
        "Jobs that waited at most 1m, and in brackets the wait that 95% stayed below:",
        "TEAM    JOBS   SLOT-HOURS   MEDIAN   RECORDED",
        "(all)   2      1.5          0s       50%",
        "data    1      1.0          0s       100%",
        "web     1      0.5          50m      0%",
        "",
        "The worst backlogs, and who held the slots:",
        "  Jan 01 00:10 for 50m, 1 late job: data 100%",
    ]


def deleted(run, second):
    return run | {"metadata": run["metadata"] | {"deletionTimestamp": at(second)}}


@pytest.mark.parametrize(
    ("run", "want_wait", "want_slot_seconds", "want_note"),
    [
        pytest.param(past_run("a", 10, 30, 100), 20, 70, "", id="finished"),
        pytest.param(past_run("a", 10, 30), 20, 970, "had not ended", id="running"),
        pytest.param(past_run("a", 10), 990, 0, "had not ended", id="pending"),
        pytest.param(past_run("a", 10, None, 50), 40, 0, "", id="cancelled while it waited"),
        pytest.param(past_run("a", 10, 30, 50, status={"phase": "Cancelled"}), 20, 20, "", id="cancelled later"),
        pytest.param(past_run("a", 10, 30, 100, status={"attempt": 2}), 20, 70, "several attempts", id="retried"),
        pytest.param(past_run("a", 10, 30, status={"phase": "Pending"}), 990, 0, "had not ended", id="sent back"),
        pytest.param(deleted(past_run("a", 10, 30), 80), 20, 50, "", id="being deleted"),
        pytest.param(past_run("a", 500, 30, 100), 0, 70, "", id="restored from a backup"),
        pytest.param(past_run("a", 10, 30, 100, mode=SESSION), 20, 280, "", id="a session has the whole Pod"),
        pytest.param(past_run("a", 10, 30, 100, resources={"requests": {"runs": "3"}}), 20, 210, "", id="three slots"),
    ],
)
def test_the_times_of_a_run(tmp_path, run, want_wait, want_slot_seconds, want_note):
    last = past_run("last", 1000, 1000, 1000, team="z")
    report = History(tmp_path, [run, last, *pods(1, slots=4)]).report()
    [team] = [team for team in report["recorded"]["teams"] if not team["team"]]
    assert (team["medianSeconds"], round(team["slotHours"] * 3600)) == (want_wait, want_slot_seconds)
    notes = [note for note in report["notes"] if "1 Run " in note]
    assert [want_note in note for note in notes] == [True] * bool(want_note)


def changed(run, part, **fields):
    return run | {part: {key: value for key, value in (run[part] | fields).items() if value is not None}}


GOOD = past_run("a", 0, 10, 20)


@pytest.mark.parametrize(
    ("run", "want"),
    [
        pytest.param(changed(GOOD, "metadata", creationTimestamp=None), "creationTimestamp is missing", id="manifest"),
        pytest.param(changed(GOOD, "metadata", creationTimestamp="noon"), "creationTimestamp 'noon'", id="creation"),
        pytest.param(changed(GOOD, "status", completionTime=None), "completionTime is missing", id="no end"),
        pytest.param(changed(GOOD, "status", startTime=None), "startTime is missing", id="no start"),
        pytest.param(changed(GOOD, "status", completionTime=at(5)), "before status.startTime", id="ends first"),
        pytest.param(changed(GOOD, "status", completionTime="soon"), "status.completionTime", id="no time"),
        pytest.param(changed(GOOD, "status", completionTime=at(30)[:-1]), "status.completionTime", id="no zone"),
        pytest.param(changed(GOOD, "status", attempt="two"), "status.attempt", id="no number"),
        pytest.param(changed(GOOD, "spec", runtime=["py"]), "spec.runtime", id="no Runtime"),
    ],
)
def test_a_malformed_run_gets_one_error(tmp_path, run, want):
    error = History(tmp_path, [past_run("other", 0, 0, 1), run]).error()
    assert all(part in error for part in ("past.json", "ns/a", want)), error


HOURS = [past_run(f"h{hour}", hour * 3600, hour * 3600, hour * 3600 + 1800) for hour in range(4)]


@pytest.mark.parametrize(
    ("flags", "want_jobs", "want_slot_hours"),
    [
        pytest.param("", 4, 2, id="all"),
        pytest.param("--since 2h", 2, 1, id="before the end of the record"),
        pytest.param("--since 2026-01-01T01:00", 3, 1.5, id="a time"),
        pytest.param("--since 2026-01-01T03:00+02:00", 3, 1.5, id="a zone"),
        pytest.param("--since 2026-01-01T00:15", 3, 1.75, id="a job that runs at the start uses slots"),
        pytest.param("--until 2026-01-01T01:15", 2, 0.75, id="one that runs at the end"),
        pytest.param("--since 2025-12-31 --until 2026-01-01T01:00:00Z", 1, 0.5, id="both"),
    ],
)
def test_a_period(tmp_path, flags, want_jobs, want_slot_hours):
    recorded = History(tmp_path, HOURS).report(*flags.split())["recorded"]
    assert (recorded["jobs"], recorded["slotHours"]) == (want_jobs, want_slot_hours)


@pytest.mark.parametrize(
    ("tasks", "want"),
    [
        pytest.param([], "0 jobs (0 Runs) used 50% of 2 Pods", id="alone"),
        pytest.param([past_run("task", 0, 0, 3600, pod="p1")], "1 job (1 Run) used 55% of 2 Pods", id="beside a task"),
    ],
)
def test_a_function_from_before_the_period_uses_slots_until_its_end(tmp_path, tasks, want):
    function = past_run("function", -1e7, -1e7, 36000, mode={"function": {}})
    history = History(tmp_path, [function, *tasks, *pods(2)])
    assert want in history.ask("--since=10h").stdout
    assert want in history.ask("--since=10h", "--html").stdout


TWO_RUNTIMES = [past_run("a", 0, 0, 1), past_run("b", 0, 0, 1, runtime="go"), past_run("a", 0, 0, 1, namespace="other")]


@pytest.mark.parametrize(
    ("words", "want"),
    [
        pytest.param("", ["ns/go", "ns/py", "other/py"], id="a file counts whole"),
        pytest.param("-n ns", ["ns/go", "ns/py"], id="a namespace"),
        pytest.param("runtime/py -A", ["ns/py", "other/py"], id="a Runtime"),
        pytest.param("runtimes py -n other", ["other/py"], id="as kubectl has it"),
    ],
)
def test_each_runtime_gets_a_report(tmp_path, words, want):
    output = History(tmp_path, TWO_RUNTIMES).ask(*words.split(), "-o", "yaml").stdout
    assert [f"{each['namespace']}/{each['runtime']}" for each in yaml.safe_load_all(output)] == want


@pytest.mark.parametrize(
    ("objects", "words", "want"),
    [
        pytest.param([], "", "there are no Runs in any namespace; save them with", id="an empty record"),
        pytest.param(pods(1), "", "there are no Runs", id="only Pods"),
        pytest.param(HOURS, "-n nobody", "no Runs in the namespace nobody; name another", id="a wrong namespace"),
        pytest.param(HOURS, "runtime/go", "has the Runtime go; the Runs have py", id="a wrong Runtime"),
        pytest.param(HOURS, "--since 2026-02-01", "jobs are from 2026-01-01T00:00:00Z to", id="an empty period"),
        pytest.param(HOURS, "--since 10m --until 20m", "no job was created", id="a period that ends first"),
        pytest.param(HOURS, "--since 10m --pods 1", "no job was created", id="nothing to replay"),
        pytest.param(HOURS, "--since yesterday", "is not a duration or a time", id="no time"),
        pytest.param(HOURS, "--since 01/02/2026", "is not a duration or a time", id="a date with two meanings"),
        pytest.param(HOURS, "py", "is not one runtime/NAME", id="a bare name"),
        pytest.param(HOURS, "run/h1 --pods 2", "only a whole Runtime can be replayed", id="a replay of one Run"),
        pytest.param(HOURS, "run/nobody", "run/nobody is not in any namespace", id="a wrong Run"),
        pytest.param(HOURS, "--html /nowhere/a.html", "/nowhere/a.html: no such file", id="a wrong folder"),
        pytest.param(TWO_RUNTIMES, "--pods 2", "ns/go, ns/py, other/py; add runtime/NAME", id="whose size"),
        pytest.param(TWO_RUNTIMES, "run/a", "namespaces ns, other; name one with -n", id="whose Run"),
        pytest.param([past_step("ci", "a", 0, 0, 1)], "wfr/ci", "add `workflowruns`", id="a missing WorkflowRun"),
        pytest.param([*HOURS, past_workflow("ci", 0)], "wfr/ci", "has no Runs", id="a WorkflowRun without Runs"),
    ],
)
def test_a_question_without_an_answer(tmp_path, objects, words, want):
    assert want in History(tmp_path, objects).error(*words.split())


def test_a_file_past_the_limit_is_refused_with_the_remedy(tmp_path, monkeypatch):
    monkeypatch.setattr("berth.manifests.sources.CLUSTER_LIMIT", 100)
    assert "; read the cluster itself with --cluster kubernetes" in History(tmp_path, HOURS).error()


def version(run, number, **metadata):
    return changed(run, "metadata", resourceVersion=str(number), **metadata)


def test_a_saved_watch_keeps_the_deleted_runs(tmp_path):
    session = past_run("s", 0, 0, mode=SESSION, team="released")
    withdrawn = past_run("s", 200, team="withdrawn")
    events = [
        version(past_run("s", 0, team="released"), 1),
        version(session, 2),
        version(deleted(session, 100), 3),
        version(withdrawn, 4, uid="second"),
        version(past_run("other", 230, 230), 5),
        version(withdrawn, 6, uid="second"),  # its deletion
        version(past_run("other", 230, 230), 7, annotations={"a": "b"}),
    ]
    watch = tmp_path / "watch.json"
    watch.write_text("\n".join(json.dumps(each, indent=4) for each in events))
    export = save(tmp_path / "export.json", [version(past_run("other", 230, 230, 950), 9), *pods(1)])
    for files in ([watch, export], [export, watch]):
        result = berth("history", "-o", "json", *(f"--cluster={file}" for file in files))
        teams = json.loads(result.stdout)["recorded"]["teams"]
        found = [(team["team"], team["medianSeconds"], round(team["slotHours"] * 3600)) for team in teams]
        assert found == [("", 0, 720), ("released", 0, 100), ("withdrawn", 30, 0)]


CALLING = [
    past_workflow("ci", 0, labels={TEAM: "web"}, build={}, lint={}, ship={"pre": ["build"], "workflowRunName": "sub"}),
    past_workflow("sub", 131, image={}, push={"pre": ["image"]}),
    past_step("ci", "lint", 1, 1, 2, pod="p1"),
    past_step("ci", "build", 1, 61, 70),
    past_step("ci", "build", 71, 71, 130),
    past_step("sub", "image", 132, 132, 150),
    past_step("sub", "push", 151, 181, 200, pod="p1"),
    past_run("sweep", 0, 0, 61, team="data"),
    past_run("sandbox", 100, 100, 181, pod="p1", mode=SESSION),
    *pods(2),
]


def test_where_the_time_of_a_workflow_went(tmp_path):
    assert History(tmp_path, CALLING).ask("workflowrun/ci").stdout.splitlines() == [
        "workflowrun/ci took 3m20s from Jan 01 00:00 UTC: 1m30s waiting, 1m45s running, 5s between steps.",
        "These jobs decided its end:",
        "JOB         POD   WAITED   RAN    WHO HELD THE SLOTS MEANWHILE",
        "build       p0    1m       1m8s   data 50%, web 1%, idle 49%",
        "sub/image   p0    0s       18s    -",
        "sub/push    p1    30s      19s    sessions 50%, idle 50%",
    ]


@pytest.mark.parametrize(
    ("subject", "want_seconds", "want_jobs"),
    [
        pytest.param("wfr/sub", 69, ["image", "push"], id="a called WorkflowRun"),
        pytest.param("run/sweep", 61, ["sweep"], id="a task"),
        pytest.param("run/ci-build-71", 59, ["build"], id="one step"),
    ],
)
def test_other_builds(tmp_path, subject, want_seconds, want_jobs):
    report = History(tmp_path, CALLING).report(subject)
    assert (report["seconds"], [job["job"] for job in report["path"]]) == (want_seconds, want_jobs)


def chain(length, *, is_cycle):
    """Each WorkflowRun runs a job, and then calls the next."""
    for number in range(length):
        following = f"w{(number + 1) % length if is_cycle else number + 1}"
        call = {"pre": ["own"], "workflowRunName": following}
        own = {"pre": ["own"] if is_cycle else []}
        yield past_workflow(f"w{number}", number, labels={"squad": "a"} if not number else {}, own=own, call=call)
        yield past_step(f"w{number}", "own", number, number, number + 1)


@pytest.mark.parametrize(
    ("length", "is_cycle"),
    [
        pytest.param(1, True, id="a WorkflowRun that calls itself"),
        pytest.param(1200, False, id="a long chain", marks=pytest.mark.costly),
    ],
)
def test_calls_are_followed_to_their_end(tmp_path, length, is_cycle):
    history = History(tmp_path, list(chain(length, is_cycle=is_cycle)))
    assert len(history.report("wfr/w0")["path"]) == length
    [team] = history.report("--team-label", "squad")["recorded"]["teams"]
    assert (team["team"], team["jobs"]) == ("a", length)


@pytest.mark.parametrize(
    ("today", "want_pods", "want_slots", "want_note"),
    [
        pytest.param([], 2, 2, "has no Pods", id="the most that the Runs show"),
        pytest.param(pods(3, 4), 3, 4, "", id="today's Pods"),
        pytest.param(pods(1, 4), 1, 4, "may have changed", id="the pool has shrunk"),
        pytest.param([*pods(2, 4), deleted(pods(3)[2], 9)], 2, 4, "", id="a terminating Pod"),
    ],
)
def test_the_size_of_the_pool(tmp_path, today, want_pods, want_slots, want_note):
    runs = [past_run(name, 0, 0, 9, pod=pod, team="a") for name, pod in (("a", "p0"), ("b", "p0"), ("c", "p1"))]
    report = History(tmp_path, [*runs, past_run("d", 0, 9, 20, team="a"), *today]).report()
    assert (report["recorded"]["pods"], report["slotsOfPod"]) == (want_pods, want_slots)
    assert [want_note in note for note in report["notes"]] == [True] * bool(want_note)
