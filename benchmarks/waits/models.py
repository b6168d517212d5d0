"""Plain schedulers that only count units. They share no code with Berth."""

import math
from collections import deque
from collections.abc import Iterator
from typing import Final

from benchmarks.waits.work import Job, Starts, Work

_RESERVE_AFTER: Final = 300


def first_fit(work: Work) -> Starts:
    """The first job that fits goes to the emptiest hosts, as under kube-scheduler. Nothing is kept."""
    return _play(work, keeps=False)


def keep_one(work: Work) -> Starts:
    """Jobs are packed. After five minutes, the first job of each node pool keeps the emptiest hosts until it starts."""
    return _play(work, keeps=True)


def _play(work: Work, *, keeps: bool) -> Starts:
    free = [work.units] * len(work.hosts)
    coming = deque(work.jobs)
    waiting: list[Job] = []
    running: dict[Job, list[int]] = {}
    starts: Starts = {}
    while coming or waiting:
        next_end = min((starts[job] + job.seconds for job in running), default=math.inf)
        now = min(next_end, coming[0].submitted if coming else math.inf)
        if now > work.end:
            break
        for job in [job for job in running if starts[job] + job.seconds <= now]:
            _take(free, running.pop(job), -job.units)
        while coming and coming[0].submitted <= now:
            waiting.append(coming.popleft())
        for job, hosts in _placements(work, waiting, free.copy(), now, keeps=keeps):
            _take(free, hosts, job.units)
            waiting.remove(job)
            running[job] = hosts
            starts[job] = now
    return starts


def _placements(
    work: Work, waiting: list[Job], free: list[int], now: float, *, keeps: bool
) -> Iterator[tuple[Job, list[int]]]:
    """Yield the jobs that start now, each with its hosts."""
    pools_with_reservation = set()
    for job in sorted(waiting, key=lambda job: -job.priority):
        if max(free) <= 0:
            return
        usable = [host for host, node_pool in enumerate(work.hosts) if node_pool == job.node_pool]
        fitting = sorted((host for host in usable if free[host] >= job.units), key=free.__getitem__, reverse=not keeps)
        if len(fitting) >= job.members:
            _take(free, fitting[: job.members], job.units)
            yield job, fitting[: job.members]
        elif keeps and job.node_pool not in pools_with_reservation and now - job.submitted >= _RESERVE_AFTER:
            pools_with_reservation.add(job.node_pool)
            emptiest = sorted(usable, key=free.__getitem__, reverse=True)
            _take(free, emptiest[: job.members], job.units)


def _take(free: list[int], hosts: list[int], units: int) -> None:
    for host in hosts:
        free[host] -= units
