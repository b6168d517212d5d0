"""Words the reports of `berth history`."""

import math
from collections.abc import Iterator, Mapping
from datetime import datetime
from itertools import islice
from typing import Any, Final

from berth.cli.output.table import Table
from berth.durations import span

Report = Mapping[str, Any]
NO_TEAM: Final = "(no team)"
_FEWEST_JOBS_FOR_P95: Final = 20
_MOST_HOLDERS: Final = 3
_NOTABLY_IDLE: Final = 0.1


def pool_lines(report: Report) -> Iterator[str]:
    """Yield the report on one Runtime. The first line names it."""
    recorded = report["recorded"]
    within = span(report["withinSeconds"])
    offered = recorded["pods"] * report["slotsOfPod"] * max(report["seconds"], 1)
    work = f"{count(recorded['jobs'], 'job')} ({count(report['runs'], 'Run')})"
    pool = f"{count(recorded['pods'], 'Pod')} of {count(report['slotsOfPod'], 'slot')}"
    yield f"Runtime {report['namespace']}/{report['runtime']}, {_time(report['from'])} to {_time(report['to'])} UTC"
    yield f"{work} used {recorded['slotHours'] * 3600 / offered:.0%} of {pool}."
    yield from ("", f"Jobs that waited at most {within}, and in brackets the wait that 95% stayed below:")
    yield from _waits_table(report).lines()
    if report["gaps"] and report["replays"]:
        yield "* These figures are too hopeful, because the record has gaps."

    if report["backlogs"]:
        yield from ("", "The worst backlogs, and who held the slots:")
    for each in report["backlogs"]:
        when = f"{_time(each['from'])} for {span(each['seconds'])}"
        yield f"  {when}, {count(each['lateJobs'], 'late job')}: {_holders(each)}"

    if report.get("fewestPods"):
        size = "at least " * report["isLowerBound"] + count(report["fewestPods"], "Pod")
        yield from ("", f"Under Berth, 95% of these jobs start within {within} on {size}.")
    elif "fewestPods" in report and report["replays"]:
        yield from ("", f"On no number of Pods do 95% of these jobs start within {within}. Try a longer --within.")
    if report["gaps"] or report["notes"]:
        yield ""
    yield from (f"gap: {gap}" for gap in report["gaps"])
    yield from (f"note: {note}" for note in report["notes"])


def _waits_table(report: Report) -> Table:
    """Return a row for all jobs and one for each team, with a column for the record and for each replay."""
    recorded = report["recorded"]
    replays = report["replays"]
    teams = [team["team"] for team in recorded["teams"]]
    by_team = [{team["team"]: team for team in play["teams"]} for play in (recorded, *replays)]
    if len(teams) == 1:
        rows = [_row(teams[0] or "(all)", recorded, *replays)]
    else:
        rows = [_row("(all)", recorded, *replays)]
        rows += [_row(team or NO_TEAM, *(play.get(team, {}) for play in by_team)) for team in teams]
    sizes = [f"BERTH, {count(replay['pods'], 'Pod').upper()}{'*' * bool(report['gaps'])}" for replay in replays]
    return Table(["TEAM", "JOBS", "SLOT-HOURS", "MEDIAN", "RECORDED", *sizes], rows)


def _row(name: str, recorded: Report, *replays: Report) -> list[str]:
    median = span(recorded["medianSeconds"]) if recorded["jobs"] else ""
    cells = [_cell(recorded, ""), *(_cell(replay, "~") for replay in replays)]
    return [name, f"{recorded['jobs']:,}", f"{recorded['slotHours']:,.1f}", median, *cells]


def _cell(figures: Report, about: str) -> str:
    if not figures.get("jobs"):
        return ""
    # It is rounded down, so that 94.6 % does not look like enough.
    share = f"{math.floor(round(figures['within'] * 100, 9))}%"
    if figures["jobs"] < _FEWEST_JOBS_FOR_P95:
        return share
    return f"{share} ({about}{span(figures['p95Seconds'])})"


def build_lines(report: Report) -> Iterator[str]:
    """Yield the report on one WorkflowRun or Run."""
    parts = f"{span(report['waitedSeconds'])} waiting, {span(report['ranSeconds'])} running"
    if report["kind"] == "workflowrun":
        parts += f", {span(report['betweenStepsSeconds'])} between steps"
    yield f"{report['kind']}/{report['name']} took {span(report['seconds'])} from {_time(report['from'])} UTC: {parts}."
    if report["kind"] == "workflowrun":
        yield "These jobs decided its end:"
    rows = []
    for job in report["path"]:
        name = job["job"] if job["workflowRun"] in ("", report["name"]) else f"{job['workflowRun']}/{job['job']}"
        rows.append([name, job["pod"], span(job["waitedSeconds"]), span(job["ranSeconds"]), _holders(job)])
    yield from Table(["JOB", "POD", "WAITED", "RAN", "WHO HELD THE SLOTS MEANWHILE"], rows).lines()
    yield from (f"note: {note}" for note in report["notes"])


def _holders(wait: Report) -> str:
    words = [f"{holder} {share:.0%}" for holder, share in islice(wait["held"].items(), _MOST_HOLDERS)]
    if others := sum(islice(wait["held"].values(), _MOST_HOLDERS, None)):
        words.append(f"others {others:.0%}")
    if (wait["idle"] or 0) >= _NOTABLY_IDLE:
        words.append(f"idle {wait['idle']:.0%}")
    return ", ".join(words)


def count(number: int, noun: str) -> str:
    """Format `1 Pod` or `2,000 Pods`."""
    return f"{number:,} {noun}{'s' * (number != 1)}"


def _time(timestamp: str) -> str:
    return f"{datetime.fromisoformat(timestamp):%b %d %H:%M}"
