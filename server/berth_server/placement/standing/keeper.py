"""Creates, moves and ends standing reservations: capacity that is kept, as it is freed, for a key that has waited long.

Here a *reservation* always means a standing one. Its *owner* is a key of the queue: an item or a tree of groups. A
reservation has two forms:

- The *hard* form blocks other items. An owner gets it after `reserveAfter`, if it could fit on Nodes that no autoscaler
  counts.
- The *soft* form only steers other items away. A gang has it whenever it cannot have the hard form.

Both count towards `maxReservations`, and a soft one always gives way to a hard one. A reservation has a *plan*: where
the whole owner is expected to fit soonest. A gang also has *gathered* places: where some of its members fit right now.

For example, a gang needs four whole Nodes, and small Pods keep arriving:

1. Its attempt fails while one Node is empty. `gang_failed` gathers that Node in a soft reservation, so small Pods go
   there only if they fit nowhere else.
2. After `reserveAfter`, `check` plans the four Nodes that should be empty soonest, and makes the reservation hard.
3. Each further `check` updates the expected start. Every REVIEW_SECONDS it moves the plan if other Nodes are better.
4. The gang is placed, and the state ends the reservation. But if there is no progress for `giveUpAfter`, `check` gives
   the reservation up, and those Nodes are *closed* to new reservations for a while (see `patience`).

Nothing is stored in the cluster: a new leader derives the reservations again, in `take_over`. Planning yields to the
event loop, so every step checks afterwards that the owner still waits. docs/design/queue.md has the whole policy.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import Final, NamedTuple

from berth_server.config.queue import QueueConfig
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree, seat_of
from berth_server.groups.model.outcome import Placed
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Requests
from berth_server.objects.steps import ShortSteps
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.standing.forecast import OutdatedError, prospect
from berth_server.placement.standing.owners import Owner, Owners
from berth_server.placement.standing.patience import Patience
from berth_server.placement.standing.planner import Plan, StandingPlanner
from berth_server.queue.key import QueueKey
from berth_server.state.holds import Standing

PERIOD_SECONDS: Final = 5.0
"""How often `check` must be called.

A short item may use kept capacity if it ends before the owner's expected start (backfill). The time that is left for
that is updated only by a check, so it is shortened by this period.
"""
REVIEW_SECONDS: Final = 30.0
"""How often a reservation is validated, and compared with the best alternative."""
HOPELESS_SECONDS: Final = 120.0
"""How long a key is passed over after it was found not to fit even on empty candidates."""
TRIES_A_CHECK: Final = 8
"""For how many keys a check tries to plan a new reservation, in each form."""


class _Prospect(NamedTuple):
    """How near the start of a plan is. `forecast.prospect` has the details."""

    wait: float
    """The seconds until the plan's capacity is free by declared run times, or infinity if that is not known."""
    missing: float
    """The share of that capacity that is still in use. At 0, all of it is free."""


_NO_PROSPECT: Final = _Prospect(inf, inf)


class _Progress(Mutable):
    """What the keeper knows about one reservation, besides its record in the state. Times are monotonic seconds."""

    plan: Plan
    priority: int
    is_soft: bool
    review_at: float
    counted_until: float
    """The end of the time that has been added to `Patience`. For a soft reservation, when it last made progress."""
    least_missing: float
    """The lowest share of its capacity that was in use so far. A new low is progress."""
    promised: float
    """The earliest expected start so far. Until then, waiting counts as progress."""


class StandingKeeper:
    """Maintains the standing reservations of the state. It acts only on the leader."""

    def __init__(self, context: ContextParts, health: BindHealth) -> None:
        self._config = context.given.queue
        self._reader = context.reader
        self._clock = context.reader.clock
        self._state = context.state
        self._holds = context.state.holds
        self._owners = Owners(context.reader, health)
        self._queue = context.queue
        self._ingest = context.ingest
        self._telemetry = context.telemetry
        self._progress: dict[str, _Progress] = {}
        """The history of each reservation, by the UID of its owner."""
        self._hopeless: dict[tuple[str, bool], float] = {}
        """Until when a key that could not get a reservation is passed over, by (UID, is_soft). In monotonic seconds."""
        self._patience = Patience()
        self._given_up_at: dict[tuple[str, bool], int] = {}
        """When a key's last reservation was given up, by (UID, is_soft). In wall microseconds."""

    # --- entry points -----------------------------------------------------------------------------------------------

    async def check(self, config: QueueConfig) -> None:
        """Update the existing reservations, then make new ones. `config` applies from now on."""
        self._config = config
        if not self._is_on:
            return
        self._forget_ended()
        self._forget_expired()
        planner = StandingPlanner(self._reader, ShortSteps(self._clock))
        given_up_priority = -inf
        try:
            # A reservation without a history comes from a dump, and is left as it is.
            for uid in [standing.uid for standing in self._holds.all_standings if standing.uid in self._progress]:
                priority = await self._maintain(uid, planner)
                given_up_priority = max(given_up_priority, priority)
            # After a reservation was given up, the items that it blocked go first: only a higher priority gets a hard
            # one in this check. A blocked gang may also need the candidate that would be kept next.
            await self._create([key for key in self._waiting_keys() if key.priority > given_up_priority], planner)
            await self._create(self._waiting_keys(), planner, is_soft=True)
        except OutdatedError:
            pass  # the next check starts again
        finally:
            self._ingest.flush_events()

    async def gang_failed(self, ready: ReadyTree, pause: Pause) -> None:
        """Record where members of a gang fit right now, after an attempt in which too few did.

        If the gang has no reservation, it gets a soft one. This cannot wait for the next `check`: a new Node wakes the
        gang before any later item, so only now is there time to gather the Node before a small Pod takes it.
        """
        key = self._queue.key(ready.tree.uid)
        if key is None or not self._is_on:
            return
        key = self._behind_others(key, is_soft=True)
        if self._holds.standing(key.uid) is None and not self._is_within_limit(key, is_soft=True):
            return
        owner = await self._owners.of_tree(key, ready.objects[key.uid], ready.tree, pause)
        gathered = () if owner is None else await StandingPlanner(self._reader, pause).gathered(owner)
        if owner is None or not self._owners.still_waits(owner):
            return
        if standing := self._holds.standing(key.uid):
            progress = self._progress.get(key.uid)
            if progress is not None and progress.is_soft and len(gathered) > len(standing.gathered):
                progress.counted_until = self._clock.monotonic()  # more members fit than before, which is progress
            self._store(replace(standing, gathered=_pairs(gathered)))
        elif gathered and self._is_within_limit(key, is_soft=True):
            self._begin(owner, Plan(), gathered, _NO_PROSPECT, is_soft=True)
            # A plan needs a forecast, which would delay the next item. So leave the plan to the next check.
            self._progress[key.uid].review_at = -inf

    async def take_over(self) -> None:
        """Derive the reservations that the last leader had, before this leader places anything.

        This leader has tried no key yet. So it takes an item with a status message for one that the last leader could
        not place. It goes through the keys in queue order, first for the hard form and then for the soft form.
        """
        if not self._is_on:
            return
        pause = ShortSteps(self._clock)
        state = self._state
        due = self._latest_due_arrival()
        keys = await pause.filtered(self._queue.all_keys(), lambda key: key.is_group or key.arrival <= due)
        keys.sort(key=lambda key: key.order)
        deadline = self._clock.monotonic() + PERIOD_SECONDS
        planner = StandingPlanner(self._reader, pause)
        for is_soft in (False, True):
            hopeless_templates: set[Hashable] = set()
            async for key in pause.each(keys):
                if not self._may_have(key, is_soft=is_soft):
                    continue
                if not self._is_within_limit(key, is_soft=is_soft):
                    break
                if self._clock.monotonic() > deadline:
                    self._telemetry.log.warning("not all standing reservations were derived in time")
                    break
                item = state.items.get(key.uid)
                template = key.uid if item is None else item.template
                owner = None if template in hopeless_templates else await self._owners.of_key(key, pause)
                if owner is None or not any(member.message for member in owner.members):
                    continue  # without a status message, the last leader had not tried it
                if not await self._inherit(owner, planner, is_soft=is_soft):
                    hopeless_templates.add(template)  # thousands of replicas may wait behind this one
        self._ingest.flush_events()

    async def _inherit(self, owner: Owner, planner: StandingPlanner, *, is_soft: bool) -> bool:
        """Like `_reserve`, but with a second try if a candidate comes or goes meanwhile."""
        for _ in range(2):
            with suppress(OutdatedError):
                return await self._reserve(owner, planner, is_soft=is_soft, is_inherited=True)
            planner.forget()
        return False

    @property
    def _is_on(self) -> bool:
        return bool(self._config.reserve_after) and self._reader.replica.leader

    # --- existing reservations --------------------------------------------------------------------------------------

    def _forget_ended(self) -> None:
        """Account for the reservations that the state has ended, because a member was placed or deleted."""
        state = self._state
        for uid in [uid for uid in self._progress if self._holds.standing(uid) is None]:
            progress = self._progress.pop(uid)
            if progress.is_soft:
                continue
            members = filter(None, (state.items.get(member.item.uid) for _, member in progress.plan.placed))
            # Only a start is progress, and only where it happens. A deleted owner leaves its time to the next one.
            started_on = filter(None, (seat_of(state, item) for item in members))
            self._patience.renew(started_on, progress.priority)
            self._count("ended")

    def _forget_expired(self) -> None:
        now = self._clock.monotonic()
        if self._patience.expire(now, self._config.give_up_after):
            self._hopeless.clear()  # those keys may fit on the candidates that are open again
        self._hopeless = {key: until for key, until in self._hopeless.items() if until > now}
        self._given_up_at = {
            (uid, is_soft): at for (uid, is_soft), at in self._given_up_at.items() if uid in self._queue
        }

    async def _maintain(self, uid: str, planner: StandingPlanner) -> float:
        """Update or end the reservation of one owner.

        Return the owner's priority if a hard reservation was given up, or else -inf.
        """
        standing = self._holds.standing(uid)
        if standing is None:
            return -inf  # the owner was placed during a pause
        progress = self._progress[uid]
        now = self._clock.monotonic()
        # A hard reservation must not stay on a Node that an autoscaler has begun to count.
        is_valid = standing.is_soft or (await planner.autoscaled()).isdisjoint(standing.kept)
        has_lost_candidate = not standing.kept.keys() <= self._state.candidates.keys()
        if is_valid and (now >= progress.review_at or has_lost_candidate):
            progress.review_at = now + REVIEW_SECONDS
            is_valid = await self._review(uid, progress, planner)
        outlook = await self._prospect(progress.plan, planner) if is_valid else _NO_PROSPECT
        standing = self._holds.standing(uid)
        if standing is None or self._progress.get(uid) is not progress:
            return -inf  # the reservation has ended, or was replaced, during a pause
        if not is_valid:
            self._end(standing, "ended")
        elif self._seconds_without_progress(standing, outlook.wait, outlook.missing) < self._config.give_up_after:
            self._publish(standing, outlook)
        else:
            self._given_up_at[uid, standing.is_soft] = self._clock.wall()
            self._end(standing, "given_up")
            if not standing.is_soft:
                self._telemetry.log.warning("a standing reservation made no progress", owner=standing.title)
                return standing.priority
        return -inf

    def _seconds_without_progress(self, standing: Standing, wait: float, missing: float) -> float:
        """Record whether a reservation has made progress, and return for how long it has made none.

        It makes progress if less of its capacity is in use than ever before, or while its expected start is still
        ahead. For the hard form, the result is the longest time for which one of its candidates was kept in vain, by
        any owner of that priority.
        """
        progress = self._progress[standing.uid]
        now = self._clock.monotonic()
        since = progress.counted_until
        progress.promised = min(progress.promised, now + wait)
        is_start_ahead = since < progress.promised < inf
        has_advanced = missing < progress.least_missing or is_start_ahead
        progress.least_missing = min(progress.least_missing, missing)
        if standing.is_soft:
            # The soft form blocks nobody, so no candidate is charged. It is timed only to give the next gang a turn.
            progress.counted_until = now if has_advanced else since
            return now - progress.counted_until
        progress.counted_until = now
        if has_advanced:
            self._patience.renew(standing.kept, standing.priority)
            since = now
        return self._patience.spend(standing.kept, standing.priority, since, now)

    async def _review(self, uid: str, progress: _Progress, planner: StandingPlanner) -> bool:
        """Move a reservation if another place is better, or if it is no longer valid. Return False if it must end."""
        key = self._queue.key(uid)
        if key is None:
            return False
        owner = await self._owners.of_key(self._behind_others(key, is_soft=progress.is_soft), planner.pause)
        if owner is None:
            return False
        alternative = await planner.soonest(owner, await self._closed(owner, planner, is_soft=progress.is_soft))
        plan = await planner.validated(progress.plan, owner)
        has_moved = False
        if alternative is not None:
            is_preferred = plan is None or await self._is_better(alternative, plan, planner)
            if is_preferred and self._is_current(owner, alternative):
                plan = alternative
                has_moved = True
        gathered = await planner.gathered(owner)
        old = self._holds.standing(uid)
        if old is None or self._progress.get(uid) is not progress:
            return True  # it has ended during a pause
        # A soft reservation can go on without a plan, as long as it has gathered places.
        if plan is None and not (progress.is_soft and gathered):
            return False
        progress.plan = plan or Plan()
        standing = _standing(owner, progress.plan, gathered, old.created_at, is_soft=progress.is_soft)
        if has_moved:
            progress.promised = inf
            progress.counted_until = self._clock.monotonic()
            if not progress.is_soft:
                self._count("moved")
        else:
            standing = replace(standing, expected_start=old.expected_start, window=old.window)
        self._store(standing)  # at once, so that the state never differs from the plan
        return True

    # --- new reservations -------------------------------------------------------------------------------------------

    def _waiting_keys(self) -> list[QueueKey]:
        """Return the keys that wait for capacity, each once."""
        # The queue lists only the first key of each class of equal keys. The owner of a soft reservation stays in its
        # class, and must not hide the equal gangs behind it.
        soft = {standing.uid for standing in self._holds.all_standings if standing.is_soft}
        keys = {key.uid: key for key in self._queue.short_of_capacity(look_behind=soft)}
        return list(keys.values())

    async def _create(self, keys: Iterable[QueueKey], planner: StandingPlanner, *, is_soft: bool = False) -> None:
        """Make reservations for the first keys, in queue order, that could ever fit. Make at most one hard one."""
        wanting = (self._behind_others(key, is_soft=is_soft) for key in keys if self._may_have(key, is_soft=is_soft))
        line = sorted(wanting, key=lambda key: key.order)
        # A hopeless key returns only after all others have had their try. Otherwise the first keys would use up every
        # try.
        passed_over = HOPELESS_SECONDS + PERIOD_SECONDS * (len(line) // TRIES_A_CHECK)
        for key in line[:TRIES_A_CHECK]:
            if not self._is_within_limit(key, is_soft=is_soft):
                return
            owner = await self._owners.of_key(key, planner.pause)
            # An owner that is too young for the hard form is passed over only until it is due.
            until_due = 0.0 if owner is None or is_soft else self._seconds_until_due(owner)
            if owner is None or not await self._reserve(owner, planner, is_soft=is_soft):
                self._hopeless[key.uid, is_soft] = self._clock.monotonic() + (until_due or passed_over)
            elif not is_soft and self._holds.is_owner(owner.members[0].uid):
                return  # the hard reservation was made

    async def _reserve(
        self, owner: Owner, planner: StandingPlanner, *, is_soft: bool, is_inherited: bool = False
    ) -> bool:
        """Plan a reservation, and make it if the owner still waits. Return False if the owner cannot have one.

        `is_inherited` is set by a new leader, which tries to find the candidates that the last leader had kept.
        """
        # The soft form is for gangs. The hard form is for any owner that has waited for `reserveAfter`.
        is_entitled = owner.is_gang if is_soft else not self._seconds_until_due(owner)
        if not is_entitled:
            return False
        closed = await self._closed(owner, planner, is_soft=is_soft)
        plan = await planner.soonest(owner, closed)
        if plan is not None and is_inherited:
            # The last leader has drained some candidates. The forecast alone may prefer others with younger items.
            emptiest = await planner.soonest(owner, closed, by_use=True)
            if emptiest is not None and await self._is_better(emptiest, plan, planner):
                plan = emptiest
        gathered = await planner.gathered(owner) if plan is not None or is_soft else ()
        if plan is None and not gathered:
            return False
        plan = plan or Plan()
        outlook = await self._prospect(plan, planner)
        if self._is_current(owner, plan) and self._is_within_limit(owner.key, is_soft=is_soft):
            self._begin(owner, plan, gathered, outlook, is_soft=is_soft)
        return True

    def _may_have(self, key: QueueKey, *, is_soft: bool) -> bool:
        """Whether a key lacks this form of reservation, and is worth a try."""
        own = self._holds.standing(key.uid)
        if (key.uid, is_soft) in self._hopeless:
            return False
        if is_soft:
            return key.is_group and own is None
        return key.arrival <= self._latest_due_arrival() and (own is None or own.is_soft)

    def _is_within_limit(self, key: QueueKey, *, is_soft: bool) -> bool:
        """Whether a reservation for the key would be among the first `maxReservations`. It displaces later ones.

        Hard reservations go before soft ones, and then the order of the queue applies.
        """
        others = (standing for standing in self._holds.all_standings if standing.uid != key.uid)
        ahead = sum((standing.is_soft, standing.order) < (is_soft, key.order) for standing in others)
        return ahead < self._config.max_reservations

    def _begin(
        self, owner: Owner, plan: Plan, gathered: Sequence[Placed], outlook: _Prospect, *, is_soft: bool
    ) -> None:
        """Store a new reservation, and end those that it pushes beyond `maxReservations`."""
        self._forget_ended()  # the history of this owner's last reservation is about to be replaced
        now = self._clock.monotonic()
        uid = owner.key.uid
        wait, missing = outlook
        self._progress[uid] = _Progress(
            plan,
            owner.key.priority,
            is_soft,
            review_at=now + REVIEW_SECONDS,
            counted_until=now,
            least_missing=missing,
            promised=now + wait,
        )
        self._publish(_standing(owner, plan, gathered, self._clock.wall(), is_soft=is_soft), outlook)
        hard_first = sorted(self._holds.all_standings, key=lambda standing: standing.is_soft)
        for displaced in hard_first[self._config.max_reservations :]:
            self._end(displaced, "displaced")
        if not is_soft:
            self._count("created")
            # The owner must leave its class of equal keys, because only the owner may use the kept capacity.
            self._queue.activate(uid, now)

    # --- helpers ----------------------------------------------------------------------------------------------------

    def _latest_due_arrival(self) -> int:
        """Return the wall time, in microseconds, by which a key must have arrived to have waited for `reserveAfter`."""
        return self._clock.wall() - round(self._config.reserve_after * SECOND)

    def _seconds_until_due(self, owner: Owner) -> float:
        """Return the seconds until the owner's oldest pending member has waited for `reserveAfter`, or 0 if it has.

        The age of the key is not enough: a group can be much older than its members, if a Job has replaced them.
        """
        return max(min(item.arrival for item in owner.members) - self._latest_due_arrival(), 0) / SECOND

    def _behind_others(self, key: QueueKey, *, is_soft: bool) -> QueueKey:
        """Return the key as if it had arrived when its last reservation was given up, if one was.

        Otherwise an old owner that never fits would take every turn on its candidates, and starve those that could fit.
        """
        at = self._given_up_at.get((key.uid, is_soft))
        return key if at is None else replace(key, arrival=at)

    async def _closed(self, owner: Owner, planner: StandingPlanner, *, is_soft: bool) -> frozenset[str]:
        """Return the UIDs of the candidates that this form of reservation must leave out."""
        if is_soft:
            return frozenset()
        return self._patience.closed(owner.key.priority, self._config.give_up_after) | await planner.autoscaled()

    def _is_current(self, owner: Owner, plan: Plan) -> bool:
        """Whether the members still wait and the candidates still exist, after the pauses of an evaluation."""
        has_candidates = all(member.candidate in self._state.candidates for _, member in plan.placed)
        return has_candidates and self._owners.still_waits(owner)

    async def _prospect(self, plan: Plan, planner: StandingPlanner) -> _Prospect:
        if not plan.placed:
            return _NO_PROSPECT
        wait, missing = await prospect(self._state, _kept(plan), self._clock.wall(), plan.blocks, planner.pause)
        return _Prospect(wait, missing)

    async def _is_better(self, new: Plan, old: Plan, planner: StandingPlanner) -> bool:
        """Whether the `new` plan is better than the `old` one.

        If the old plan has an expected start, the new one must have an earlier one. Otherwise the new one must have a
        smaller share of its capacity in use.
        """
        new_wait, new_missing = await self._prospect(new, planner)
        old_wait, old_missing = await self._prospect(old, planner)
        return new_wait < old_wait if old_wait < inf else new_missing < old_missing

    def _publish(self, standing: Standing, outlook: _Prospect) -> None:
        """Store a reservation with its expected start, and with the time that is left for backfill."""
        wait, missing = outlook
        if wait == inf:
            self._store(replace(standing, expected_start=None, window=0.0))
        else:
            start = self._clock.wall() + round(wait * SECOND)
            self._store(replace(standing, expected_start=start, window=max(wait - PERIOD_SECONDS, 0.0)))
        # All of the kept capacity is free, and would stay idle until the owner's backoff ends.
        if not missing and self._queue.is_backing_off(standing.uid):
            self._queue.activate(standing.uid, self._clock.monotonic(), reset=True)

    def _store(self, standing: Standing) -> None:
        if standing != self._holds.standing(standing.uid):
            self._state.put_related(standing.related)

    def _end(self, standing: Standing, outcome: str) -> None:
        """Remove a reservation. `outcome` is the label under which the metric counts that."""
        self._state.remove_related(standing.related.key)
        self._progress.pop(standing.uid, None)
        if not standing.is_soft:
            self._count(outcome)

    def _count(self, outcome: str) -> None:
        """Count a change of a reservation that blocks others."""
        self._telemetry.metrics.standing_changes[outcome].inc()
        if outcome != "created":  # it has moved or ended
            self._hopeless.clear()  # those keys may fit on the capacity that this reservation leaves


def _kept(plan: Plan) -> dict[str, Requests]:
    """Return the summed requests of the planned members on each candidate, by the candidate's UID."""
    sums: dict[str, Counter[str]] = {}
    for _, placed in plan.placed:
        sums.setdefault(placed.candidate, Counter()).update(dict(placed.item.requests))
    return {uid: tuple(sorted(amounts.items())) for uid, amounts in sums.items()}


def _pairs(members: Iterable[Placed]) -> tuple[tuple[str, str], ...]:
    """Return (UID of the member, UID of its candidate) for each placement."""
    return tuple((member.item.uid, member.candidate) for member in members)


def _standing(owner: Owner, plan: Plan, gathered: Sequence[Placed], created_at: int, *, is_soft: bool) -> Standing:
    """Return the record that the state stores. `_publish` adds the expected start."""
    return Standing(
        uid=owner.key.uid,
        kind=owner.subject.kind,
        namespace=owner.subject.namespace,
        name=owner.subject.name,
        priority=owner.key.priority,
        order=owner.key.order,
        pools=tuple(sorted({item.pool for item in owner.members})),
        members=frozenset(item.uid for item in owner.members),
        kept=_kept(plan),
        created_at=created_at,
        assignments=_pairs(member for _, member in plan.placed),
        is_soft=is_soft,
        gathered=_pairs(gathered),
    )
