"""The read-only interface for inspecting the scheduler."""

from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING, Protocol

from berth_server.api.paging import ListQuery

if TYPE_CHECKING:
    from berth_server.api import explanation, group_results, preemption, results, simulation
    from berth_server.api.decisions import DecisionsRequest, DecisionsResult
    from berth_server.api.runtimes import RuntimeSummary
    from berth_server.api.server_info import ServerInfo


class Inspection(Protocol):
    """Read-only queries on the server's state. Raises only `PlacementError`."""

    async def explain(self, request: "explanation.ExplainRequest") -> "explanation.ExplainResult":
        """Explain an item's status and what would make it fit. Only the leader reports its queue position."""
        ...

    async def explain_pending(self, request: "explanation.ExplainPendingRequest") -> "explanation.ExplainPendingResult":
        """Group the pending items of every scheduler by cause."""
        ...

    async def simulate(self, request: "simulation.SimulateRequest") -> "simulation.SimulateResult":
        """Place items and groups one after another on a copy of the state, after hypothetical changes."""
        ...

    async def preview_preemption(self, request: "preemption.PreviewRequest") -> "preemption.PreviewResult":
        """Return the victims and the placement of the preemption that Berth would make for an item or a group."""
        ...

    async def list_items(self, query: ListQuery) -> "results.Page[results.ItemSummary]":
        """List the items of a kind, sorted by namespace and name."""
        ...

    async def list_groups(self, query: ListQuery) -> "results.Page[group_results.GroupSummary]":
        """List PodGroups and CompositePodGroups, sorted by namespace and name."""
        ...

    async def list_candidates(self, query: ListQuery) -> "results.Page[results.CandidateSummary]":
        """List the candidates for a kind of item, sorted by namespace and name."""
        ...

    async def list_runtimes(self, query: ListQuery) -> "results.Page[RuntimeSummary]":
        """List the pools of Runtime Pods, sorted by namespace and name."""
        ...

    async def list_reservations(self, query: ListQuery) -> "results.Page[results.ReservationInfo]":
        """List the reservations, oldest first. A reservation exists until the watch shows its item as assigned."""
        ...

    async def list_pending(self, query: ListQuery) -> "results.Page[results.PendingItem]":
        """List the items and group trees in the queue, next first."""
        ...

    async def queue_stats(self) -> "results.QueueStats":
        """Return the number of queue entries in each state, and the number of scheduling attempts."""
        ...

    async def server_info(self) -> "ServerInfo":
        """Return the server's version, role, view ages, profiles and counts."""
        ...

    async def decisions(self, request: "DecisionsRequest") -> "DecisionsResult":
        """Return the decisions after `request.since_id`, waiting for a new decision if there is none.

        A decision in another namespace also ends the wait, so the result may be empty.
        """
        ...

    async def dump(self, *, redact: bool) -> AsyncGenerator[str, None]:
        """Capture the whole state now, and return it as the chunks of one JSON document."""
        ...
