"""The benchmark of waits, and the values for training that it measures."""

from dataclasses import replace
from random import Random

import pytest

from benchmarks.waits.__main__ import TRAINING_VALUES, main, play_on_berth
from benchmarks.waits.models import first_fit, keep_one
from benchmarks.waits.replay import replay
from benchmarks.waits.trace import read_trace
from benchmarks.waits.work import CASES, HOUR, Job, Work
from berth_server.config.loading import parse_config
from testkit.chart.values import config_of

HEADER = "job_id,submission_time,duration,num_gpu\n"
TRAINING = config_of(TRAINING_VALUES)


@pytest.mark.costly
@pytest.mark.one_in(4)
@pytest.mark.parametrize("case", CASES)
def test_without_reservations_berth_is_first_fit(case):
    work = CASES[case](Random(1))
    work = replace(work, jobs=work.jobs[:60])
    starts = play_on_berth(HOUR, parse_config("queue: {reserveAfter: 0s}"), work)
    assert starts == pytest.approx(first_fit(work), abs=30)


@pytest.mark.costly
async def test_the_values_for_training_start_a_gang_among_long_jobs_as_soon_as_the_model_does():
    gang = Job(3.5 * HOUR, HOUR, units=8, members=2)
    jobs = [gang, *(Job(hour * HOUR, 3.9 * HOUR, units=4) for hour in range(12))]
    work = Work(sorted(jobs, key=lambda job: job.submitted), "aa")
    starts = await replay(work, TRAINING, check_seconds=450)
    assert (starts[gang], keep_one(work)[gang], first_fit(work)[gang]) == (6.9 * HOUR, 6.9 * HOUR, 14.9 * HOUR)


def printed(folder, capsys, trace, config=None, hosts=2):
    (folder / "jobs.csv").write_text(trace)
    flags = [f"--trace={folder / 'jobs.csv'}", f"--nodes={hosts}"]
    if config is not None:
        (folder / "config.yaml").write_text(config)
        flags.append(f"--config={folder / 'config.yaml'}")
    main(flags)
    return " ".join(capsys.readouterr().out.split())


PACKING_SCHEDULER = """schedulerConfig: |
  apiVersion: kubescheduler.config.k8s.io/v1
  kind: KubeSchedulerConfiguration
  profiles: [{pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}]}]
kinds: {pod: {schedulerNames: [default-scheduler]}}
"""


@pytest.mark.costly
@pytest.mark.parametrize(
    ("config", "row"),
    [
        pytest.param(None, "packing", id="the built-in row"),
        pytest.param(TRAINING_VALUES.read_text(), "CONFIG", id="values"),
        pytest.param("USER-SUPPLIED VALUES:\nkinds: {pod: {pack: [cpu]}}", "CONFIG", id="helm get values"),
        pytest.param("kinds: {pod: {mode: auto, pack: [cpu]}}", "CONFIG", id="a mode of the chart"),
        pytest.param("{queue: {}, kinds: {pod: {pack: [cpu]}}}", "CONFIG", id="a configuration"),
        pytest.param(PACKING_SCHEDULER, "CONFIG", id="kube-scheduler's file"),
    ],
)
def test_packing_leaves_a_whole_node(tmp_path, capsys, config, row):
    output = printed(tmp_path, capsys, HEADER + "a,0,3600,1\nb,0,3600,1\nc,1,60,8", config)
    assert "Berth's defaults 0.33 (1)" in output
    assert f"Berth with {row} 0.00 (0)" in output


WRONG_ARGUMENT = "profiles: [{name: default, plugins: {NodeResourcesFit: {arguments: {scoringStrategy: Most}}}}]"


@pytest.mark.parametrize(
    ("config", "want"),
    [
        pytest.param(WRONG_ARGUMENT, "scoringStrategy: must be one of", id="an argument"),
        pytest.param(f"config: {{{WRONG_ARGUMENT}}}", "scoringStrategy: must be one of", id="the same in values"),
        pytest.param("{replicaCount: 1, queue: {}}", "queue: is no value of the chart", id="both sorts"),
        pytest.param("config: {queue: {giveUpAfter: x}}", "giveUpAfter: must be a duration", id="a value"),
        pytest.param("[a]", "must be a map", id="a list"),
    ],
)
def test_a_bad_configuration_gets_one_error(tmp_path, capsys, config, want):
    with pytest.raises(SystemExit, match=f"config.yaml: .*{want}"):
        printed(tmp_path, capsys, HEADER + "a,0,1,1", config)
    assert not capsys.readouterr().out


@pytest.mark.costly
def test_runs_are_played_with_and_without_their_owners(tmp_path, capsys):
    trace = "submission_time,duration,slots,owner\n0,60,4,a\n1,60,4,a\n2,60,1,b"
    output = printed(tmp_path, capsys, trace, hosts=1)
    assert "all small whole Pod" in output
    assert "set-up kruntimes 59 (118) 118 (118)" in output
    assert "set-up with owners 59 (119) 58 (58)" in output


@pytest.mark.costly
@pytest.mark.parametrize("separator", [",", ";"])
def test_a_trace_is_played_with_a_configuration(tmp_path, capsys, separator):
    trace = tmp_path / "jobs.csv"
    trace.write_text((HEADER + "b,4600,60,16\n\na,1000,7200,8\nc,1000,60,64\n").replace(",", separator), "utf-8-sig")
    config = tmp_path / "config.yaml"
    config.write_text("queue: {giveUpAfter: 1h}")
    main([f"--trace={trace}", f"--config={config}", "--nodes=2"])
    output = " ".join(capsys.readouterr().out.split())
    assert "left out as too large: 1" in output
    for scheduler in ("first fit", "one reservation", "Berth's defaults", "Berth with CONFIG"):
        assert f"{scheduler} 0.50 (1) 0.00 (0) 1.00 (1) 50.0% 0" in output


TWO_JOBS = "a,0,60,1\nb,7200,180,16\n"


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(HEADER + TWO_JOBS + "c,9000,5,0", id="a job without GPUs"),
        pytest.param(HEADER + "a,2026-11-02T00:00:00Z,60,1\nb,2026-11-02T03:00:00+01:00,180,16", id="dates"),
        pytest.param(HEADER + "a,2026-11-02,60,1\nb,2026-11-02 02:00:00.000,180,16", id="dates without a zone"),
        pytest.param(HEADER + "a,2026/03/13 09:16:00,60,1\nb,2026/03/13 11:16,180,16", id="the year first"),
        pytest.param(HEADER + "a,31.03.2026 23:00:00,60,1\nb,01.04.2026 01:00:00,180,16", id="points"),
        pytest.param(HEADER + 'a,13 Mar 2026 11:16:00,60,1\nb,"March 13, 2026 1:16 PM",180,16', id="a month's name"),
        pytest.param(HEADER + "a,20261102,60,1\nb,20268302,180,16", id="seconds that look like a date"),
        pytest.param('Jobs by submission time; "May\n\n' + HEADER + TWO_JOBS, id="a title"),
        pytest.param(("sep=,\n" + HEADER + TWO_JOBS).replace(",", ";"), id="sep="),
        pytest.param('Job,"Submission Time", DURATION,numGpu\n' + TWO_JOBS, id="other spellings"),
    ],
)
def test_the_forms_of_a_trace(tmp_path, text):
    trace = tmp_path / "jobs.csv"
    trace.write_text(text)
    work, summary = read_trace(trace, 2)
    assert [(job.submitted, job.seconds, job.members) for job in work.jobs] == [(0, 60, 1), (7200, 180, 2)]
    assert summary.startswith("The trace spans 2.0 hours. Jobs: 2. Median duration: 2.0 minutes. Most GPUs: 16.")
    assert ("no GPUs: 1." in summary) == text.endswith(",0")


@pytest.mark.parametrize(
    ("times", "want"),
    [
        pytest.param(("46094.39", "46101.5"), True, id="day numbers"),
        pytest.param(("46094", "46400"), True, id="whole days"),
        pytest.param(("46094.39", "60000"), False, id="seconds of several hours"),
        pytest.param(("0.39", "7.5"), False, id="seconds from the start"),
    ],
)
def test_day_numbers_of_a_spreadsheet_get_a_warning(tmp_path, times, want):
    trace = tmp_path / "jobs.csv"
    trace.write_text(HEADER + "".join(f"a,{time},60,1\n" for time in times))
    assert ("day numbers" in read_trace(trace, 2)[1]) == want


@pytest.mark.parametrize(("column", "size"), [("num_gpu", 8), ("slots", 4)])
def test_the_priorities_of_a_trace_order_its_jobs(tmp_path, column, size):
    trace = tmp_path / "jobs.csv"
    rows = [f"0,60,{size},{priority}" for priority in (-1, "", 5, 1000)]
    trace.write_text("\n".join([f"submission_time,duration,{column},priority", *rows]))
    work, _summary = read_trace(trace, 1)
    starts = play_on_berth(30, parse_config(""), work)
    assert [starts[job] for job in work.jobs] == [180, 120, 60, 0]


@pytest.mark.parametrize(
    ("text", "want"),
    [
        pytest.param("", "needs one column submission_time", id="empty"),
        pytest.param(HEADER, "has no jobs", id="only a header"),
        pytest.param(HEADER + "a,0,1,1\nb,0,1h,1", "line 3: duration is '1h'; give seconds", id="no number"),
        pytest.param(HEADER + "a,0,1,0", "num_gpu is 0 in every line", id="no GPUs"),
        pytest.param("Jobs\n" + HEADER + "a,01/02/2026,1,1", "line 3: .*or a date such as", id="an ambiguous date"),
        pytest.param(HEADER + "a,2026-13-01,1,1", "line 2: submission_time is '2026-13-01'", id="no such date"),
        pytest.param("priority," + HEADER + "high,a,0,1,1", "line 2: priority is 'high'", id="a class's name"),
        pytest.param("Duration," + HEADER, "several columns duration", id="a column twice"),
        pytest.param("submission_time,duration,slots\n0,1,5", "scale the slots", id="a Run above a Pod"),
        pytest.param(HEADER + "a,nan,1,1", "line 2: submission_time is 'nan'", id="nan"),
        pytest.param(HEADER + "a,0,-1,1", "line 2: duration is '-1'", id="negative"),
        pytest.param(HEADER + "a,0,1,0.5", "line 2: num_gpu is '0.5'; give a whole number", id="half a GPU"),
        pytest.param(HEADER + "a,0,1", "line 2: num_gpu is ''", id="a short row"),
        pytest.param(HEADER + "a,0,1,200,8", "line 2 has more values", id="a long row"),
        pytest.param(HEADER + '"a,0,1,1', "line 2: unexpected end of data", id="an open quote"),
        pytest.param(HEADER + "a,0,1,1\nb,1e12,1,1", "give it in seconds", id="milliseconds"),
        pytest.param(HEADER + "a,0,1,999", "set NODES", id="nothing fits"),
        pytest.param(HEADER + "a,0,1,1\nTotal,0,1,1", "line 3 is a total", id="a total"),
        pytest.param(HEADER.replace(",", ";") + "a;0;7.200;1", "line 2: the point in duration", id="thousands"),
    ],
)
def test_a_bad_trace_gets_one_error(tmp_path, text, want):
    trace = tmp_path / "jobs.csv"
    trace.write_text(text)
    with pytest.raises(SystemExit, match=f"jobs.csv.*{want}"):
        main([f"--trace={trace}"])
