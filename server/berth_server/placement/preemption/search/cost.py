"""The cost of a set of victims, and two of the rules that break ties between equal costs.

Costs compare as tuples, and the lowest is best: first the evictions beyond a PodDisruptionBudget, then the highest
priority of a victim, then the number of victims. So two Pods of priority 0, `Cost(0, 0, 2)`, are cheaper than one Pod
of priority 100, `Cost(0, 100, 1)`. A *unit* is one item, or a group of disruption mode `all`, which goes whole.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final, NamedTuple

from berth_server.groups.model.outcome import Placed
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP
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
    return Cost(units.violations(covered), priority, sum(len(unit.items) for unit in victims))


def whole_groups(victims: Collection[Unit], priority: int = NO_PRIORITY) -> tuple[tuple[int, int], ...]:
    """Rank victims by their groups of mode `all` that have at least `priority`. The lowest result is the best.

    The result has (`Unit.level`, number of items) for each such group, the largest first. The order is
    kube-scheduler's: single items go before a PodGroup, a PodGroup before a CompositePodGroup, and two small groups
    before a large one.
    """
    groups = (unit for unit in victims if unit.group is not None and unit.priority >= priority)
    return tuple(sorted(((unit.level, len(unit.items)) for unit in groups), reverse=True))


def broken_gangs(units: Units, victims: Collection[Unit]) -> int:
    """Count the gangs that lose single members and then have fewer than their minimum."""
    state = units.state
    # A unit without a `group` is evicted on its own, although its item may be a member of a gang.
    lone_units = (unit for unit in victims if unit.group is None)
    evicted_alone = (item for unit in lone_units for item in unit.items)
    lost = Counter((item.namespace, item.group) for item in evicted_alone if item.group)
    broken = 0
    for (namespace, name), count in lost.items():
        group = state.groups.named(POD_GROUP, namespace, name)
        if group is not None and group.gang:
            members = (state.items[uid] for uid in state.groups.linked(group))
            running = sum(member.holds_capacity and not units.is_leaving(member) for member in members)
            if running - count < group.minimum:
                broken += 1
    return broken
