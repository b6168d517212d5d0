"""Tracks what each item contributes to the candidates that it occupies.

An item occupies the candidate that it is assigned to and the one that it is reserved on. If they are the same
candidate, the item counts once, so usage does not change when the watch shows a reserved Pod as bound.

`place` and `vacate` work out an item's *presences*, one for each candidate that it occupies. `occupy` stores them, and
applies each difference to the ledger, the targets and the priorities, before it reports the difference to `on_change`.

A Pod names its Node without a UID, and may be observed before that Node. Such an item counts on whichever candidate has
the name, and `assigned_by_name` finds it again when that changes. Only `ClusterState` changes this data.

A *target* is a placed item as its neighbours see it: its labels and its effects. An *effect* is something by which it
restricts other items, such as an anti-affinity term or a host port.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from types import MappingProxyType

from msgspec import Struct

from berth_server.objects.candidate import PoolKey
from berth_server.objects.item import Item, Requests
from berth_server.state.targets import LabelSet, Target, TargetCatalog, Targets

Scope = tuple[str, str]
"""The (kind, namespace) of items, which is the scope of a label selector."""
Named = tuple[str, str, str]
"""The (item kind, namespace, name) of an item or a candidate."""
OnPresenceChange = Callable[[str, str, "Presence | None", "Presence | None"], None]
"""Called with (candidate UID, item UID, before, after) when an item's presence on a candidate has changed."""

_NOWHERE: Mapping[str, "Presence"] = MappingProxyType({})

_EMPTY: Mapping[str, int] = MappingProxyType({})


class Presence(Struct, frozen=True):
    """What one item contributes to one candidate."""

    scope: Scope
    """The item's kind and namespace."""
    requests: Requests
    """The item's requests, followed by its `tally`: amounts that are summed up too, but that no capacity limits."""
    target: Target
    priority: int
    share: tuple[PoolKey, str, bool] | None = None
    """If the item has a share: its pool, the share, and whether the item holds the whole candidate."""


class Occupancy:
    """Maps item UID -> candidate UID -> presence, and keeps `ledger` and `targets` in sync with that map."""

    __slots__ = (
        "_by_name",
        "_name_of",
        "_on_change",
        "_resolve",
        "_where",
        "catalogs",
        "ledger",
        "on_share_change",
        "priorities",
        "targets",
    )

    def __init__(self, resolve: Callable[[Named], str | None], on_change: OnPresenceChange) -> None:
        """`resolve` returns the UID of the candidate with that name, or None. `on_change` hears of every change."""
        self.ledger = Ledger()
        self.targets: dict[Scope, Targets] = {}
        self.catalogs: defaultdict[str, TargetCatalog] = defaultdict(TargetCatalog)
        """The index over the `targets` of all namespaces, by the kind of the items."""
        self.priorities: dict[tuple[str, int], int] = {}
        """The number of presences for each (kind, priority) that has any. It shows cheaply if preemption can help."""
        self.on_share_change: Callable[[PoolKey, str, Requests, int, str | None], None] = lambda *_: None
        """Called with what a share has gained or lost. The queue keeps the sums: see `Shares.add`."""
        self._resolve = resolve
        self._on_change = on_change
        self._where: dict[str, dict[str, Presence]] = {}
        """Item UID -> candidate UID -> what the item contributes there."""
        self._by_name: dict[Named, set[str]] = {}
        """The name of a candidate -> the UIDs of the items that are assigned to it by name only."""
        self._name_of: dict[str, Named] = {}
        """The inverse of `_by_name`."""

    def place(self, item: Item, reserved_on: str | None) -> None:
        """Make `item` occupy exactly its assigned candidate and the candidate with the UID `reserved_on`."""
        self._untrack_by_name(item.uid)
        presences: dict[str, Presence] = {}
        if item.uses_capacity:
            assigned_uid = item.assigned_uid or self._track_by_name(item)
            if assigned_uid is not None:
                presences[assigned_uid] = presence_of(item)
        if reserved_on is not None:
            presences[reserved_on] = presence_of(item)
        self.occupy(item.uid, presences)

    def vacate(self, uid: str) -> None:
        """Remove an item from every candidate that it occupies."""
        self._untrack_by_name(uid)
        self.occupy(uid, {})

    def occupy(self, uid: str, presences: dict[str, Presence]) -> None:
        """Make an item occupy exactly these candidates. `presences` is stored, so the caller must not change it."""
        before = self._where.get(uid)
        if before is None:
            self._occupy_first(uid, presences)
            return
        if before == presences:
            return
        if presences:
            self._where[uid] = presences
        else:
            del self._where[uid]
        for candidate in {**before, **presences}:  # the old and the new candidates, each once
            self._replace_presence(uid, candidate, before.get(candidate), presences.get(candidate))

    def _occupy_first(self, uid: str, presences: dict[str, Presence]) -> None:
        """Place an item that occupied nothing, as every item of a first list. There is nothing to compare."""
        if presences:
            self._where[uid] = presences
        for candidate, presence in presences.items():
            self._add_presence(uid, candidate, presence)
            self._on_change(candidate, uid, None, presence)

    def snapshot(self) -> dict[str, dict[str, Presence]]:
        """Return a shallow copy of the presences of all items."""
        return self._where.copy()

    def where(self, uid: str) -> Mapping[str, Presence]:
        """Return an item's presences by candidate UID."""
        return self._where.get(uid, _NOWHERE)

    def assigned_to(self, item: Item) -> str | None:
        """Return the UID of the item's assigned candidate, or None. If the item has only a name, look the UID up."""
        if not item.uses_capacity:
            return None
        return item.assigned_uid or self._resolve(_assigned_name(item))

    def assigned_by_name(self, name: Named) -> list[str]:
        """Return the UIDs of the items that are assigned to this candidate by name only."""
        return sorted(self._by_name.get(name, ()))

    def unresolved(self) -> Iterator[str]:
        """Yield the UIDs of the items that are assigned by name only, to an unknown candidate."""
        for name, uids in self._by_name.items():
            if self._resolve(name) is None:
                yield from uids

    def _track_by_name(self, item: Item) -> str | None:
        """Remember an item that knows only its candidate's name. Return the UID that has this name now, if any."""
        name = _assigned_name(item)
        self._name_of[item.uid] = name
        self._by_name.setdefault(name, set()).add(item.uid)
        return self._resolve(name)

    def _untrack_by_name(self, uid: str) -> None:
        name = self._name_of.pop(uid, None)
        if name is None:
            return
        self._by_name[name].discard(uid)
        if not self._by_name[name]:
            del self._by_name[name]

    def _replace_presence(self, uid: str, candidate: str, before: Presence | None, after: Presence | None) -> None:
        """Replace the presence of an item on one candidate. None means that the item is not there."""
        if before == after:
            return
        if before is not None:
            self._remove_presence(uid, candidate, before)
        if after is not None:
            self._add_presence(uid, candidate, after)
        # An empty index is dropped last, so that a namespace keeps its index when its only item is updated.
        if before is not None and not self.targets[before.scope]:
            del self.targets[before.scope]
        self._on_change(candidate, uid, before, after)

    def _remove_presence(self, uid: str, candidate: str, presence: Presence) -> None:
        self.ledger.discharge(candidate, uid)
        self._count_priority(presence, -1)
        self._count_share(presence, candidate, -1)
        self.targets[presence.scope].remove(presence.target, candidate)

    def _add_presence(self, uid: str, candidate: str, presence: Presence) -> None:
        self.ledger.charge(candidate, uid, presence.requests)
        self._count_priority(presence, 1)
        self._count_share(presence, candidate, 1)
        if presence.scope not in self.targets:
            kind, namespace = presence.scope
            self.targets[presence.scope] = Targets(self.catalogs[kind], namespace)
        self.targets[presence.scope].add(presence.target, candidate)

    def _count_share(self, presence: Presence, candidate: str, sign: int) -> None:
        if presence.share is not None:
            pool, share, is_exclusive = presence.share
            self.on_share_change(pool, share, presence.requests, sign, candidate if is_exclusive else None)

    def _count_priority(self, presence: Presence, change: int) -> None:
        kind, _namespace = presence.scope
        key = kind, presence.priority
        count = self.priorities.pop(key, 0) + change
        if count:
            self.priorities[key] = count


def presence_of(item: Item) -> Presence:
    """Return what an item contributes to any candidate that it occupies."""
    labels = _label_set(tuple(item.labels.items()))
    target = Target(labels, item.effects, leaving=item.terminating)
    share = None if item.share is None else (item.pool, item.share, item.is_exclusive)
    return Presence((item.kind, item.namespace), item.requests + item.tally, target, item.priority, share)


@lru_cache(maxsize=1024)
def _label_set(labels: tuple[tuple[str, str], ...]) -> LabelSet:
    """Return the labels as a cached set. The Pods of one controller share it, which saves memory and comparisons."""
    return frozenset(labels)


def _assigned_name(item: Item) -> Named:
    """Return the name of the item's assigned candidate, with the candidate's namespace, which is empty for Nodes."""
    return item.kind, item.pool.namespace, item.assigned_name


class Ledger:
    """The resource usage ("use") of each candidate, by UID, in exact integers.

    A candidate's usage is the sum of its charges, which are the requests of the items on it.

    Usage is kept for unknown UIDs too. A candidate that is observed after its items thus starts with the right usage,
    and a candidate that is recreated under the same name starts empty.
    """

    __slots__ = ("_charges", "_sums")

    def __init__(self) -> None:
        self._charges: dict[str, dict[str, Requests]] = {}
        self._sums: dict[str, dict[str, int]] = {}
        """Candidate UID -> resource -> the sum of the charges. Zero sums are removed."""

    def charge(self, candidate: str, item: str, requests: Requests) -> None:
        """Charge `requests` to `candidate` for `item`, replacing the item's previous charge there."""
        self.discharge(candidate, item)
        if candidate not in self._charges:
            self._charges[candidate] = {}
            self._sums[candidate] = {}
        self._charges[candidate][item] = requests
        sums = self._sums[candidate]
        for resource, amount in requests:
            sums[resource] = sums.get(resource, 0) + amount

    def discharge(self, candidate: str, item: str) -> None:
        """Remove the charge of `item` from `candidate`, if there is one."""
        charges = self._charges.get(candidate)
        if charges is None or item not in charges:
            return
        sums = self._sums[candidate]
        for resource, amount in charges.pop(item):
            sums[resource] -= amount
            if not sums[resource]:
                del sums[resource]
        if not charges:
            del self._charges[candidate], self._sums[candidate]

    def use(self, candidate: str) -> Mapping[str, int]:
        """Return the usage of `candidate` by resource. The mapping changes with the ledger, so copy it to keep it."""
        return self._sums.get(candidate, _EMPTY)

    def own(self, candidate: str, item: str) -> Requests:
        """Return the charge of `item` on `candidate`."""
        return self._charges.get(candidate, {}).get(item, ())

    def use_without(self, candidate: str, item: str) -> Mapping[str, int]:
        """Return the usage of `candidate` without the charge of `item`."""
        own = self.own(candidate, item)
        if not own:
            return self.use(candidate)
        rest = dict(self.use(candidate))
        for resource, amount in own:
            rest[resource] -= amount
        return rest

    def charges(self, candidate: str) -> Iterator[Requests]:
        """Yield the charge of each item on `candidate`."""
        return iter(self._charges.get(candidate, {}).values())

    def candidates(self) -> Iterator[str]:
        """Yield the UIDs of the candidates that have any charge."""
        return iter(self._charges)

    def items_on(self, candidate: str) -> Iterator[str]:
        """Yield the UIDs of the items that are charged to `candidate`."""
        return iter(self._charges.get(candidate, ()))

    def __len__(self) -> int:
        return sum(len(charges) for charges in self._charges.values())
