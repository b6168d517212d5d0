"""The read-only questions that people ask of the service. Nothing here has behaviour."""

from collections.abc import AsyncGenerator, Sequence
from typing import TYPE_CHECKING, Protocol

from berth_server.objects.selectors import EVERYTHING, Selector

if TYPE_CHECKING:
    from berth_server.api import explanation, group_results, results, simulation
    from berth_server.api.decisions import DecisionsRequest, DecisionsResult


class Inspection(Protocol):
    """What the server believes, for people. Changes nothing. Raises `failures.PlacementError` alone."""

    async def explain(self, request: "explanation.ExplainRequest") -> "explanation.ExplainResult":
        """Say why an item is where it is, and what would help. Of its place in the queue only the leader knows."""
        ...

    async def simulate(self, request: "simulation.SimulateRequest") -> "simulation.SimulateResult":
        """Place items and groups one after another on a copy of the state, after hypothetical changes."""
        ...

    async def list_items(
        self,
        *,
        kind: str,
        namespace: str,
        phases: Sequence[str],
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> "results.Page[results.ItemSummary]":
        """List the items of a kind in view, by namespace and name; all of them if `phases` and `names` are empty."""
        ...

    async def list_groups(
        self,
        *,
        namespace: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> "results.Page[group_results.GroupSummary]":
        """List the groups of both kinds with their state, by namespace and name; all of them if `names` is empty."""
        ...

    async def list_candidates(
        self,
        *,
        kind: str,
        namespace: str,
        pool: str,
        names: Sequence[str] = (),
        selector: Selector = EVERYTHING,
        page_size: int,
        page_token: str,
    ) -> "results.Page[results.CandidateSummary]":
        """List the candidates for items of a kind, by namespace and name; all if `pool` and `names` are empty."""
        ...

    async def list_reservations(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> "results.Page[results.ReservationInfo]":
        """List the room that is taken and not yet seen as assigned, oldest first."""
        ...

    async def list_pending(
        self, *, namespace: str, selector: Selector = EVERYTHING, page_size: int, page_token: str
    ) -> "results.Page[results.PendingItem]":
        """List what waits in the queue, next first."""
        ...

    async def queue_stats(self) -> "results.QueueStats":
        """Tell how many keys are in each state, and how many attempts there were."""
        ...

    async def server_info(self) -> "results.ServerInfo":
        """Tell version, role, ages of the views, profiles and counts."""
        ...

    async def decisions(self, request: "DecisionsRequest") -> "DecisionsResult":
        """Return the decisions after an id. Any new decision ends the wait, so the answer may be empty early."""
        ...

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """Capture the whole state now, and return it as the chunks of one JSON document."""
        ...
