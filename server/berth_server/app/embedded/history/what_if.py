"""Replays one pool's jobs at the sizes that a user asks about, if the record allows it, and finds the fewest Pods."""

import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from berth.amounts import amount
from berth.durations import span
from berth_server.app.embedded.history.record import PastRecord
from berth_server.app.embedded.history.replay import replay
from berth_server.config.file import Config
from berth_server.inspection.history import gaps
from berth_server.inspection.history.jobs import PastJob, PastPool
from berth_server.kinds.run.objects import RunSpec
from berth_server.kinds.run.spec import parse_spec
from berth_server.objects.frozen import Frozen
from berth_server.objects.plural import counted, joined
from berth_server.objects.priority_classes import PRIORITY_LABEL

_SHARE_IN_TIME: Final = 0.95
_MOST_PODS: Final = 4096


class WhatIf(Frozen):
    """Plays each size at most once. `jobs` are the pool's, in their order."""

    record: PastRecord
    jobs: Sequence[PastJob]
    pool: PastPool
    config: Config
    within: float
    progress: Callable[[str], None]
    _played: dict[int, list[PastJob]] = msgspec.field(default_factory=dict)

    def why_no_replay(self) -> str:
        """Return why no number of these Pods would help, or "". A Run that has given up by itself does no harm."""
        pool = self.pool
        if not any(job.steps[0].pod for job in self.jobs):
            return f"no Run of the Runtime {pool.namespace}/{pool.runtime} has started, so no duration is known"
        for job in self.jobs:
            first = job.steps[0]
            if not job.is_plain and (first.pod or first.is_unfinished) and (problem := self._why_impossible(job)):
                fix = (
                    "leave it out with --since or --until" if pool.labels else "export `pods` while its Runtime has any"
                )
                return f"Run {job.namespace}/{first.name} could never start in a replay: {problem}; {fix}"
        return ""

    def _why_impossible(self, job: PastJob) -> str:
        spec = parse_spec(msgspec.convert(job.spec, RunSpec))
        for resource, units in spec.requests:
            if units > self.pool.capacity.get(resource, 0):
                return f"it requests {amount(units)} {resource}, and no Pod of the record has so much"
        return spec.fault.message if spec.fault else ""

    def assumptions(self) -> Iterator[str]:
        """Yield what a replay has to guess or to ignore."""
        known = {each.metadata.name for each in self.record.classes}
        named = {job.labels.get(PRIORITY_LABEL, "") for job in self.jobs}
        if unknown := sorted(named - known - {""}):
            yield f"The record lacks the PriorityClass {', '.join(unknown)}, so a replay ignores that priority."
        if unstarted := sum(not job.steps[-1].pod for job in self.jobs):
            yield f"A replay assumes the median duration for {counted(unstarted, 'Run')} that never started."
        if any(job.is_held_back for job in self.jobs):
            yield "A replay starts the members of gangs, and the Runs that a caller places, like any other Run."
        for pods, played in sorted(self._played.items()):
            pairs = zip(self.jobs, played, strict=True)
            if stuck := [then.steps[-1].name for then, now in pairs if then.steps[-1].pod and not now.steps[-1].pod]:
                yield f"On {counted(pods, 'Pod')}, these Runs could not start at all: {joined(stuck)}."

    def beats_berth_itself(self, forgiven: Collection[str]) -> bool:
        """Whether Berth has placed the jobs, and neither this configuration nor the default explains their waits."""
        is_better = partial(gaps.is_better_than_itself, self.jobs, self.within, forgiven)
        # Nothing needs a replay if not even one without any wait would be clearly better.
        if not is_better([]) or not is_better(self.played_on(self.pool.pods)):
            return False
        defaults = Config(share_by=self.record.team_label)
        return self.config == defaults or is_better(self._replay(self.pool.pods, defaults))

    def played_on(self, pods: int) -> list[PastJob]:
        """Return the jobs as they would have run on so many Pods."""
        if pods not in self._played:
            self._played[pods] = self._replay(pods, self.config)
        return self._played[pods]

    def fewest_pods(self) -> int | None:
        """Return a size that is enough while one Pod less is not, or None if no size is enough."""
        too_few = 0
        enough = self.pool.pods
        while not self._is_enough(enough):
            if enough >= min(len(self.jobs), _MOST_PODS):
                return None
            too_few = enough
            enough = min(enough + math.ceil(enough / 2), _MOST_PODS)
        while enough - too_few > 1:
            middle = (too_few + enough) // 2
            if self._is_enough(middle):
                enough = middle
            else:
                too_few = middle
        return enough

    def _is_enough(self, pods: int) -> bool:
        """Too small a size is cheap to try, because its replay stops early."""
        total = sum(job.is_counted for job in self.jobs)
        most_late = total - math.ceil(_SHARE_IN_TIME * total)
        if pods not in self._played and (played := self._replay(pods, self.config, most_late)):
            self._played[pods] = played
        return pods in self._played and sum(map(self._is_late, self._played[pods])) <= most_late

    def _is_late(self, job: PastJob) -> bool:
        """One that has given up without a Pod was not in time either, unless no Pod could have taken it."""
        has_missed = not job.steps[-1].pod and not self._why_impossible(job)
        return job.is_counted and (job.wait > self.within or has_missed)

    def _replay(self, pods: int, config: Config, most_late: float = math.inf) -> list[PastJob]:
        began = time.monotonic()
        total = len(self.jobs)
        done = 0
        late = 0

        def goes_on(job: PastJob) -> bool:
            nonlocal done, late
            done += 1
            late += self._is_late(job)
            left = (time.monotonic() - began) * (total - done) / done
            self.progress(f"replaying on {counted(pods, 'Pod')}: {done:,} of {total:,} jobs, {span(left)} left")
            return late <= most_late

        pool = replace(self.pool, pods=pods)
        roots = {job.root for job in self.jobs if job.root}
        of_same_workflows = (job for job in self.record.jobs if job.root in roots and job.namespace == pool.namespace)
        elsewhere = [job for job in of_same_workflows if not pool.has(job)]
        with_needs = sorted([*self.jobs, *elsewhere], key=lambda job: job.created)
        return replay(with_needs, pool, self.record.classes, config, goes_on, within=self.within)
