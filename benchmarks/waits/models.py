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
        if sum(max(free[host], 0) // job.units for host in usable) >= job.members:
            yield job, _place_members(job, usable, free, packs=keeps)
        elif keeps and job.node_pool not in pools_with_reservation and now - job.submitted >= _RESERVE_AFTER:
            pools_with_reservation.add(job.node_pool)
            emptiest = sorted(usable, key=free.__getitem__, reverse=True)
            _take(free, _fill(emptiest, job, work.units), job.units)


def _place_members(job: Job, usable: list[int], free: list[int], *, packs: bool) -> list[int]:
    """Take a host for each member. Unless they are packed, the gang's Service spreads them."""
    hosts: list[int] = []
    for _ in range(job.members):
        fitting = [host for host in usable if free[host] >= job.units]
        best = min(fitting, key=free.__getitem__ if packs else lambda host: (hosts.count(host), -free[host]))
        free[best] -= job.units
        hosts.append(best)
    return hosts


def _fill(hosts: list[int], job: Job, units_of_host: int) -> list[int]:
    """Return the host of each member, if the members fill these hosts in order once they are empty."""
    return [host for host in hosts for _ in range(units_of_host // job.units)][: job.members]


def _take(free: list[int], hosts: list[int], units: int) -> None:
    for host in hosts:
        free[host] -= units
