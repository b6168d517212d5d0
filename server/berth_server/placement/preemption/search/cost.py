"""The cost of a set of victims, and two of the rules that break ties between equal costs.

Costs compare as tuples, and the lowest is best: first the evictions beyond a PodDisruptionBudget, then the highest
priority of a victim, then the number of victims. So two Pods of priority 0, `Cost(0, 0, 2)`, are cheaper than one Pod
of priority 100, `Cost(0, 100, 1)`.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final, NamedTuple

from berth_server.groups.model.outcome import Placed
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP, Group
from berth_server.placement.preemption.search.units import Unit, Units, importance

NO_PRIORITY: Final = -(2**62)
"""The highest victim priority if there is no victim. It is below every real one, so evicting nobody is cheapest."""


class Cost(NamedTuple):
    """What a preemption costs."""

    violations: int
    """The evictions beyond a budget."""
    priority: int
    """The highest priority of a victim."""
    items: int
    """The number of evicted items."""


class Solution(Frozen):
    """A placement of the preemptor's members, and the victims that it needs."""

    placed: tuple[Placed, ...]
    victims: tuple[Unit, ...]
    cost: Cost


def cost_of(units: Units, victims: Collection[Unit]) -> Cost:
    """Return the cost of evicting `victims`."""
    # Only the units that a budget covers can violate one. They are charged in kube-scheduler's order.
    covered = sorted((unit for unit in victims if unit.budgets), key=importance)
    priority = max((unit.priority for unit in victims), default=NO_PRIORITY)
    return Cost(units.budgets.count_violations(covered), priority, sum(len(unit.items) for unit in victims))


def rank_whole_groups(victims: Collection[Unit], min_priority: int = NO_PRIORITY) -> tuple[tuple[int, int], ...]:
    """Rank victims by their groups of mode `all` that have at least `min_priority`. The lowest result is the best.

    The result has (`Unit.level`, number of items) for each such group, the largest first. The order is
    kube-scheduler's: single items go before a PodGroup, a PodGroup before a CompositePodGroup, and two small groups
    before a large one.
    """
    groups = [unit for unit in victims if unit.group is not None and unit.priority >= min_priority]
    sizes = [(unit.level, len(unit.items)) for unit in groups]
    return tuple(sorted(sizes, reverse=True))


def count_broken_gangs(units: Units, victims: Collection[Unit]) -> int:
    """Count the gangs that lose single members and then have fewer than their minimum."""
    broken = 0
    for (namespace, name), lost in _single_members_by_group(victims).items():
        group = units.state.groups.named(POD_GROUP, namespace, name)
        if group is None or not group.gang:
            continue
        if _count_running(units, group) - lost < group.minimum:
            broken += 1
    return broken


def _single_members_by_group(victims: Collection[Unit]) -> Counter[tuple[str, str]]:
    """Count the victims that are evicted without the rest of their PodGroup, by the group's namespace and name."""
    lost: Counter[tuple[str, str]] = Counter()
    for unit in victims:
        if unit.group is not None:
            continue  # the whole group is evicted
        for item in unit.items:
            if item.group:
                lost[item.namespace, item.group] += 1
    return lost


def _count_running(units: Units, group: Group) -> int:
    members = [units.state.items[uid] for uid in units.state.groups.linked(group)]
    return sum(1 for member in members if member.uses_capacity and not units.is_leaving(member))
