"""Reads a record, and makes the reports of `berth history`: one for each Runtime, or one for a WorkflowRun or a Run."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Final

from berth.durations import span
from berth_server.app.embedded.history.record import PastRecord
from berth_server.app.embedded.history.sources import EXPORT, RecordSource, read
from berth_server.app.errors import StartError
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config
from berth_server.config.loading import load_config
from berth_server.inspection.history import figures, gaps
from berth_server.inspection.history.build import describe_build
from berth_server.inspection.history.jobs import JSON, PastJob, Period, timestamp
from berth_server.kube.memory.bundles import LoadReporter
from berth_server.objects.frozen import Frozen
from berth_server.objects.plural import counted, joined

__all__ = ["HistoryQuestion", "RecordSource", "StartError", "answer"]

_TEAM_LABEL: Final = "berth.dev/team"
_MOST_REPLAYED_RUNS: Final = 20_000
_HAS_GAPS: Final = "a record with gaps is not replayed; close them, or add --allow-gaps for too hopeful figures"
_DELETED: Final = (
    "Probably Runs have been deleted, as kruntimes' SDKs do with sessions."
    " To keep them, save `kubectl get runs -w -o json` for a day, and give that file and an export to --cluster."
)


class HistoryQuestion(Frozen):
    """The arguments of `berth history`. A number in `since` or `until` is the seconds before the end of the record."""

    kind: str = "runtime"
    name: str = ""
    since: datetime | float | None = None
    until: datetime | float | None = None
    team_label: str = ""
    within: float = 60
    replays: bool = False
    pods: Sequence[int] = ()
    finds_size: bool = False
    config_file: str = ""
    allows_gaps: bool = False
    has_timelines: bool = False


def answer(
    origin: RecordSource, question: HistoryQuestion, progress: Callable[[str], None], note: Callable[[str], None]
) -> list[JSON]:
    """`progress` gets a line about the current step, and `note` each remark about the files. Raises StartError."""
    config = _config_of(question, note)
    record = PastRecord(question.team_label or config.share_by or _TEAM_LABEL)
    read(origin, record, LoadReporter(progress, note))
    progress("summing up")
    record.finish()

    where = f"in the namespace {origin.namespace}" if origin.namespace else "in any namespace"
    if not record.jobs:
        fix = f"save them with `{EXPORT}`" if origin.files else "kruntimes keeps a finished Run until it is deleted"
        raise StartError(f"there are no Runs {where}; {'name another with -n, or use -A' if origin.namespace else fix}")
    if question.kind != "runtime":
        return [_report_on_build(record, question, where)]
    period = Period(_moment(question.since, record.now, -math.inf), _moment(question.until, record.now, math.inf))
    chosen = _choose_runtimes(record, question, period, where)
    return [_PoolReport(record, jobs, period, question).make(config, progress) for jobs in chosen]


def _config_of(question: HistoryQuestion, note: Callable[[str], None]) -> Config:
    """Without a file, a replay is that of the set-up `kruntimes`, which has fair shares."""
    if not question.config_file:
        return Config(share_by=question.team_label or _TEAM_LABEL)
    try:
        config = load_config(question.config_file)
    except ConfigError as error:
        raise StartError(str(error)) from None
    for warning in config.warnings:
        note(warning)
    return replace(config, share_by=config.share_by and (question.team_label or config.share_by))


def _choose_runtimes(record: PastRecord, question: HistoryQuestion, period: Period, where: str) -> list[list[PastJob]]:
    by_runtime = record.by_runtime()
    named = {key: jobs for key, jobs in by_runtime.items() if question.name in ("", key[1])}
    if not named:
        runtimes = joined(sorted({runtime for _, runtime in by_runtime}))
        raise StartError(f"no Run {where} has the Runtime {question.name}; the Runs have {runtimes}")

    selected = {key: period.select(jobs) for key, jobs in named.items()}
    # A function from before the period has used slots in it, but leaves nothing to replay.
    chosen = {
        key: jobs for key, jobs in selected.items() if any(job.is_counted or not question.replays for job in jobs)
    }
    if not chosen:
        times = [job.created for jobs in named.values() for job in jobs]
        first_and_last = f"the jobs are from {timestamp(min(times))} to {timestamp(max(times))}"
        raise StartError(f"no job was created in that period; {first_and_last}, so change --since or --until")
    if question.pods and len(chosen) > 1:
        runtimes = joined(["/".join(key) for key in chosen])
        raise StartError(f"--pods is the size of one Runtime, and there are {runtimes}; add runtime/NAME and -n")
    return list(chosen.values())


def _moment(given: datetime | float | None, now: float, default: float) -> float:
    if given is None:
        return default
    return given.timestamp() if isinstance(given, datetime) else now - given


def _report_on_build(record: PastRecord, question: HistoryQuestion, where: str) -> JSON:
    title = f"{question.kind}/{question.name}"
    found = list(record.builds_named(question.kind, question.name))
    if not found:
        has_steps = question.kind == "workflowrun" and any(job.workflow == question.name for job in record.jobs)
        fix = "its Runs are, so add `workflowruns` to the export" if has_steps else "it may have been deleted"
        raise StartError(f"{title} is not {where}; {fix}")
    namespaces = sorted({namespace for namespace, _, _ in found})
    if len(namespaces) > 1:
        raise StartError(f"{title} is in the namespaces {joined(namespaces)}; name one with -n")
    namespace, created, own = found[-1]  # a saved watch may have several of one name
    if not own:
        raise StartError(f"{title} has no Runs; ask `berth why` if it has not ended")

    notes: list[str] = []
    used = {(namespace, job.spec["runtime"]) for job in own}
    pools = {key[1]: (record.pool_of(jobs, notes), jobs) for key, jobs in record.by_runtime().items() if key in used}
    notes += _notes_on_runs(record, own)
    head = {"kind": question.kind, "namespace": namespace, "name": question.name}
    return head | describe_build(own, created, pools) | {"notes": list(dict.fromkeys(notes))}


def _notes_on_runs(record: PastRecord, jobs: Sequence[PastJob]) -> Iterator[str]:
    steps = [step for job in jobs for step in job.steps]
    if unfinished := sum(step.is_unfinished for step in steps):
        yield f"{counted(unfinished, 'Run')} had not ended by {timestamp(record.now)}. Times count until then."
    if retries := sum(step.is_retry for step in steps):
        yield f"{counted(retries, 'Run')} had several attempts. An attempt on a Pod that was lost counts as waiting."


class _PoolReport:
    """The report on one Runtime."""

    def __init__(self, record: PastRecord, jobs: list[PastJob], period: Period, question: HistoryQuestion) -> None:
        self._record = record
        self._question = question
        self._notes: list[str] = []
        self._jobs = jobs
        self._period = period
        if question.replays and question.since is None:
            self._keep_newest_runs()
        self._pool = record.pool_of(self._jobs, self._notes)
        self._counted = [job for job in self._jobs if job.is_counted]
        self._unexplained = gaps.unexplained_waits(self._jobs, self._pool)
        self._gaps: list[str] = []

    def _keep_newest_runs(self) -> None:
        in_period = (job for job in self._jobs if job.is_counted)
        creations = [job.created for job in in_period for _ in job.steps]
        if len(creations) <= _MOST_REPLAYED_RUNS:
            return
        self._period = replace(self._period, since=creations[-_MOST_REPLAYED_RUNS])
        self._jobs = self._period.select(self._jobs)
        self._notes.append(
            f"A replay takes the newest {_MOST_REPLAYED_RUNS:,} of the {len(creations):,} Runs. --since takes more."
        )

    def make(self, config: Config, progress: Callable[[str], None]) -> JSON:
        """Return the report."""
        question = self._question
        pool = self._pool
        self._notes += _notes_on_runs(self._record, self._counted)
        self._check_record()
        replays, size = self._what_if(config, progress) if question.replays else ({}, {})

        since = max(self._period.since, self._jobs[0].created)
        until = min(self._period.until, max(job.end for job in self._jobs))
        played = [(pool.pods, self._jobs), *replays.items()]
        last_end = min(self._period.until, max(job.end for _, jobs in played for job in jobs))
        plays: list[JSON] = []
        for pods, jobs in played:
            plays.append({"pods": pods} | figures.summary(jobs, self._period, question.within, is_replay=bool(plays)))
            if question.has_timelines:
                plays[-1]["timeline"] = figures.timeline(jobs, since, max(last_end, since + 1))

        return {
            "namespace": pool.namespace,
            "runtime": pool.runtime,
            **figures.between(since, until),
            "runs": sum(len(job.steps) for job in self._counted),
            "slotsOfPod": pool.slots,
            "withinSeconds": question.within,
            "recorded": plays[0],
            "replays": plays[1:],
            "backlogs": figures.backlogs(self._jobs, pool, question.within),
            **size,
            "gaps": self._gaps,
            "notes": self._notes,
        }

    def _check_record(self) -> None:
        total = len(self._counted)
        if not any(job.team for job in self._jobs):
            self._notes.append(f"No job has the label {self._record.team_label}. --team-label names another for teams.")
        if orphans := sum(map(self._record.lacks_workflow, self._counted)):
            remarks = self._notes if gaps.is_harmless(orphans, total) and orphans < total else self._gaps
            remarks.append(
                f"The record lacks the WorkflowRuns of {counted(orphans, 'job')}, and so their teams and their order."
                " Add `workflowruns` to the export, or get the right to list them."
            )
        if self._unexplained is None:
            return
        since, until = self._unexplained.worst
        waited = f"{len(self._unexplained.jobs):,} of {total:,} jobs waited for a Pod that seems free"
        when = f"most of them for {span(until - since)} from {timestamp(since)}"
        if self._unexplained.is_gap:
            incident = "If that was an outage, a rollout or a broken Pod, leave it out with --since or --until."
            self._gaps.append(f"{waited}, {when}. {_DELETED} {incident}")
        else:
            self._notes.append(f"{waited}, {when}. A replay does not repeat that.")

    def _what_if(self, config: Config, progress: Callable[[str], None]) -> tuple[dict[int, list[PastJob]], JSON]:
        """Return the jobs as they would have run at each size, and the fields about the fewest Pods or a refusal."""
        from berth_server.app.embedded.history.what_if import WhatIf  # noqa: PLC0415 - loads the whole scheduler

        question = self._question
        what_if = WhatIf(self._record, self._jobs, self._pool, config, question.within, progress)
        size: JSON = {"fewestPods": None} if question.finds_size else {}
        if refusal := what_if.why_no_replay():
            return {}, size | {"refusal": refusal}
        if not self._gaps and what_if.beats_berth_itself(self._unexplained.jobs if self._unexplained else ()):
            self._gaps.append(
                f"Berth placed these Runs, but their replay on the same number of Pods waits much less. {_DELETED}"
                " If Berth had another configuration, give it with --config."
                " If the release or the pool's size has changed, leave out the time before with --since."
            )
        if self._gaps and not question.allows_gaps:
            return {}, size | {"refusal": _HAS_GAPS}

        replays = {pods: what_if.played_on(pods) for pods in question.pods or [self._pool.pods]}
        if question.finds_size:
            fewest = what_if.fewest_pods()
            size = {"fewestPods": fewest, "isLowerBound": bool(self._gaps) or any(job.has_ttl for job in self._jobs)}
            replays |= {fewest: what_if.played_on(fewest)} if fewest else {}
        self._notes += [*what_if.assumptions(), "Deleted Runs are not counted."]
        return dict(sorted(replays.items())), size
