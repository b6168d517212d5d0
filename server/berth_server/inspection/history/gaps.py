"""Checks that a record explains its own waits. A replay of one that lacks Runs would promise too much.

kruntimes' SDKs delete each session on release, so a record often lacks them. They leave two traces:

1. Runs have waited for a Pod that seems free.
2. Berth has placed the Runs, and yet their replay on the same Pods does clearly better.

An outage, a rollout or a broken Pod leaves the same traces, so one short incident is forgiven.
"""

from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final

from berth_server.inspection.history.jobs import PastJob, PastPool, Span, merged
from berth_server.objects.frozen import Frozen

_LONG: Final = 10
"""In seconds. A free slot that is not used for this long needs an explanation."""
_HARMLESS_JOBS: Final = 2
_HARMLESS_SHARE: Final = 0.02
_CHANCE_SHARE: Final = 0.3
"""One changed placement changes all later ones. So beside sessions, chance alone saves this share of the late jobs."""
_INCIDENT_SHARE: Final = 0.03
"""The share of all jobs that one incident may hit in addition."""


class Unexplained(Frozen):
    """The jobs that waited for a Pod that seems free, by key, and the time in which most of them did."""

    jobs: Collection[str]
    worst: Span
    is_gap: bool


def is_harmless(affected: float, total: int) -> bool:
    """Whether so few of the jobs cannot change an answer."""
    return affected <= max(_HARMLESS_JOBS, _HARMLESS_SHARE * total)


def unexplained_waits(jobs: Sequence[PastJob], pool: PastPool) -> Unexplained | None:
    """Make the first check. Return None if every wait has its explanation."""
    waits = dict(_waits_for_free_pods(jobs, pool))
    if not waits:
        return None
    periods = merged(waits.values())
    starts = [since for since, _ in periods]
    [(worst, in_worst)] = Counter(bisect(starts, since) - 1 for since, _ in waits.values()).most_common(1)
    total = sum(job.is_counted for job in jobs)
    forgiven = min(in_worst, _INCIDENT_SHARE * total)
    return Unexplained(waits, periods[worst], is_gap=not is_harmless(len(waits) - forgiven, total))


def is_better_than_itself(
    jobs: Sequence[PastJob], within: float, forgiven: Collection[str], replay: Iterable[PastJob]
) -> bool:
    """Make the second check. `forgiven` are the keys of an incident's jobs."""
    evidence = (job for job in jobs if job.is_placed_by_berth and _is_evidence(job))
    comparable = {job.key: job for job in evidence if job.key not in forgiven}
    late = sum(job.wait > within for job in comparable.values())
    late_in_replay = sum(job.wait > within for job in replay if job.key in comparable)
    return not is_harmless(late - late_in_replay - _CHANCE_SHARE * late, sum(job.is_counted for job in jobs))


def _is_evidence(job: PastJob) -> bool:
    return job.is_counted and not any(step.is_retry for step in job.steps)


def _waits_for_free_pods(jobs: Sequence[PastJob], pool: PastPool) -> Iterator[tuple[str, Span]]:
    """Berth may keep a slot free for a larger Run, but no whole Pod. kruntimes keeps none, but ties jobs to Pods."""
    loads = _loads_by_pod(jobs, pool)
    with_room = {pod: _long_spans_below(pool.slots, changes) for pod, changes in loads.items()}
    any_empty = merged(span for changes in loads.values() for span in _long_spans_below(1, changes))
    for job in filter(_is_evidence, jobs):
        if job.is_placed_by_berth:
            chances = [] if job.is_tied else [(job.steps[0], any_empty)]
        else:
            chances = [(step, with_room[step.pod]) for step in job.steps if step.pod and job.is_plain]
        for step, free in chances:
            if _overlaps_long(step.created, step.start, free):
                yield job.key, (step.created, step.start)


def _loads_by_pod(jobs: Iterable[PastJob], pool: PastPool) -> dict[str, Counter[float]]:
    """Return by how many slots the load of each Pod changes at each time. The first and last times bound its life."""
    loads: defaultdict[str, Counter[float]] = defaultdict(Counter)
    for pod, life in pool.ready.items():
        loads[pod].update(dict.fromkeys(life, 0))
    for job in jobs:
        for pod, since, until, slots in _uses_of(job):
            loads[pod][since] += slots
            loads[pod][until] -= slots
    loads.pop("", None)  # the Runs that never started
    return loads


def _uses_of(job: PastJob) -> Iterator[tuple[str, float, float, int]]:
    first = job.steps[0]
    if job.is_placed_by_berth:
        yield first.pod, first.start - first.claim, job.end, job.slots  # it keeps its slot between the steps
        return
    if job.mode == "session":
        yield first.pod, first.created, first.start, 1  # kruntimes assigns it at once, and it waits on its Pod
    for step in job.steps:
        yield step.pod, step.start - step.claim, step.end, job.slots


def _long_spans_below(limit: int, changes: Counter[float]) -> list[Span]:
    load = 0
    spans = []
    for since, until in pairwise(sorted(changes)):
        load += changes[since]
        if load < limit:
            spans.append((since, until))
    return [(since, until) for since, until in merged(spans) if until - since >= _LONG]


def _overlaps_long(since: float, until: float, spans: Sequence[Span]) -> bool:
    """Each span is long itself, so only the first that lasts long enough after `since` matters."""
    number = bisect(spans, since + _LONG, key=lambda span: span[1])
    return number < len(spans) and max(since, spans[number][0]) + _LONG < until
