"""Describes the work of a replay, and generates the built-in cases.

A *host* is a Node or a Runtime Pod, and a *unit* is one of its GPUs or slots.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Final

HOUR: Final = 3600
DAY: Final = 24 * HOUR
GPUS_OF_NODE: Final = 8
SLOTS_OF_POD: Final = 4
_WORKING_DAY: Final = 8 * HOUR
_TRAINING_SPAN: Final = 4 * DAY
_WEIGHT_OF_GPUS: Final = {1: 45, 2: 10, 4: 15, 8: 20, 16: 7, 32: 3}
_SPREAD: Final = 1.3
"""The sigma of the log-normal durations. One job in ten lasts over five times the median."""


@dataclass(frozen=True, eq=False)
class Job:
    """A Pod, a Run or a gang. It declares no run time. Times are in seconds."""

    submitted: float
    seconds: float
    units: int = 1
    """Of each member."""
    members: int = 1
    priority: int = 0
    node_pool: str = "a"
    team: str = "a"
    """Empty for a Run without the label."""
    mode: str = "task"
    """Of a Run. A session has all units of its host."""


Starts = dict[Job, float]
"""When each job has started. A job that has not is missing."""


@dataclass(frozen=True)
class Work:
    """Jobs in the order of their submission, and the cluster for them."""

    jobs: Sequence[Job]
    hosts: Sequence[str]
    """The node pool of each host."""
    is_of_runs: bool = False

    @property
    def units(self) -> int:
        """Of each host."""
        return SLOTS_OF_POD if self.is_of_runs else GPUS_OF_NODE

    @property
    def end(self) -> float:
        """When a replay stops, even if jobs still wait."""
        return self.jobs[-1].submitted + (2 * HOUR if self.is_of_runs else 30 * DAY)


def training_job(submitted: float, seconds: float, gpus: int) -> Job:
    """Return a Pod, or a gang of whole Nodes if a Node has too few GPUs."""
    return Job(submitted, seconds, min(gpus, GPUS_OF_NODE), math.ceil(gpus / GPUS_OF_NODE))


def _training(draw: Random, *, urgent_share: float = 0.0) -> Work:
    jobs = [replace(job, priority=int(draw.random() < urgent_share)) for job in _training_jobs(draw, 12, load=0.8)]
    return Work(jobs, "a" * 12)


def _training_with_small_gangs(draw: Random) -> Work:
    """A job of 2 or 4 GPUs has a Pod for each."""
    work = _training(draw)
    jobs = [replace(job, units=1, members=job.units) if job.units < GPUS_OF_NODE else job for job in work.jobs]
    return replace(work, jobs=jobs)


def _two_node_pools(draw: Random) -> Work:
    """The first pool is overloaded, which must not harm the second."""
    others = [replace(job, node_pool="b") for job in _training_jobs(draw, 8, load=0.75)]
    return Work(_in_order(*_training_jobs(draw, 4, load=1.2), *others), "a" * 4 + "b" * 8)


def _training_jobs(draw: Random, nodes: int, load: float) -> Iterator[Job]:
    median = 2 * HOUR
    sizes = list(_WEIGHT_OF_GPUS)
    weights = list(_WEIGHT_OF_GPUS.values())
    mean_gpus = sum(gpus * weight for gpus, weight in _WEIGHT_OF_GPUS.items()) / sum(weights)
    gap = mean_gpus * _mean_of(median) / (load * nodes * GPUS_OF_NODE)
    for submitted in _arrivals(draw, gap, _TRAINING_SPAN):
        [gpus] = draw.choices(sizes, weights)
        yield training_job(submitted, _duration(draw, median), gpus)


def _full(draw: Random) -> Work:
    """Jobs of one GPU keep four Nodes full for three days. A gang of two Nodes comes after ten hours."""
    submissions = [0] * 40 + list(range(0, 3 * DAY, 550))
    small = [Job(submitted, draw.randint(2 * HOUR, 8 * HOUR)) for submitted in submissions]
    return Work(_in_order(*small, training_job(10 * HOUR, 4 * HOUR, gpus=16)), "a" * 4)


def _runs(
    draw: Random,
    *,
    load: float,
    pods: int = 4,
    burst: int = 1,
    functions: int = 0,
    priority: int = 0,
    mode: str = "task",
) -> Work:
    """Tasks of one slot have this `load`. Three Runs for each Pod need a whole Pod, and come `burst` at a time."""
    jobs = [Job(0, math.inf, mode="function") for _ in range(functions)]
    median = 150
    arrivals = _arrivals(draw, _mean_of(median) / (load * pods * SLOTS_OF_POD), _WORKING_DAY)
    jobs += [Job(submitted, _duration(draw, median), team=draw.choice("aab")) for submitted in arrivals]
    for _ in range(3 * pods // burst):
        one = Job(draw.randrange(_WORKING_DAY), 0, SLOTS_OF_POD, priority=priority, mode=mode)
        jobs += [replace(one, seconds=_duration(draw, 2 * median), team=f"ml{number}") for number in range(burst)]
    return Work(_in_order(*jobs), "a" * pods, is_of_runs=True)


def _arrivals(draw: Random, mean_gap: float, span: float) -> Iterator[int]:
    now = draw.expovariate(1 / mean_gap)
    while now < span:
        yield round(now)
        now += draw.expovariate(1 / mean_gap)


def _duration(draw: Random, median: float) -> int:
    return math.ceil(median * min(draw.lognormvariate(0, _SPREAD), 50))


def _mean_of(median: float) -> float:
    return median * math.exp(_SPREAD**2 / 2)


def _in_order(*jobs: Job) -> list[Job]:
    return sorted(jobs, key=lambda job: job.submitted)


CASES: Final[Mapping[str, Callable[[Random], Work]]] = {
    "training": _training_with_small_gangs,
    "priorities": partial(_training, urgent_share=0.2),
    "node-pools": _two_node_pools,
    "full": _full,
    "large-runs": partial(_runs, load=0.6, burst=4),
    "urgent-runs": partial(_runs, load=0.6, burst=4, priority=1),
    "sessions": partial(_runs, load=0.3, functions=3, mode="session"),
    "large-pool": partial(_runs, load=0.6, pods=12),
}
