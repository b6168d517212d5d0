"""Lists the minimal sets of units that free enough capacity on one candidate."""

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
    """The covers of one deficit. `complete` is false if there were too many to list.

    Of units that are interchangeable, only the first ones in `offers` are used.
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
        # The units that free most for each item come first, so that the first covers are the cheapest.
        self._offers = sorted(useful, key=lambda offer: (bool(offer[0].budgets), -worth(offer[0], offer[1], deficit)))
        self._classes = [_class_of(unit) for unit, _ in self._offers]
        self._rest = [[0.0] * len(deficit)]
        """What the offers from each position on free together. A branch ends if that is too little."""
        for _, frees in reversed(self._offers):
            self._rest.insert(0, [one + other for one, other in zip(frees, self._rest[0], strict=True)])
        self._largest = [max(amounts) for amounts in zip(*(frees for _, frees in useful), strict=True)]
        self._extend([], 0, deficit)

    @property
    def complete(self) -> bool:
        """Whether `minimal` has every cover."""
        return self.steps < MAX_STEPS

    def _extend(self, chosen: list[int], start: int, short: Amounts) -> None:
        if max(short, default=0) <= 0:
            if all(any(map(_exceeds, self._offers[position][1], short, self._deficit)) for position in chosen):
                self.minimal.append(tuple(self._offers[position][0] for position in chosen))
            return
        if self._most < inf and any(map(gt, short, (size * (self._most - len(chosen)) for size in self._largest))):
            return
        tried = set()
        for at in range(start, len(self._offers)):
            if (self.minimal and not self.complete) or not all(map(ge, self._rest[at], short)):
                return
            frees = self._offers[at][1]
            if self._classes[at] not in tried and _helps(frees, short):
                tried.add(self._classes[at])
                self.steps += 1
                if self.steps > _MAX_STEPS_WITHOUT_COVER:
                    return
                self._extend([*chosen, at], at + 1, list(map(sub, short, frees)))


def worth(unit: Unit, frees: Amounts, deficit: Amounts) -> float:
    """Return how much of a deficit a unit covers for each of its items."""
    pairs = zip(frees, deficit, strict=True)
    return sum(min(amount / short, 1.0) for amount, short in pairs if short > 0) / len(unit.items)


def _exceeds(frees: float, short: float, deficit: float) -> bool:
    """Whether a cover that leaves `short` would lack this resource without the unit that frees `frees`."""
    return deficit > 0 and short + frees > 0


def _helps(frees: Amounts, short: Amounts) -> bool:
    return any(amount > 0 and lacking > 0 for amount, lacking in zip(frees, short, strict=True))


def _class_of(unit: Unit) -> Hashable:
    if len(unit.items) > 1:
        return unit
    (item,) = unit.items
    return id(item.spec), item.requests, item.group, item.owners, item.unready, unit.priority, unit.budgets, unit.exempt
