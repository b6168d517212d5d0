"""Finds the Nodes that the last leader has reserved for a recipient, so that a new leader keeps the same ones.

No reservation is stored, but its effect shows: the kept Nodes are emptier than the others. So the Nodes are ranked by
their free capacity, and the recipient is planned on as few of the first ones as it needs.

The forecast alone would not find them. For example, a gang needs a whole rack. One rack has three empty Nodes and a
full one, and another has four full Nodes. Both are free once a full Node is, so they look equally good.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from berth_server.framework.standing import capacity_not_kept
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.standing.planner import StandingPlan, StandingPlanner
from berth_server.placement.standing.recipients import Recipient


async def plan_on_emptiest_nodes(
    reader: Reader, planner: StandingPlanner, recipient: Recipient, excluded: frozenset[str]
) -> StandingPlan | None:
    """Return a plan of the blocking form on the emptiest Nodes outside `excluded`, or None. Raises OutdatedError."""
    any_plan = await planner.soonest_plan(recipient, excluded, only_steers=False)
    if any_plan is None:
        return None

    # The most numerous members stand for the recipient. `any_plan` shows how many Nodes of one domain they need.
    workers = max(classify_by_spec([member.item for member in any_plan.members]), key=len)
    region = next(region for region, member in any_plan.placed if member.item is workers[0])
    count = len({member.candidate for other_region, member in any_plan.placed if other_region == region})
    usable = await planner.candidates_in_the_end(recipient, workers[0]) - excluded
    places = {uid: fitting for uid, fitting in _free_places(reader, workers[0]).items() if uid in usable}
    domains = _emptiest_first(reader, places, [key for key, _value in region], count)

    for open_nodes in _ever_more_nodes(domains, count):
        fuller_nodes = places.keys() - open_nodes
        plan = await planner.soonest_plan(recipient, excluded | fuller_nodes, only_steers=False, by_use=True)
        if plan is not None:
            return plan
    return None


def _free_places(reader: Reader, item: Item) -> dict[str, float]:
    """Return how many such items the free capacity of each Node would hold, such as 0.5, by the Node's UID."""
    view = reader.state.view(item)
    columns = view.columns
    free = capacity_not_kept(reader.profile_of(item), view)
    places = np.full(len(columns), np.inf)
    for resource, amount in reader.profile_of(item).checked_requests(item):
        if resource in columns.resources:
            places = np.minimum(places, free[columns.resources[resource]] / amount)
    return dict(zip(columns.uids, np.maximum(places, 0).tolist(), strict=True))


def _emptiest_first(reader: Reader, places: Mapping[str, float], keys: Sequence[str], count: int) -> list[list[str]]:
    """Rank the domains, and the Nodes of each. A domain is as empty as its `count` emptiest Nodes."""
    by_domain: dict[tuple[str | None, ...], list[str]] = defaultdict(list)
    for uid in sorted(places, key=places.__getitem__, reverse=True):
        labels = reader.state.candidates[uid].labels or {}
        by_domain[tuple(map(labels.get, keys))].append(uid)
    return sorted(by_domain.values(), key=lambda uids: sum(places[uid] for uid in uids[:count]), reverse=True)


def _ever_more_nodes(domains: Sequence[Sequence[str]], count: int) -> Iterator[set[str]]:
    """Yield growing sets of the emptiest Nodes, ending with all of them. A tree may need several domains."""
    for domain_count in _doubling(1, len(domains)):
        first_domains = domains[:domain_count]
        for node_count in _doubling(count, max(map(len, first_domains), default=0)):
            yield {uid for uids in first_domains for uid in uids[:node_count]}


def _doubling(number: int, last: int) -> Iterator[int]:
    while number < last:
        yield number
        number *= 2
    yield last
