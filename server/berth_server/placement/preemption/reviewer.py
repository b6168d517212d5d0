"""Finds the preemptors that have lost their place while they wait for their victims to go.

For example, a Pod of higher priority is bound to the Node that a preemption is freeing. The preemptor would wait in
vain. So changes of the cluster make this module review the preemptions. It ends those that have become useless, and
lets their preemptors plan again.

If intruders have taken the place, evicting there again would probably be in vain too, so preemption is paused on that
candidate.
"""

from collections.abc import Callable
from dataclasses import replace
from math import inf
from typing import Final

from berth_server.groups.algorithm.context import Pause
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.objects.tasks import Tasks
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.preemption.contest import lost_place
from berth_server.placement.preemption.ongoing import Ongoing, OngoingTable
from berth_server.placement.preemption.validity import Validator

_REVIEW_SHARE: Final = 0.02
"""The share of the time that reviews may take. In a busy cluster, nearly every event asks for one."""


class PlaceReviewer:
    """Runs the reviews. It calls `give_up` with each preemption whose place is lost, and with the reason."""

    def __init__(
        self,
        context: ContextParts,
        tasks: Tasks,
        table: OngoingTable,
        validator: Validator,
        pause_seconds: float,
        give_up: Callable[[Ongoing, str], None],
    ) -> None:
        self._reader = context.reader
        self._ingest = context.ingest
        self._tasks = tasks
        self._table = table
        self._validator = validator
        self._pause_seconds = pause_seconds
        """How long preemption is paused on a candidate that intruders have taken."""
        self._give_up = give_up
        self._timer = context.timers.deadlines(self._start_review)
        self._next_review_allowed_at = -inf

    def request_review(self) -> None:
        """Schedule a review, as soon as _REVIEW_SHARE allows."""
        start_at = max(self._reader.clock.monotonic(), self._next_review_allowed_at)
        self._timer.set_earliest("review preemptions", start_at)

    def _start_review(self, task_name: str) -> None:
        self._tasks.start(self._review_all(), task_name)

    async def _review_all(self) -> None:
        clock = self._reader.clock
        began = clock.monotonic()
        pause = ShortSteps(clock)

        for ongoing in self._list_least_important_first():
            # A preemption that is writing checks its own plan, and asks for a review when it has written.
            if not ongoing.is_writing:
                await self._review(ongoing, pause)

        # For example, a review that took 0.1 s allows the next one 5 s after its start.
        duration = clock.monotonic() - began
        self._next_review_allowed_at = began + duration / _REVIEW_SHARE

    def _list_least_important_first(self) -> list[Ongoing]:
        """Order the preemptions for a review: if two no longer fit together, ending the first saves the second.

        The lowest priority goes first. Among equals, one without victims goes first, and then the newest.
        """
        newest_first = reversed(self._table.by_entry.values())
        return sorted(newest_first, key=lambda ongoing: (ongoing.plan.priority, ongoing.has_victims))

    async def _review(self, ongoing: Ongoing, pause: Pause) -> None:
        """Give a preemption up if its members will not fit where they are nominated."""
        why_lost = await self._validator.why_place_is_lost(ongoing.preemptor, ongoing.plan, ongoing.profile, pause)
        if not why_lost:
            return

        await self.pause_lost_places(ongoing, pause)
        if self._table.dry_runs:
            # The place may be lost to a preemption whose dry run will fail. Each dry run asks for a review at its end.
            return
        if self._table.is_current(ongoing):
            self._give_up(ongoing, why_lost)

    # --- intruders ------------------------------------------------------------------------------------------------

    def note_if_intruder(self, item: Item) -> None:
        """Take an item that another scheduler has bound, and record it if its candidate is kept for a preemptor."""
        state = self._reader.state
        candidate = state.candidate_named(item.pool, item.assigned_name)
        if candidate is None:
            return
        for nominee in state.kept_places.nominees_on(candidate):
            ongoing = self._table.find_by_member(nominee.uid)
            # A higher priority may take what was freed, with any scheduler.
            if ongoing is not None and state.groups.priority_of(item) <= ongoing.plan.priority:
                ongoing.intruders.setdefault(candidate.uid, set()).add(item.uid)

    async def pause_lost_places(self, ongoing: Ongoing, pause: Pause) -> None:
        """Pause preemption on each candidate on which intruders have taken what this preemption freed."""
        for candidate_uid, intruders in list(ongoing.intruders.items()):
            if not await self._is_taken_by(intruders, candidate_uid, ongoing, pause):
                continue
            candidate = self._reader.state.candidates.get(candidate_uid)
            if candidate is not None:
                ongoing.intruders.pop(candidate_uid, None)
                self._pause_preemption_on(candidate)

    async def _is_taken_by(self, intruders: set[str], candidate_uid: str, ongoing: Ongoing, pause: Pause) -> bool:
        """Whether the members that are nominated to a candidate no longer fit, but would without the intruders."""
        members = tuple(member for member in ongoing.plan.placed if member.candidate == candidate_uid)
        plan = replace(ongoing.plan, placed=members)
        if not await self._validator.why_place_is_lost(ongoing.preemptor, plan, ongoing.profile, pause):
            return False
        return not await self._validator.why_place_is_lost(
            ongoing.preemptor, plan, ongoing.profile, pause, without=intruders
        )

    def _pause_preemption_on(self, candidate: Candidate) -> None:
        until = self._reader.clock.wall() + round(self._pause_seconds * SECOND)
        self._ingest.put_own(lost_place(candidate, until), self._pause_seconds)
        self._ingest.flush_events()
