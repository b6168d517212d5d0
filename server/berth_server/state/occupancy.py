"""Where every item is: the one place that turns assignments and reservations into use, targets and repellers.

An item occupies the candidate that it is assigned to and the one that it is reserved on; where both are one candidate
it counts there once, at every instant. Written by `ClusterState` alone.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping
from types import MappingProxyType
from typing import Any

from msgspec import Struct

from berth_server.objects.item import Item, Requests
from berth_server.state.ledger import Ledger
from berth_server.state.targets import Target, Targets

Place = tuple[str, str]
"""Kind and namespace of items: selectors look at those of one place."""
Named = tuple[str, str, str]
"""(kind of the items, namespace, name) of an item, or of a candidate of such items."""
Touched = Callable[[str, str, "Presence | None", "Presence | None"], None]
"""Called with (candidate UID, item UID, before, after) once that item's presence there has changed."""

_NOWHERE: Mapping[str, "Presence"] = MappingProxyType({})


class Presence(Struct, frozen=True):
    """How one item counts on one candidate. `place`: its kind and namespace. `requests`: with its tally."""

    place: Place
    requests: Requests
    target: Target


class Occupancy:
    """item UID -> candidate UID -> presence, with ledger and targets as its projections."""

    __slots__ = (
        "_by_name",
        "_name_of",
        "_resolve",
        "_touched",
        "_where",
        "bearing",
        "ledger",
        "matched",
        "targets",
        "term_generation",
    )

    def __init__(self, resolve: Callable[[Named], str | None], touched: Touched) -> None:
        """`resolve` gives the UID of the candidate in view that has a name."""
        self.ledger = Ledger()
        self.targets: dict[Place, Targets] = {}
        self.bearing: dict[str, dict[str, Targets]] = {}
        """By kind and namespace, the targets of the places in which any item has terms."""
        self.term_generation = 0
        """Rises whenever a term is new or gone in any namespace, and not when more or fewer items have it."""
        self.matched: dict[Hashable, tuple[int, list[tuple[str, Any]]]] = {}
        """What views found out: which terms of which namespaces bear on whom, as of a term generation."""
        self._resolve = resolve
        self._touched = touched
        self._where: dict[str, dict[str, Presence]] = {}
        self._by_name: dict[Named, set[str]] = {}
        self._name_of: dict[str, Named] = {}

    def place(self, item: Item, reserved_on: str | None) -> None:
        """Let `item` occupy exactly where it is assigned, as last observed, and where it is reserved."""
        self._follow_name(item)
        presence = presence_of(item)
        wanted = {uid: presence for uid in (self.assigned_to(item), reserved_on) if uid is not None}
        self.occupy(item.uid, wanted)

    def vacate(self, uid: str) -> None:
        """The item is gone."""
        self._unfollow_name(uid)
        self.occupy(uid, {})

    def occupy(self, uid: str, wanted: dict[str, Presence]) -> None:
        """Let the item of that UID occupy exactly these candidates. `wanted` is kept, and must never be changed."""
        before = self._where.get(uid, {})
        if before == wanted:
            return
        if wanted:
            self._where[uid] = wanted
        else:
            del self._where[uid]
        for candidate in {**before, **wanted}:
            self._change(uid, candidate, before.get(candidate), wanted.get(candidate))

    def snapshot(self) -> dict[str, dict[str, Presence]]:
        """Return `where` of every item, as of now. It costs one shallow copy."""
        return self._where.copy()

    def where(self, uid: str) -> Mapping[str, Presence]:
        """Candidate UIDs that the item occupies."""
        return self._where.get(uid, _NOWHERE)

    def assigned_to(self, item: Item) -> str | None:
        """Return the UID of the candidate that the item is assigned to; by name alone, of whoever bears it now."""
        if not item.holds_capacity:
            return None
        return item.assigned_uid or self._resolve(_name_of(item))

    def named(self, name: Named) -> list[str]:
        """UIDs of items that are assigned to that name and to no UID: they follow whoever bears the name."""
        return sorted(self._by_name.get(name, ()))

    def unresolved(self) -> Iterator[str]:
        """Yield the UIDs of items that are assigned by name alone, to a name that no candidate has."""
        for name, uids in self._by_name.items():
            if self._resolve(name) is None:
                yield from uids

    def _follow_name(self, item: Item) -> None:
        self._unfollow_name(item.uid)
        if item.holds_capacity and not item.assigned_uid:
            key = _name_of(item)
            self._name_of[item.uid] = key
            self._by_name.setdefault(key, set()).add(item.uid)

    def _unfollow_name(self, uid: str) -> None:
        key = self._name_of.pop(uid, None)
        if key is not None:
            self._by_name[key].discard(uid)
            if not self._by_name[key]:
                del self._by_name[key]

    def _change(self, uid: str, candidate: str, before: Presence | None, after: Presence | None) -> None:
        if before == after:
            return
        if before is not None:
            self.ledger.discharge(candidate, uid)
            gone = self.targets[before.place].remove(before.target, candidate)
            self.term_generation += gone
        if after is not None:
            self.ledger.charge(candidate, uid, after.requests)
            if after.place not in self.targets:
                self.targets[after.place] = Targets()
            new = self.targets[after.place].add(after.target, candidate)
            self.term_generation += new
        for presence in (before, after):
            if presence is not None and presence.target.terms:
                self._follow_terms(presence.place)
        if before is not None and not self.targets[before.place]:
            del self.targets[before.place]
        self._touched(candidate, uid, before, after)

    def _follow_terms(self, place: Place) -> None:
        kind, namespace = place
        if self.targets[place].bears:
            self.bearing.setdefault(kind, {})[namespace] = self.targets[place]
        else:
            self.bearing.get(kind, {}).pop(namespace, None)


def presence_of(item: Item) -> Presence:
    """Return how an item counts wherever it is."""
    target = Target(frozenset(item.labels.items()), item.terms, item.terminating)
    return Presence((item.kind, item.namespace), item.requests + item.tally, target)


def _name_of(item: Item) -> Named:
    """The candidate that an item names: in the namespace of its pool, which has none where all Nodes are one pool."""
    return item.kind, item.pool.namespace, item.assigned_name
