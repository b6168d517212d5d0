"""What the parts of the service share. Wired once by the composition root; decides nothing."""

from dataclasses import dataclass, field

from berth_server.api.ports import NoEvents, Recorder, Store, Writer
from berth_server.config.file import Config
from berth_server.framework.eligibility import Ineligibility, Member
from berth_server.framework.kind import Kind
from berth_server.framework.kinds import Kinds
from berth_server.objects.clock import Clock
from berth_server.objects.item import Item
from berth_server.observability.metrics import Metrics
from berth_server.observability.tracing import NoTracer, Tracer
from berth_server.placement.context.attempts import Attempts
from berth_server.placement.context.breaker import CircuitBreaker
from berth_server.placement.context.budget import WriteBudget
from berth_server.placement.context.decision_ring import DecisionRing
from berth_server.placement.context.ingest import Ingest, Log
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.timekeeper import Timekeeper
from berth_server.queue.pending import PendingQueue
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import Reservations


@dataclass(frozen=True, slots=True)
class Core:
    """The state, what reads and writes it, and what watches over them."""

    kinds: Kinds
    time: Timekeeper
    state: ClusterState
    ingest: Ingest
    reader: Reader
    reservations: Reservations
    store: Store
    writer: Writer
    clock: Clock
    metrics: Metrics
    log: Log
    queue: PendingQueue
    breaker: CircuitBreaker
    attempts: Attempts
    decisions: DecisionRing
    config: Config
    budget: WriteBudget = field(default_factory=WriteBudget)
    recorder: Recorder = field(default_factory=NoEvents)
    tracer: Tracer = field(default_factory=NoTracer)

    def kind(self, item: Item) -> Kind:
        """Return the kind of an item."""
        return self.kinds.of(item)

    def ineligibility(self, item: Item) -> Ineligibility | None:
        """Return why the item is not planned now; None: it is eligible. A reservation is not looked at."""
        return self.kinds.of(item).ineligibility(item, wall=self.clock.wall(), monotonic=self.clock.monotonic())

    def member_ineligibility(self, item: Item) -> Ineligibility | None:
        """Return why a member is not placed now with its group; None: it is eligible for that."""
        kind, wall, monotonic = self.kinds.of(item), self.clock.wall(), self.clock.monotonic()
        why = kind.ineligibility(item, wall=wall, monotonic=monotonic)
        return kind.delayed(item, wall=wall, monotonic=monotonic) if isinstance(why, Member) else why
