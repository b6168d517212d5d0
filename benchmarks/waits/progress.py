"""Keeps account of jobs that can be evicted: how long they wait, and how much work they lose.

A job works while all its members run, and saves its work every hour. A gang that runs only some members is *broken*.
"""

import math
from collections import Counter, defaultdict
from typing import Final

from benchmarks.waits.work import HOUR, Job

SAVE_SECONDS: Final = HOUR


class Progress:
    """The account of one play. Times are in seconds."""

    def __init__(self) -> None:
        self.now = 0.0
        self.evicted_pods = 0
        self.stopped_gangs = 0
        self.lost = 0.0
        """The GPU-seconds of work that was not saved."""
        self.held_by_broken = 0.0
        """The GPU-seconds that the running members of broken gangs have used."""
        self.waits: defaultdict[Job, float] = defaultdict(float)
        """How long each job has done no work, also after an eviction."""
        self.waiting: set[Job] = set()
        self._running_members: Counter[Job] = Counter()
        self._saved: defaultdict[Job, float] = defaultdict(float)
        self._ends: dict[Job, float] = {}
        """Of the jobs that work."""

    @property
    def next_end(self) -> float:
        """When the next job ends, unless it is evicted."""
        return min(self._ends.values(), default=math.inf)

    def advance_to(self, then: float) -> list[Job]:
        """Let time pass, at most until `next_end`. Return the jobs that end."""
        for job in self.waiting:
            self.waits[job] += then - self.now
            self.held_by_broken += (then - self.now) * self._running_members[job] * job.units
        self.now = then
        ended = [job for job, end in self._ends.items() if end <= then]
        for job in ended:
            del self._ends[job]
        return ended

    def start_member(self, job: Job) -> None:
        """Count a member of a waiting job as running."""
        self._running_members[job] += 1
        if self._running_members[job] == job.members:
            self.waiting.remove(job)
            self._ends[job] = self.now + job.seconds - self._saved[job]

    def evict_member(self, job: Job) -> None:
        """Count a running member as evicted."""
        self.evicted_pods += 1
        self._running_members[job] -= 1
        if job in self.waiting:
            return
        self.waiting.add(job)
        done = job.seconds - (self._ends.pop(job) - self.now)
        unsaved = max(done - self._saved[job], 0) % SAVE_SECONDS
        self._saved[job] = done - unsaved
        self.lost += unsaved * job.members * job.units
        self.stopped_gangs += job.members > 1
