"""Decides which entries of the queue may get a standing reservation now, and which candidates they may keep.

The hard form of a reservation blocks other items, and is for any entry that has waited for `reserveAfter`. The soft
form only steers other items away, and is for gangs, and for entries whose start needs the Pod of a service to go.
Earlier failures count against an entry, separately for each form:

- An entry that could not get a reservation is passed over for a while.
- An entry whose reservation was given up goes to the back of the line.
"""

from dataclasses import replace
from typing import Final, NamedTuple

from berth_server.objects.clock import SECOND
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.standing.planner import StandingPlanner
from berth_server.placement.standing.progress import Patience
from berth_server.placement.standing.recipients import Recipient
from berth_server.queue.entry import QueueEntry
from berth_server.state.kept_places import Standing

PERIOD_SECONDS: Final = 5.0
"""How often `StandingKeeper.check` must be called."""


class StandingRules:
    """Applies the queue's configuration, and the memory of earlier failures, to each entry that wants a reservation."""

    def __init__(self, context: ContextParts) -> None:
        self.config = context.given.queue
        """Each check replaces this with the current configuration."""
        self.patience = Patience()
        """How long hard reservations have kept each candidate without progress."""
        self._reader = context.reader
        self._clock = context.reader.clock
        self._kept_places = context.state.kept_places
        self._queue = context.queue
        self._passed_over_until: dict[tuple[str, bool], float] = {}
        """Until when an entry that got no reservation is passed over, by (UID, is_soft). In monotonic seconds."""
        self._given_up_at: dict[tuple[str, bool], int] = {}
        """When an entry's last reservation was given up, by (UID, is_soft). In wall microseconds."""

    @property
    def are_reservations_on(self) -> bool:
        """Whether standing reservations are configured, and this replica is the leader."""
        return bool(self.config.reserve_after) and self._reader.replica.leader

    # --- who may have a reservation ---------------------------------------------------------------------------------

    def is_worth_a_try(self, entry: QueueEntry, *, is_soft: bool) -> bool:
        """Whether an entry lacks this form of reservation, and may qualify for it. This check is cheap."""
        if (entry.uid, is_soft) in self._passed_over_until:
            return False
        existing = self._kept_places.standing(entry.uid)
        if is_soft:
            was_denied_hard_form = (entry.uid, False) in self._passed_over_until
            return existing is None and (entry.is_group or was_denied_hard_form)
        has_hard_form = existing is not None and not existing.is_soft
        return entry.arrival <= self.latest_due_arrival() and not has_hard_form

    def of_smallest_shares(self, entries: list[QueueEntry]) -> list[QueueEntry]:
        """Return the entries that no smaller share waits ahead of. Otherwise a team's backlog would win by its age.

        An entry that was passed over, such as a Run that fits nowhere, holds up no other.
        """
        slots_of = self._queue.shares.slots_of
        contenders = [entry for entry in entries if (entry.uid, False) not in self._passed_over_until]
        smallest_last = sorted(contenders, key=slots_of, reverse=True)
        fewest_slots = {(entry.pool, entry.level): slots_of(entry) for entry in smallest_last}
        return [entry for entry in contenders if slots_of(entry) == fewest_slots[entry.pool, entry.level]]

    async def is_entitled(self, recipient: Recipient, planner: StandingPlanner, *, is_soft: bool) -> bool:
        """Whether the recipient qualifies for this form, if there is a place for it. Raises OutdatedError."""
        is_due = self.seconds_until_due(recipient) == 0
        if not is_soft:
            return is_due
        if recipient.is_gang:
            return True
        return is_due and await planner.soonest_plan(recipient, frozenset(), is_soft=False) is None

    def is_within_limit(self, entry: QueueEntry, *, is_soft: bool, has_gathered: bool = False) -> bool:
        """Whether a reservation for the entry would be among the first `maxReservations`. It displaces later ones."""
        rank = _Rank(is_soft, is_soft and not has_gathered, entry.order)
        others = [standing for standing in self._kept_places.all_standings if standing.uid != entry.uid]
        ahead = [standing for standing in others if _rank_of(standing) < rank]
        return len(ahead) < self.config.max_reservations

    def beyond_limit(self) -> list[Standing]:
        """Return the reservations that are not among the first `maxReservations`."""
        return sorted(self._kept_places.all_standings, key=_rank_of)[self.config.max_reservations :]

    def latest_due_arrival(self) -> int:
        """Return when, in wall microseconds, an entry must have arrived to have waited for `reserveAfter`."""
        return self._clock.wall() - round(self.config.reserve_after * SECOND)

    def seconds_until_due(self, recipient: Recipient) -> float:
        """Return the seconds until the recipient's oldest pending member has waited for `reserveAfter`, or 0 if it has.

        The age of the entry is not enough: a group can be much older than its members, if a Job has replaced them.
        """
        oldest_arrival = min(item.arrival for item in recipient.members)
        return max(oldest_arrival - self.latest_due_arrival(), 0) / SECOND

    def ranked_entry(self, entry: QueueEntry, *, is_soft: bool) -> QueueEntry:
        """Return the entry as if it had arrived when its last reservation was given up, if one was.

        Otherwise an old recipient that never fits would get its candidates every time, and starve those that could fit.
        """
        given_up_at = self._given_up_at.get((entry.uid, is_soft))
        return entry if given_up_at is None else replace(entry, arrival=given_up_at)

    async def closed_candidates(
        self, recipient: Recipient, planner: StandingPlanner, *, is_soft: bool
    ) -> frozenset[str]:
        """Return the UIDs of the candidates that this form of reservation must leave out."""
        if is_soft:
            return frozenset()
        kept_in_vain = self.patience.closed(recipient.entry.priority, self.config.give_up_after)
        return kept_in_vain | await planner.autoscaled_nodes()

    # --- earlier failures -------------------------------------------------------------------------------------------

    def pass_over(self, entry: QueueEntry, seconds: float, *, is_soft: bool) -> None:
        """Do not try this form of reservation for the entry during the next `seconds`."""
        self._passed_over_until[entry.uid, is_soft] = self._clock.monotonic() + seconds

    def retry_passed_over(self) -> None:
        """Give all entries another try, because they may fit on candidates that have just become available."""
        self._passed_over_until.clear()

    def note_given_up(self, standing: Standing) -> None:
        """Send the recipient of this reservation to the back of the line."""
        self._given_up_at[standing.uid, standing.is_soft] = self._clock.wall()

    def forget_expired(self) -> None:
        """Forget the failures whose time is over, and the given-up reservations of entries that have left the queue."""
        now = self._clock.monotonic()
        has_candidate_opened = self.patience.expire(now, self.config.give_up_after)
        if has_candidate_opened:
            self.retry_passed_over()
        self._passed_over_until = {key: until for key, until in self._passed_over_until.items() if until > now}
        self._given_up_at = {
            (uid, is_soft): at for (uid, is_soft), at in self._given_up_at.items() if uid in self._queue
        }


class _Rank(NamedTuple):
    """Orders the reservations for `maxReservations`. Smaller goes first."""

    is_soft: bool
    has_only_soft_plan: bool
    """Gangs that queue for a busy pool have gathered nothing, and must not keep out a gang that has."""
    order: tuple[int, int, str]


def _rank_of(standing: Standing) -> _Rank:
    return _Rank(standing.is_soft, standing.is_soft and not standing.gathered, standing.order)
