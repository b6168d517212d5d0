"""Prints how long jobs of each size wait under Berth, beside first fit and a plain model with one reservation."""

import argparse
import asyncio
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from random import Random
from statistics import fmean
from typing import Final

from benchmarks.waits.models import first_fit, keep_one
from benchmarks.waits.preemption import preempt_on_berth, preempt_on_model
from benchmarks.waits.progress import Progress
from benchmarks.waits.replay import kinds_of, replay
from benchmarks.waits.runs import replay_runs
from benchmarks.waits.trace import TraceError, read_trace
from benchmarks.waits.work import CASES, HOUR, Job, Starts, Work
from berth_server.app.components import profiles_of
from berth_server.config.faults import ConfigError
from berth_server.config.file import Config
from berth_server.config.loading import load_config
from berth_server.framework.enabled_plugins import ProfileError
from testkit.chart.values import config_of, has_values

_VALUES: Final = Path(__file__).parents[2] / "examples/helm"
TRAINING_VALUES: Final = _VALUES / "training.yaml"
_CHECK_SECONDS_FOR_PODS: Final = 450
_Scheduler = Callable[[Work], Starts]


def main(argv: Sequence[str] | None = None) -> None:
    """Play the trace, or else the generated cases."""
    arguments = _parse_arguments(argv)
    try:
        config = _read_config(arguments.config) if arguments.config else None
        cases = _cases(arguments)
    except (ConfigError, TraceError) as error:
        sys.exit(f"error: {error}")
    for name, works in cases.items():
        _print_table(name, works, _schedulers(works[0], config, arguments.check_every))
        if not works[0].is_of_runs and len({job.priority for job in works[0].jobs}) > 1:
            _print_preemption(works, config, arguments.check_every or _CHECK_SECONDS_FOR_PODS)


def _parse_arguments(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.waits", description=__doc__)
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--only", action="append", choices=CASES, help="play only this generated case")
    source.add_argument("--trace", type=Path, help="a CSV file with job_id,submission_time,duration,num_gpu")
    parser.add_argument("--nodes", type=_positive, help="the trace's Nodes of 8 GPUs, or Runtime Pods of 4 slots")
    parser.add_argument(
        "--config", type=Path, help="a configuration file or chart values, to compare with the defaults"
    )
    parser.add_argument("--seeds", type=_positive, default=1, help="how often each case is generated")
    parser.add_argument(
        "--check-every", type=_positive, help="seconds between two checks of Pods' standing reservations"
    )
    return parser.parse_args(argv)


def _positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)


def _read_config(path: Path) -> Config:
    """Raises ConfigError, also for what only the plugins check."""
    config = config_of(path) if has_values(path) else load_config(path)
    try:
        profiles_of(config, list(kinds_of(config)))
    except ProfileError as error:
        raise ConfigError([f"{path}: {error}"]) from None
    for warning in config.warnings:
        print(f"warning: {warning}", file=sys.stderr)
    return config


def _cases(arguments: argparse.Namespace) -> dict[str, list[Work]]:
    if arguments.trace is None:
        seeds = range(1, arguments.seeds + 1)
        return {name: [CASES[name](Random(seed)) for seed in seeds] for name in arguments.only or CASES}
    work, summary = read_trace(arguments.trace, arguments.nodes)
    print(summary)
    return {"trace": [work]}


def _schedulers(work: Work, own_config: Config | None, check_seconds: int | None) -> dict[str, _Scheduler]:
    # A server checks every 5 s, which would make weeks of work take hours.
    on_berth = partial(play_on_berth, check_seconds or _CHECK_SECONDS_FOR_PODS)
    schedulers: dict[str, _Scheduler] = {"first fit": first_fit, "one reservation": keep_one}
    schedulers["Berth's defaults"] = partial(on_berth, Config())
    if own_config is not None:
        schedulers["Berth with CONFIG"] = partial(on_berth, own_config)
    elif work.is_of_runs:
        setup = partial(on_berth, config_of(_VALUES / "kruntimes.yaml"))
        schedulers["set-up kruntimes"] = partial(_play_without_owners, setup)
        if any(job.team for job in work.jobs):
            schedulers["set-up with owners"] = setup
    else:
        training = config_of(TRAINING_VALUES)
        schedulers["Berth with packing"] = partial(on_berth, Config(pods=training.pods))
        schedulers["Berth for training"] = partial(on_berth, training)
    return schedulers


def play_on_berth(check_seconds: int, config: Config, work: Work) -> Starts:
    """Return when Berth starts each job."""
    return replay_runs(work, config) if work.is_of_runs else asyncio.run(replay(work, config, check_seconds))


def _play_without_owners(play: _Scheduler, work: Work) -> Starts:
    originals = {replace(job, team=""): job for job in work.jobs}
    starts = play(replace(work, jobs=list(originals)))
    return {originals[job]: start for job, start in starts.items()}


def _print_table(name: str, works: Sequence[Work], schedulers: Mapping[str, _Scheduler]) -> None:
    first = works[0]
    jobs = sum(len(work.jobs) for work in works)
    hosts = "Runtime Pods" if first.is_of_runs else "Nodes"
    unit = "seconds" if first.is_of_runs else "hours"
    print(f"\n{name}: {jobs} jobs on {len(first.hosts)} {hosts}. Mean (and longest) wait in {unit}:")
    columns = sorted({_column_of(job, work) for work in works for job in work.jobs})
    titles = ["all", *(title for _position, title in columns)]
    print(" " * 18, *(f"{title:>18}" for title in titles), "   use  unstarted")

    for scheduler, play in schedulers.items():
        results = [(work, play(work)) for work in works]
        waits = defaultdict(list)
        for work, starts in results:
            for job in work.jobs:
                waits[_column_of(job, work)].append(starts.get(job, work.end) - job.submitted)
        by_column = [waits[column] for column in columns]
        all_waits = list(chain.from_iterable(by_column))
        cells = [f"{_format_waits(each, first):>18}" for each in (all_waits, *by_column)]
        use = fmean(share_in_use(work, starts) for work, starts in results)
        unstarted = jobs - sum(len(starts) for _work, starts in results)
        print(f"{scheduler:18}", *cells, f"{use:6.1%} {unstarted:10}", flush=True)


def _print_preemption(works: Sequence[Work], own_config: Config | None, check_seconds: int) -> None:
    def on_berth(config: Config, work: Work) -> Progress:
        return asyncio.run(preempt_on_berth(work, config, check_seconds))

    schedulers: dict[str, Callable[[Work], Progress]] = {
        "kube's victims": preempt_on_model,
        "Berth's defaults": partial(on_berth, Config()),
    }
    if own_config is not None:
        schedulers["Berth with CONFIG"] = partial(on_berth, own_config)
    print("\nWith preemption. Mean (and longest) hours without work. Lost, and held by broken gangs, in GPU-hours:")
    columns = sorted({_column_of(job, work) for work in works for job in work.jobs})
    titles = [f"{title:>18}" for _position, title in columns]
    print(" " * 18, *titles, *(f"{title:>14}" for title in ("evicted Pods", "stopped gangs", "lost", "held")))

    for scheduler, play in schedulers.items():
        results = [play(work) for work in works]
        waits = defaultdict(list)
        for work, result in zip(works, results, strict=True):
            for job in work.jobs:
                waits[_column_of(job, work)].append(result.waits[job])
        totals = [
            sum(result.evicted_pods for result in results),
            sum(result.stopped_gangs for result in results),
            sum(result.lost for result in results) / HOUR,
            sum(result.held_by_broken for result in results) / HOUR,
        ]
        cells = [f"{_format_waits(waits[column], works[0]):>18}" for column in columns]
        print(f"{scheduler:18}", *cells, *(f"{total:14.0f}" for total in totals), flush=True)


def _column_of(job: Job, work: Work) -> tuple[tuple[str, int, int], str]:
    """Return the position and the title of the job's column."""
    units = job.members * job.units
    size = (units >= work.units) + (units > work.units)
    title = ("small", "whole Pod" if work.is_of_runs else "whole Node", "several Nodes")[size]
    if job.priority:
        title = f"{title} @{job.priority}"
    if work.hosts[0] != work.hosts[-1]:
        title = f"{job.node_pool}: {title}"
    return (job.node_pool, job.priority, size), title


def _format_waits(waits: Sequence[float], work: Work) -> str:
    if work.is_of_runs:
        return f"{fmean(waits):.0f} ({max(waits):.0f})"
    return f"{fmean(waits) / HOUR:.2f} ({max(waits) / HOUR:.0f})"


def share_in_use(work: Work, starts: Starts) -> float:
    """Return the mean share of the units that were in use, up to the last submission."""
    span = max(work.jobs[-1].submitted, 1)
    used = sum(
        job.members * job.units * min(job.seconds, span - start) for job, start in starts.items() if start < span
    )
    return used / (span * len(work.hosts) * work.units)


if __name__ == "__main__":
    main()
