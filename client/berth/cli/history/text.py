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
    """Yield the report on one Runtime."""
    yield from (title(report), use_line(report), "", table_caption(report))
    yield from waits_table(report).lines()
    if report["backlogs"]:
        yield from ("", "The worst backlogs, and who held the slots:")
        yield from (f"  {line}" for line in backlog_lines(report))
    if size := size_line(report):
        yield from ("", size)
    if remarks := remark_lines(report):
        yield from ("", *remarks)


def title(report: Report) -> str:
    """Name the Runtime and the period."""
    return f"Runtime {report['namespace']}/{report['runtime']}, {_time(report['from'])} to {_time(report['to'])} UTC"


def use_line(report: Report) -> str:
    """Say how much work there was, and how much of the pool it used."""
    recorded = report["recorded"]
    offered = recorded["pods"] * report["slotsOfPod"] * max(report["seconds"], 1)
    work = f"{count(recorded['jobs'], 'job')} ({count(report['runs'], 'Run')})"
    pool = f"{count(recorded['pods'], 'Pod')} of {count(report['slotsOfPod'], 'slot')}"
    return f"{work} used {recorded['slotHours'] * 3600 / offered:.0%} of {pool}."


def table_caption(report: Report) -> str:
    """Explain the cells of `waits_table`."""
    return f"Jobs that waited at most {span(report['withinSeconds'])}, and in brackets the wait that 95% stayed below:"


def waits_table(report: Report) -> Table:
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


def backlog_lines(report: Report) -> list[str]:
    """Return a line for each of the worst backlogs."""
    return [
        f"{_time(each['from'])} for {span(each['seconds'])}, {count(each['lateJobs'], 'late job')}: {_holders(each)}"
        for each in report["backlogs"]
    ]


def size_line(report: Report) -> str:
    """Return the answer to --fewest-pods, or "" if there is none."""
    if "fewestPods" not in report or not report["replays"]:
        return ""
    in_time = f"95% of these jobs start within {span(report['withinSeconds'])}"
    if report["fewestPods"] is None:
        return f"On no number of Pods do {in_time}. Try a longer --within."
    return f"Under Berth, {in_time} on {'at least ' * report['isLowerBound']}{count(report['fewestPods'], 'Pod')}."


def remark_lines(report: Report) -> list[str]:
    """Return the gaps of the record, and the notes."""
    lines = [f"gap: {gap}" for gap in report["gaps"]]
    if report["gaps"] and report["replays"]:
        lines.insert(0, "* These figures are too hopeful, because the record has gaps.")
    return lines + [f"note: {note}" for note in report["notes"]]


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
