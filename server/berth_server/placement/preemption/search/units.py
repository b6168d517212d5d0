"""Finds the victim units that a preemptor may evict.

A unit is a set of victims that can only go together. There are three sorts:

- A single item.
- All assigned or reserved members below the highest group whose disruption mode is `all`. For example, evicting one
  Pod of such a gang of eight costs eight evictions, on whatever Nodes they run.
- The other unassigned members of a tree that a caller has reserved, because their reservations end together.

An item that a caller has reserved is chosen as if it ran, but only loses its place. If one member may not be evicted,
there is no unit. Terminating items are never victims, because their capacity becomes free without an eviction.

`PreemptionPlanner` creates one `Units` for each search, with the `VictimRules` that follow from its settings.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from berth_server.groups.model.assembly import members_below
from berth_server.groups.model.faults import MAX_DEPTH
from berth_server.groups.model.seats import seat_of
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.budgets import BudgetAllowances
from berth_server.placement.preemption.search.victim_rules import VictimRules
from berth_server.placement.preemption.search.victim_unit import (
    COMPOSITE_LEVEL,
    ITEM_LEVEL,
    POD_GROUP_LEVEL,
    Unit,
    importance,
)
from berth_server.state.cluster import ClusterState

_BELOW_ALL_PRIORITIES: Final = -(2**63)


def items_on(state: ClusterState, candidate: str) -> list[Item]:
    """Return the items that use a candidate's capacity."""
    items = map(state.items.get, state.occupancy.ledger.items_on(candidate))
    return [item for item in items if item is not None]


def disruption_root(state: ClusterState, item: Item) -> Group | None:
    """Return the highest group of mode `all` above an item, or None if the item is evicted alone."""
    if not item.group:
        return None
    return highest_group_evicted_whole(state, state.groups.named(POD_GROUP, item.namespace, item.group))


def highest_group_evicted_whole(state: ClusterState, group: Group | None) -> Group | None:
    """Return the highest group of mode `all` among a group and its ancestors, or None."""
    highest = None
    current = group
    for _ in range(MAX_DEPTH):
        if current is None:
            break
        if current.all_together:
            highest = current
        current = state.groups.parent(current)
    return highest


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
        self.budgets = BudgetAllowances(state, rules.in_flight.spent, rules.in_flight.revocable)
        self._by_uid: dict[str, Unit | None] = {}
        """The units so far, by the UID of their item or group. None means that it may not be evicted."""
        self._by_candidate: dict[str, list[Unit]] = {}

    def on(self, candidate: str) -> list[Unit]:
        """Return the units that have an item on a candidate, the most important first."""
        if candidate not in self._by_candidate:
            units = {self.unit_of(item) for item in items_on(self.state, candidate)}
            # A member may have come here since its unit was built. A plan with that unit fails its validation.
            here = [unit for unit in units if unit is not None and candidate in unit.candidates]
            self._by_candidate[candidate] = sorted(here, key=importance)
        return self._by_candidate[candidate]

    def unit_of(self, item: Item) -> Unit | None:
        """Return an item's unit, or None if the item may not be evicted."""
        if self.state.groups.priority_of(item) >= self.priority or self.is_leaving(item):
            return None
        group = disruption_root(self.state, item)
        if group is not None:
            return self._unit_of_group(group)
        if item.group and not item.assigned:
            reservation = self.rules.in_flight.revocable.get(item.uid)
            if reservation is not None:
                return self._unit_of_reserved_tree(reservation.group)
        if item.uid not in self._by_uid:
            self._by_uid[item.uid] = self._build_unit([item], group=None)
        return self._by_uid[item.uid]

    def is_leaving(self, item: Item) -> bool:
        """Whether an item is terminating, or has just been evicted."""
        return item.terminating or item.uid in self.rules.in_flight.evicting

    def reprieve_order(self, units: Iterable[Unit]) -> list[Unit]:
        """Sort units as kube-scheduler tries to spare them: those that break a budget first, then by importance."""
        violations = self.budgets.violations_by_unit(sorted(units, key=importance))
        breaking = [unit for unit, count in violations.items() if count]
        harmless = [unit for unit, count in violations.items() if not count]
        return breaking + harmless

    def _unit_of_group(self, group: Group) -> Unit | None:
        """Return the unit of the assigned or reserved members below a group, except those that are leaving."""
        if group.uid not in self._by_uid:
            members = []
            for uid in sorted(members_below(self.state, group)):
                member = self.state.items[uid]
                if seat_of(self.state, member) is not None and not self.is_leaving(member):
                    members.append(member)
            self._by_uid[group.uid] = self._build_unit(members, group)
        return self._by_uid[group.uid]

    def _unit_of_reserved_tree(self, root_uid: str) -> Unit | None:
        """Return the unit of a tree that a caller has reserved. Its reservations end together, whatever its mode."""
        if root_uid not in self._by_uid:
            members = []
            for uid, reservation in self.rules.in_flight.revocable.items():
                if reservation.group != root_uid:
                    continue
                member = self.state.items.get(uid)
                # A member below a group of mode `all` belongs to that group's unit instead.
                if member is not None and not member.assigned and disruption_root(self.state, member) is None:
                    members.append(member)
            self._by_uid[root_uid] = self._build_unit(members, group=None)
        return self._by_uid[root_uid]

    def _build_unit(self, items: list[Item], group: Group | None) -> Unit | None:
        """Build the unit of these items, or return None if they may not all be evicted."""
        priority = _BELOW_ALL_PRIORITIES
        started = inf
        candidates = []
        budgets = []
        exempt_from_budgets = 0
        for item in items:
            if not self._can_evict(item):
                return None
            priority = max(priority, self.state.groups.priority_of(item))
            started = min(started, item.started or item.arrival)
            candidates.append(seat_of(self.state, item) or "")
            covering = self.budgets.covering(item)
            if covering:
                budgets.append(covering)
            elif self.budgets.will_cover_once_ready(item):
                exempt_from_budgets += 1
        if not items or priority >= self.priority:
            return None

        unit = Unit(
            items=tuple(items),
            candidates=tuple(candidates),
            priority=priority,
            budgets=tuple(budgets),
            group=group,
            level=level_of(group),
            started=started,
            exempt=exempt_from_budgets,
        )
        if self.rules.hard_budgets and self.budgets.count_violations([unit]):
            return None
        return unit

    def _can_evict(self, item: Item) -> bool:
        # A reserved item that is not a caller's is being bound, so its unit is not complete yet.
        has_place = item.uses_capacity or item.uid in self.rules.in_flight.revocable
        return has_place and self.rules.can_evict(item)
