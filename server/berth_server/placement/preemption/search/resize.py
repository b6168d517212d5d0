"""Chooses the victims for an assigned item whose resize is deferred, because its candidate lacks the capacity.

For example, a running Pod grows from 2 to 4 cpu on a Node with 1 cpu free, so the victims must free 1 cpu there. The
search lists the *covers*, the minimal sets of victims that do, and takes the cheapest.

The item stays where it is, so no filter runs. Only the candidate's own count of its resources decides.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.choice import budget_uses
from berth_server.placement.preemption.search.cost import broken_gangs, cost_of, whole_groups
from berth_server.placement.preemption.search.covers import Cover, Covers
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit, Units
from berth_server.state.cluster import ClusterState


def shortage(state: ClusterState, item: Item) -> Counter[str]:
    """Return how much the item's candidate lacks of each resource that the item wants more of. Empty if it fits."""
    candidate = state.candidates.get(state.occupancy.assigned_to(item) or "")
    if candidate is None or item.resizing_from is None:
        return Counter()
    requests = Counter(dict(item.requests))
    others = [other for other in _occupants(state, candidate.uid) if other.uid != item.uid]
    # The subtraction of Counters drops the amounts that are not positive.
    lacking = requests + _granted(others) - Counter(candidate.capacity)
    growing = requests - _granted([item])
    return Counter({name: lacking[name] for name in growing if lacking[name]})


def choose_for_resize(units: Units, item: Item) -> Preemption | None:
    """Return the cheapest preemption, or None if no victims would do."""
    state = units.state
    candidate = units.state.occupancy.assigned_to(item) or ""
    resources = sorted(shortage(state, item))
    leaving = [
        other for other in _occupants(state, candidate) if units.is_leaving(other) and units.rules.can_await(other)
    ]
    # What is being freed for a nominee of equal or higher priority is not for the resize. The kubelet may give it to
    # the resize all the same, so the victims must free that much more.
    nominees = state.holds.nominees_on(state.candidates[candidate]) if resources else []
    held = _granted(other for other in nominees if state.groups.priority_of(other) >= units.priority)
    lacking = shortage(state, item) + held - _granted(leaving)

    def frees(unit: Unit) -> list[float]:
        here = _granted(member for member, home in zip(unit.items, unit.candidates, strict=True) if home == candidate)
        return [here[name] for name in resources]

    def rank(cover: Cover) -> tuple[object, ...]:
        """Return a sort key: the cost, and then the tie-breaks of other preemptions that need no filter."""
        tied = sum(member.is_daemon for unit in cover for member in unit.items)  # these can run on no other Node
        cost = cost_of(units, cover)
        exempt = sum(unit.exempt for unit in cover)  # a budget will protect these once they are ready
        return cost, whole_groups(cover, cost.priority), broken_gangs(units, cover), tied, whole_groups(cover), exempt

    offers = [(unit, frees(unit)) for unit in reversed(units.on(candidate))]  # the least important first
    covers = _covers(units, [lacking[name] for name in resources], offers)
    if not covers:
        return None
    victims = min(covers, key=rank)
    placed = (Placed(item, candidate),)
    return Preemption(
        units.priority, placed, victims, tuple(leaving), cost_of(units, victims), budget_uses(units, victims)
    )


def _covers(units: Units, deficit: Sequence[float], offers: Sequence[tuple[Unit, list[float]]]) -> list[Cover]:
    """Return the sets of victims that free the deficit. `offers` pairs each unit with what its eviction frees."""
    covers: list[Cover] = []
    # The list of covers is bounded, so each priority gets its own: the cheap ones must not be crowded out.
    # Without any offer there is still one round, which finds the empty cover if nothing is lacking.
    for level in sorted({unit.priority for unit, _ in offers}) or [units.priority]:
        up_to_level = [(unit, freed) for unit, freed in offers if unit.priority <= level]
        covers += Covers(deficit, up_to_level).minimal
    if units.rules.hard_budgets:
        return [cover for cover in covers if not units.violations(cover)]
    return covers


def _occupants(state: ClusterState, candidate: str) -> list[Item]:
    return [state.items[uid] for uid in sorted(state.occupancy.ledger.items_on(candidate)) if uid in state.items]


def _granted(items: Iterable[Item]) -> Counter[str]:
    """Add up what the candidate has granted to these items.

    Unlike in the ledger, a deferred resize has its old size.
    """
    total = Counter[str]()
    for item in items:
        total.update(dict(item.requests if item.resizing_from is None else item.resizing_from))
    return total
