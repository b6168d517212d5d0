"""Works out how much of a candidate's free capacity the recipient of a standing reservation depends on.

For example, a Run waits for a slot and for the only GPU of a Runtime Pod. It cannot start before the GPU's user ends,
and that frees a slot too. So the GPU is its *bottleneck*, and the slot that is free now may go to another Run.

A bottleneck is kept in full. Of any other resource, the reservation keeps what the ends that clear the bottlenecks may
fail to free. That holds for any order of ends, so an item that gets the rest never delays the recipient.

Among Runs, even a bottleneck is kept without the part of the Runs that are too large to stay. For example, urgent Runs
that each need 60 % of the memory leave 40 % to others. A Pod that is too large may instead be resized, and free less.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from berth_server.objects.item import Requests
from berth_server.state.kept_places import StandingReservation, add_to_row, zero_amounts
from berth_server.state.occupancy import Ledger
from berth_server.state.pool import Int64s, Pool

_Amounts = Mapping[str, int]


class Shortfall(NamedTuple):
    """What a recipient waits for on one candidate."""

    bottlenecks: frozenset[str]
    """Lacking resources. Once the recipient has enough of these, it has enough of all."""
    to_keep: Requests
    to_keep_among_runs: Requests
    """`to_keep`, less the part of each bottleneck that the Runs too large to stay will free."""


def capacity_to_keep(pool: Pool, ledger: Ledger, standings: Sequence[StandingReservation]) -> Int64s:
    """Return what must stay free on each row for reservations in queue order, as a read-only int64[R, N].

    The pool caches the result, and only the rows that have changed since are computed again.
    """
    columns = pool.columns()
    key = " ".join(["to keep", *(standing.uid for standing in standings)])
    kept: Int64s
    changed_rows = None
    if key in pool.derived:
        kept, position = pool.derived[key]
        changed_rows = pool.changed_since(position)

    if changed_rows is None:
        kept = zero_amounts(columns)
        uids = {uid for standing in standings for uid in standing.kept} & columns.row_of_uid.keys()
    else:
        # The snapshot of a pool shares the log of the live pool, which may have more rows by now.
        changed_uids = {columns.uids[row] for row in changed_rows if row < len(columns)}
        uids = {uid for standing in standings for uid in standing.kept.keys() & changed_uids}

    if uids:
        kept = kept.copy()  # older views share the cached array
    for uid in uids:
        row = columns.row_of_uid[uid]
        kept[:, row] = 0
        add_to_row(kept, columns, row, _to_keep_on_row(pool, row, ledger, standings))
    kept.flags.writeable = False
    pool.derived[key] = kept, pool.position()
    return kept


def _to_keep_on_row(pool: Pool, row: int, ledger: Ledger, standings: Iterable[StandingReservation]) -> Requests:
    """The first recipient must not depend on an end that only the second waits for, so each is added in turn."""
    columns = pool.columns()
    uid = columns.uids[row]
    capacity = dict(zip(columns.resources, columns.capacity[:, row].tolist(), strict=True))
    needs = Counter[str]()
    most = Counter[str]()
    for standing in standings:
        if uid in standing.kept:
            needs.update(dict(standing.kept[uid]))
            shortfall = shortfall_of(tuple(needs.items()), capacity, ledger.charges(uid))
            most |= Counter(dict(shortfall.to_keep_among_runs if pool.key.is_of_runs else shortfall.to_keep))
    return tuple(most.items())


def shortfall_of(needs: Requests, capacity: _Amounts, charges: Iterable[Requests]) -> Shortfall:
    """Return the shortfall on a candidate. `charges` are the requests of the items on that candidate."""
    leftover = tuple((resource, capacity.get(resource, 0) - amount) for resource, amount in needs)
    return _shortfall(needs, leftover, tuple(charges))


@lru_cache(maxsize=4096)  # a gang may keep thousands of Nodes, of which few change between two checks
def _shortfall(needs: Requests, leftover: Requests, charges: tuple[Requests, ...]) -> Shortfall:
    """`leftover` is how much of each resource other items can use beside the recipient."""
    needed = dict(needs)
    placed = [dict(charge) for charge in charges]
    lack = {resource: _total(placed, resource) - amount for resource, amount in leftover}
    lacking = [resource for resource in needed if lack[resource] > 0]
    if any(amount < 0 for _resource, amount in leftover):
        # More than capacity decides, as for a resource that devices back.
        return Shortfall(frozenset(lacking), needs, needs)

    # If each of two resources comes with the other, the one with the larger share in use remains the bottleneck.
    lacking.sort(key=lambda resource: lack[resource] / needed[resource])
    limits = {resource: amount for resource, amount in leftover if resource in lacking}
    for resource in lacking:
        others = {other: limit for other, limit in limits.items() if other != resource}
        if _least_freed(resource, placed, others) >= lack[resource]:
            limits = others

    for resource in needed.keys() - limits.keys():
        needed[resource] = max(needed[resource] - _least_freed(resource, placed, limits), 0)
    too_large = [item for item in placed if not _may_stay(item, limits)]
    with_leftover = [resource for resource, limit in limits.items() if limit]
    among_runs = needed | {name: max(needed[name] - _total(too_large, name), 0) for name in with_leftover}
    return Shortfall(frozenset(limits), tuple(needed.items()), tuple(among_runs.items()))


def _may_stay(item: _Amounts, limits: _Amounts) -> bool:
    return all(item.get(resource, 0) <= limit for resource, limit in limits.items())


def _least_freed(resource: str, placed: Sequence[_Amounts], limits: _Amounts) -> int:
    """Return a lower bound on how much of `resource` is freed until the placed items are within `limits`."""
    may_stay = [item for item in placed if _may_stay(item, limits)]
    by_too_large = _total(placed, resource) - _total(may_stay, resource)

    by_others = 0
    for name, limit in limits.items():
        users = [item for item in may_stay if item.get(name)]
        count = _fewest_ends([item[name] for item in users], limit)
        smallest_first = sorted(item.get(resource, 0) for item in users)
        by_others = max(by_others, sum(smallest_first[:count]))
    return by_too_large + by_others


def _fewest_ends(amounts: Sequence[int], limit: int) -> int:
    """Count the amounts that must go, the largest first, for the sum of the others to be within the limit."""
    staying = sorted(amounts)
    total = sum(staying)
    while total > limit:
        total -= staying.pop()
    return len(amounts) - len(staying)


def _total(placed: Iterable[_Amounts], resource: str) -> int:
    return sum(item.get(resource, 0) for item in placed)
