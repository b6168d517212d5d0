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


class Kind(Protocol):
    """One kind of item, and of candidate."""

    NAME: ClassVar[str]
    """Of its items, as in `Item.kind`; a store keeps them under this name."""
    MESSAGES: ClassVar[Messages]
    PLUGINS: ClassVar[Sequence[Factory]]
    """In the order in which filters are asked."""
    follows: Sequence[Followed]
    """The resources to list and watch. Any order gives the same state."""

    # --- what objects are ---------------------------------------------------------------------------------------

    def translate(self, resource: Resource, *, monotonic: float, before: Item | None) -> Seen:
        """Translate an object of a followed resource. `before`: the item of its UID as last observed."""
        ...

    def is_assigned(self, resource: Resource, candidate: Candidate) -> bool:
        """Whether an object that was read shows its item assigned to exactly this candidate."""
        ...

    # --- whether it takes part ----------------------------------------------------------------------------------

    def ineligibility(self, item: Item, *, wall: int, monotonic: float) -> Ineligibility | None:
        """Return why the item is not planned now; None: it is eligible. A reservation is not looked at here."""
        ...

    def settled(self, item: Item) -> Settled | None:
        """Return what only a change of the item itself can change; None: nothing does."""
        ...

    def delayed(self, item: Item, *, wall: int, monotonic: float) -> Settled | None:
        """Return until when the item itself asks to wait; None: it does not."""
        ...

    def is_queued(self, item: Item) -> bool:
        """Whether the queue has to do with the item at all."""
        ...

    def is_ours(self, item: Item) -> bool:
        """Whether the item is for this server to place, be it placed already or not."""
        ...

    def is_gated(self, item: Item) -> bool:
        """Whether the item waits for somebody to let it be scheduled at all."""
        ...

    def concerns(self, item: Item) -> object:
        """Return what of an item, besides its spec, wakes its own key when it changes. Our own message must not."""
        ...

    def fault(self, item: Item) -> tuple[str, str] | None:
        """Return the reason and the detail of a spec that can't be judged; None: it can."""
        ...

    def unevaluable(self, item: Item) -> tuple[str, str] | None:
        """Return why no candidate can be judged for the item, as `fault`, or because it names no pool."""
        ...

    def nominated(self, item: Item) -> str:
        """Return the candidate, by name, that room was made on for the item: if it takes it, scores do not matter."""
        ...

    def is_independent(self, item: Item) -> bool:
        """Whether the item's reservation stays feasible wherever later items are placed."""
        ...

    def shares(self, item: Item) -> Sequence[Share]:
        """Return by what the item makes a topology domain fuller, where domains are compared. Weights are equal."""
        ...

    def caveats(self, item: Item, view: View) -> Sequence[str]:
        """Return the scheduling constraints that Berth cannot evaluate, one clause from a closed list each.

        Answers list them, and evaluate all other constraints.
        """
        ...

    def blockers(self, item: Item, view: View) -> Sequence[str]:
        """Return the caveats that keep Berth from placing the item."""
        ...

    def uncompiled(self, item: Item) -> int:
        """Count the terms that should bear on others and can't be understood."""
        ...

    def is_unclaimed(self, item: Item) -> bool:
        """Whether it is assigned and nobody has begun to execute it."""
        ...

    # --- what is written ----------------------------------------------------------------------------------------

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
        """Return the write that takes back the assignment of an item which nobody has begun; None: there is no way."""
        ...

    def invalidate(self, sent: int) -> StatusPatch:
        """Return a write that differs from whatever is stored, for an item whose assignment at `sent` is unknown."""
        ...

    # --- words that hold a name ---------------------------------------------------------------------------------

    def describe_member(self, pool: PoolKey) -> str:
        """Return what a candidate of the pool is called, with article: `a Runtime Pod of runtime gpu`."""
        ...

    def describe_pool(self, pool: PoolKey, name: str) -> str:
        """Return a named candidate of the pool: `Runtime Pod gpu-1 of runtime gpu in namespace data`."""
        ...

    def format_quantity(self, resource: str, units: int) -> str:
        """Write an amount of a resource as people do: `16Gi`."""
        ...

    def pool_metadata(self, pool: PoolKey) -> Mapping[str, str]:
        """Return the pool as metadata of an error."""
        ...

    # --- hypothetical candidates --------------------------------------------------------------------------------

    def replica(
        self, candidate: Candidate, name: str, related: Mapping[RelatedKey, Related]
    ) -> tuple[Candidate, list[Related]]:
        """Return a newly started candidate like this one, and the related objects that come with it."""
        ...

    def cordoned(self, candidate: Candidate) -> Candidate:
        """Return the candidate as it is once an operator has closed it to new items."""
        ...

    def units(self, resource: str, quantity: str) -> int | None:
        """Read a capacity, as the inverse of `written`; None: no candidate can have that."""
        ...
