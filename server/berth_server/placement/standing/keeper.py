"""Creates, moves and ends standing reservations. docs/design/queue.md describes the policy.

The owner of a reservation is a key of the queue: an item or a tree of groups. A lone item is evaluated as a tree with
one member. Nothing is stored in the cluster: a new leader derives the reservations again.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from math import inf
from typing import Final

import numpy as np
from typing_extensions import override

from berth_server.config.queue import QueueConfig
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.bounds import classify
from berth_server.groups.algorithm.context import Pause, PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import place_again, placed_leaves
from berth_server.groups.model.assembly import ReadyTree, seat_of
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.kinds.pod.model.neighbours import is_autoscaled, is_of_karpenter, runs_autoscaler
from berth_server.kinds.pod.preemption import may_block
from berth_server.objects.clock import SECOND
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.left_to_callers import caller_wait
from berth_server.placement.groups.trees import Trees
from berth_server.placement.standing.forecast import Blockers, Blocks, Forecast, OutdatedError, prospect
from berth_server.placement.standing.patience import Patience
from berth_server.queue.key import QueueKey
from berth_server.state.holds import Standing
from berth_server.state.trial import Trial
from berth_server.state.view import Rows, View

PERIOD_SECONDS: Final = 5.0
"""How often `check` must be called. The backfill window is shortened by this much, since it is updated only then."""
REVIEW_SECONDS: Final = 30.0
"""How often a reservation is validated, and compared with the best alternative."""
HOPELESS_SECONDS: Final = 120.0
"""How long a key is passed over after it was found not to fit even on empty candidates."""
TRIES_A_CHECK: Final = 8
_BISECTIONS: Final = 10


class _Plan(Frozen):
    """Where an owner is to go."""

    placed: list[tuple[Region, Placed]]
    blocks: Blocks | None
    """Set if the owner waits for more than capacity: whether a placed item may be in its way."""


class _Progress(Mutable):
    """The history of one reservation. Times are monotonic seconds."""

    plan: _Plan
    priority: int
    review_at: float
    counted_until: float
    """The end of the time that has been added to `Patience`."""
    least_missing: float
    """The lowest share of its capacity that was in use so far. A new low is progress."""
    promised: float
    """The earliest expected start so far. Until then, waiting counts as progress."""


class _Owner(Frozen):
    key: QueueKey
    subject: Item | Group
    tree: Tree
    members: list[Item]


class _Check(Frozen):
    """What the steps of one check share."""

    config: QueueConfig
    forecast: Forecast
    pause: Pause
    """There is only one, because many short evaluations with a pause each would never yield."""
    autoscaled: frozenset[str]
    """The UIDs of the Nodes on which nothing is kept: their autoscaler would see it as free, and add no Node."""


class _OpenCandidates(PlacementContext):
    """Places nothing on the candidates whose UIDs are in `closed`."""

    def __init__(self, reader: Reader, trial: Trial, pause: Pause, closed: frozenset[str]) -> None:
        super().__init__(reader.state, reader.engines_of(""), reader.kinds, trial, pause)
        self._closed = closed

    @override
    def rows(self, view: View, region: Region) -> Rows:
        rows = super().rows(view, region)
        if region or not self._closed:
            return rows  # the rows of a region are chosen among those of the whole pool
        row_of = view.columns.row_of_uid
        return np.delete(rows, [row_of[uid] for uid in self._closed if uid in row_of])


class StandingKeeper:
    """Maintains the standing reservations of the state."""

    def __init__(self, context: ContextParts, health: BindHealth) -> None:
        self._health = health
        self._reader = context.reader
        self._state = context.state
        self._trees = Trees(context.reader)
        self._queue = context.queue
        self._ingest = context.ingest
        self._telemetry = context.telemetry
        self._progress: dict[str, _Progress] = {}
        self._hopeless: dict[str, float] = {}
        """The keys that are passed over, with the time until which they are."""
        self._patience = Patience()
        self._given_up_at: dict[str, int] = {}
        """When the last reservation of a key was given up, in wall microseconds."""

    async def check(self, config: QueueConfig) -> None:
        """Update the existing reservations, then make one for the first key that needs it."""
        if not (config.reserve_after and self._reader.replica.leader):
            return
        self._forget_past(config)
        due = self._reader.clock.wall() - round(config.reserve_after * SECOND)
        if not self._state.holds.standings and not any(self._waiting_since(due)):
            return
        pause = ShortSteps(self._reader.clock)
        autoscaled = await self._autoscaled(pause)
        check = _Check(config, Forecast(self._state), pause, autoscaled)
        given_up_priority = -inf
        try:
            for standing in self._state.holds.standings:
                # One without a history comes from a dump.
                if standing.uid in self._progress and await self._maintain(standing, check):
                    given_up_priority = max(given_up_priority, standing.priority)
            # The items that were blocked go first: a gang may also need the candidate that would be kept next.
            await self._create(check, above_priority=given_up_priority)
        except OutdatedError:
            pass  # the next check starts again
        finally:
            self._ingest.flush_events()

    def _waiting_since(self, due: int) -> Iterator[QueueKey]:
        """Yield the keys that have waited long enough for a reservation, and may get one."""
        skipped = {*self._hopeless, *(standing.uid for standing in self._state.holds.standings)}
        return (key for key in self._queue.short_of_capacity() if key.arrival <= due and key.uid not in skipped)

    async def _autoscaled(self, pause: ShortSteps) -> frozenset[str]:
        items = list(self._state.items.values())
        is_running = bool(await pause.filtered(items, runs_autoscaler))
        candidates = self._state.candidates.values()
        has_autoscaler = is_running or any(map(is_of_karpenter, candidates))
        return frozenset(node.uid for node in candidates if is_autoscaled(node, has_autoscaler=has_autoscaler))

    def _forget_past(self, config: QueueConfig) -> None:
        """Account for the reservations that the state has ended, and drop what has expired."""
        state = self._state
        now = self._reader.clock.monotonic()
        for uid in [uid for uid in self._progress if state.holds.standing(uid) is None]:
            progress = self._progress.pop(uid)
            members = filter(None, (state.items.get(member.item.uid) for _, member in progress.plan.placed))
            # Only a start is progress, and only where it happens. A deleted owner leaves its time to the next one.
            started_on = filter(None, (seat_of(state, item) for item in members))
            self._patience.renew(started_on, progress.priority)
            self._count("ended")
        if self._patience.expire(now, config.give_up_after):
            self._hopeless.clear()  # they may fit on the candidates that are open again
        self._hopeless = {uid: until for uid, until in self._hopeless.items() if until > now}
        self._given_up_at = {uid: at for uid, at in self._given_up_at.items() if uid in self._queue}

    async def _maintain(self, standing: Standing, check: _Check) -> bool:
        """Update or end a reservation. Return whether it was given up."""
        progress = self._progress[standing.uid]
        now = self._reader.clock.monotonic()
        if not check.autoscaled.isdisjoint(standing.kept):
            self._end(standing, "ended")
            return False
        if now >= progress.review_at or not standing.kept.keys() <= self._state.candidates.keys():
            progress.review_at = now + REVIEW_SECONDS
            reviewed = await self._review(standing, check)
            if reviewed is None:
                self._end(standing, "ended")
                return False
            standing = reviewed
        wait, missing = await self._prospect(standing, progress.plan, check)
        if self._state.holds.standing(standing.uid) is None:
            return False  # the owner was placed during a pause
        if self._time_in_vain(standing, wait, missing) < check.config.give_up_after:
            self._publish(standing, wait, missing)
            return False
        self._given_up_at[standing.uid] = self._reader.clock.wall()
        self._telemetry.log.warning("a standing reservation made no progress", owner=standing.title)
        self._end(standing, "given_up")
        return True

    def _time_in_vain(self, standing: Standing, wait: float, missing: float) -> float:
        """Note a reservation's progress. Return the longest that one of its candidates has been kept without any."""
        progress = self._progress[standing.uid]
        now = self._reader.clock.monotonic()
        since = progress.counted_until
        progress.counted_until = now
        progress.promised = min(progress.promised, now + wait)
        if missing < progress.least_missing or since < progress.promised < inf:
            self._patience.renew(standing.kept, standing.priority)
            since = now
        progress.least_missing = min(progress.least_missing, missing)
        return self._patience.spend(standing.kept, standing.priority, since, now)

    async def _review(self, standing: Standing, check: _Check) -> Standing | None:
        """Return the reservation, moved if another place is better or it is no longer valid; None if it must end."""
        progress = self._progress[standing.uid]
        key = self._queue.key(standing.uid)
        owner = None if key is None else await self._owner(self._in_turn(key), check.pause)
        if owner is None:
            return None
        plan = await self._soonest(owner, check)
        valid = await self._validated(progress.plan, owner, check)
        progress.plan = valid or progress.plan
        if plan is None or not self._is_current(owner, plan):
            return standing if valid else None
        new = _standing(owner, plan, standing.created_at)
        there = await self._prospect(new, plan, check)
        if valid and not _is_better(there, await self._prospect(standing, valid, check)):
            return replace(standing, members=new.members, order=new.order)
        if self._state.holds.standing(standing.uid) is not None:
            progress.plan = plan
            progress.promised = inf
            progress.counted_until = self._reader.clock.monotonic()
            self._count("moved")
            self._publish(new, *there)  # at once, so that the state never differs from the plan
        return new

    async def _create(self, check: _Check, *, above_priority: float) -> None:
        """Reserve for the first waiting key that could ever fit. At the limit, it must go before another owner."""
        due = self._reader.clock.wall() - round(check.config.reserve_after * SECOND)
        taken = list(self._state.holds.standings)
        last = taken[-1] if len(taken) >= check.config.max_reservations else None
        turns = (self._in_turn(key) for key in self._waiting_since(due) if key.priority > above_priority)
        line = sorted(turns, key=lambda key: key.order)
        # A hopeless key returns only after all others have had their try. Otherwise the first ones would take them all.
        passed_over = HOPELESS_SECONDS + PERIOD_SECONDS * (len(line) // TRIES_A_CHECK)
        for key in line[:TRIES_A_CHECK]:
            if last is not None and key.order > last.order:
                return
            owner = await self._owner(key, check.pause)
            since = min(item.arrival for item in owner.members) if owner is not None else due
            plan = None if owner is None or since > due else await self._soonest(owner, check)
            if owner is None or plan is None:
                seconds = (since - due) / SECOND if since > due else passed_over
                self._hopeless[key.uid] = self._reader.clock.monotonic() + seconds
                continue
            standing = _standing(owner, plan, self._reader.clock.wall())
            wait, missing = await self._prospect(standing, plan, check)
            if self._is_current(owner, plan):
                if last is not None:
                    self._end(last, "displaced")
                self._begin(standing, plan, wait, missing)
                return

    def _in_turn(self, key: QueueKey) -> QueueKey:
        """Return the key as if it had arrived when it was last given up.

        Otherwise an old owner that never fits would take every turn on its candidates, and starve those that could.
        """
        at = self._given_up_at.get(key.uid)
        return key if at is None else replace(key, arrival=at)

    def _begin(self, standing: Standing, plan: _Plan, wait: float, missing: float) -> None:
        now = self._reader.clock.monotonic()
        self._progress[standing.uid] = _Progress(
            plan, standing.priority, now + REVIEW_SECONDS, counted_until=now, least_missing=missing, promised=now + wait
        )
        self._count("created")
        self._publish(standing, wait, missing)
        # The owner must leave its class of equal keys, which may not use the reservation.
        self._queue.activate(standing.uid, now)

    async def _owner(self, key: QueueKey, pause: Pause) -> _Owner | None:
        """Return what a key has to place, or None if it cannot be placed for a reason other than the filters."""
        reader = self._reader
        subject = self._state.groups.get(key.uid) if key.is_group else self._state.items.get(key.uid)
        tree: Tree
        if isinstance(subject, Group):
            ready = await self._trees.assembled_in_steps(subject, pause)
            if not isinstance(ready, ReadyTree):
                return None
            tree = ready.tree
        elif subject is not None and reader.ineligibility(subject) is None:
            tree = Leaf(subject.name, 1, (subject,))
        else:
            return None
        members = [item for leaf in leaves(tree) for item in leaf.pending]
        if any(self._health.failures(item.uid).is_persistent for item in members):
            return None
        for item in {(item.pool, item.requests): item for item in members}.values():
            await pause()
            if reader.kind(item).eligibility.blockers(item, self._state.view(item), reader.profile_of(item)):
                return None
        owner = _Owner(key, subject, tree, members)
        return owner if members and self._is_wanted(owner) else None

    def _is_wanted(self, owner: _Owner) -> bool:
        groups = self._trees.below(owner.subject) if isinstance(owner.subject, Group) else ()
        return not caller_wait(self._reader, [*groups, *owner.members])

    async def _soonest(self, owner: _Owner, check: _Check) -> _Plan | None:
        """Return the placement that the forecast allows first, or None if the owner never fits on open candidates."""
        forecast = check.forecast
        pause = check.pause
        await forecast.add({item.pool for item in owner.members}, self._reader.clock.wall(), pause)
        closed = self._patience.closed(owner.key.priority, check.config.give_up_after) | check.autoscaled
        blocks = await self._blocks(owner, pause)
        blockers: Blockers = {}
        best = await evaluate(await self._context(check, inf, blockers, closed), owner.tree, skip=True)
        if not best.placed and (blockers := await forecast.blockers(blocks, pause)):
            best = await evaluate(await self._context(check, inf, blockers, closed), owner.tree, skip=True)
        if not best.placed:
            return None
        times = [-1.0, *forecast.times()]
        low = 0
        high = len(times) - 1
        for _ in range(_BISECTIONS):
            if low == high:
                break
            middle = (low + high) // 2
            context = await self._context(check, times[middle], blockers, closed)
            outcome = await evaluate(context, owner.tree, search=False, skip=True)
            best, low, high = (outcome, low, middle) if outcome.placed else (best, middle + 1, high)
        placed = [(leaf.region, member) for leaf in placed_leaves(best) for member in leaf.placed]
        return _Plan(placed, blocks if blockers else None)

    async def _validated(self, plan: _Plan, owner: _Owner, check: _Check) -> _Plan | None:
        """Return the plan with what it waits for now, or None if it would not pass the filters once that has ended."""
        specs = {item.uid: item.spec for item in owner.members}
        if any(member.item.uid not in specs or specs[member.item.uid] != member.item.spec for _, member in plan.placed):
            return None
        blocks = await self._blocks(owner, check.pause)
        try:
            if await _still_fits(await self._context(check, inf, {}), plan):
                return _Plan(plan.placed, None)
            blockers = await check.forecast.blockers(blocks, check.pause)
            fits = await _still_fits(await self._context(check, inf, blockers), plan)
        except PluginError:
            return None
        return _Plan(plan.placed, blocks) if fits else None

    async def _blocks(self, owner: _Owner, pause: Pause) -> Blocks:
        examples = []
        for item, *_ in classify(owner.members, by_labels=False):
            await pause()
            examples.append(self._reader.profile_of(item).with_defaults(item, self._state.view(item)))
        return lambda placed: any(may_block(placed, member) for member in examples)

    def _is_current(self, owner: _Owner, plan: _Plan) -> bool:
        """Whether the members still wait and the candidates still exist, after the pauses of an evaluation."""
        items = (self._state.items.get(item.uid) for item in owner.members)
        waits = all(item is not None and not item.assigned and item.uid not in self._state.reserved for item in items)
        has_candidates = all(member.candidate in self._state.candidates for _, member in plan.placed)
        return waits and has_candidates and self._is_wanted(owner)

    async def _context(
        self, check: _Check, seconds: float, blockers: Blockers, closed: frozenset[str] = frozenset()
    ) -> PlacementContext:
        trial = await check.forecast.at(seconds, blockers, check.pause)
        return _OpenCandidates(self._reader, trial, check.pause, closed)

    async def _prospect(self, standing: Standing, plan: _Plan, check: _Check) -> tuple[float, float]:
        return await prospect(self._state, standing.kept, self._reader.clock.wall(), plan.blocks, check.pause)

    def _publish(self, standing: Standing, wait: float, missing: float) -> None:
        """Store a reservation with the expected start that follows from its `prospect`."""
        now = self._reader.clock.monotonic()
        wall = self._reader.clock.wall()
        start, window = (None, 0.0) if wait == inf else (wall + round(wait * SECOND), max(wait - PERIOD_SECONDS, 0.0))
        standing = replace(standing, expected_start=start, window=window)
        if standing != self._state.holds.standing(standing.uid):
            self._state.put_related(standing.related)
        if not missing and self._queue.is_backing_off(standing.uid):
            self._queue.activate(standing.uid, now, reset=True)

    def _end(self, standing: Standing, outcome: str) -> None:
        self._state.remove_related(standing.related.key)
        self._progress.pop(standing.uid, None)
        self._count(outcome)

    def _count(self, outcome: str) -> None:
        self._telemetry.metrics.standing_changes[outcome].inc()
        if outcome != "created":
            self._hopeless.clear()  # they may fit on the capacity that this reservation leaves


async def _still_fits(context: PlacementContext, plan: _Plan) -> bool:
    """Whether the members, placed in order, pass the filters where they are to go. Raises PluginError."""
    for region, member in plan.placed:
        await context.pause()
        if not place_again(context, region, member, any_claims=True):
            return False
    return True


def _is_better(new: tuple[float, float], old: tuple[float, float]) -> bool:
    """Compare two results of `prospect`. A declared start is given up only for an earlier one."""
    return new[0] < old[0] if old[0] < inf else new[1] < old[1]


def _standing(owner: _Owner, plan: _Plan, created_at: int) -> Standing:
    sums: dict[str, Counter[str]] = {}
    for _, placed in plan.placed:
        sums.setdefault(placed.candidate, Counter()).update(dict(placed.item.requests))
    kept = {uid: tuple(sorted(amounts.items())) for uid, amounts in sums.items()}
    key = owner.key
    subject = owner.subject
    pools = sorted({item.pool for item in owner.members})
    members = frozenset(item.uid for item in owner.members)
    return Standing(
        key.uid,
        subject.kind,
        subject.namespace,
        subject.name,
        key.priority,
        key.order,
        tuple(pools),
        members,
        kept,
        created_at,
        assignments=tuple((placed.item.uid, placed.candidate) for _, placed in plan.placed),
    )
