"""Plans and makes new standing reservations. `manager` and `large_runs` say for which entries."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from math import inf
from typing import Final

from berth_server.placement.context.reader import Reader
from berth_server.placement.standing.after_failover import plan_on_emptiest_nodes
from berth_server.placement.standing.eligibility import PERIOD_SECONDS, StandingEligibility
from berth_server.placement.standing.move_to_free_places import has_unplanned_place, with_free_places
from berth_server.placement.standing.partial_fit import find_partial_fit
from berth_server.placement.standing.planner import StandingPlan, StandingPlanner
from berth_server.placement.standing.recipients import Recipient, Recipients
from berth_server.placement.standing.records import StandingRecords
from berth_server.placement.standing.usage_forecast import OutdatedError
from berth_server.queue.entry import QueueEntry

HOPELESS_SECONDS: Final = 120.0
"""The cooldown of an entry that was found not to fit even on empty candidates."""
TRIES_A_CHECK: Final = 8
"""For how many entries a check tries to plan a blocking reservation, and for how many a steering one."""
_TRIES_TO_PLAN: Final = 2
"""A plan is made once more if a candidate is added or removed during the first try."""


@dataclass(eq=False)
class StandingCreator:
    """Makes new standing reservations for the entries that wait for capacity.

    Planning is costly, so each check tries only a few entries. A try has three possible results:

    - The reservation is made.
    - The entry cannot have one, for example because it would not fit even on empty candidates. It gets a cooldown.
    - The entry qualifies, but the cluster has changed during the planning, which pauses. Nothing is stored, and there
      is no cooldown, so the next check can try it again.

    `reserve_on_emptiest` is for large Runs, and for a new leader, which must find what the last leader has kept.
    """

    _reader: Reader
    _recipients: Recipients
    _eligibility: StandingEligibility
    _records: StandingRecords

    async def create(self, entries: Iterable[QueueEntry], planner: StandingPlanner, *, only_steers: bool) -> None:
        """Make reservations for the first entries, in queue order, that could ever fit. At most one of them blocks."""
        ranked = self._rank_entries(entries, only_steers=only_steers)
        # A hopeless entry returns only after all others have had their try. Otherwise the first entries would use up
        # every try.
        checks_for_all = len(ranked) // TRIES_A_CHECK
        hopeless_seconds = HOPELESS_SECONDS + PERIOD_SECONDS * checks_for_all

        tries = 0
        async for entry in self._eligibility.within_limit(ranked, planner.pause, only_steers=only_steers):
            if tries == TRIES_A_CHECK:
                return
            tries += 1
            recipient = await self._recipients.of_entry(entry, planner.pause)
            if recipient is None:
                self._eligibility.start_cooldown(entry, hopeless_seconds, only_steers=only_steers)
                continue

            seconds_until_due = 0.0 if only_steers else self._eligibility.seconds_until_due(recipient)
            has_qualified = await self._try_to_reserve(recipient, planner, only_steers=only_steers)
            if not has_qualified:
                # A recipient that is too young for the blocking form has a cooldown only until it is old enough.
                seconds = seconds_until_due if seconds_until_due > 0 else hopeless_seconds
                if not (only_steers or seconds_until_due) and self._eligibility.conflicts.promised_to_others(recipient):
                    seconds = PERIOD_SECONDS * (1 + checks_for_all)  # the promised Nodes will soon be available again
                self._eligibility.start_cooldown(entry, seconds, only_steers=only_steers)
            elif not only_steers and self._reader.state.kept_places.is_recipient(recipient.members[0].uid):
                return  # the blocking reservation was made

    def _rank_entries(self, entries: Iterable[QueueEntry], *, only_steers: bool) -> list[QueueEntry]:
        """Return the entries that are worth a try, in the order in which to try them."""
        worth_a_try = (entry for entry in entries if self._eligibility.is_worth_a_try(entry, only_steers=only_steers))
        ranked = [self._eligibility.ranked_entry(entry, only_steers=only_steers) for entry in worth_a_try]
        return sorted(ranked, key=lambda entry: entry.order)

    async def reserve_on_emptiest(
        self, recipient: Recipient, planner: StandingPlanner, *, only_steers: bool, max_delay: float = inf
    ) -> bool:
        """Make a reservation, and prefer the candidates that are almost empty already.

        Those must be expected to be free at most `max_delay` seconds after the soonest. For example, a Pod whose only
        Run is a day old looks almost empty, but a full Pod of short Runs will be empty first.

        Return False if the recipient cannot have one.
        """
        for _ in range(_TRIES_TO_PLAN):
            try:
                return await self._try_to_reserve(recipient, planner, only_steers=only_steers, max_delay=max_delay)
            except OutdatedError:
                planner.forget_forecast()
        return False

    async def _try_to_reserve(
        self, recipient: Recipient, planner: StandingPlanner, *, only_steers: bool, max_delay: float | None = None
    ) -> bool:
        """Plan a reservation, and make it if the recipient still waits. Return whether the recipient qualifies.

        Without `max_delay`, the forecast alone chooses the candidates.
        """
        if not await self._eligibility.is_entitled(recipient, planner, only_steers=only_steers):
            return False
        excluded = await self._eligibility.excluded_candidates(recipient, planner, only_steers=only_steers)
        plan = await planner.soonest_plan(recipient, excluded, only_steers=only_steers)
        if plan is not None and max_delay is not None:
            plan = await _emptiest_plan(recipient, planner, excluded, plan, max_delay, only_steers=only_steers)
        is_inherited_on_nodes = max_delay is not None and not only_steers and _is_on_nodes(recipient)
        if is_inherited_on_nodes:
            return await self._try_to_inherit(recipient, plan, planner)
        return await self._try_to_reserve_by_plan(recipient, plan, excluded, planner, only_steers=only_steers)

    async def _try_to_inherit(self, recipient: Recipient, plan: StandingPlan | None, planner: StandingPlanner) -> bool:
        """Reserve the Nodes that the last leader seems to have kept, unless `plan` is as good."""
        # A preemptor of a higher priority may have been nominated to one of those Nodes since.
        recipient = replace(recipient, passed_by=self._eligibility.conflicts.nominees_that_pass(recipient))
        excluded = await self._eligibility.excluded_candidates(recipient, planner, only_steers=False)
        emptiest = await plan_on_emptiest_nodes(self._reader, planner, recipient, excluded)
        if emptiest is not None and (plan is None or await planner.is_better(emptiest, plan)):
            plan = emptiest
        return await self._try_to_reserve_by_plan(recipient, plan, excluded, planner, only_steers=False)

    async def _try_to_reserve_by_plan(
        self,
        recipient: Recipient,
        found_plan: StandingPlan | None,
        excluded: frozenset[str],
        planner: StandingPlanner,
        *,
        only_steers: bool,
    ) -> bool:
        """Make the reservation if the recipient still waits. Return whether the recipient qualifies.

        The blocking form needs a plan. The steering form needs a plan, or members that fit right now.
        """
        if found_plan is None and not only_steers:
            return False
        promised = self._eligibility.conflicts.promised_to_others(recipient)
        partial_fit = await find_partial_fit(self._reader, recipient, promised, planner.pause)
        if found_plan is None and not partial_fit:
            return False

        plan = found_plan or StandingPlan()
        if not only_steers and has_unplanned_place(plan, partial_fit):
            plan = await with_free_places(self._reader, planner, recipient, plan, excluded)
        if not only_steers and not self._eligibility.leaves_pool_open(recipient.entry, plan.kept):
            return False
        estimate = await planner.estimate_of(plan)
        # The cluster may have changed during the pauses above.
        is_current = plan.has_all_candidates(self._reader.state) and self._recipients.still_waits(recipient)
        is_allowed = self._eligibility.conflicts.allows(recipient, plan, only_steers=only_steers)
        if is_current and is_allowed and self._eligibility.is_within_limit(recipient.entry, only_steers=only_steers):
            self._records.begin(recipient, plan, partial_fit, estimate, only_steers=only_steers)
        return True


def _is_on_nodes(recipient: Recipient) -> bool:
    return not any(member.pool.is_of_runs for member in recipient.members)


async def _emptiest_plan(
    recipient: Recipient,
    planner: StandingPlanner,
    excluded: frozenset[str],
    soonest: StandingPlan,
    max_delay: float,
    *,
    only_steers: bool,
) -> StandingPlan | None:
    """Return the best plan outside `maybe_excluded` that is at most `max_delay` later than `soonest`, or None."""
    excluded |= recipient.maybe_excluded
    within = soonest.time + max_delay
    is_allowed = excluded.isdisjoint(soonest.kept)
    plan = (
        soonest
        if is_allowed
        else await planner.soonest_plan(recipient, excluded, only_steers=only_steers, within=within)
    )
    if plan is None:
        return None
    # The forecast alone may prefer full candidates whose items are younger.
    emptiest = await planner.soonest_plan(recipient, excluded, only_steers=only_steers, within=within, by_use=True)
    return emptiest if emptiest is not None and await planner.is_better(emptiest, plan) else plan
