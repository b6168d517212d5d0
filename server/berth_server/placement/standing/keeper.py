"""Creates, moves and ends standing reservations. docs/concepts/queue.md describes the policy.

The owner of a reservation is a key of the queue: an item or a tree of groups. A lone item is evaluated as a tree with
one member. Nothing is stored in the cluster: a new leader derives the reservations again.
"""

from collections import Counter
from dataclasses import dataclass, replace
from math import inf
from typing import Final

from berth_server.config.queue import QueueConfig
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.bounds import classify
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.algorithm.recheck import placed_leaves, still_fit
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.outcome import Placed, Region
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.clock import SECOND
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.binding.retries import Retries
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.notifier import Notifier
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.groups.trees import Trees
from berth_server.placement.standing.forecast import Blockers, Blocks, Forecast, OutdatedError, prospect
from berth_server.queue.key import QueueKey
from berth_server.queue.pending import PendingQueue
from berth_server.state.standing import Standing

PERIOD_SECONDS: Final = 5.0
"""How often `check` must be called. The backfill window is shortened by this much, since it is updated only then."""
REVIEW_SECONDS: Final = 30.0
"""How often a reservation is validated, and compared with the best alternative."""
HOPELESS_SECONDS: Final = 120.0
"""How long a key is passed over after it was found not to fit even on empty candidates."""
TRIES_A_CHECK: Final = 8
_BISECTIONS: Final = 10


@dataclass(frozen=True, slots=True)
class _Plan:
    """Where an owner is to go."""

    placed: list[tuple[Region, Placed]]
    blocks: Blocks | None
    """Set if the owner waits for more than capacity: whether a placed item may be in its way."""


@dataclass(slots=True)
class _Progress:
    """The history of one reservation. Times are monotonic seconds."""

    plan: _Plan
    review_at: float
    least_missing: float = inf
    advanced_at: float = -inf
    """When the share of the capacity in use last reached a new low."""
    promised: float = inf
    """The earliest expected start so far. Until then, waiting counts as progress."""


@dataclass(frozen=True, slots=True)
class _Owner:
    key: QueueKey
    subject: Item | Group
    tree: Tree
    members: list[Item]


class StandingKeeper:
    """Maintains the standing reservations of the state."""

    def __init__(
        self,
        reader: Reader,
        queue: PendingQueue,
        ingest: Ingest,
        notifier: Notifier,
        telemetry: Telemetry,
        retries: Retries,
    ) -> None:
        self._retries = retries
        self._reader, self._state, self._trees = reader, reader.state, Trees(reader)
        self._queue, self._ingest, self._notifier, self._telemetry = queue, ingest, notifier, telemetry
        self._progress: dict[str, _Progress] = {}
        self._hopeless: dict[str, float] = {}
        self._given_up: dict[str, float] = {}
        """Like `_hopeless`: the keys that are passed over, with the time until which they are."""

    async def check(self, config: QueueConfig) -> None:
        """Update the existing reservations, then make one for the first key that needs it."""
        if not (config.reserve_after and self._reader.replica.leader):
            return
        now = self._reader.clock.monotonic()
        for uid in [uid for uid in self._progress if self._state.standings.get(uid) is None]:
            del self._progress[uid]
            self._count("ended")
        for skipped in (self._hopeless, self._given_up):
            for uid in [uid for uid, until in skipped.items() if until <= now]:
                del skipped[uid]
        forecast = Forecast(self._state, self._reader.kinds)
        try:
            for standing in self._state.standings:
                if standing.uid in self._progress:  # otherwise it comes from a dump
                    await self._maintain(standing, forecast, config)
            await self._create(forecast, config)
        except OutdatedError:
            pass  # the next check starts again
        finally:
            self._ingest.flush_events()

    async def _maintain(self, standing: Standing, forecast: Forecast, config: QueueConfig) -> None:
        progress, now = self._progress[standing.uid], self._reader.clock.monotonic()
        if now >= progress.review_at or not standing.kept.keys() <= self._state.candidates.keys():
            progress.review_at = now + REVIEW_SECONDS
            reviewed = await self._review(standing, forecast)
            if reviewed is None:
                self._end(standing, "ended")
                return
            standing = reviewed
        if self._state.standings.get(standing.uid) is None:
            return  # the owner was placed during a pause
        self._publish(standing)
        since = progress.advanced_at if progress.promised == inf else max(progress.advanced_at, progress.promised)
        if now - since >= config.give_up_after:
            self._given_up[standing.uid] = now + config.give_up_after
            self._telemetry.log.warning("a standing reservation made no progress", owner=standing.title)
            self._end(standing, "given_up")

    async def _review(self, standing: Standing, forecast: Forecast) -> Standing | None:
        """Return the reservation, moved if another place is better or it is no longer valid; None if it must end."""
        progress, key = self._progress[standing.uid], self._queue.key(standing.uid)
        owner = None if key is None else await self._owner(key)
        if owner is None:
            return None
        plan = await self._soonest(owner, forecast)
        valid = await self._validated(progress.plan, owner, forecast)
        progress.plan = valid or progress.plan
        if plan is None or not self._is_current(owner, plan):
            return standing if valid else None
        new, wall = _standing(owner, plan, standing.created_at), self._reader.clock.wall()
        if valid and not _is_better(
            prospect(self._state, new.kept, wall, plan.blocks), prospect(self._state, standing.kept, wall, valid.blocks)
        ):
            return replace(standing, members=new.members, order=new.order)
        progress.plan, progress.promised = plan, inf
        self._count("moved")
        return new

    async def _create(self, forecast: Forecast, config: QueueConfig) -> None:
        """Reserve for the first waiting key that could ever fit. At the limit, it must go before another owner."""
        due = self._reader.clock.wall() - round(config.reserve_after * SECOND)
        taken = list(self._state.standings)
        last = taken[-1] if len(taken) >= config.max_reservations else None
        skipped = {*self._hopeless, *self._given_up, *(standing.uid for standing in taken)}
        keys = (key for key in self._queue.short_of_capacity() if key.arrival <= due and key.uid not in skipped)
        for key in sorted(keys, key=lambda key: key.order)[:TRIES_A_CHECK]:
            if last is not None and key.order > last.order:
                return
            owner = await self._owner(key)
            since = min(item.arrival for item in owner.members) if owner is not None else due
            plan = None if owner is None or since > due else await self._soonest(owner, forecast)
            now = self._reader.clock.monotonic()
            if owner is None or plan is None:
                self._hopeless[key.uid] = now + ((since - due) / SECOND if since > due else HOPELESS_SECONDS)
            elif self._is_current(owner, plan):
                if last is not None:
                    self._end(last, "displaced")
                self._progress[key.uid] = _Progress(plan, now + REVIEW_SECONDS)
                self._count("created")
                self._publish(_standing(owner, plan, self._reader.clock.wall()))
                # The owner must leave its class of equal keys, which may not use the reservation.
                self._queue.activate(key.uid, now)
                self._notifier.notify()
                return

    async def _owner(self, key: QueueKey) -> _Owner | None:
        """Return what a key has to place, or None if it cannot be placed for a reason other than the filters."""
        reader = self._reader
        subject = self._state.groups.get(key.uid) if key.is_group else self._state.items.get(key.uid)
        tree: Tree
        if isinstance(subject, Group):
            ready = await self._trees.assembled_in_steps(subject, ShortSteps(reader.clock))
            if not isinstance(ready, ReadyTree):
                return None
            tree = ready.tree
        elif subject is not None and reader.ineligibility(subject) is None:
            tree = Leaf(subject.name, 1, (subject,))
        else:
            return None
        members = [item for leaf in leaves(tree) for item in leaf.pending]
        if any(self._retries.failures(item.uid).is_persistent for item in members):
            return None
        for item in {(item.pool, item.requests): item for item in members}.values():
            if reader.kind(item).eligibility.blockers(item, self._state.view(item), reader.profile_of(item)):
                return None
        return _Owner(key, subject, tree, members) if members else None

    async def _soonest(self, owner: _Owner, forecast: Forecast) -> _Plan | None:
        """Return the placement that the forecast allows first, or None if the owner never fits."""
        pause = ShortSteps(self._reader.clock)
        await forecast.add({item.pool for item in owner.members}, self._reader.clock.wall(), pause)
        blockers: Blockers = {}
        best = await evaluate(await self._context(forecast, inf, blockers), owner.tree, skip=True)
        if not best.placed and (blockers := await forecast.blockers(self._blocks(owner), pause)):
            best = await evaluate(await self._context(forecast, inf, blockers), owner.tree, skip=True)
        if not best.placed:
            return None
        times = [-1.0, *forecast.times()]
        low, high = 0, len(times) - 1
        for _ in range(_BISECTIONS):
            if low == high:
                break
            middle = (low + high) // 2
            context = await self._context(forecast, times[middle], blockers)
            outcome = await evaluate(context, owner.tree, search=False, skip=True)
            best, low, high = (outcome, low, middle) if outcome.placed else (best, middle + 1, high)
        placed = [(leaf.region, member) for leaf in placed_leaves(best) for member in leaf.placed]
        return _Plan(placed, self._blocks(owner) if blockers else None)

    async def _validated(self, plan: _Plan, owner: _Owner, forecast: Forecast) -> _Plan | None:
        """Return the plan with what it waits for now, or None if it would not pass the filters once that has ended."""
        specs = {item.uid: item.spec for item in owner.members}
        if any(member.item.uid not in specs or specs[member.item.uid] != member.item.spec for _, member in plan.placed):
            return None
        blocks = self._blocks(owner)
        try:
            if still_fit(await self._context(forecast, inf, {}), plan.placed, any_claims=True):
                return _Plan(plan.placed, None)
            blockers = await forecast.blockers(blocks, ShortSteps(self._reader.clock))
            fits = still_fit(await self._context(forecast, inf, blockers), plan.placed, any_claims=True)
        except PluginError:
            return None
        return _Plan(plan.placed, blocks) if fits else None

    def _blocks(self, owner: _Owner) -> Blocks:
        firsts = (alike[0] for alike in classify(owner.members, by_labels=False))
        examples = [self._reader.profile_of(item).with_defaults(item, self._state.view(item)) for item in firsts]
        kinds = self._reader.kinds
        return lambda placed: any(
            placed.kind == member.kind and kinds.of(member).preemption.may_block(placed, member) for member in examples
        )

    def _is_current(self, owner: _Owner, plan: _Plan) -> bool:
        """Whether the members still wait and the candidates still exist, after the pauses of an evaluation."""
        items = (self._state.items.get(item.uid) for item in owner.members)
        waits = all(item is not None and not item.assigned and item.uid not in self._state.holds for item in items)
        return waits and all(member.candidate in self._state.candidates for _, member in plan.placed)

    async def _context(self, forecast: Forecast, seconds: float, blockers: Blockers) -> PlacementContext:
        pause = ShortSteps(self._reader.clock)
        trial = await forecast.at(seconds, blockers, pause)
        return PlacementContext(self._state, self._reader.engines_of(""), self._reader.kinds, trial, pause)

    def _publish(self, standing: Standing) -> None:
        """Store a reservation with its current expected start, and note its progress."""
        progress, now, wall = self._progress[standing.uid], self._reader.clock.monotonic(), self._reader.clock.wall()
        wait, missing = prospect(self._state, standing.kept, wall, progress.plan.blocks)
        progress.promised = min(progress.promised, now + wait)
        if missing < progress.least_missing:
            progress.least_missing, progress.advanced_at = missing, now
        start, window = (None, 0.0) if wait == inf else (wall + round(wait * SECOND), max(wait - PERIOD_SECONDS, 0.0))
        standing = replace(standing, expected_start=start, window=window)
        if standing != self._state.standings.get(standing.uid):
            self._state.put_related(standing.related)
        if not missing and self._queue.is_backing_off(standing.uid):
            self._queue.activate(standing.uid, now, reset=True)
            self._notifier.notify()

    def _end(self, standing: Standing, outcome: str) -> None:
        self._state.remove_related(standing.related.key)
        self._progress.pop(standing.uid, None)
        self._count(outcome)

    def _count(self, outcome: str) -> None:
        self._telemetry.metrics.standing_changes[outcome].inc()
        if outcome != "created":
            self._hopeless.clear()  # they may fit on the capacity that this reservation leaves


def _is_better(new: tuple[float, float], old: tuple[float, float]) -> bool:
    """Compare two results of `prospect`. A declared start is given up only for an earlier one."""
    return new[0] < old[0] if old[0] < inf else new[1] < old[1]


def _standing(owner: _Owner, plan: _Plan, created_at: int) -> Standing:
    sums: dict[str, Counter[str]] = {}
    for _, placed in plan.placed:
        sums.setdefault(placed.candidate, Counter()).update(dict(placed.item.requests))
    kept = {uid: tuple(sorted(amounts.items())) for uid, amounts in sums.items()}
    key, subject = owner.key, owner.subject
    pools, members = sorted({item.pool for item in owner.members}), frozenset(item.uid for item in owner.members)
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
