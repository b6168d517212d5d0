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
from berth_server.state.kept_places import above_kept_places
from berth_server.state.reservation_records import EXTENDER, Reservation
from berth_server.state.reservations import Reservations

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
    _prepare_for_bind: Callable[[], None]
    """Requires leadership, and runs the timers that are due."""

    async def bind(self, named: ExistingItem, node: str) -> BindOutcome:
        """Check, reserve and bind in one step. Repeating a call is safe."""
        clock = self._reader.clock
        deadline = clock.monotonic() + WAIT_SECONDS
        conflicted_version: int | None = None
        while True:
            self._prepare_for_bind()
            is_last_try = clock.monotonic() >= deadline
            if not is_last_try and not self._is_in_view(named, node, conflicted_version):
                await sleep(clock, POLL_SECONDS)
                continue

            item = self._reader.find(named)
            try:
                return await self._bind(item, node)
            except PlacementError as error:
                # The Binding is conditional on the item's version, and the other scheduler often updates its status.
                if error.reason is not Reason.STALE_ITEM or is_last_try:
                    raise
                conflicted_version = item.version

    def _is_in_view(self, named: ExistingItem, node: str, conflicted_version: int | None) -> bool:
        """Whether the view has the Node, and has the item at another version than the one that has just conflicted."""
        state = self._reader.state
        item = state.items.get(named.uid)
        if item is None or item.version == conflicted_version:
            return False
        return state.candidate_named(item.pool, node) is not None

    async def _bind(self, item: Item, node: str) -> BindOutcome:
        held = self._reservations.of_item(item.uid)
        self._check_may_bind(item, node, held)
        if item.assigned:
            return BindOutcome.ALREADY_BOUND

        if held is None:
            held = self._reserve(item, node)
            self._binder.send(held)
        # The write has been sent, here or by an earlier call. This only waits for its outcome.
        result = await self._binder.bind(BindRequest(held.id, EXTENDER))
        return result.outcome

    def _check_may_bind(self, item: Item, node: str, held: Reservation | None) -> None:
        """Raise PlacementError NOT_ELIGIBLE if the item is Berth's own, or is bound or being bound to another Node."""
        if self._reader.kind(item).eligibility.is_ours(item):
            raise _not_eligible(item, "its schedulerName selects Berth: use Bind of the gRPC API")

        current_node = item.assigned_name
        if not current_node and held is not None:
            current_node = held.candidate.name
        if current_node and current_node != node:
            progress = "already" if item.assigned else "being"
            raise _not_eligible(item, f"it is {progress} bound to {current_node}")

    def _reserve(self, item: Item, node: str) -> Reservation:
        if item.terminating or item.stage is not Stage.PENDING:
            raise _not_eligible(item, "it is terminating or has ended")
        clock = self._reader.clock
        until = clock.monotonic() + DEFAULT_HOLD_SECONDS
        candidate = self._checked_candidate(item, node)
        return self._reservations.hold(
            item, candidate, owner=EXTENDER, attempt_id="", held_until=until, wall=clock.wall()
        )

    def _checked_candidate(self, item: Item, node: str) -> Candidate:
        """Return the candidate with this name. Raises PlacementError if it is unknown, or the item does not fit."""
        state = self._reader.state
        candidate = state.candidate_named(item.pool, node)
        if candidate is None:
            description = self._reader.kind(item).messages.describe(item.pool, node)
            raise PlacementError(Reason.UNKNOWN_CANDIDATE, f"there is no {description}.")

        rejections = self._checks.rejections(item, [node])
        rejection = rejections.get(node) or self._why_no_longer_fits(item, candidate)
        if rejection is not None:
            raise PlacementError(Reason.RESERVATION_CONFLICT, f"{item.title} cannot be bound to {node}: {rejection}.")
        return candidate

    def _why_no_longer_fits(self, item: Item, candidate: Candidate) -> str | None:
        """Return why the item no longer fits. Berth may have bound an item there since the other scheduler's filter."""
        # A resource that the candidate does not advertise is skipped: devices or another extender may provide it.
        capacity = candidate.capacity or {}
        advertised = tuple((resource, amount) for resource, amount in item.requests if capacity.get(resource))
        # `above_kept_places` returns a copy against which no kept place counts. `Checks` has dealt with those.
        checked = replace(above_kept_places(item), requests=advertised)
        view = self._reader.state.view(checked)
        for filters in (self._filters.capacity, self._filters.conflicts):
            # What other items cannot have caused, such as a missing neighbour, is left to the other scheduler.
            cycle = Cycle(filters, checked, view)
            why_invalid = refilter(cycle, candidate.uid, waived=filters.unresolvable)
            if isinstance(why_invalid, Rejected):
                return _rejection_text(cycle, why_invalid)
        return None


def _rejection_text(cycle: Cycle, rejected: Rejected) -> str:
    lacking_resources = [lack.resource for lack in cycle.lacks(rejected.row, rejected.code)]
    if lacking_resources:
        return f"node(s) had insufficient {', '.join(lacking_resources)}"
    return cycle.detail(rejected.row, rejected.code)


def _not_eligible(item: Item, why: str) -> PlacementError:
    return PlacementError(Reason.NOT_ELIGIBLE, f"the extender cannot bind {item.title}, because {why}.")
