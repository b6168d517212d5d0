"""Finds items without a scan of all others. Most items of a cluster are finished Runs, or belong to other pools."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item, is_waiting
from berth_server.state.occupancy import Named


class WaitingItems:
    """The items that `is_waiting` is true of, by pool."""

    def __init__(self) -> None:
        self._by_pool: dict[PoolKey, dict[str, Item]] = {}

    def update(self, before: Item | None, after: Item | None) -> None:
        """Follow an item that is added, changed or removed."""
        if after is not None and is_waiting(after):
            self._by_pool.setdefault(after.pool, {})[after.uid] = after
            if before is None or before.pool == after.pool:
                return
        if before is not None and is_waiting(before):
            del self._by_pool[before.pool][before.uid]
            if not self._by_pool[before.pool]:
                del self._by_pool[before.pool]

    def of_pool(self, pool: PoolKey) -> list[Item]:
        """Return those of one pool, in no particular order."""
        return list(self._by_pool.get(pool, {}).values())

    def __iter__(self) -> Iterator[Item]:
        for items in self._by_pool.values():
            yield from items.values()


class SortedNames:
    """The names of all items, by kind and then by NAMESPACE/NAME, which is the order of the lists.

    An insertion among 100,000 names costs 2 % of placing a Run. So new names are left for the next list call to sort.
    """

    def __init__(self) -> None:
        self._names: list[Named] = []
        self._unsorted: dict[Named, None] = {}

    def add(self, name: Named) -> None:
        """Add a name that is not here."""
        self._unsorted[name] = None

    def remove(self, name: Named) -> None:
        """Remove a name that is here."""
        if name in self._unsorted:
            del self._unsorted[name]
        else:
            del self._names[bisect_left(self._names, _key_of(name), key=_key_of)]

    def sort(self) -> Iterator[None]:
        """Let `after` find the names that were added until now, and yield after each. Names may change meanwhile."""
        for name in list(self._unsorted):
            if name in self._unsorted:
                del self._unsorted[name]
                insort(self._names, name, key=_key_of)
            yield

    def after(self, kind: str, namespace: str, after: str, count: int) -> list[Named]:
        """Return the first `count` names that follow the NAMESPACE/NAME `after`. An empty `namespace` means any."""
        prefix = f"{kind}/{namespace}/" if namespace else f"{kind}/"
        start = max(
            bisect_left(self._names, prefix, key=_key_of), bisect_right(self._names, f"{kind}/{after}", key=_key_of)
        )
        return [name for name in self._names[start : start + count] if _key_of(name).startswith(prefix)]


_key_of = "/".join
