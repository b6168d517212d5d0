"""Finds the standing reservations that count toward an entry's `maxReservations`.

Those are the reservations on candidates that the entry could use. For example, a Pod selects one type of GPU. Four
reservations on Nodes of another type must not keep that Pod from getting its own.
"""

from collections.abc import Hashable, Iterable, Sequence
from itertools import compress
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.groups.algorithm.member_rows import usable_rows
from berth_server.groups.algorithm.needs import amounts_of
from berth_server.groups.model.assembly import members_below
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.eventual_fit import EventualFit
from berth_server.state.kept_places import StandingReservation

_MAX_EXAMPLES: Final = 8
"""The most members that are evaluated for a tree. They must be few, because the test of the limit cannot pause."""


class LimitScope:
    """Knows which candidates each waiting entry could use, once the items there have ended.

    Thousands of entries may ask in each check, so the result is kept until the candidates change. Members, claims and
    devices change too: use a new instance from time to time.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._state = reader.state
        self._known: dict[Hashable, _Known] = {}
        """By the UID of a tree, or the template of an item."""
        self._distinct: dict[Hashable, frozenset[str]] = {}
        """Entries that can use the same rows share one set."""

    def counts_toward_limit(self, standing: StandingReservation, entry_uid: str) -> bool:
        """Whether a reservation is on a candidate that the entry could use."""
        usable = self.of_entry(entry_uid)
        own_usable = self.of_entry(standing.uid)
        if not usable or not own_usable or usable is own_usable:
            return True  # an entry that fits nowhere is not worth a reservation beyond the limit
        return any(
            uid in usable and uid in own_usable for _member, uid in (*standing.assignments, *standing.partial_fit)
        )

    def of_entry(self, uid: str) -> frozenset[str]:
        """Return the UIDs of the candidates that an item could use, or the workers of a tree."""
        item = self._state.items.get(uid)
        key = uid if item is None else (item.pool, item.namespace, item.template)
        known = self._known.get(key)
        if known is None or known.generations != self._generations_of(known.examples):
            examples = self._workers_of(uid) if item is None else [item]
            known = _Known(examples, self._generations_of(examples), self.of_items(examples))
            self._known[key] = known
        return known.usable

    def _workers_of(self, root_uid: str) -> list[Item]:
        """Return examples of the members that need devices, or else of the most numerous.

        A launcher fits anywhere, and would let the gangs of all node pools share one limit.
        """
        root = self._state.groups.get(root_uid)
        members = [self._state.items[uid] for uid in sorted(members_below(self._state, root))] if root else []
        classes = classify_by_spec([member for member in members if is_waiting(member)])
        most = max(map(len, classes), default=0)
        with_devices = [alike[0] for alike in classes if _needs_devices(alike[0])]
        examples = with_devices or [alike[0] for alike in classes if len(alike) == most]
        return examples[:_MAX_EXAMPLES]

    def _generations_of(self, items: Iterable[Item]) -> Hashable:
        pools = (self._state.pools.get(item.pool) for item in items)
        return tuple((pool.columns().epoch, pool.facet_generation) for pool in pools if pool)

    def of_items(self, items: Sequence[Item]) -> frozenset[str]:
        """Return the UIDs of the candidates that any of the items could use."""
        cycles = map(self._reader.new_cycle, items)
        masks = [(cycle.view.columns, self._usable_rows(cycle)) for cycle in cycles]
        key = frozenset((columns.epoch, mask.tobytes()) for columns, mask in masks)
        if key not in self._distinct:
            self._distinct[key] = frozenset(uid for columns, mask in masks for uid in compress(columns.uids, mask))
        return self._distinct[key]

    def _usable_rows(self, cycle: Cycle) -> NDArray[np.bool_]:
        item = cycle.item
        if item.pool.is_of_runs:
            return EventualFit(self._reader, item).is_usable
        try:
            return usable_rows(cycle, amounts_of(cycle))
        except PluginError:  # the item's own attempt reports that
            return np.ones(len(cycle.view.columns), np.bool_)


class _Known(NamedTuple):
    examples: Sequence[Item]
    """Keeps the items in memory. `Item.template` compares objects by identity, which a new object could reuse."""
    generations: Hashable
    usable: frozenset[str]


def _needs_devices(item: Item) -> bool:
    return not item.pool.is_of_runs and bool(needs_of(item).extended or needs_of(item).resource_claims)
