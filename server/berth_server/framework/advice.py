"""The part of a Kind that says why an item waits, and proposes changes that might let it fit.

`berth why` shows both. A kind only proposes, for example "add a toleration" or "add two Nodes". `inspection.remedies`
then simulates each proposal, and reports those that help. A row is one candidate of the item's pool.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol

import msgspec

from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.objects.advice import Cause, Remedy
from berth_server.objects.candidate import Candidate
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.state.cluster import ClusterState


class Proposal(Frozen):
    """A remedy that may or may not help, with what to change in order to simulate it."""

    remedy: Remedy
    edit: Callable[[Item], Item] | None = None
    """Returns the changed form of each item that is asked about. None if the remedy changes no item."""
    candidates: Sequence[Candidate] = ()
    """The candidates to add or replace."""
    related: Sequence[Related] = ()
    """The related objects to add or replace."""


class Ladder(Frozen):
    """Proposals of growing harm: `propose(parts[:1])`, `propose(parts[:2])` and so on. The first that helps is best.

    For example, the parts 1, 2 and 3 can stand for adding one, two and three Nodes.
    """

    parts: Sequence[Any]
    propose: Callable[[Sequence[Any]], Proposal]
    is_set: bool = False
    """Whether any subset of the parts is a proposal too, so that the parts which do not help can be left out."""


class Shortage(Frozen):
    """One or more items that do not fit, as the cycle of one of them shows it. Valid until the next await."""

    cycle: Cycle
    verdicts: Codes
    """Every filter's code for every row, as an array [filters, rows]. 0 means no rejection."""
    state: ClusterState
    missing: int = 1
    """The number of items that have yet to be placed."""
    placed: Mapping[str, int] = msgspec.field(default_factory=dict)
    """How many copies of the item are already placed in the cycle's view, by the name of their candidate."""
    domain: tuple[str, str] | None = None
    """The label, as (key, value), of the topology domain in which the item's group comes nearest to fitting."""
    replacing: int = 0
    """In a rollout, how many of the missing items are created only after an old item has given up its capacity."""


class KindAdvice(Protocol):
    """Explains waits. Like the rest of a kind, it does no I/O."""

    proposes: bool = False
    """Whether the kind implements `ladders`.

    If not, the API's answers leave the field `cause` empty, and their field `would_fit_if` has only unproven hints.
    """

    def obstacle(self, cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
        """Return why an item fits on no row of a non-empty pool, and the row that comes nearest to fitting."""
        ...

    def with_evidence(self, cause: Cause, shortage: Shortage, row: int) -> Cause:
        """Add to the result of `obstacle` the facts that are costly to find, or differ between equivalent items."""
        return cause

    def ruled_out(self, reason: str, count: int) -> str:
        """Return a phrase for `count` candidates with this reason, such as `are cordoned`, or "" if there is none."""
        return ""

    def ladders(self, shortage: Shortage) -> Iterable[Ladder]:
        """Return the changes that may help, the more promising of each sort first. They stay valid after an await."""
        return ()
