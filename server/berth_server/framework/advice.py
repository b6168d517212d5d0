"""The part of a Kind that says why an item waits, and proposes changes. It proves nothing: `inspection` does."""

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
    """Changes each item of the request."""
    candidates: Sequence[Candidate] = ()
    related: Sequence[Related] = ()


class Ladder(Frozen):
    """Proposals of growing harm: `propose(parts[:1])`, `propose(parts[:2])` and so on. The first that helps is best."""

    parts: Sequence[Any]
    propose: Callable[[Sequence[Any]], Proposal]
    is_set: bool = False
    """Whether any subset of the parts is a proposal too, so that those which do not help can be left out."""


class Shortage(Frozen):
    """A request that does not fit, as the cycle of one of its items shows it. Valid until the next await."""

    cycle: Cycle
    verdicts: Codes
    """The result of `Cycle.verdicts`."""
    state: ClusterState
    missing: int = 1
    """The number of items that have yet to be placed."""
    placed: Mapping[str, int] = msgspec.field(default_factory=dict)
    """The copies of the item that the cycle's view has already, by the name of their candidate."""
    domain: tuple[str, str] | None = None
    """The label of the topology domain in which the item's group comes nearest to fitting."""
    replacing: int = 0
    """How many of the missing items come only after an earlier version has given up its place."""


class KindAdvice(Protocol):
    """Explains waits. Like the rest of a kind, it does no I/O."""

    proposes: bool = False
    """Whether it has `ladders`. If not, answers have no `cause` either, and `would_fit_if` has unproven hints."""

    def obstacle(self, cycle: Cycle, verdicts: Codes) -> tuple[Cause, int]:
        """Return why an item fits on no row of a pool that has some, and the row that comes nearest."""
        ...

    def with_evidence(self, cause: Cause, shortage: Shortage, row: int) -> Cause:
        """Add to the result of `obstacle` the facts that take a search, or that differ within a class of items."""
        return cause

    def ruled_out(self, reason: str, count: int) -> str:
        """Return what to say of `count` rejected candidates, such as `are cordoned`, or "" if it has no words."""
        return ""

    def ladders(self, shortage: Shortage) -> Iterable[Ladder]:
        """Return the changes that may help, the more promising of each kind first. They outlive the cycle."""
        return ()
