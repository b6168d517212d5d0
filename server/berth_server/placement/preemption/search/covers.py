"""Lists the *covers* of one candidate: the minimal sets of victim units that free enough capacity there.

For example, a Node lacks 4 cpu, its *deficit*. Pods a, b, c and d would free 4, 2, 2 and 1 cpu. The covers are {a} and
{b, c}. The set {b, c, d} is none, because d is not needed.

The search is depth first. It adds one unit at a time, those that free most first, and ends a branch when the deficit is
met or can no longer be. The number of sets is exponential, so it stops after MAX_STEPS.
"""

from collections.abc import Hashable, Sequence
from math import inf
from operator import ge, gt, sub
from typing import Final

from berth_server.placement.preemption.search.units import Unit

Amounts = Sequence[float]
Cover = tuple[Unit, ...]
MAX_STEPS: Final = 150
"""How many partial sets are tried once a cover is known. Seven units have 127, so they are always listed in full."""
_MAX_STEPS_WITHOUT_COVER: Final = 4 * MAX_STEPS
"""A first cover is worth more work, because without one the candidate is lost."""


class Covers:
    """Finds the covers of one deficit when it is created, and keeps them in `minimal`.

    `complete` is false if there were too many to list. Of units that are interchangeable, such as the replicas of one
    Deployment, only the first ones in `offers` are used.
    """

    def __init__(self, deficit: Amounts, offers: Sequence[tuple[Unit, Amounts]], most: float = inf) -> None:
        """`offers` has what each unit frees on the candidate, with the least important unit first.

        Covers of more than `most` units are left out.
        """
        self.minimal: list[Cover] = []
        self.steps = 0
        self._deficit = deficit
        self._most = most
        useful = [(unit, frees) for unit, frees in offers if _helps(frees, deficit)]
        # The most useful units come first, so that the first covers are the cheapest.
        self._offers = sorted(useful, key=lambda offer: _order(offer, deficit))
        self._classes = [_class_of(unit) for unit, _ in self._offers]
        self._rest = [[0.0] * len(deficit)]
        """What the offers from each position on free together. A branch ends if that is too little."""
        for _, frees in reversed(self._offers):
            self._rest.insert(0, [amount + later for amount, later in zip(frees, self._rest[0], strict=True)])
        self._largest = [max(amounts) for amounts in zip(*(frees for _, frees in useful), strict=True)]
        """For each resource, the most that any one unit frees."""
        self._extend([], 0, deficit)

    @property
    def complete(self) -> bool:
        """Whether `minimal` has every cover."""
        return self.steps < MAX_STEPS

    def _extend(self, chosen: list[int], start: int, short: Amounts) -> None:
        """Record the covers that begin with the offers at the positions `chosen`, and go on from position `start`.

        `short` is what is still lacking of each resource. It is negative if the chosen units free more than enough.
        """
        if max(short, default=0) <= 0:
            # The deficit is met. The set is minimal if each of its units is needed for some resource.
            chosen_offers = [self._offers[position] for position in chosen]
            if all(any(map(_is_needed_for, frees, short, self._deficit)) for _, frees in chosen_offers):
                self.minimal.append(tuple(unit for unit, _ in chosen_offers))
            return
        if self._most < inf:
            units_left = self._most - len(chosen)
            if any(map(gt, short, (size * units_left for size in self._largest))):
                return  # even the largest units would not meet the deficit within `most`
        tried_classes = set()
        for index in range(start, len(self._offers)):
            if self.minimal and not self.complete:
                return  # MAX_STEPS are used up, and a cover is known
            if not all(map(ge, self._rest[index], short)):
                return  # all remaining offers together free too little
            _, frees = self._offers[index]
            if self._classes[index] not in tried_classes and _helps(frees, short):
                tried_classes.add(self._classes[index])
                self.steps += 1
                if self.steps > _MAX_STEPS_WITHOUT_COVER:
                    return
                self._extend([*chosen, index], index + 1, list(map(sub, short, frees)))


def worth(unit: Unit, frees: Amounts, deficit: Amounts) -> float:
    """Return how much of a deficit a unit covers for each of its items. Each resource that it fully covers counts 1."""
    pairs = zip(frees, deficit, strict=True)
    return sum(min(amount / short, 1.0) for amount, short in pairs if short > 0) / len(unit.items)


def _order(offer: tuple[Unit, Amounts], deficit: Amounts) -> tuple[bool, float]:
    """Return a sort key that puts units without a budget first, and then those that free most for each item."""
    unit, frees = offer
    return bool(unit.budgets), -worth(unit, frees, deficit)


def _is_needed_for(frees: float, short: float, deficit: float) -> bool:
    """Whether a cover that leaves `short` would lack this resource without the unit that frees `frees`."""
    return deficit > 0 and short + frees > 0


def _helps(frees: Amounts, short: Amounts) -> bool:
    """Whether a unit frees some of a resource that is lacking."""
    return any(amount > 0 and lacking > 0 for amount, lacking in zip(frees, short, strict=True))


def _class_of(unit: Unit) -> Hashable:
    """Return a value that is equal for interchangeable units. A group is interchangeable with no other unit."""
    if len(unit.items) > 1:
        return unit
    (item,) = unit.items
    return id(item.spec), item.requests, item.group, item.owners, item.unready, unit.priority, unit.budgets, unit.exempt
