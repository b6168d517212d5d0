"""What a kind of item answers: the one place where the engine asks about Runs, Pods or anything else that is placed.

The state machine of reservations, the queue, the cycle, what-if and the API are written once, on this. A kind does no
I/O, reads no clock and keeps no state.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Protocol

from berth_server.framework.eligibility import Ineligibility, Settled
from berth_server.framework.profile import Factory
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.objects.followed import Followed
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import Resource
from berth_server.objects.writes import StatusPatch, Write
from berth_server.state.view import View

Seen = Item | Candidate | Related | None
"""What an object is to a kind; None: nothing."""


@dataclass(frozen=True, slots=True)
class Messages:
    """What things of a kind are called, for people and for metrics.

    `items` and `candidates`: many of them, as in `0/12 runtime pods`. `none`: the reason of an empty pool. `rights`:
    the resource that an assignment writes, as RBAC names it. `unavailable`: by `Candidate.unavailable`, from 0, whose
    word is empty. `phrases`: by reason, what a message says in its place; the reason itself if there is none.
    `wakeups`: what a change is called in the metric of wake-ups by new room; `causes`: all other
    changes, in that of activations. `remedies`: by reason, what would help, in words that go on from `would fit if`; of
    what lacks room that is said by what is lacking.
    """

    items: str
    candidates: str
    none: str
    rights: str
    unavailable: Sequence[str] = ("",)
    phrases: Mapping[str, str] = field(default_factory=dict)
    wakeups: Mapping[ChangeKind, str] = field(default_factory=dict)
    causes: Mapping[ChangeKind, str] = field(default_factory=dict)
    remedies: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Share:
    """What an item adds to how full a set of candidates is, in one resource.

    `resource`: whose capacity is looked at. `use`: under which name what others take of it is counted. `amount`: in
    whole units.
    """

    resource: str
    use: str
    amount: int


class KindDecoding(Protocol):
    """How a kind reads objects."""

    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:
        """Translate an object of a followed resource. `before`: the item with its UID, as last observed."""
        ...

    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """Whether an object that was read from the API server shows its item assigned to this candidate."""
        ...


class KindEligibility(Protocol):
    """Which items are scheduled, and when. The defaults describe a kind without gates, delays or caveats."""

    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:
        """Return why the item cannot be scheduled now; None: it can. Reservations are not considered."""
        ...

    def settled(self, item: Item) -> Settled | None:
        """Return a reason not to schedule the item that only a change of the item can remove; None: there is none."""
        ...

    def delayed(self, item: Item, *, wall: int, monotonic: float) -> Settled | None:
        """Return the retry delay that the item asks for; None: it has none now."""
        return None

    def is_queued(self, item: Item) -> bool:
        """Whether the item belongs in the queue."""
        ...

    def is_ours(self, item: Item) -> bool:
        """Whether this server is the item's scheduler, whether or not the item is assigned."""
        return True

    def is_gated(self, item: Item) -> bool:
        """Whether the item has scheduling gates."""
        return False

    def concerns(self, item: Item) -> object:
        """Return the fields besides the spec whose change activates the item. Berth's own message must not be one."""
        ...

    def fault(self, item: Item) -> tuple[str, str] | None:
        """Return the reason and detail of a spec that cannot be evaluated; None: it can."""
        ...

    def unevaluable(self, item: Item) -> tuple[str, str] | None:
        """Return why no candidate can be evaluated for the item: its `fault`, or that it names no pool."""
        return self.fault(item)

    def nominated(self, item: Item) -> str:
        """Return the name of the item's nominated candidate. If that one is feasible, scores do not matter."""
        return ""

    def is_independent(self, item: Item) -> bool:
        """Whether the item's reservation stays feasible wherever later items are placed."""
        ...

    def shares(self, item: Item) -> Sequence[Share]:
        """Return the resources by which topology domains are compared for the item. They have equal weights."""
        return [Share(resource, resource, amount) for resource, amount in item.requests]

    def caveats(self, item: Item, view: View) -> Sequence[str]:
        """Return the constraints that Berth cannot evaluate, one clause from a closed list each. Answers list them."""
        return self.blockers(item, view)

    def blockers(self, item: Item, view: View) -> Sequence[str]:
        """Return the caveats that keep Berth from placing the item."""
        return ()

    def uncompiled(self, item: Item) -> int:
        """Count the item's affinity terms that should affect other items but cannot be parsed."""
        return 0

    def is_unclaimed(self, item: Item) -> bool:
        """Whether the item is assigned and has not started."""
        ...


class KindWrites(Protocol):
    """The writes of a kind, as values."""

    def assignment(self, candidate: Candidate) -> Write:
        """Return the write that assigns an item."""
        ...

    def waiting(self, message: str) -> StatusPatch:
        """Return the write that says why an item waits."""
        ...

    def end(self, reason: str, message: str) -> StatusPatch:
        """Return the write that ends an item which will never be placed."""
        ...

    def unassigned(self, reason: str, message: str) -> StatusPatch | None:
        """Return the write that unassigns an item which has not started; None: assignments are final."""
        return None

    def invalidate(self, sent: int) -> StatusPatch:
        """Return a write that changes the item, so that an assignment sent at version `sent` can no longer land."""
        ...


class KindMessages(Protocol):
    """How a kind names things in messages."""

    MESSAGES: ClassVar[Messages]

    def describe_member(self, pool: PoolKey) -> str:
        """Return what a candidate of the pool is called, with an article: `a Runtime Pod of runtime gpu`."""
        ...

    def describe_pool(self, pool: PoolKey, name: str) -> str:
        """Return a named candidate of the pool: `Runtime Pod gpu-1 of runtime gpu in namespace data`."""
        ...

    def format_quantity(self, resource: str, units: int) -> str:
        """Format an amount of a resource: `16Gi`."""
        ...

    def pool_metadata(self, pool: PoolKey) -> Mapping[str, str]:
        """Return the pool as metadata of an error."""
        ...


class KindSimulation(Protocol):
    """How a simulation changes candidates."""

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        """Return a newly started candidate like this one, and the related objects that come with it."""
        ...

    def cordoned(self, candidate: Candidate) -> Candidate:
        """Return the candidate closed to new items."""
        ...

    def units(self, resource: str, quantity: str) -> int | None:
        """Parse a capacity, as the inverse of `format_quantity`; None: it is not valid."""
        ...


class Kind(KindDecoding, KindEligibility, KindWrites, KindMessages, KindSimulation, Protocol):
    """One kind of item and its candidates. An implementation derives from this class to get the defaults."""

    NAME: ClassVar[str]
    """The Kubernetes kind of its items, as in `Item.kind`."""
    PLUGINS: ClassVar[Sequence[Factory]]
    """In the order in which filters run."""
    follows: Sequence[Followed]
    """The resources to list and watch. Any order gives the same state."""
