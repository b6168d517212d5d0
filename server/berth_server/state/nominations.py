"""Room that is kept for items which are to go to a candidate and are not there yet.

Somebody, as a rule a scheduler that preempted, has made that room and has said for whom (`Item.nominated`). It is taken
for whoever has no higher priority, and free for the item itself and for those before it, as under kube-scheduler
(RunFilterPluginsWithNominatedPods). Written by `ClusterState` alone; it knows names, and so survives that a candidate
is not in view.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from operator import attrgetter
from typing import Final

import numpy as np

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item, Stage
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.occupancy import Named
from berth_server.state.pool import Columns, Int64s

_MOST: Final = MAX_UNITS - 1
"""What is free, less this, is still an int64."""


class Nominations:
    """Who is nominated where. An item that is reserved or assigned anywhere must not be followed here."""

    __slots__ = ("_by_name", "_known", "_priority")

    def __init__(self, priority: Callable[[Item], int] = attrgetter("priority")) -> None:
        """`priority` returns the one that counts for an item."""
        self._priority = priority
        self._by_name: dict[Named, dict[str, Item]] = {}
        self._known: dict[str, Named] = {}

    def follow(self, item: Item) -> Named | None:
        """The item was observed. Return the name of the candidate on which less is kept for it than before, if any."""
        before = self._kept(item.uid)
        where = self.forget(item.uid)
        if not _waits_for_room(item):
            return where
        name = (item.kind, item.pool.namespace, item.nominated)
        self._by_name.setdefault(name, {})[item.uid] = item
        self._known[item.uid] = name
        is_as_it_was = (
            before is not None
            and where == name
            and (before.priority, before.requests)
            == (
                item.priority,
                item.requests,
            )
        )
        return None if is_as_it_was else where

    def forget(self, uid: str) -> Named | None:
        """The item is gone, or has room of its own. Return the name of the candidate where some was kept for it."""
        name = self._known.pop(uid, None)
        if name is not None:
            del self._by_name[name][uid]
            if not self._by_name[name]:
                del self._by_name[name]
        return name

    def room(self, pool: PoolKey, columns: Columns, item: Item, besides: AbstractSet[str]) -> Int64s | None:
        """Return int64[R, N]: what is kept on each row from `item`; None if nothing is.

        `besides`: UIDs of items that have room of their own in a trial.
        """
        found: Int64s | None = None
        priority = self._priority(item)
        for (kind, namespace, name), items in self._by_name.items():
            row = columns.row_of_name.get(name) if (kind, namespace) == pool[:2] else None
            if row is None:
                continue
            for uid, nominated in items.items():
                if uid == item.uid or uid in besides or self._priority(nominated) < priority:
                    continue
                if found is None:
                    found = np.zeros(columns.used.shape, np.int64)
                for resource, amount in nominated.requests:
                    index = columns.resources.get(resource)
                    if index is not None:
                        found[index, row] = min(int(found[index, row]) + amount, _MOST)
        if found is not None:
            found.flags.writeable = False
        return found

    def where(self, uids: AbstractSet[str]) -> list[Named]:
        """Return the names of the candidates on which room is kept for any of these items."""
        return sorted({name for uid, name in self._known.items() if uid in uids})

    def _kept(self, uid: str) -> Item | None:
        name = self._known.get(uid)
        return None if name is None else self._by_name[name][uid]

    def __len__(self) -> int:
        return len(self._known)


def _waits_for_room(item: Item) -> bool:
    return bool(item.nominated) and item.stage is Stage.PENDING and not item.assigned and not item.terminating
