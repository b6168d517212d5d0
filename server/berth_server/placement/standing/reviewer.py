"""Updates, moves and ends the existing standing reservations.

The *recipient* of a reservation is the item or gang that waits for it. Its *plan* names the candidates on which the
recipient is expected to start. Each check takes these steps for each reservation:

1. End it if it blocks a Node that an autoscaler now manages.
2. Every REVIEW_SECONDS, plan again. Move the reservation if other candidates are better, for example because the
   reserved Node still runs a long Job, while another has become almost empty. End it if no plan is left.
3. Update its expected start, or give it up after `giveUpAfter` without progress.

Any `await` here may pause, and the reservation may end meanwhile. A new reservation of the same recipient gets a new
`StandingProgress`, so the identity of that object tells whether the reservation is still the same.
"""

from collections.abc import Sequence
from dataclasses import replace

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.outcome import Placed
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.standing.eligibility import StandingEligibility
from berth_server.placement.standing.move_to_free_places import has_unplanned_place, with_free_places
from berth_server.placement.standing.partial_fit import find_partial_fit
from berth_server.placement.standing.planner import StandingPlan, StandingPlanner
from berth_server.placement.standing.progress import REVIEW_SECONDS, StandingProgress
from berth_server.placement.standing.recipients import Recipient, Recipients
from berth_server.placement.standing.records import StandingRecords, build_standing, uid_pairs
from berth_server.placement.standing.usage_forecast import OutdatedError
from berth_server.placement.writes.requests import ref_of
from berth_server.state.kept_places import StandingReservation


class StandingReviewer:
    """Updates, moves and ends reservations."""

    def __init__(
        self, context: ContextParts, recipients: Recipients, eligibility: StandingEligibility, records: StandingRecords
    ) -> None:
        self._reader = context.reader
        self._clock = context.reader.clock
        self._state = context.state
        self._queue = context.queue
        self._telemetry = context.telemetry
        self._recipients = recipients
        self._eligibility = eligibility
        self._records = records
        self.has_autoscaler: bool | None = None
        """Whether the last check has found an autoscaler in the cluster, or None if it has not looked."""

    async def review_all(self, planner: StandingPlanner) -> list[int]:
        """Update or end each reservation. Return the priorities of the blocking ones that were given up."""
        standings = self._state.kept_places.all_standings
        # A reservation whose progress is not tracked comes from a dump or from `conflicts`, and is left as it is.
        recipient_uids = [standing.uid for standing in standings if self._records.progress_of(standing.uid) is not None]

        given_up_priorities = []
        for uid in recipient_uids:
            given_up = await self._maintain(uid, planner)
            if given_up is not None and not given_up.only_steers:
                self._report_given_up(given_up)
                given_up_priorities.append(given_up.priority)
        self.has_autoscaler = planner.has_autoscaler
        return given_up_priorities

    def _report_given_up(self, standing: StandingReservation) -> None:
        """Log a warning and record an Event. Each member gets the Event too, as a gang may have no object."""
        self._telemetry.log.warning("a standing reservation made no progress", owner=standing.title)
        note = self._eligibility.why_given_up(standing.uid)
        for uid in sorted({standing.uid, *standing.members}):
            if subject := self._state.items.get(uid) or self._state.groups.get(uid):
                self._telemetry.recorder.record(ref_of(subject), "ReservationGivenUp", note)

    async def _maintain(self, uid: str, planner: StandingPlanner) -> StandingReservation | None:
        """Update or end the reservation of one recipient. Return the reservation if it was given up."""
        before = self._state.kept_places.standing(uid)
        progress = self._records.progress_of(uid)
        if before is None or progress is None:
            return None  # the recipient was placed during a pause

        now = self._clock.monotonic()
        if await self._keeps_autoscaled_node(before, planner):
            self._end_unless_replaced(uid, progress)
            return None

        is_still_useful = await self._review_if_due(before, progress, planner, now)
        if not is_still_useful:
            self._end_unless_replaced(uid, progress)
            return None

        return await self._update_or_give_up(uid, progress, planner)

    async def _update_or_give_up(
        self, uid: str, progress: StandingProgress, planner: StandingPlanner
    ) -> StandingReservation | None:
        """Store the new expected start. If there was no progress for too long, end the reservation and return it."""
        estimate = await planner.estimate_of(progress.plan)
        standing = self._standing_unless_replaced(uid, progress)  # a review may have stored a new version
        if standing is None:
            return None

        # `no_progress` counts for each candidate how long blocking reservations have kept it without progress.
        seconds_without_progress = progress.record_check(
            standing, estimate, self._eligibility.no_progress, self._clock.monotonic()
        )
        if seconds_without_progress < self._eligibility.config.give_up_after:
            self._records.store_with_estimate(standing, estimate)
            return None
        self._eligibility.note_given_up(standing)
        self._records.end(standing, "given_up")
        return standing

    async def _keeps_autoscaled_node(self, standing: StandingReservation, planner: StandingPlanner) -> bool:
        """Whether a blocking reservation must end, because an autoscaler now manages one of its Nodes.

        The autoscaler would see the kept capacity as free, and add no Node for the Pods that the reservation blocks.
        """
        if standing.only_steers:
            return False
        autoscaled_nodes = await planner.autoscaled_nodes()
        return not autoscaled_nodes.isdisjoint(standing.kept)

    async def _review_if_due(
        self, standing: StandingReservation, progress: StandingProgress, planner: StandingPlanner, now: float
    ) -> bool:
        """Plan again if it is time, or if a candidate or the priority has changed. Return False to end it."""
        has_lost_candidate = any(uid not in self._state.candidates for uid in standing.kept)
        entry = self._queue.entry(standing.uid)
        has_new_priority = entry is not None and entry.priority != standing.priority  # a Run's label can change
        is_time = now >= progress.review_at and not self._queue.awaits_victims(standing.uid)
        if not (is_time or has_lost_candidate or has_new_priority):
            return True
        progress.review_at = now + REVIEW_SECONDS
        return await self._review(standing.uid, progress, planner)

    async def _review(self, uid: str, progress: StandingProgress, planner: StandingPlanner) -> bool:
        """Move a reservation if another place is better, or if its plan has failed. Return False if it must end."""
        recipient = await self._find_recipient(uid, planner, only_steers=progress.only_steers)
        if recipient is None:
            return False

        # 1. Find the best plan from scratch. A blocking reservation may not move to an autoscaler's Nodes, or to
        # candidates that were already reserved for too long without progress.
        excluded_candidates = await self._eligibility.excluded_candidates(
            recipient, planner, only_steers=progress.only_steers
        )
        old_plan = progress.plan
        alternative = await planner.soonest_plan(recipient, excluded_candidates, only_steers=progress.only_steers)

        # 2. Choose between that plan and the current one.
        promised = self._eligibility.conflicts.promised_to_others(recipient)
        current_plan = await self._revalidate(recipient, progress, promised, planner)
        is_alternative_better = await self._should_move(recipient, current_plan, alternative, planner)
        plan = alternative if is_alternative_better else current_plan

        # 3. If members of a gang fit right now on candidates outside the plan, move them there.
        partial_fit = await find_partial_fit(self._reader, recipient, promised, planner.pause)
        if plan is not None and not progress.only_steers and has_unplanned_place(plan, partial_fit):
            plan = await with_free_places(self._reader, planner, recipient, plan, excluded_candidates)

        # 4. Store the result, unless it is outdated or not allowed.
        old = self._standing_unless_replaced(uid, progress)
        if old is None or progress.plan is not old_plan:
            return True  # it has ended during a pause, or has moved to a freed place
        # A steering reservation can go on without a plan, as long as some members of its gang fit right now.
        needs_plan = not progress.only_steers or not partial_fit
        if plan is None and needs_plan:
            return False
        if not self._eligibility.conflicts.allows(recipient, plan, only_steers=progress.only_steers):
            return True  # other work has a better claim to the new candidates, so the old plan stays

        self._records.reset_backoff_for_new_node(old, partial_fit)
        # The record is stored at once, so that the state never differs from the plan.
        progress.plan = plan or StandingPlan()
        new = build_standing(
            recipient, progress.plan, partial_fit, created_at=old.created_at, only_steers=progress.only_steers
        )
        new = replace(new, gives_way_to=old.gives_way_to)
        if plan is not current_plan:
            self._records.store(new)
            self._note_move(new, progress)
        else:
            self._records.store(replace(new, expected_start=old.expected_start, window=old.window))
        return True

    async def _revalidate(
        self, recipient: Recipient, progress: StandingProgress, promised: frozenset[str], planner: StandingPlanner
    ) -> StandingPlan | None:
        """Return the current plan if the recipient could still start by it, or else None."""
        plan = progress.plan
        if not promised.isdisjoint(plan.kept) and plan.has_all_candidates(self._state):
            return plan  # the item that a Node is promised to will end too, and the other Nodes must stay reserved
        return await planner.revalidate(plan, recipient, only_steers=progress.only_steers)

    async def _find_recipient(self, uid: str, planner: StandingPlanner, *, only_steers: bool) -> Recipient | None:
        """Return the recipient as it is now, or None if it has left the queue or no longer qualifies."""
        entry = self._queue.entry(uid)
        if entry is None:
            return None
        # A recipient whose earlier reservation was given up ranks as if it had arrived at that time.
        ranked_entry = self._eligibility.ranked_entry(entry, only_steers=only_steers)
        recipient = await self._recipients.of_entry(ranked_entry, planner.pause)
        standing = self._state.kept_places.standing(uid)
        if recipient is None or standing is None:
            return None
        return replace(recipient, blocks_only_lower_priorities=standing.blocks_only_lower_priorities)

    async def _should_move(
        self,
        recipient: Recipient,
        current_plan: StandingPlan | None,
        alternative: StandingPlan | None,
        planner: StandingPlanner,
    ) -> bool:
        """Whether to replace the current plan, which is None if it has failed, by the alternative."""
        if alternative is None:
            return False
        if current_plan is not None and not await planner.is_better(alternative, current_plan):
            return False
        return alternative.has_all_candidates(self._state) and self._recipients.still_waits(recipient)

    async def keep_free_places(self, recipient: Recipient, partial_fit: Sequence[Placed], pause: Pause) -> None:
        """Move a gang's blocking reservation to the places where its members fit right now.

        This runs when capacity is freed, because a small item could take that capacity before the next review.
        """
        uid = recipient.entry.uid
        progress = self._records.progress_of(uid)
        if progress is None or progress.only_steers or not has_unplanned_place(progress.plan, partial_fit):
            return
        old_plan = progress.plan
        planner = StandingPlanner(self._reader, pause, has_autoscaler=self.has_autoscaler)
        excluded = await self._eligibility.excluded_candidates(recipient, planner, only_steers=False)
        try:
            plan = await with_free_places(self._reader, planner, recipient, old_plan, excluded)
            estimate = await planner.estimate_of(plan)
        except OutdatedError:
            return  # the next check reviews the reservation
        old = self._standing_unless_replaced(uid, progress)
        if old is None or plan is old_plan or progress.plan is not old_plan:
            return
        entry = self._eligibility.ranked_entry(recipient.entry, only_steers=False)
        if not self._eligibility.leaves_pool_open(entry, plan.kept):
            return
        if not self._eligibility.conflicts.allows(recipient, plan):
            return
        progress.plan = plan
        self._records.store_with_estimate(replace(old, kept=plan.kept, assignments=uid_pairs(plan.members)), estimate)
        self._note_move(old, progress)

    def _note_move(self, standing: StandingReservation, progress: StandingProgress) -> None:
        self._records.end_beyond_limit(standing.pools)  # other reservations may count towards its limit now
        progress.note_move(self._clock.monotonic())
        if not progress.only_steers:
            self._records.note_capacity_released("moved")

    def _end_unless_replaced(self, uid: str, progress: StandingProgress) -> None:
        standing = self._standing_unless_replaced(uid, progress)
        if standing is not None:
            self._records.end(standing, "ended")

    def _standing_unless_replaced(self, uid: str, progress: StandingProgress) -> StandingReservation | None:
        """Return the reservation that `progress` belongs to, or None if it has ended or was replaced during a pause."""
        if self._records.progress_of(uid) is not progress:
            return None
        return self._state.kept_places.standing(uid)
