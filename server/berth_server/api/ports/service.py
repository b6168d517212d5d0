"""The interface of the scheduler for RPC handlers and drivers.

A queue entry is an item or a tree of groups. An attempt is a driver's work on one entry, from Pop to Done. A hold
is the reservation of an item, or all reservations of a tree, before it is bound.
"""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, Protocol, runtime_checkable

if TYPE_CHECKING:
    from berth_server.api import group_results, requests, results
    from berth_server.objects.candidate import CandidateRef


LONGEST_WRITE_SECONDS: Final = 34
"""The API server gives no write more time than this, however many webhooks it calls."""
STALL_SECONDS: Final = 0.5
"""A write that takes longer has stalled, usually in an admission webhook. Other writes no longer wait for it."""
LEASE_SECONDS: Final = 60.0
"""How long a driver may take, by default, between popping an entry and calling Done."""


class Service(Protocol):
    """The scheduler, as the in-process driver and the RPC handlers use it. Raises only `PlacementError`."""

    async def filter(self, request: "requests.FilterRequest") -> "results.FilterResult":
        """Run the filters on every candidate in the item's pool. Read-only, unless it is part of an attempt."""
        ...

    async def score(self, request: "requests.ScoreRequest") -> "results.ScoreResult":
        """Rank the feasible candidates, and name the one that Plan would choose. Read-only."""
        ...

    async def plan(self, request: "requests.PlanRequest") -> "results.PlanResult":
        """Choose a candidate and, unless this is a dry run, reserve it atomically."""
        ...

    async def plan_batch(
        self, batch: Sequence["requests.PlanRequest | results.Failure"], *, independent: bool = False
    ) -> "Sequence[results.PlanResult | results.Failure]":
        """Plan the requests in order. A failure does not stop the batch, and a Failure in `batch` is passed through.

        Each dry run accounts for the placements of the earlier ones, unless `independent` is set.
        """
        ...

    async def plan_group(self, request: "requests.PlanGroupRequest") -> "group_results.PlanGroupResult":
        """Return where each member of a group tree would go, or why it does not fit. Read-only."""
        ...

    async def reserve_group(self, request: "requests.ReserveGroupRequest") -> "group_results.ReserveGroupResult":
        """Evaluate a group tree, and reserve all placed members or none.

        A repeated call by the same owner renews the hold.
        """
        ...

    async def bind_group(self, request: "requests.BindGroupRequest") -> "group_results.BindGroupResult":
        """Recheck the owner's hold on a tree, then bind each member. A repeated call waits for the same result."""
        ...

    async def release_group(self, request: "requests.ReleaseGroupRequest") -> int:
        """Release the reservations of a group tree, and return how many there were."""
        ...

    async def reserve(self, request: "requests.ReserveRequest") -> "results.ReserveResult":
        """Run the filters on the named candidate, then reserve it. A repeated call renews the hold."""
        ...

    async def renew(self, request: "requests.RenewRequest") -> "results.ReservationInfo":
        """Check a reservation again and extend its TTL. If it has ended, raise UNKNOWN_RESERVATION with the cause."""
        ...

    async def renew_batch(self, request: "requests.RenewBatchRequest") -> "Mapping[str, results.Failure]":
        """Extend many reservations. Return, by reservation ID, the error of each renewal that failed."""
        ...

    async def wait_for_reservation(self, request: "requests.WaitRequest") -> "results.WaitResult":
        """Keep an item or a tree in the queue until it is reserved for the caller, or the call is cancelled."""
        ...

    async def transfer(self, request: "requests.TransferRequest") -> "results.ReservationInfo":
        """Give a reservation's place to another item, in a new reservation. On an error, the old reservation stays."""
        ...

    async def release(self, request: "requests.ReleaseRequest") -> bool:
        """Release a reservation in the state HELD. Return False if it does not exist."""
        ...

    async def bind(self, request: "requests.BindRequest") -> "results.BindResult":
        """Recheck the reservation, write the assignment, and wait for the outcome.

        A repeated call waits for the same write.
        """
        ...

    def reservation(self, reservation_id: str) -> "results.ReservationInfo | None":
        """Return the reservation with this id, or None if this replica does not have it."""
        ...

    async def pop(
        self, *, max_items: int, wait: float, lease: float = LEASE_SECONDS, driver: str = ""
    ) -> "Sequence[results.PoppedItem]":
        """Pop the next entries from the queue. If there are none, wait up to `wait` seconds.

        Each attempt expires after `lease` seconds. `driver` names the connection. The call also waits while another
        driver has yet to decide its entries.
        """
        ...

    async def done(self, attempt_id: str) -> None:
        """End an attempt, and requeue its entry according to the results of its calls. Raises ATTEMPT_OVER."""
        ...

    def abandon(self, attempt_ids: "Sequence[str]") -> None:
        """End the attempts of a driver that has disconnected. Attempts that have already ended are ignored."""
        ...


class Filtered(Protocol):
    """The part of a Filter result that a driver reads."""

    @property
    def feasible(self) -> int:
        """How many candidates can take the item."""
        ...


class Scored(Protocol):
    """The part of a Score result that a driver reads."""

    @property
    def chosen(self) -> "CandidateRef | None":
        """The best candidate, or None if none fits."""
        ...


class Decided(Protocol):
    """The part of a Plan or Reserve result that a driver reads."""

    @property
    def reservation_id(self) -> str:
        """The id of the item's reservation, or "" if the plan has none."""
        ...


class GroupDecided(Protocol):
    """The part of a ReserveGroup result that a driver reads."""

    @property
    def held(self) -> int:
        """The number of members that are reserved and ready to bind."""
        ...


@runtime_checkable
class PopsNonCompeting(Protocol):
    """What a driver can also use if it runs inside the server."""

    def pop_non_competing(self, max_items: int) -> "Sequence[results.PoppedItem]":
        """Pop the items whose plans cannot affect the earlier entries, and so need not wait for theirs."""
        ...


class Placing(Protocol):
    """The part of `Service` that a driver needs, in process or over gRPC. Raises `PlacementError`."""

    async def pop(self, *, max_items: int, wait: float) -> "Sequence[results.PoppedItem]":
        """Pop the next entries from the queue. If there are none, wait up to `wait` seconds."""
        ...

    async def filter(self, request: "requests.FilterRequest") -> Filtered:
        """Count the candidates that can take the item. If there is none, the server records why."""
        ...

    async def score(self, request: "requests.ScoreRequest") -> Scored:
        """Choose a candidate."""
        ...

    async def reserve(self, request: "requests.ReserveRequest") -> Decided:
        """Reserve the named candidate."""
        ...

    async def plan(self, request: "requests.PlanRequest") -> Decided:
        """Choose a candidate and reserve it."""
        ...

    async def bind(self, request: "requests.BindRequest") -> object:
        """Write the assignment of a reservation, and wait for the outcome."""
        ...

    async def reserve_group(self, request: "requests.ReserveGroupRequest") -> GroupDecided:
        """Evaluate a group tree, and reserve all placed members or none."""
        ...

    async def bind_group(self, request: "requests.BindGroupRequest") -> object:
        """Bind each reserved member of a tree."""
        ...

    async def done(self, attempt_id: str) -> None:
        """End an attempt, and requeue its entry according to the results."""
        ...
