"""Manages standing reservations: freed capacity that is kept for an entry that has waited long.

The recipient of a reservation is an entry of the queue: an item or a tree of groups. A reservation either blocks other
items, or only steers them to other candidates:

- It blocks once the recipient has waited for `reserveAfter`, if waiting can help. So the recipient must be able to fit
  beside the Pods of Deployments and other services, which never end, and on Nodes that no autoscaler manages.
- A gang that cannot have a blocking reservation has a steering one. So has any other recipient that has waited long
  enough, but would fit only if Pods of services ended.

Both count towards `maxReservations`, and a steering one yields to a blocking one. Runs have their own rules, which are
in `large_runs`.

A reservation's plan says where the whole recipient is expected to fit soonest. That of a gang also has a `partial_fit`,
which says where some of its members fit right now. docs/reference/queue.md has the whole policy.
"""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from functools import partial
from math import inf

from typing_extensions import override

from berth_server.config.file import QueueConfig
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.objects.steps import ShortSteps
from berth_server.placement.binding.brake import BindBrake
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.post_filter import PostFilter, PostFilterRequest, PostFilterResult
from berth_server.placement.standing.conflicts import StandingConflicts
from berth_server.placement.standing.creator import StandingCreator
from berth_server.placement.standing.eligibility import PERIOD_SECONDS, StandingEligibility
from berth_server.placement.standing.large_runs import LargeRuns
from berth_server.placement.standing.partial_fit import find_partial_fit
from berth_server.placement.standing.partial_fit_updater import PartialFitUpdater
from berth_server.placement.standing.planner import StandingPlanner
from berth_server.placement.standing.progress import StandingProgress
from berth_server.placement.standing.recipients import Recipient, Recipients
from berth_server.placement.standing.records import StandingRecords
from berth_server.placement.standing.reviewer import StandingReviewer
from berth_server.placement.standing.usage_forecast import OutdatedError
from berth_server.placement.standing.waiting_gangs import WaitingGangs
from berth_server.queue.entry import QueueEntry


class StandingManager:
    """Maintains the standing reservations of the state. It acts only on the leader.

    For example, a gang needs four whole Nodes, and small Pods keep arriving:

    1. Its attempt fails while one Node is empty. `gang_failed` puts that Node in a steering reservation, so small
       Pods go there only if they fit nowhere else.
    2. After `reserveAfter`, `check` plans the four Nodes that should be empty soonest, and lets the reservation block.
    3. Each further `check` updates the expected start. Every REVIEW_SECONDS it moves the plan if other Nodes are
       better. If another Node becomes empty, `gang_failed` keeps it at once, in place of one of the four.
    4. The gang is placed, and the state ends the reservation. But if there is no progress for `giveUpAfter`, `check`
       gives the reservation up, and those Nodes take no new reservations for a while (see `progress`).

    Nothing is stored in the cluster: a new leader derives the reservations again, in `take_over`. Planning yields to
    the event loop, so every step checks afterwards that the recipient still waits.
    """

    def __init__(self, context: ContextParts, brake: BindBrake) -> None:
        self._context = context
        self._reader = context.reader
        self._clock = context.reader.clock
        self._kept_places = context.state.kept_places
        self._queue = context.queue
        self._ingest = context.ingest
        self._log = context.telemetry.log
        self._recipients = Recipients(context.reader, brake)
        self.conflicts = StandingConflicts(context, self._progress_of)
        self._eligibility = StandingEligibility(context, self.conflicts)
        self._records = StandingRecords(context, self._eligibility)
        self._waiting_gangs = WaitingGangs(context, self._recipients, self._eligibility)
        self._creator = StandingCreator(context.reader, self._recipients, self._eligibility, self._records)
        self._reviewer = StandingReviewer(context, self._recipients, self._eligibility, self._records)
        self._large_runs = LargeRuns(context, self._recipients, self._eligibility, self._records, self._creator)
        self._partial_fit_updater = PartialFitUpdater(context, self._eligibility, self.gang_failed)

    def _progress_of(self, uid: str) -> StandingProgress | None:
        return self._records.progress_of(uid)

    # --- the periodic check -----------------------------------------------------------------------------------------

    async def check(self, config: QueueConfig) -> None:
        """Update the existing reservations, then make new ones. `config` applies from now on."""
        self._eligibility.config = config
        if not self._eligibility.are_reservations_on:
            return
        self._records.forget_ended()
        self._eligibility.forget_expired()
        self.conflicts.keep_vacated(config.reserve_after, has_autoscaler=self._reviewer.has_autoscaler)

        pause = ShortSteps(self._clock)
        await self._waiting_gangs.check(pause)
        await self._partial_fit_updater.check(pause)
        planner = StandingPlanner(self._reader, pause)
        try:
            given_up_priorities = await self._reviewer.review_all(planner)
            # The items that a given-up reservation has blocked go first, so only a higher priority gets a blocking one
            # in this check. A new one elsewhere could block them again: a gang may need that candidate too.
            entries_that_may_block = self._waiting_pods_above(max(given_up_priorities, default=-inf))
            await self._creator.create(entries_that_may_block, planner, only_steers=False)
            await self._large_runs.check(pause)
            await self._creator.create(self._waiting_entries(), planner, only_steers=True)
            await self.conflicts.check(pause)
        except OutdatedError:
            pass  # a candidate was added or removed meanwhile, so the next check starts again
        finally:
            self._ingest.flush_events()

    def _waiting_pods_above(self, priority: float) -> list[QueueEntry]:
        return [entry for entry in self._waiting_entries() if entry.priority > priority and not entry.pool.is_of_runs]

    def _waiting_entries(self) -> list[QueueEntry]:
        """Return the entries that wait for capacity, each once."""
        # The queue lists only the first entry of each class of equal entries. The recipient of a steering reservation
        # stays in its class, and must not hide the equal gangs behind it.
        steering_uids = {standing.uid for standing in self._kept_places.all_standings if standing.only_steers}
        entries_with_repeats = self._queue.short_of_capacity(whole_class_if_first=steering_uids)
        entries_by_uid = {entry.uid: entry for entry in entries_with_repeats}
        return list(entries_by_uid.values())

    async def before_attempt(self, attempt_id: str) -> None:
        """Reserve capacity for the gangs and large Runs that go before an attempt's entry."""
        attempt = self._context.attempts.find(attempt_id)
        entry = None if attempt is None else self._queue.entry(attempt.uid)
        if entry is None or not self._eligibility.are_reservations_on:
            return
        self.conflicts.keep_vacated(
            self._eligibility.config.reserve_after, has_autoscaler=self._reviewer.has_autoscaler
        )
        if self._partial_fit_updater.is_pending:
            await self._partial_fit_updater.update_gangs(
                self._context.attempts.lease_renewing_pause(attempt_id), before=entry
            )
        if entry.pool.is_of_runs:
            await self._large_runs.before_attempt(entry)

    def why_given_up(self, entry_uid: str) -> str:
        """Return a sentence if capacity that was reserved for a waiting entry was given up, or ""."""
        return self._eligibility.why_given_up(entry_uid) if entry_uid in self._queue else ""

    # --- a failed attempt of a gang ---------------------------------------------------------------------------------

    async def gang_failed(self, ready: ReadyTree, pause: Pause) -> None:
        """Record what a gang needs and where its members fit right now, if too few do.

        If the gang has no reservation, it gets a steering one. This cannot wait for the next `check`: a later Pod could
        take a freed Node before then.
        """
        queued_entry = self._queue.entry(ready.tree.uid)
        if (
            queued_entry is None
            or not self._eligibility.are_reservations_on
            or self._queue.awaits_victims(queued_entry.uid)
        ):
            return
        recipient = await self._recipients.of_tree(queued_entry, ready.objects[queued_entry.uid], ready.tree, pause)
        if recipient is None:
            self._waiting_gangs.forget(queued_entry.uid)
            return
        await self._waiting_gangs.note(recipient, pause)
        self._partial_fit_updater.watch(queued_entry.uid)
        if queued_entry.pool.is_of_runs:
            self._large_runs.note(queued_entry)

        # A gang whose steering reservation was given up counts as if it had arrived only then.
        entry = self._eligibility.ranked_entry(queued_entry, only_steers=True)
        has_reservation = self._kept_places.standing(entry.uid) is not None
        if not has_reservation and not self._eligibility.is_within_limit(entry, only_steers=True, has_partial_fit=True):
            return

        partial_fit = await find_partial_fit(
            self._reader, recipient, self.conflicts.promised_to_others(recipient), pause
        )
        if not self._recipients.still_waits(recipient):
            return

        standing = self._kept_places.standing(entry.uid)
        if standing is not None:
            self._records.update_partial_fit(standing, partial_fit)
            await self._reviewer.keep_free_places(
                replace(recipient, blocks_only_lower_priorities=standing.blocks_only_lower_priorities),
                partial_fit,
                pause,
            )
            self._ingest.flush_events()
            return
        # Check the limit again, because other gangs may have got a reservation during that search.
        if partial_fit and self._eligibility.is_within_limit(entry, only_steers=True, has_partial_fit=True):
            self._records.begin_without_plan(replace(recipient, entry=entry), partial_fit)

    # --- a new leader -----------------------------------------------------------------------------------------------

    async def take_over(self) -> None:
        """Derive the reservations that the last leader had, before this leader places anything."""
        if not self._eligibility.are_reservations_on:
            return
        pause = ShortSteps(self._clock)
        entries = await self._find_possible_recipients(pause)

        # Callers get NO_LEADER meanwhile. What takes longer than one period is left to the periodic `check`.
        deadline = self._clock.monotonic() + PERIOD_SECONDS
        # The records of the gangs get only half of that time, so that the other half is left for the reservations.
        await self._note_waiting_gangs(entries, pause, deadline - PERIOD_SECONDS / 2)
        planner = StandingPlanner(self._reader, pause)
        pods = [entry for entry in entries if not entry.pool.is_of_runs]
        runs = await self._large_runs.first_in_queue([entry for entry in entries if entry.pool.is_of_runs], pause)
        await self._inherit_all([*pods, *runs], planner, pause, deadline, only_steers=False)
        await self._inherit_all(entries, planner, pause, deadline, only_steers=True)
        self._ingest.flush_events()

    async def _note_waiting_gangs(self, entries: Sequence[QueueEntry], pause: ShortSteps, deadline: float) -> None:
        """Record what the waiting gangs need, without waiting for their first attempts.

        A Pod of higher priority is tried before the gangs, and could take one of their new Nodes meanwhile.
        """
        async for entry in pause.each(entries):
            if self._clock.monotonic() > deadline:
                return
            recipient = await self._recipients.of_entry(entry, pause) if entry.is_group else None
            if recipient is not None and _was_tried_by_last_leader(recipient):
                await self._waiting_gangs.note(recipient, pause)

    async def _find_possible_recipients(self, pause: ShortSteps) -> list[QueueEntry]:
        """Return the entries that have waited for `reserveAfter`, and all groups, in queue order.

        A group of any age may have had a steering reservation.
        """
        arrived_by = self._eligibility.latest_due_arrival()
        entries = await pause.filtered(
            self._queue.all_entries(), lambda entry: entry.is_group or entry.arrival <= arrived_by
        )
        entries.sort(key=lambda entry: entry.order)
        return entries

    async def _inherit_all(
        self,
        entries: Sequence[QueueEntry],
        planner: StandingPlanner,
        pause: ShortSteps,
        deadline: float,
        *,
        only_steers: bool,
    ) -> None:
        """Derive the reservations of one form, entry by entry, within `maxReservations` and until the deadline."""
        # Thousands of replicas may wait behind one that cannot have a reservation. They are not tried.
        hopeless_templates: set[Hashable] = set()
        worth_a_try = await pause.filtered(entries, partial(self._eligibility.is_worth_a_try, only_steers=only_steers))
        async for entry in self._eligibility.within_limit(worth_a_try, pause, only_steers=only_steers):
            if self._clock.monotonic() > deadline:
                self._log.warning("not all standing reservations were derived in time")
                return

            template = self._template_of(entry)
            if template in hopeless_templates:
                continue
            recipient = await self._recipients.of_entry(entry, pause)
            if recipient is None or not _was_tried_by_last_leader(recipient):
                continue
            if not await self._creator.reserve_on_emptiest(recipient, planner, only_steers=only_steers):
                hopeless_templates.add(template)

    def _template_of(self, entry: QueueEntry) -> Hashable:
        """Return a value that the replicas of a workload share. A tree shares its value with no other entry."""
        item = self._reader.state.items.get(entry.uid)
        return entry.uid if item is None else item.template


class PartialFitPostFilter(PostFilter):
    """A PostFilter that tells the manager of a gang that has found no place, and then runs the PostFilter `then`."""

    def __init__(self, manager: StandingManager, then: PostFilter) -> None:
        self._manager = manager
        self._then = then

    @override
    async def run(self, request: PostFilterRequest) -> PostFilterResult:
        if isinstance(request.preemptor, ReadyTree):
            if self._manager.conflicts.make_way_for(request.preemptor):
                return PostFilterResult(applies_to_class=False)  # the gang may fit now, without any eviction
            await self._manager.gang_failed(request.preemptor, request.pause)
        return await self._then.run(request)

    @override
    def class_key(self, uid: str) -> Hashable:
        return self._then.class_key(uid)


def _was_tried_by_last_leader(recipient: Recipient) -> bool:
    """Whether a member has a status message. This leader has tried no entry yet, so the last leader has written it."""
    return any(member.message for member in recipient.members)
