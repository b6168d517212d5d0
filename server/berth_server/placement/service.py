"""Placement as a whole: the one implementation of `ports.Service`, and how it is put together."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from berth_server.config.file import Config
from berth_server.framework.contracts import PluginError
from berth_server.framework.engine import Engines
from berth_server.framework.kinds import Kinds
from berth_server.framework.standing import IneligibleReason
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import NoTracer, Tracer
from berth_server.placement import answers
from berth_server.placement.bind.binder import Binder
from berth_server.placement.bind.brakes import Brakes
from berth_server.placement.bind.groups import GroupBinder
from berth_server.placement.bind.settle import Settler
from berth_server.placement.core import Core
from berth_server.placement.decide.described import reservation_info
from berth_server.placement.decide.group_holds import GroupHolds
from berth_server.placement.decide.groups import GroupPlanner
from berth_server.placement.decide.place_group import GroupPlacer
from berth_server.placement.decide.plan import Planner
from berth_server.placement.decide.read import Identity, Reader
from berth_server.placement.decide.rejections import CURES
from berth_server.placement.decide.reserve import Reserver
from berth_server.placement.decide.trees import Trees
from berth_server.placement.events.ingest import Ingest, Log
from berth_server.placement.group_answers import BindGroupAnswer, PlanGroupAnswer, ReserveGroupAnswer
from berth_server.placement.history.registry import Registry
from berth_server.placement.history.ring import DecisionRing
from berth_server.placement.ports import LEASE_SECONDS, NoEvents, Recorder, Store, Writer
from berth_server.placement.questions import (
    BindGroupQuestion,
    BindQuestion,
    FilterQuestion,
    PlanGroupQuestion,
    PlanQuestion,
    ReleaseGroupQuestion,
    ReleaseQuestion,
    ReserveGroupQuestion,
    ReserveQuestion,
    ScoreQuestion,
)
from berth_server.placement.show.inspect import Inspector
from berth_server.placement.timekeeper import Timekeeper
from berth_server.placement.work.attempts import Attempts
from berth_server.placement.work.group_reporter import GroupReporter
from berth_server.placement.work.group_sweep import GroupSweeper
from berth_server.placement.work.partial import PartialGroups
from berth_server.placement.work.reporter import Reporter
from berth_server.placement.work.rescue import Rescuer
from berth_server.placement.work.worklist import Work
from berth_server.queue.backoff import Jitter
from berth_server.queue.events import ADDED, Cure, Scope
from berth_server.queue.pending import PendingQueue
from berth_server.queue.waiting import Likeness
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import End, Reservation, Reservations, State


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What placement is given from outside.

    `standing_at`: where the clock of a cluster from files stands still. `partial_timeout`: seconds for which a group
    may hold a part of what it needs; 0: for ever.
    """

    store: Store
    writer: Writer
    kinds: Kinds
    engines: Engines
    clock: Clock
    metrics: Metrics
    log: Log
    jitter: Jitter
    identity: Identity
    dump_records: Registry
    standing_at: int | None = None
    as_of: datetime | None = None
    partial_timeout: float = 300.0
    recorder: Recorder = field(default_factory=NoEvents)
    tracer: Tracer = field(default_factory=NoTracer)
    config: Config = field(default_factory=Config)
    """What `kinds` and `engines` were built from. A dump carries it, so that a replay builds the same."""


class PlacementService:
    """Implements `ports.Service`. Belongs to one event loop; every decision is one synchronous step."""

    def __init__(self, given: Surroundings) -> None:
        time = Timekeeper(given.clock)
        state = ClusterState(given.standing_at, time.nearer)
        ingest = Ingest(given.store, state, given.kinds, given.clock, given.log)
        engines = [engine for each in given.engines.values() for engine in each.values()]
        cures = {reason: cure for engine in engines for reason, cure in engine.profile.cures.items()}
        empty = {kind.WORDS.none: frozenset({ADDED}) for kind in given.kinds}
        # What is not judged is a related object's (a claim that nobody has bound yet), or the item's own.
        unjudged = {IneligibleReason.NOT_JUDGED.value: frozenset({Cure(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)})}
        reservations = Reservations(state, self._reservation_ended, time.nearer)
        self.core = Core(
            kinds=given.kinds,
            time=time,
            state=state,
            ingest=ingest,
            reader=Reader(ingest, time, given.kinds, given.engines, given.clock, given.identity),
            reservations=reservations,
            store=given.store,
            writer=given.writer,
            clock=given.clock,
            metrics=given.metrics,
            log=given.log,
            queue=PendingQueue({**cures, **empty, **unjudged, **CURES}, given.jitter, time.nearer, self._likeness),
            brakes=Brakes(reservations, given.clock, time.nearer),
            attempts=Attempts(time.nearer),
            decisions=DecisionRing(given.identity.instance, state, given.clock, given.tracer),
            config=given.config,
            recorder=given.recorder,
            tracer=given.tracer,
        )
        self.reporter = Reporter(self.core)
        self.work = Work(self.core, self.reporter)
        self.group_reporter = GroupReporter(self.core)
        # Groups come before their members, whose messages would use up the budget of writes.
        for source in (ingest, self.group_reporter, self.work):
            time.add(source)
        self.rescuer = Rescuer(self.core)
        self.partial_groups = PartialGroups(self.core, self.work.groups, timeout=given.partial_timeout)
        self.inspector = Inspector(self.core, self.work, given.as_of, given.dump_records)
        self._planner = Planner(self.core, self.work.reserved)
        trees = Trees(self.core)
        self._group_planner = GroupPlanner(self.core, trees)
        self._group_placer = GroupPlacer(self.core, trees, self._group_planner, self.group_reporter.decided)
        self.group_sweeper = GroupSweeper(self.core, self.work.groups, self._group_placer.would_fit)
        self._reserver = Reserver(self.core, self._planner)
        self.settler = Settler(self.core, given.jitter, self._bind_landed)
        self._binder = Binder(self.core, self._reserver, self.settler.take)
        self._group_holds = GroupHolds(self.core, trees)
        self._group_binder = GroupBinder(self.core, trees, self._group_holds, self._binder)

    async def start(self) -> None:
        """Read the whole cluster, then follow it."""
        await self.core.ingest.start()

    async def drain(self) -> None:
        """Wait until no write is in flight. Nothing is cut off."""
        await self._group_binder.drain()
        await self._binder.drain()
        await self.reporter.drain()
        await self.rescuer.drain()
        await self.group_reporter.drain()
        await self.partial_groups.drain()

    async def follow(self) -> None:
        """Wait while the cluster is followed. Raises the bug that ended it."""
        await self.core.ingest.follow()

    async def stop(self) -> None:
        """Stop following the cluster."""
        await self.core.ingest.stop()

    async def filter(self, question: FilterQuestion) -> answers.FilterAnswer:
        """See ports.Service."""
        return await self.core.reader.filter(question)

    async def score(self, question: ScoreQuestion) -> answers.ScoreAnswer:
        """See ports.Service."""
        return await self.core.reader.score(question)

    async def plan(self, question: PlanQuestion) -> answers.PlanAnswer:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._planner.plan(question)

    async def plan_batch(
        self, batch: Sequence[PlanQuestion | answers.Failure], *, independent: bool = False
    ) -> Sequence[answers.PlanAnswer | answers.Failure]:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._planner.plan_batch(batch, independent=independent)

    async def plan_group(self, question: PlanGroupQuestion) -> PlanGroupAnswer:
        """See ports.Service."""
        return await self._group_planner.plan(question)

    async def reserve_group(self, question: ReserveGroupQuestion) -> ReserveGroupAnswer:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._group_placer.reserve(question)

    async def bind_group(self, question: BindGroupQuestion) -> BindGroupAnswer:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._group_binder.bind(question)

    async def release_group(self, question: ReleaseGroupQuestion) -> int:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._group_holds.release(question)

    async def reserve(self, question: ReserveQuestion) -> answers.ReserveAnswer:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._reserver.reserve(question)

    async def release(self, question: ReleaseQuestion) -> bool:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._reserver.release(question)

    async def bind(self, question: BindQuestion) -> answers.BindAnswer:
        """See ports.Service."""
        self.core.reader.lead()
        return await self._binder.bind(question)

    def reservation(self, reservation_id: str) -> answers.ReservationInfo | None:
        """See ports.Service."""
        found = self.core.reservations.get(reservation_id)
        return None if found is None else reservation_info(self.core, found)

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[answers.PoppedItem]:
        """See ports.Service."""
        self.core.reader.lead()
        return await self.work.pop(max_items=max_items, wait=wait, lease=lease)

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        self.core.reader.lead()
        await self.work.done(attempt_id)

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service."""
        self.work.abandon(attempt_ids)

    def _likeness(self, uid: str) -> Likeness:
        """Return what the filters look at in an item; None: they are not what decides about it."""
        core = self.core
        item = core.state.items.get(uid)
        try:
            if item is None:
                return self.work.groups.likeness(uid)
            if item.group is not None or core.kind(item).settled(item) is not None:
                return None
            return core.reader.likeness(item)
        except PluginError:
            return None  # its attempt says so

    def _bind_landed(self, reservation: Reservation) -> None:
        self._binder.count_scheduled(reservation)

    def _reservation_ended(self, reservation: Reservation, end: End) -> None:
        if end is End.HANDED_OVER and reservation.state is State.UNCONFIRMED:
            self._binder.count_scheduled(reservation)
        self.work.arrivals.reservation_ended(reservation, end)
