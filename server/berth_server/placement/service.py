"""Builds the parts of the scheduler, and implements `ports.Service` with them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from typing_extensions import override

from berth_server.api import results
from berth_server.api.group_results import BindGroupResult, PlanGroupResult, ReserveGroupResult
from berth_server.api.ports import LEASE_SECONDS, NoEvents, Recorder, Service, Store, Writer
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
from berth_server.config.preemption import PreemptionConfig
from berth_server.framework.contracts import PluginError
from berth_server.framework.eligibility import IneligibleReason
from berth_server.framework.engine import Engines
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import merged_hints
from berth_server.objects.changes import ChangeKind
from berth_server.objects.clock import Clock
from berth_server.observability.logging import Log
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import NoTracer, Tracer
from berth_server.placement.binding.binder import Binder
from berth_server.placement.binding.changes import Changes
from berth_server.placement.binding.claim_writer import ClaimWriter
from berth_server.placement.binding.group_binder import GroupBinder
from berth_server.placement.binding.health import BindHealth
from berth_server.placement.binding.pre_bind import PreBinder
from berth_server.placement.binding.releaser import ClaimReleaser
from berth_server.placement.binding.retries import keep_place
from berth_server.placement.binding.settle import Settler
from berth_server.placement.context.attempts import Attempt, Attempts
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.notifier import Notifier
from berth_server.placement.context.reader import Reader, Replica
from berth_server.placement.context.rivals import Rivals
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.context.timers import Timers
from berth_server.placement.context.warm_ups import WarmUps
from berth_server.placement.cycle.descriptions import reservation_info
from berth_server.placement.cycle.plan import Planner
from berth_server.placement.cycle.reads import filter_candidates, score_candidates
from berth_server.placement.cycle.reserve import Reserver
from berth_server.placement.groups.commit import GroupCommitter
from berth_server.placement.groups.holds import GroupHolds
from berth_server.placement.groups.placer import GroupPlacer
from berth_server.placement.groups.planner import GroupPlanner
from berth_server.placement.groups.rejections import HINTS
from berth_server.placement.groups.trees import Trees
from berth_server.placement.preemption.default_preemption import DefaultPreemption
from berth_server.placement.preemption.planner import PreemptionPlanner
from berth_server.placement.preemption.search.units import InFlight
from berth_server.placement.preemption.tainter import Tainter
from berth_server.placement.queueing.event_handlers import EventHandlers
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.requeuer import Requeuer
from berth_server.placement.queueing.work_queue import WorkQueue
from berth_server.placement.recovery.conflicts import ConflictReporter
from berth_server.placement.recovery.group_sweep import GroupSweeper
from berth_server.placement.recovery.partial import PartialGroups
from berth_server.placement.recovery.rescue import Rescuer
from berth_server.placement.recovery.sweep import Sweeper
from berth_server.placement.standing.keeper import StandingKeeper
from berth_server.placement.status.group_reporter import GroupReporter
from berth_server.placement.status.reporter import Reporter
from berth_server.placement.status.volcano_phases import VolcanoPhases
from berth_server.placement.writes.dispatcher import Dispatcher
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.queue.backoff import Jitter
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.queue.pending import PendingQueue
from berth_server.queue.unschedulable import Signature
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import End, Reservation, Reservations, State


@dataclass(frozen=True, slots=True)
class Dependencies:
    """What the scheduler needs from the application."""

    store: Store
    writer: Writer
    kinds: Kinds
    engines: Engines
    clock: Clock
    metrics: Metrics
    log: Log
    jitter: Jitter
    replica: Replica
    standing_at: int | None = None
    """For a cluster from files: the wall time, in microseconds, at which heartbeats are evaluated."""
    partial_timeout: float = 300.0
    """How many seconds a group may stay bound below its minimum. 0 means no limit."""
    recorder: Recorder = field(default_factory=NoEvents)
    tracer: Tracer = field(default_factory=NoTracer)
    preemption: PreemptionConfig = field(default_factory=PreemptionConfig)


class PlacementService(Service):
    """Implements `ports.Service`, on one event loop. Its attributes are for `app` and `inspection`."""

    def __init__(self, given: Dependencies) -> None:
        self.kinds, self.clock, self.metrics = kinds, clock, metrics = given.kinds, given.clock, given.metrics
        self.telemetry = telemetry = Telemetry(metrics, given.log, given.tracer, given.recorder)
        self.store = given.store
        notifier = Notifier(clock)
        self.timers = timers = Timers(clock)
        wakeup = timers.schedule_wakeup
        self.state = state = ClusterState(given.standing_at, wakeup)
        self.ingest = ingest = Ingest(given.store, state, kinds, clock, given.log, wakeup)
        self.dispatcher = api = Dispatcher(given.store, given.writer, ingest, clock, given.log)
        self.reconciler = reconciler = Reconciler(api, clock, given.log, wakeup)
        self.reader = reader = Reader(ingest, kinds, given.engines, clock, given.replica)
        self.reservations = held = Reservations(state, self._reservation_ended, wakeup, ingest.flush_events)
        self.queue = queue = PendingQueue(
            _hints(kinds, given.engines), given.jitter, wakeup, self._signature, notifier.notify
        )
        # Timers run in the order in which they are added: the state first, so that the others see it up to date.
        timers.add(ingest, held)
        self.attempts = attempts = Attempts(queue, clock, timers, self._lease_expired)
        self.health = health = BindHealth(reader, ingest, queue, timers)
        self.decisions = decisions = DecisionRing(given.replica.instance, state, clock, given.tracer)

        self.warm_ups = warm_ups = WarmUps(reader, queue, given.log)
        keys = GroupKeys(reader, queue, timers, self._group_waits)
        self.reporter = reporter = Reporter(reader, ingest, held, queue, reconciler, telemetry, members=keys.waiting)
        ingest.subscribe(keys.cluster_changed)
        self._requeuer = requeuer = Requeuer(reader, held, queue, api, health, telemetry, reporter, keys)
        self.work = WorkQueue(reader, held, attempts, queue, health, reporter, requeuer, keys, notifier)
        self.handlers = EventHandlers(reader, held, attempts, queue, health, metrics, reporter, keys)
        ingest.subscribe(self.handlers.updated)
        ingest.subscribe_rewound(self.handlers.rewound)
        self.group_reporter = GroupReporter(reader, reconciler, telemetry, ingest)
        timers.add(queue, reconciler)

        self.rivals = rivals = Rivals(reader, ingest)
        self.preemption_planner, self.preemption = self._preemption(given.preemption)
        self._reserver = Reserver(reader, held, attempts, decisions, telemetry)
        self.settler = Settler(reader, held, api, telemetry, given.jitter, self._bind_landed)
        changes = Changes(clock)
        self.claim_writer = writer = ClaimWriter(ingest, api, changes, given.log, given.jitter)
        ingest.subscribe(changes.updated)
        ingest.subscribe_rewound(writer.rewound)
        post_filter = ClaimReleaser(reader, writer, given.log, self.preemption)
        self._planner = Planner(
            reader, held, attempts, decisions, telemetry, self._reserver, post_filter, warm_ups, rivals
        )
        self._pre_binder = pre = PreBinder(
            reader, held, attempts, writer, changes, reporter, telemetry, health.places, self.work.done
        )
        self.binder = Binder(reader, held, attempts, api, health, telemetry, self._reserver, pre, self.settler.take)

        trees = Trees(reader)
        self._group_planner = planner = GroupPlanner(reader, trees)
        self._group_holds = holds = GroupHolds(reader, held, telemetry, trees)
        committer, decided = GroupCommitter(reader, held, attempts, decisions, trees), self.group_reporter.decided
        parts = trees, planner, committer, holds, decided, keys.report_later, post_filter, warm_ups, rivals
        self._group_placer = GroupPlacer(reader, held, attempts, given.tracer, *parts)
        self._group_binder = GroupBinder(reader, held, attempts, trees, holds, self.binder, pre, api)

        self.sweeper = Sweeper(reader, queue, telemetry, warm_ups)
        self.group_sweeper = GroupSweeper(reader, queue, telemetry, keys, self._group_placer.would_fit)
        self.standing = StandingKeeper(reader, queue, ingest, telemetry, self.health)
        self.conflicts = ConflictReporter(reader, telemetry)
        self.volcano_phases = VolcanoPhases(reader, ingest, reconciler)
        self.rescuer = Rescuer(reader, reconciler, telemetry)
        self.partial_groups = PartialGroups(reader, api, telemetry, keys, timeout=given.partial_timeout)

    def _preemption(self, config: PreemptionConfig) -> tuple[PreemptionPlanner, DefaultPreemption | None]:
        """Build the planner, which previews need too, and the PostFilter if preemption is enabled."""
        self.tainter = Tainter(self.reader, self.ingest, self.reconciler)
        planner = PreemptionPlanner(self.reader, config, self._preemptions_in_flight, rivals=self.rivals)
        if not config.enabled:
            return planner, None
        parts = self.ingest, self.dispatcher, self.telemetry, self.decisions, self.queue, self.timers
        return planner, DefaultPreemption(
            config, planner, *parts, self.reservations, self.health, self.tainter, self.reporter
        )

    # These parts call parts that are built after them, so they call them through the service.

    def _preemptions_in_flight(self) -> InFlight:
        if self.preemption is None:
            return InFlight(pre_binding=self.reservations.pre_binding())
        return self.preemption.in_flight()

    def _lease_expired(self, attempt: Attempt) -> None:
        self._requeuer.lose(attempt)

    def _group_waits(self, uid: str, reason: str, message: str) -> None:
        self.reporter.group_waits(uid, message, reason=reason)

    def run_due_timers(self) -> None:
        """Run the timers that are due, and detect a jump of the wall clock, for which there is no timer."""
        self.timers.catch_up()
        self.ingest.pass_time(self.clock.monotonic())

    async def start(self, *, needs_all: bool = True) -> None:
        """List the cluster's objects and start watching them."""
        await self.ingest.start(needs_all=needs_all)

    async def drain(self) -> None:
        """Wait until all writes in flight have finished, without cancelling any."""
        await self.dispatcher.tasks.drain()

    async def follow(self) -> None:
        """Wait for the watch tasks. If one crashes, raise its exception."""
        await self.ingest.follow()

    async def stop(self) -> None:
        """Stop watching the cluster, and abandon the binds that wait for claims."""
        self.dispatcher.tasks.cancel()
        self.warm_ups.cancel()
        await self._pre_binder.stop()
        await self.ingest.stop()

    @override
    async def filter(self, request: FilterRequest) -> results.FilterResult:
        return await filter_candidates(self.reader, request)

    @override
    async def score(self, request: ScoreRequest) -> results.ScoreResult:
        return await score_candidates(self.reader, request)

    @override
    async def plan(self, request: PlanRequest) -> results.PlanResult:
        self._begin(writes=not request.dry_run)
        return await self._planner.plan(request)

    @override
    async def plan_batch(
        self, batch: Sequence[PlanRequest | results.Failure], *, independent: bool = False
    ) -> Sequence[results.PlanResult | results.Failure]:
        self._begin(writes=any(isinstance(request, PlanRequest) and not request.dry_run for request in batch))
        return await self._planner.plan_batch(batch, independent=independent)

    @override
    async def plan_group(self, request: PlanGroupRequest) -> PlanGroupResult:
        return await self._group_planner.plan(request)

    @override
    async def reserve_group(self, request: ReserveGroupRequest) -> ReserveGroupResult:
        self._begin()
        return await self._group_placer.reserve(request)

    @override
    async def bind_group(self, request: BindGroupRequest) -> BindGroupResult:
        self._begin()
        return await self._group_binder.bind(request)

    @override
    async def release_group(self, request: ReleaseGroupRequest) -> int:
        self._begin()
        return await self._group_holds.release(request)

    @override
    async def reserve(self, request: ReserveRequest) -> results.ReserveResult:
        self._begin()
        return await self._reserver.reserve(request)

    @override
    async def release(self, request: ReleaseRequest) -> bool:
        self._begin()
        return await self._reserver.release(request)

    @override
    async def bind(self, request: BindRequest) -> results.BindResult:
        self._begin()
        return await self.binder.bind(request)

    @override
    def reservation(self, reservation_id: str) -> results.ReservationInfo | None:
        held = self.reservations.get(reservation_id)
        return None if held is None else reservation_info(self.clock, held)

    @override
    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> Sequence[results.PoppedItem]:
        self._begin()
        return await self.work.pop(max_items=max_items, wait=wait, lease=lease)

    @override
    async def done(self, attempt_id: str) -> None:
        self._begin()
        await self.work.done(attempt_id)

    @override
    def abandon(self, attempt_ids: Sequence[str]) -> None:
        self.work.abandon(attempt_ids)

    def _begin(self, *, writes: bool = True) -> None:
        """Require leadership. If the call may write, run due timers first, so that it relies on nothing expired."""
        self.reader.require_leader()
        if writes:
            self.run_due_timers()

    def _signature(self, uid: str) -> Signature:
        """Return the values that determine whether a queued item or tree fits, or None if it must be tried alone."""
        signature = self._filter_signature(uid)
        return (
            signature if signature is None or self.preemption is None else (*signature, self.preemption.class_key(uid))
        )

    def _filter_signature(self, uid: str) -> Signature:
        item = self.state.items.get(uid)
        try:
            if item is None:
                return self.work.groups.signature(uid)
            if item.group is not None or item.nominated or self.kinds.of(item).eligibility.settled(item) is not None:
                return None
            return self.reader.signature(item)
        except PluginError:
            return None  # its attempt reports the error

    def _bind_landed(self, reservation: Reservation) -> None:
        self.binder.count_scheduled(reservation)

    def _reservation_ended(self, reservation: Reservation, end: End) -> None:
        if end is End.HANDED_OVER and reservation.state is State.UNCONFIRMED:
            self.binder.count_scheduled(reservation)
        self.health.answered(reservation.item)
        self._pre_binder.ended(reservation, end)
        keep_place(self.reader, self.ingest, self.health, reservation, end)
        self.handlers.reservation_ended(reservation, end)


def _hints(kinds: Kinds, engines: Engines) -> QueueingHints:
    """Return the queueing hints for each rejection reason."""
    hints = {kind.messages.none: frozenset({ADDED}) for kind in kinds}
    # A caveat comes from the item itself, a related object such as an unbound claim, or another item's affinity term.
    changes = ChangeKind.RELATED_CHANGED, ChangeKind.TARGET_REMOVED
    hints[IneligibleReason.NOT_JUDGED.value] = frozenset(QueueingHint(change, Scope.NAMESPACE) for change in changes)
    profiles = [engine.profile for of_kinds in engines.values() for engine in of_kinds.values()]
    return merged_hints([*(profile.hints for profile in profiles), hints, HINTS])
