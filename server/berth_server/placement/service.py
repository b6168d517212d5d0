"""Placement as a whole: the one implementation of `ports.Service`, and how it is put together."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from berth_server.api import results
from berth_server.api.group_results import BindGroupResult, PlanGroupResult, ReserveGroupResult
from berth_server.api.ports import LEASE_SECONDS, NoEvents, Recorder, Store, Writer
from berth_server.api.requests import (
    BindGroupRequest,
    BindRequest,
    FilterRequest,
    PlanGroupRequest,
    PlanRequest,
    ReleaseGroupRequest,
    ReleaseRequest,
    ReserveGroupRequest,
    ReserveRequest,
    ScoreRequest,
)
from berth_server.config.file import Config
from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import IneligibleReason
from berth_server.framework.engine import Engines
from berth_server.framework.kinds import Kinds
from berth_server.inspection.inspector import Inspector
from berth_server.inspection.replay.registry import Registry
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import NoTracer, Tracer
from berth_server.placement.binding.binder import Binder
from berth_server.placement.binding.group_binder import GroupBinder
from berth_server.placement.binding.settle import Settler
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.breaker import CircuitBreaker
from berth_server.placement.context.core import Core
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.ingest import Ingest, Log
from berth_server.placement.context.reader import Reader, Replica
from berth_server.placement.context.timekeeper import Timekeeper
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.plan import Planner
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.placer import GroupPlacer
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.rejections import HINTS
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.work_queue import WorkQueue
from berth_server.placement.recovery.group_sweep import GroupSweeper
from berth_server.placement.recovery.partial import PartialGroups
from berth_server.placement.recovery.rescue import Rescuer
from berth_server.placement.status.group_reporter import GroupReporter
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.backoff import Jitter
from berth_server.queue.events import ADDED, QueueingHint, Scope
from berth_server.queue.pending import PendingQueue
from berth_server.queue.unschedulable import Signature
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import End, Reservation, Reservations, State


@dataclass(frozen=True, slots=True)
class Dependencies:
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
    identity: Replica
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

    def __init__(self, given: Dependencies) -> None:
        time = Timekeeper(given.clock)
        state = ClusterState(given.standing_at, time.schedule_wakeup)
        ingest = Ingest(given.store, state, given.kinds, given.clock, given.log)
        engines = [engine for each in given.engines.values() for engine in each.values()]
        hints = {reason: cure for engine in engines for reason, cure in engine.profile.hints.items()}
        empty = {kind.MESSAGES.none: frozenset({ADDED}) for kind in given.kinds}
        # What is not judged is a related object's (a claim that nobody has bound yet), or the item's own.
        unjudged = {
            IneligibleReason.NOT_JUDGED.value: frozenset({QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE)})
        }
        reservations = Reservations(state, self._reservation_ended, time.schedule_wakeup)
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
            queue=PendingQueue(
                {**hints, **empty, **unjudged, **HINTS}, given.jitter, time.schedule_wakeup, self._signature
            ),
            breaker=CircuitBreaker(reservations, given.clock, time.schedule_wakeup),
            attempts=Attempts(time.schedule_wakeup),
            decisions=DecisionRing(given.identity.instance, state, given.clock, given.tracer),
            config=given.config,
            recorder=given.recorder,
            tracer=given.tracer,
        )
        self.reporter = Reporter(self.core)
        self.work = WorkQueue(self.core, self.reporter)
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

    async def filter(self, request: FilterRequest) -> results.FilterResult:
        """See ports.Service."""
        return await self.core.reader.filter(request)

    async def score(self, request: ScoreRequest) -> results.ScoreResult:
        """See ports.Service."""
        return await self.core.reader.score(request)

    async def plan(self, request: PlanRequest) -> results.PlanResult:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._planner.plan(request)

    async def plan_batch(
        self, batch: Sequence[PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._planner.plan_batch(batch, independent=independent)

    async def plan_group(self, request: PlanGroupRequest) -> PlanGroupResult:
        """See ports.Service."""
        return await self._group_planner.plan(request)

    async def reserve_group(self, request: ReserveGroupRequest) -> ReserveGroupResult:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._group_placer.reserve(request)

    async def bind_group(self, request: BindGroupRequest) -> BindGroupResult:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._group_binder.bind(request)

    async def release_group(self, request: ReleaseGroupRequest) -> int:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._group_holds.release(request)

    async def reserve(self, request: ReserveRequest) -> results.ReserveResult:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._reserver.reserve(request)

    async def release(self, request: ReleaseRequest) -> bool:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._reserver.release(request)

    async def bind(self, request: BindRequest) -> results.BindResult:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self._binder.bind(request)

    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        """See ports.Service."""
        found = self.core.reservations.get(reservation_id)
        return None if found is None else reservation_info(self.core, found)

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[results.PoppedItem]:
        """See ports.Service."""
        self.core.reader.require_leader()
        return await self.work.pop(max_items=max_items, wait=wait, lease=lease)

    async def done(self, attempt_id: str) -> None:
        """See ports.Service."""
        self.core.reader.require_leader()
        await self.work.done(attempt_id)

    def abandon(self, attempt_ids: Sequence[str]) -> None:
        """See ports.Service."""
        self.work.abandon(attempt_ids)

    def _signature(self, uid: str) -> Signature:
        """Return what the filters look at in an item; None: they are not what decides about it."""
        core = self.core
        item = core.state.items.get(uid)
        try:
            if item is None:
                return self.work.groups.signature(uid)
            if item.group is not None or core.kind(item).settled(item) is not None:
                return None
            return core.reader.signature(item)
        except PluginError:
            return None  # its attempt says so

    def _bind_landed(self, reservation: Reservation) -> None:
        self._binder.count_scheduled(reservation)

    def _reservation_ended(self, reservation: Reservation, end: End) -> None:
        if end is End.HANDED_OVER and reservation.state is State.UNCONFIRMED:
            self._binder.count_scheduled(reservation)
        self.work.handlers.reservation_ended(reservation, end)
