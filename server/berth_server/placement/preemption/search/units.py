"""Finds the victim units that a preemptor may evict, and the PodDisruptionBudgets that cover their items.

A *unit* is one item, or all assigned members below the highest group whose disruption mode is `all`. For example,
evicting one Pod of such a gang of eight costs eight evictions, on whatever Nodes they run. If one member may not be
evicted, there is no unit. Terminating items are never part of a unit, because their capacity becomes free without an
eviction.

`PreemptionPlanner` creates one `Units` for each search, with the `VictimRules` that follow from its settings.
"""

from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from math import inf
from typing import Final

import msgspec
from msgspec import Struct

from berth_server.groups.model.assembly import MAX_DEPTH, members_below, seat_of
from berth_server.objects.budget import BUDGET, Budget
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.cluster import ClusterState
from berth_server.state.reservations import Reservation
from berth_server.state.view import View

ITEM_LEVEL: Final = 0
POD_GROUP_LEVEL: Final = 1
COMPOSITE_LEVEL: Final = 2


class InFlight(Frozen):
    """What earlier preemptions have done and the watches do not show."""

    evicting: AbstractSet[str] = frozenset()
    """The UIDs of earlier victims that the watch does not show as terminating yet."""
    spent: Mapping[tuple[str, int], int] = msgspec.field(default_factory=dict)
    """The evictions that a budget's status does not show yet, by the budget's UID and version."""
    protects: Callable[[Item], bool] = lambda _: False
    """Whether an item must not be chosen, for example because the API server has refused to evict it."""
    pre_binding: AbstractSet[str] = frozenset()
    """The UIDs of the reserved items that wait for their claims. Those of lower priority give way if needed."""
    revocable: Mapping[str, Reservation] = msgspec.field(default_factory=dict)
    """The reservations of callers, by the item's UID. Such an item is chosen as if it ran, but only loses its place."""
    waited_in_vain: AbstractSet[str] = frozenset()
    """The UIDs of the preemptors for which the devices or volumes of ended items were not released in time."""
    may_taint: bool = True
    """False while the API server refuses the taints of preemptions."""
    stuck: AbstractSet[str] = frozenset()
    """The UIDs of the terminating items that the server has given up on, whatever the wall clock says."""


class VictimRules(Frozen):
    """What limits the choice of victims, besides priority."""

    blocking_keys: Callable[[Item, Item], Iterable[str]] = lambda _placed, _pending: ()
    """Returns the topology keys of anti-affinity terms and spread constraints between a placed and a pending item."""
    blocking_candidates: Callable[[Item, View], Iterable[str]] = lambda _pending, view: view.columns.uids
    """Returns the UIDs of the candidates that may run an item with `blocking_keys` for the pending one."""
    blocking_filters: AbstractSet[str] = frozenset()
    """The names of the filters whose rejections end only if an item with `blocking_keys` goes."""
    can_evict: Callable[[Item], bool] = lambda _: True
    can_await: Callable[[Item], bool] = lambda _: True
    """Whether a plan may count on the capacity of an item that is leaving."""
    hard_budgets: bool = False
    """Whether no eviction may exceed a budget."""
    in_flight: InFlight = msgspec.field(default_factory=InFlight)


class Unit(Struct, frozen=True, eq=False):
    """Items that are evicted together. It compares by identity."""

    items: tuple[Item, ...]
    candidates: tuple[str, ...]
    """The UID of each item's candidate."""
    priority: int
    budgets: tuple[tuple[RelatedKey, ...], ...]
    """For each item that a budget covers, the keys of its budgets."""
    group: Group | None
    """The group of mode `all` that makes the items a unit."""
    level: int
    """0 for a single item, 1 for a PodGroup, 2 for a CompositePodGroup."""
    started: float
    """When its first item started. The creation time stands in for an unknown start."""
    exempt: int
    """How many items a budget selects but does not charge for, because they have not started or are not ready."""


def importance(unit: Unit) -> tuple[int, int, int, float, str]:
    """Return a sort key that puts the unit most worth keeping first, as kube-scheduler does."""
    return -unit.priority, -unit.level, -len(unit.items), unit.started, unit.items[0].uid


def disruption_root(state: ClusterState, item: Item) -> Group | None:
    """Return the highest group of mode `all` above an item, or None if the item is evicted alone."""
    return (
        highest_group_evicted_whole(state, state.groups.named(POD_GROUP, item.namespace, item.group))
        if item.group
        else None
    )


def highest_group_evicted_whole(state: ClusterState, group: Group | None) -> Group | None:
    """Return the highest group of mode `all` among a group and its ancestors, or None."""
    top = None
    for _ in range(MAX_DEPTH):
        if group is None:
            break
        top = group if group.all_together else top
        group = state.groups.parent(group)
    return top


def level_of(root: Group | None) -> int:
    """Return the `Unit.level` of the items that have this `disruption_root`."""
    if root is None:
        return ITEM_LEVEL
    return POD_GROUP_LEVEL if root.kind == POD_GROUP else COMPOSITE_LEVEL


class Units:
    """The units that a preemptor of one `priority` may evict.

    Each unit is built on first use, and is the same object afterwards.
    """

    def __init__(self, state: ClusterState, priority: int, rules: VictimRules) -> None:
        self.state = state
        self.priority = priority
        self.rules = rules
        self.budgets: dict[RelatedKey, Related] = {}
        """The budgets of the namespaces that have been read so far, as they were then."""
        self.allowed: dict[RelatedKey, int] = {}
        """The evictions that each budget still allows."""
        self._budgets_in: dict[tuple[str, str], list[Related]] = {}
        self._units: dict[str, Unit | None] = {}
        """The units so far, by the UID of their item or group. None means that it may not be evicted."""
        self._on: dict[str, list[Unit]] = {}

    def on(self, candidate: str) -> list[Unit]:
        """Return the units that have an item on a candidate, the most important first."""
        ordered = self._on.get(candidate)
        if ordered is None:
            items = filter(None, map(self.state.items.get, self.state.occupancy.ledger.items_on(candidate)))
            units = {self.of(item) for item in items}
            # A member may have come here since its unit was built. A plan with that unit fails its validation.
            here = (unit for unit in units if unit is not None and candidate in unit.candidates)
            ordered = self._on[candidate] = sorted(here, key=importance)
        return ordered

    def of(self, item: Item) -> Unit | None:
        """Return an item's unit, or None if the item may not be evicted."""
        if self.state.groups.priority_of(item) >= self.priority or self.is_leaving(item):
            return None
        group = disruption_root(self.state, item)
        # A member that a caller has reserved goes with the rest of its tree's hold, even without the mode `all`.
        is_unassigned_member = bool(item.group) and not item.assigned
        if group is None and is_unassigned_member and (held := self.rules.in_flight.revocable.get(item.uid)):
            return self._of_hold(held.group)
        key = item.uid if group is None else group.uid
        if key not in self._units:
            self._units[key] = self._unit([item] if group is None else self._members(group), group)
        return self._units[key]

    def _of_hold(self, root: str) -> Unit | None:
        """Return the unit of a tree that a caller has reserved. Its reservations end together, whatever its mode."""
        if root not in self._units:
            state = self.state
            revocable = self.rules.in_flight.revocable
            members = (state.items.get(uid) for uid, held in revocable.items() if held.group == root)
            # A member below a group of mode `all` belongs to that group's unit instead.
            alone = [item for item in members if item and not item.assigned and not disruption_root(state, item)]
            self._units[root] = self._unit(alone, None)
        return self._units[root]

    def is_leaving(self, item: Item) -> bool:
        """Whether an item is terminating, or has just been evicted."""
        return item.terminating or item.uid in self.rules.in_flight.evicting

    def _members(self, group: Group) -> list[Item]:
        """Return the assigned or reserved members below a group, except those that are leaving."""
        members = (self.state.items[uid] for uid in sorted(members_below(self.state, group)))
        return [member for member in members if seat_of(self.state, member) is not None and not self.is_leaving(member)]

    def _unit(self, items: list[Item], group: Group | None) -> Unit | None:
        """Build the unit of these items, or return None if they may not all be evicted."""
        state = self.state
        priority = -(2**63)  # below every real priority, as the start of a maximum
        started = inf
        candidates = []
        budgets = []
        exempt = 0
        for item in items:
            # A reserved item that is not a caller's is being bound, so its unit is not complete yet.
            has_place = item.holds_capacity or item.uid in self.rules.in_flight.revocable
            if not has_place or not self.rules.can_evict(item):
                return None
            priority = max(priority, state.groups.priority_of(item))
            started = min(started, item.started or item.arrival)
            candidates.append(seat_of(state, item) or "")
            if covering := self.budgets_of(item):
                budgets.append(covering)
            elif item.unready or item.phase == "Pending":
                # No budget charges for the item now. Count it if one selects it, and so will once it is ready.
                exempt += any(budget.value.selector.matches(item.labels) for budget in self._budgets_in_namespace(item))
        if not items or priority >= self.priority:
            return None
        unit = Unit(tuple(items), tuple(candidates), priority, tuple(budgets), group, level_of(group), started, exempt)
        return None if self.rules.hard_budgets and self.violations([unit]) else unit

    def budgets_of(self, item: Item) -> tuple[RelatedKey, ...]:
        """Return the budgets against which the eviction of an item counts."""
        if not item.assigned and item.uid in self.rules.in_flight.revocable:
            # A caller's reserved item counts as if it ran.
            item = replace(item, phase="Running", unready=False)
        return tuple(budget.key for budget in self._budgets_in_namespace(item) if budget.value.covers(item))

    def _budgets_in_namespace(self, item: Item) -> list[Related]:
        budgets = self._budgets_in.get((item.kind, item.namespace))
        if budgets is None:
            keys = sorted(self.state.references.keys_to(item.kind, BUDGET, item.namespace))
            budgets = self._budgets_in[item.kind, item.namespace] = [self.state.related[key] for key in keys]
            for budget in budgets:
                self.budgets[budget.key] = budget
                self.allowed[budget.key] = self._allowed_by(budget)
        return budgets

    def _allowed_by(self, budget: Related) -> int:
        """Return how many evictions a budget allows, less the recent ones that its status does not show yet."""
        allowed: int = budget.value.allowed
        return max(allowed - self.rules.in_flight.spent.get((budget.uid, budget.version), 0), 0)

    def spent_budgets(self, kind: str) -> dict[RelatedKey, Budget]:
        """Return the budgets that allow no further eviction, in the namespaces that have placed items of a kind."""
        state = self.state
        namespaces = (namespace for target_kind, namespace in state.occupancy.targets if target_kind == kind)
        keys = (key for namespace in namespaces for key in state.references.keys_to(kind, BUDGET, namespace))
        return {key: budget.value for key in keys if not self._allowed_by(budget := state.related[key])}

    def violations(self, units: Iterable[Unit]) -> int:
        """Count the evictions beyond a budget if all of `units` are evicted."""
        spent: dict[RelatedKey, int] = {}
        return sum(self.charge(unit, spent) for unit in units if unit.budgets)

    def charge(self, unit: Unit, spent: dict[RelatedKey, int]) -> int:
        """Add a unit's evictions to `spent`, the count for each budget. Return how many of them exceed a budget."""
        beyond = 0
        for budgets in unit.budgets:
            exceeds = False
            for key in budgets:
                spent[key] = spent.get(key, 0) + 1
                exceeds = exceeds or spent[key] > self.allowed[key]
            beyond += exceeds
        return beyond

    def marks(self, units: Iterable[Unit]) -> dict[Unit, int]:
        """Return each unit's evictions beyond a budget, if all of `units` are evicted in this order."""
        spent: dict[RelatedKey, int] = {}
        return {unit: self.charge(unit, spent) for unit in units}

    def reprieve_order(self, units: Iterable[Unit]) -> list[Unit]:
        """Sort units as kube-scheduler tries to spare them: those that break a budget first, then by importance."""
        marks = self.marks(sorted(units, key=importance))
        return sorted(marks, key=lambda unit: not marks[unit])
