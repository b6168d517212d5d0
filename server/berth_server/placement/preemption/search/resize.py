"""Chooses the victims for an assigned item whose resize is deferred, because its candidate lacks the capacity.

For example, a running Pod grows from 2 to 4 cpu on a Node with 1 cpu free, so the victims must free 1 cpu there. The
search lists the covers, and takes the cheapest.

The item stays where it is, so no filter runs. Only the candidate's own count of its resources decides.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

from berth_server.groups.model.outcome import Placed
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.choice import budget_uses
from berth_server.placement.preemption.search.cost import cost_of, rank_disruption, rank_whole_groups
from berth_server.placement.preemption.search.covers import Cover, Covers
from berth_server.placement.preemption.search.result import Preemption
from berth_server.placement.preemption.search.units import Unit, Units
from berth_server.state.cluster import ClusterState


def shortage(state: ClusterState, item: Item) -> Counter[str]:
    """Return how much the item's candidate lacks of each resource that the item wants more of. Empty if it fits."""
    candidate = state.candidates.get(state.occupancy.assigned_to(item) or "")
    if candidate is None or item.resizing_from is None:
        return Counter()
    new_requests = Counter(dict(item.requests))
    others = [other for other in _sorted_items_on(state, candidate.uid) if other.uid != item.uid]
    # The subtraction of Counters drops the amounts that are not positive.
    lacking = new_requests + _total_granted(others) - Counter(candidate.capacity)
    growing = new_requests - _total_granted([item])
    return Counter({resource: lacking[resource] for resource in growing if lacking[resource]})


def choose_for_resize(units: Units, item: Item) -> Preemption | None:
    """Return the cheapest preemption, or None if no victims would do."""
    state = units.state
    candidate = state.occupancy.assigned_to(item) or ""
    lacking_now = shortage(state, item)
    resources = sorted(lacking_now)
    leaving = _awaitable_items_on(units, candidate)
    kept = _kept_for_nominees(units, candidate) if resources else Counter[str]()
    to_free = lacking_now + kept - _total_granted(leaving)

    covers = _list_covers(units, candidate, resources, [to_free[resource] for resource in resources])
    if not covers:
        return None
    victims = min(covers, key=lambda cover: _cover_sort_key(units, cover))
    return Preemption(
        priority=units.priority,
        placed=(Placed(item, candidate),),
        victims=victims,
        awaited=tuple(leaving),
        cost=cost_of(units, victims),
        budgets=budget_uses(units, victims),
    )


def _awaitable_items_on(units: Units, candidate: str) -> list[Item]:
    """Return the items that are leaving a candidate anyway, and soon enough to count on their capacity."""
    items = _sorted_items_on(units.state, candidate)
    return [item for item in items if units.is_leaving(item) and units.rules.can_await(item)]


def _kept_for_nominees(units: Units, candidate: str) -> Counter[str]:
    """Return what is being freed on a candidate for nominees of equal or higher priority.

    That capacity is not for the resize. The kubelet may give it to the resize all the same, so the victims must free
    that much more.
    """
    state = units.state
    nominees = state.kept_places.nominees_on(state.candidates[candidate])
    return _total_granted(nominee for nominee in nominees if state.groups.priority_of(nominee) >= units.priority)


def _list_covers(units: Units, candidate: str, resources: Sequence[str], deficit: Sequence[float]) -> list[Cover]:
    """Return the sets of victims that free the deficit, which has an amount for each of `resources`."""
    least_important_first = reversed(units.on(candidate))
    evictable = [(unit, _freed_on(candidate, unit, resources)) for unit in least_important_first]
    priorities = sorted({unit.priority for unit, _ in evictable})
    if not priorities:
        priorities = [units.priority]  # one round is still needed, which finds the empty cover if nothing is lacking

    # The list of covers is bounded, so each priority gets its own: the cheap ones must not be crowded out.
    covers: list[Cover] = []
    for max_priority in priorities:
        admitted = [(unit, freed) for unit, freed in evictable if unit.priority <= max_priority]
        covers += Covers(deficit, admitted).minimal
    if units.rules.hard_budgets:
        return [cover for cover in covers if not units.budgets.count_violations(cover)]
    return covers


def _freed_on(candidate: str, unit: Unit, resources: Sequence[str]) -> list[float]:
    items_here = [item for item, home in zip(unit.items, unit.candidates, strict=True) if home == candidate]
    granted = _total_granted(items_here)
    return [granted[resource] for resource in resources]


def _cover_sort_key(units: Units, cover: Cover) -> tuple[object, ...]:
    """Order covers by cost, and then by those tie-breaks of other preemptions that need no filter."""
    cost = cost_of(units, cover)
    daemons = sum(_count_daemons(unit) for unit in cover)  # these can run on no other Node
    exempt = sum(unit.exempt for unit in cover)  # a budget will protect these once they are ready
    return (
        cost,
        rank_whole_groups(cover, cost.priority),
        rank_disruption(cover),
        daemons,
        rank_whole_groups(cover),
        exempt,
    )


def _count_daemons(unit: Unit) -> int:
    return sum(1 for item in unit.items if item.is_daemon)


def _sorted_items_on(state: ClusterState, candidate: str) -> list[Item]:
    uids = sorted(state.occupancy.ledger.items_on(candidate))
    return [state.items[uid] for uid in uids if uid in state.items]


def _total_granted(items: Iterable[Item]) -> Counter[str]:
    """Add up what the candidate has granted to items. Unlike in the ledger, a deferred resize has its old size."""
    total = Counter[str]()
    for item in items:
        granted = item.requests if item.resizing_from is None else item.resizing_from
        total.update(dict(granted))
    return total
