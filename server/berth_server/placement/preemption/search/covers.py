"""Lists the covers of one candidate: the minimal sets of victim units that free enough capacity there.

For example, a Node lacks 4 cpu. Pods a, b, c and d would free 4, 2, 2 and 1 cpu. The covers are {a} and {b, c}. The set
{b, c, d} is none, because d is not needed.

The search is depth first. It adds one unit at a time, those that free most first, and ends a branch when the deficit is
met or can no longer be. The number of sets is exponential, so it stops after MAX_STEPS.
"""

from collections.abc import Hashable, Sequence
from math import inf
from operator import ge, sub
from typing import Final

from berth_server.placement.preemption.search.units import Unit

Amounts = Sequence[float]
Cover = tuple[Unit, ...]
_Evictable = tuple[Unit, Amounts]
"""A unit, and what its eviction frees on the candidate."""
MAX_STEPS: Final = 150
"""How many partial sets are tried once a cover is known. Seven units have 127, so they are always listed in full."""
_MAX_STEPS_WITHOUT_COVER: Final = 4 * MAX_STEPS
"""A first cover is worth more work, because without one the candidate is lost."""


class Covers:
    """Finds the covers of one deficit when it is created, and keeps them in `minimal`.

    `complete` is false if there were too many to list. Of units that are interchangeable, such as the replicas of one
    Deployment, only the first ones in `evictable` are used.
    """

    def __init__(
        self, deficit: Amounts, evictable: Sequence[_Evictable], max_units: float = inf, max_steps: int = MAX_STEPS
    ) -> None:
        """`evictable` has the least important unit first. Covers of more than `max_units` units are left out."""
        self.minimal: list[Cover] = []
        self.steps = 0
        self._deficit = deficit
        self._max_units = max_units
        self._max_steps = max_steps

        useful = [(unit, frees) for unit, frees in evictable if _frees_any_of(deficit, frees)]
        # The most useful units come first, so that the first covers are the cheapest.
        self._evictable = sorted(useful, key=self._sort_key)
        self._classes = [_interchangeable_class(unit) for unit, _ in self._evictable]

        amounts = [frees for _, frees in self._evictable]
        self._freed_from = _sums_from_each_position(amounts, len(deficit))
        """For each position, what the units from there on free together."""
        self._largest = [max(of_resource) for of_resource in zip(*amounts, strict=True)]
        """For each resource, the most that any one unit frees."""

        self._extend(chosen=[], start=0, lacking=deficit)

    @property
    def complete(self) -> bool:
        """Whether `minimal` has every cover."""
        return self.steps < self._max_steps

    def _sort_key(self, choice: _Evictable) -> tuple[bool, float]:
        """Put the units without a budget first, and then those that free most for each item."""
        unit, frees = choice
        return bool(unit.budgets), -worth_per_item(unit, frees, self._deficit)

    def _extend(self, chosen: list[_Evictable], start: int, lacking: Amounts) -> None:
        """Record the covers that consist of the `chosen` units and of units from position `start` on.

        `lacking` is what the chosen units leave of the deficit. It is negative where they free more than enough.
        """
        if max(lacking, default=0) <= 0:
            self._record_if_minimal(chosen, lacking)
            return
        if self._needs_too_many_units(len(chosen), lacking):
            return

        tried_classes = set()
        for position in range(start, len(self._evictable)):
            if self.minimal and not self.complete:
                return  # the steps are used up, and a cover is known
            rest_frees_enough = all(map(ge, self._freed_from[position], lacking))
            if not rest_frees_enough:
                return
            choice = self._evictable[position]
            _, frees = choice
            if self._classes[position] in tried_classes or not _frees_any_of(lacking, frees):
                continue
            tried_classes.add(self._classes[position])
            self.steps += 1
            if self.steps > max(self._max_steps, _MAX_STEPS_WITHOUT_COVER):
                return
            still_lacking = list(map(sub, lacking, frees))
            self._extend([*chosen, choice], position + 1, still_lacking)

    def _record_if_minimal(self, chosen: list[_Evictable], lacking: Amounts) -> None:
        """Record units that meet the deficit, unless one of them is not needed."""
        if all(self._is_needed(frees, lacking) for _, frees in chosen):
            self.minimal.append(tuple(unit for unit, _ in chosen))

    def _is_needed(self, frees: Amounts, lacking: Amounts) -> bool:
        """Whether a cover that leaves `lacking` would lack a resource without the unit that frees `frees`."""
        for deficit, freed, lacking_with_unit in zip(self._deficit, frees, lacking, strict=True):
            if deficit > 0 and lacking_with_unit + freed > 0:
                return True
        return False

    def _needs_too_many_units(self, chosen_count: int, lacking: Amounts) -> bool:
        """Whether even the largest units could not free what is lacking within `max_units`."""
        if self._max_units == inf:
            return False
        units_left = self._max_units - chosen_count
        # `_largest` is empty if there is no unit.
        return any(amount > largest * units_left for amount, largest in zip(lacking, self._largest, strict=False))


def worth_per_item(unit: Unit, frees: Amounts, deficit: Amounts) -> float:
    """Return how much of a deficit a unit covers for each item that it stops. A fully covered resource counts 1."""
    shares = [min(freed / lacking, 1.0) for freed, lacking in zip(frees, deficit, strict=True) if lacking > 0]
    return sum(shares) / unit.stops


def _frees_any_of(lacking: Amounts, frees: Amounts) -> bool:
    """Whether a unit frees some of a resource that is lacking."""
    return any(freed > 0 and amount > 0 for freed, amount in zip(frees, lacking, strict=True))


def _sums_from_each_position(amounts: list[Amounts], resource_count: int) -> list[list[float]]:
    """Return the sum of `amounts[position:]` for each position."""
    sums = [[0.0] * resource_count]
    for own in reversed(amounts):
        sums.append([amount + later for amount, later in zip(own, sums[-1], strict=True)])
    sums.reverse()
    return sums


def _interchangeable_class(unit: Unit) -> Hashable:
    """Return a value that is equal for interchangeable units. A group is interchangeable with no other unit."""
    if len(unit.items) > 1:
        return unit
    (item,) = unit.items
    of_item = (id(item.spec), item.requests, item.group, item.owners, item.unready)
    return of_item, unit.priority, unit.budgets, unit.exempt, unit.gangs
