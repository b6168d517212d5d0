"""The extender's bind: checks the candidate, reserves it and sends the Binding, with no await in between.

Berth may have given the Node to one of its own Pods since kube-scheduler filtered it. Because Berth sends the binds of
both schedulers, it sees that here, and refuses the later one.

kube-scheduler has already written the item's claims, so no Reserve or PreBind plugin runs. Its view may be ahead of
Berth's, so a bind waits briefly for the item, for the candidate, and for the item's newest version.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import BindRequest, ExistingItem
from berth_server.api.results import BindOutcome
from berth_server.framework.cycle import Cycle
from berth_server.framework.recheck import Rejected, refilter
from berth_server.objects.candidate import Candidate
from berth_server.objects.clock import sleep
from berth_server.objects.item import Item, Stage
from berth_server.placement.binding.binder import DEFAULT_HOLD_SECONDS, Binder
from berth_server.placement.context.reader import Reader
from berth_server.placement.extender.checks import Checks
from berth_server.placement.extender.guard import GuardFilters
from berth_server.state.holds import above_holds
from berth_server.state.reservations import EXTENDER, Reservation, Reservations

WAIT_SECONDS: Final = 2.0
"""How long a bind waits for the view. kube-scheduler's default timeout is 5 s."""
POLL_SECONDS: Final = 0.01


@dataclass(eq=False)
class ExtenderBinder:
    """Binds the items of other schedulers."""

    _reader: Reader
    _reservations: Reservations
    _checks: Checks
    _filters: GuardFilters
    _binder: Binder
    _begin: Callable[[], None]
    """Requires leadership, and runs the timers that are due."""

    async def bind(self, named: ExistingItem, node: str) -> BindOutcome:
        """Check, reserve and bind in one step. Repeating a call is safe."""
        clock = self._reader.clock
        deadline = clock.monotonic() + WAIT_SECONDS
        stale_version = -1  # the item's version at which a bind has conflicted; none so far
        while True:
            self._begin()
            is_last_try = clock.monotonic() >= deadline
            if not is_last_try and not self._is_in_view(named, node, stale_version):
                await sleep(clock, POLL_SECONDS)
                continue
            item = self._reader.find(named)
            try:
                return await self._bind(item, node)
            except PlacementError as error:
                # The Binding is conditional on the item's version, and the other scheduler often updates its status.
                if error.reason is not Reason.STALE_ITEM or is_last_try:
                    raise
                stale_version = item.version

    def _is_in_view(self, named: ExistingItem, node: str, stale_version: int) -> bool:
        """Whether the view has the Node, and has the item at another version than the one that has just conflicted."""
        state = self._reader.state
        item = state.items.get(named.uid)
        return item is not None and item.version != stale_version and state.candidate_named(item.pool, node) is not None

    async def _bind(self, item: Item, node: str) -> BindOutcome:
        held = self._reservations.of_item(item.uid)
        # Where the item is bound or being bound already, or else the requested Node.
        target = item.assigned_name or (node if held is None else held.candidate.name)
        if self._reader.kind(item).eligibility.is_ours(item):
            raise _not_eligible(item, "its schedulerName selects Berth: use Bind of the gRPC API")
        if target != node:
            raise _not_eligible(item, f"it is {'already' if item.assigned else 'being'} bound to {target}")
        if item.assigned:
            return BindOutcome.ALREADY_BOUND
        if held is None:
            held = self._reserve(item, node)
            self._binder.send(held)
        # The write has been sent, here or by an earlier call. This only waits for its outcome.
        return (await self._binder.bind(BindRequest(held.id, EXTENDER))).outcome

    def _reserve(self, item: Item, node: str) -> Reservation:
        if item.terminating or item.stage is not Stage.PENDING:
            raise _not_eligible(item, "it is terminating or has ended")
        clock = self._reader.clock
        until = clock.monotonic() + DEFAULT_HOLD_SECONDS
        candidate = self._checked(item, node)
        return self._reservations.hold(
            item, candidate, owner=EXTENDER, attempt_id="", held_until=until, wall=clock.wall()
        )

    def _checked(self, item: Item, node: str) -> Candidate:
        """Return the candidate with this name. Raises PlacementError if it is unknown, or the item does not fit."""
        state = self._reader.state
        candidate = state.candidate_named(item.pool, node)
        if candidate is None:
            description = self._reader.kind(item).messages.describe(item.pool, node)
            raise PlacementError(Reason.UNKNOWN_CANDIDATE, f"there is no {description}.")
        rejection = self._checks.rejections(item, [node]).get(node) or self._taken_since(item, candidate)
        if rejection is not None:
            raise PlacementError(Reason.RESERVATION_CONFLICT, f"{item.title} cannot be bound to {node}: {rejection}.")
        return candidate

    def _taken_since(self, item: Item, candidate: Candidate) -> str | None:
        """Return why the item no longer fits. Berth may have bound an item there since the other scheduler's filter."""
        # A resource that the candidate does not advertise is skipped: devices or another extender may provide it.
        capacity = candidate.capacity or {}
        advertised = tuple((resource, amount) for resource, amount in item.requests if capacity.get(resource))
        # `above_holds` returns a copy against which no hold counts. `Checks` has dealt with the holds.
        checked = replace(above_holds(item), requests=advertised)
        view = self._reader.state.view(checked)
        for filters in (self._filters.capacity, self._filters.conflicts):
            # What other items cannot have caused, such as a missing neighbour, is left to the other scheduler.
            cycle = Cycle(filters, checked, view)
            misfit = refilter(cycle, candidate.uid, waived=filters.unresolvable)
            if isinstance(misfit, Rejected):
                short = ", ".join(lack.resource for lack in cycle.lacks(misfit.row, misfit.code))
                return f"node(s) had insufficient {short}" if short else cycle.detail(misfit.row, misfit.code)
        return None


def _not_eligible(item: Item, why: str) -> PlacementError:
    return PlacementError(Reason.NOT_ELIGIBLE, f"the extender cannot bind {item.title}, because {why}.")
