"""Tells the Pending Runs that wait for a Runtime Pod from those that no further Pod would help.

An autoscaler must not add Pods for a Run whose workspace is lost, or whose request exceeds every Pod. This module looks
at every Pending Run each few seconds, so it starts no cycle.
"""

from collections.abc import Sequence
from typing import Final

from berth.no_driver import NO_DRIVER
from berth_server.inspection.remedies.backlog import Backlogs
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.item import PLACED_BY, Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, why_left_to_caller

_REJECTED_BY_NEW_PODS: Final = "RejectedByNewPods"
_REASONS_OF_TIES: Final = ("WorkspacePinned", "UnsatisfiedRunAffinity", _REJECTED_BY_NEW_PODS)


class PoolDemand:
    """The Pending Runs of one pool. `sort` fills `waiting` and `unhelped`."""

    def __init__(self, reader: Reader, pool: PoolKey, pending: Sequence[Item]) -> None:
        growth = reader.kinds[pool.kind].advice.growth(reader.state, pool, pending)
        assert growth is not None
        self.growth = growth
        self.pods = list(reader.state.pools[pool].candidates()) if pool in reader.state.pools else []
        self.has_available_pod = any(not reader.state.availability(pod) for pod in self.pods)
        self.waiting: list[Item] = []
        self.unhelped: list[tuple[Item, str]] = []
        """Each Run with its reason."""
        self.tied: list[Item] = []
        """The `unhelped` Runs that wait for a driver, or for a slot on the Pod of their workspace or affinity."""
        self._reader = reader
        self._pending = pending
        self._largest_requests: dict[str, int] = {}
        self._reason_of_group: dict[str, str] = {}
        """Why a group is not tried, or ""."""

    async def sort(self, backlogs: Backlogs, pause: ShortSteps) -> None:
        """Decide for each Run whether a further Pod would help it."""
        if not self._pending:
            return
        profile = self._reader.profile_of(self._pending[0])  # a Run cannot choose one
        for run in self._pending:
            if pause.is_used_up():
                await pause()
            if run.group and run.group not in self._reason_of_group:
                self._reason_of_group[run.group] = await _why_group_is_not_tried(backlogs, run)
            if reason := self._why_not_tried(run) or self.growth.why_no_help(run, profile):
                self.unhelped.append((run, reason))
                continue
            self.waiting.append(run)
            for resource, units in run.requests:
                if units > self._largest_requests.get(resource, 0):
                    self._largest_requests[resource] = units

    def block(self, uids: set[str]) -> None:
        """Count as `unhelped` the Runs that a simulation could not start on any number of new Pods."""
        started = [run for run in self.waiting if run.uid not in uids]
        left_over = [run for run in self.waiting if run.uid in uids]
        self.waiting = started.copy()
        for run in left_over:
            # A simulation tries each Run once, and may have tried this one before its target.
            if self.growth.follows(run, started):
                self.waiting.append(run)
            else:
                self.unhelped.append((run, _REJECTED_BY_NEW_PODS))

    def block_for_driver(self) -> None:
        """Count all waiting Runs as `unhelped`, because nobody would place them on a new Pod."""
        self.unhelped += [(run, NO_DRIVER) for run in self.waiting]
        self.tied = self.waiting
        self.waiting = []

    async def find_tied(self, pause: ShortSteps) -> None:
        """Complete `tied`, once `unhelped` is complete."""
        runs = [run for run, reason in self.unhelped if reason in _REASONS_OF_TIES]
        self.tied += [run async for run in pause.each(runs) if self.growth.waits_for_own_candidate(run)]

    def new_pod(self) -> Candidate:
        """Return the model of the new Pods, which can hold each waiting Run."""
        return self.growth.model(self._largest_requests)

    def _why_not_tried(self, run: Item) -> str:
        if run.fault is not None:
            return run.fault.reason
        if run.group:
            return self._reason_of_group[run.group]
        return WAITING_FOR_CALLER if PLACED_BY in run.labels and why_left_to_caller(self._reader, [run]) else ""


async def _why_group_is_not_tried(backlogs: Backlogs, member: Item) -> str:
    work = await backlogs.work_of(member)
    if work is None:
        return "GroupIncomplete"
    return WAITING_FOR_CALLER if backlogs.is_left_to_caller(work) else ""
