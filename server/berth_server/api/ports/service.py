"""What callers and drivers may ask of the service. Nothing here has behaviour."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from berth_server.api import group_results, requests, results


LEASE_SECONDS: Final = 60.0
"""How long an attempt lasts if nobody says otherwise."""


class Service(Protocol):
    """Placement as others see it: the driver in process, and every RPC. Raises `failures.PlacementError` alone."""

    async def filter(self, request: "requests.FilterRequest") -> "results.FilterResult":
        """Judge every candidate of the item's pool. Changes nothing."""
        ...

    async def score(self, request: "requests.ScoreRequest") -> "results.ScoreResult":
        """Rank the feasible candidates and name the one the cycle would take. Changes nothing."""
        ...

    async def plan(self, request: "requests.PlanRequest") -> "results.PlanResult":
        """Decide, and reserve unless it is a dry run, with no await between."""
        ...

    async def plan_batch(
        self, batch: Sequence["requests.PlanRequest | results.Failure"], *, independent: bool = False
    ) -> "Sequence[results.PlanResult | results.Failure]":
        """Plan strictly one after another; a failed one does not end the others. A Failure stays where it is.

        A dry run sees those before it, unless they are `independent`.
        """
        ...

    async def plan_group(self, request: "requests.PlanGroupRequest") -> "group_results.PlanGroupResult":
        """Say where every member of a tree of groups would go, and what is in its way. Changes nothing."""
        ...

    async def reserve_group(self, request: "requests.ReserveGroupRequest") -> "group_results.ReserveGroupResult":
        """Decide on a whole tree of groups, and take room for all that goes in one step, or for nobody.

        Asked again by the same owner it renews what is held.
        """
        ...

    async def bind_group(self, request: "requests.BindGroupRequest") -> "group_results.BindGroupResult":
        """Check the owner's hold on a tree again, then bind each member by itself. A further call joins the first."""
        ...

    async def release_group(self, request: "requests.ReleaseGroupRequest") -> int:
        """Give the held room of a tree's members back; return of how many."""
        ...

    async def reserve(self, request: "requests.ReserveRequest") -> "results.ReserveResult":
        """Take room on one named candidate after asking every filter again; the same again renews the hold."""
        ...

    async def release(self, request: "requests.ReleaseRequest") -> bool:
        """Give the room of a held reservation back; False: there was none."""
        ...

    async def bind(self, request: "requests.BindRequest") -> "results.BindResult":
        """Look again, write the assignment, answer when its outcome is known. A further call joins the first."""
        ...

    def reservation(self, reservation_id: str) -> "results.ReservationInfo | None":
        """Return what is reserved under that id; None: nothing, as far as this replica knows."""
        ...

    async def pop(self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS) -> "Sequence[results.PoppedItem]":
        """Take what is next from the queue, waiting at most `wait` seconds for something to be there.

        Each attempt ends by itself after `lease` seconds.
        """
        ...

    async def done(self, attempt_id: str) -> None:
        """End an attempt: what its Plan and Bind came to decides where its key goes. Raises ATTEMPT_OVER."""
        ...

    def abandon(self, attempt_ids: "Sequence[str]") -> None:
        """End the leases of attempts now: whoever took them is gone. Those that are over already are passed over."""
        ...


class Decided(Protocol):
    """What a driver looks at of a plan."""

    @property
    def reservation_id(self) -> str:
        """The room that the item has; empty: none."""
        ...


class GroupDecided(Protocol):
    """What a driver looks at of a decision on a tree of groups."""

    @property
    def held(self) -> int:
        """For how many members there is room to be bound."""
        ...


class Placing(Protocol):
    """The part of `Service` that a driver needs, in process or over a channel. Raises `failures.PlacementError`."""

    async def pop(self, *, max_items: int, wait: float) -> "Sequence[results.PoppedItem]":
        """See Service."""
        ...

    async def plan(self, request: "requests.PlanRequest") -> Decided:
        """See Service."""
        ...

    async def bind(self, request: "requests.BindRequest") -> object:
        """See Service."""
        ...

    async def reserve_group(self, request: "requests.ReserveGroupRequest") -> GroupDecided:
        """See Service."""
        ...

    async def bind_group(self, request: "requests.BindGroupRequest") -> object:
        """See Service."""
        ...

    async def done(self, attempt_id: str) -> None:
        """See Service."""
        ...
