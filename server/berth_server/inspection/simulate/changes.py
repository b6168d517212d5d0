"""Applies a simulation's hypothetical changes to a fork, which is a private copy of the cluster state.

`simulator` applies them before any step is placed. A change adds copies of a candidate, resizes, cordons or drains one,
or removes a candidate, an item or a group. Each `Kind` (the adapter for Pods or Runs) defines how to copy, cordon and
resize its candidates.

What needs scheduling is only noted here, and `runner` does it: to start the DaemonSet Pods of an added Node, and to
move the Pods of a drained one.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace
from itertools import count, islice

from berth_server.api.errors import PlacementError, Reason, invalid_field
from berth_server.api.requests import check_created
from berth_server.api.simulation import Add, Added, CandidateKey, Change, Cordon, Drain, Resize, Without
from berth_server.framework.kinds import Kinds
from berth_server.objects.admission import size_of
from berth_server.objects.candidate import Candidate, PoolKey
from berth_server.objects.faults import shown
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.objects.steps import ShortSteps
from berth_server.state.fork import Fork


class Editor:
    """Applies changes in order. Raises PlacementError UNKNOWN_CANDIDATE or INVALID_FIELD."""

    def __init__(
        self, kinds: Kinds, fork: Fork, pause: ShortSteps, pools: AbstractSet[PoolKey], changes: Sequence[Change]
    ) -> None:
        """`pools` are the pools that the simulation's steps use, and `changes` are all that will be applied."""
        self.added: list[Added] = []
        self.evicted: list[Item] = []
        """The items that are to leave the drained candidates. They are still in the fork."""
        self.drained: set[str] = set()
        """The names of the drained candidates."""
        self.removed_later: list[str] = []
        """The UIDs of the candidates to delete once they are drained."""
        self.daemons: list[tuple[Item, list[str]]] = []
        """Each DaemonSet item of a copied candidate, with the UIDs of the copies that still need it."""
        self._leaving = {change.what for change in changes if isinstance(change, Cordon | Drain | Without)}
        """What the request cordons, drains or removes. Such a candidate is a poor model for new ones."""
        self._kinds = kinds
        self._fork = fork
        self._pause = pause
        self._pools = pools
        self._created = 0
        """The bytes of the related objects of all added candidates."""

    async def apply(self, change: Change, target: CandidateKey | Item | Group) -> None:
        """Apply one change; `target` is the object that it names."""
        await self._pause()
        match change, target:
            case Add() as add, _:
                await self._add(add)
            case Resize() as resize, _:
                self._fork.set_candidate(self._resized(self._named(resize.what), resize))
            case Cordon(what=key), _:
                self._fork.set_candidate(self._kinds[key.kind].simulation.cordoned(self._named(key)))
            case Drain(what=key), _:
                self._drain(self._named(key))
            # The remaining change is `Without`, which removes its target.
            case _, CandidateKey() as key:
                self._remove(self._named(key))
            case _, Item(uid=uid):
                self._fork.delete(uid)
            case _, Group() as group:
                await self._delete_tree(group)

    async def _add(self, change: Add) -> None:
        """Add copies of a candidate, such as `n1-new-1` and `n1-new-2`, each with its own related objects."""
        fork = self._fork
        key = change.what
        like = self._resized(self._named(key) if key.name else self._typical(change), change)
        if like.capacity is None:
            raise invalid_field(f"{change.field}.like", f"the capacity of {like.name} can't be read: name another one")
        daemons = [item for item in self._items_on(like) if item.is_daemon and not item.terminating]
        self.added.append(Added(like.name, change.count, len(daemons)))
        names = (f"{like.name}-new-{number}" for number in count(1))
        unused = (name for name in names if fork.candidate_named(like.pool, name) is None)
        uids: list[str] = []
        # All DaemonSets share this list, which the loop below fills.
        self.daemons += [(daemon, uids) for daemon in daemons]
        model = like
        related = dict(fork.related)
        async for name in self._pause.each(islice(unused, change.count)):
            new, made = self._kinds[key.kind].simulation.replica(model, name, related)
            copies = {thing.key: thing async for thing in self._pause.each(made)}
            is_first_copy = not uids
            if is_first_copy:
                await self._count_related(copies.values(), change)
                # The others are copies of the first, so that the cluster's related objects are searched only once.
                model = new
                related = copies
            uid = f"added:{key.namespace}/{name}"
            fork.set_candidate(replace(new, uid=uid, unavailable=0))  # available, even if its model is not
            async for thing in self._pause.each(copies.values()):
                fork.put_related(thing)
            uids.append(uid)

    async def _count_related(self, of_one_copy: Iterable[Related], change: Add) -> None:
        """Refuse a request whose copies would bring too many bytes of related objects.

        A request can give a Node thousands of ResourceSlices, and then copy the Node thousands of times.
        """
        async for thing in self._pause.each(of_one_copy):
            self._created += change.count * size_of(repr(thing.value).encode())
        check_created(self._created, f"{change.field}.count")

    def _remove(self, candidate: Candidate) -> None:
        if candidate.name in self.drained:  # its items must still move
            self.removed_later.append(candidate.uid)
        else:
            self._fork.delete(candidate.uid)

    def _drain(self, candidate: Candidate) -> None:
        self._fork.set_candidate(self._kinds[candidate.pool.kind].simulation.cordoned(candidate))
        self.drained.add(candidate.name)
        self.evicted += [item for item in self._items_on(candidate) if not item.is_daemon]

    def _items_on(self, candidate: Candidate) -> list[Item]:
        items = (self._fork.items.get(uid) for uid in self._fork.occupancy.ledger.items_on(candidate.uid))
        return [item for item in items if item is not None]

    async def _delete_tree(self, top: Group) -> None:
        fork = self._fork
        left = [top]
        while left:
            group = left.pop()
            fork.remove_group(group.uid)
            left += fork.groups.children(group)
            async for uid in self._pause.each(fork.groups.members(group)):
                fork.delete(uid)

    def _resized(self, candidate: Candidate, change: Add | Resize) -> Candidate:
        capacity = dict(candidate.capacity or {})
        for resource, quantity in change.capacity.items():
            units = self._kinds[change.what.kind].simulation.units(resource, quantity)
            if units is None:
                member = self._kinds[change.what.kind].messages.describe(candidate.pool)
                fault = f"{member} can't have {shown(quantity)} of it: check the name, and use a value like 8 or 64Gi"
                raise invalid_field(f"{change.field}.capacity[{resource}]", fault)
            capacity[resource] = min(units, MAX_UNITS)
        return replace(candidate, capacity=capacity) if change.capacity else candidate

    def _named(self, key: CandidateKey) -> Candidate:
        # A name is unique within a kind and a namespace, so the pool's own name is left empty.
        candidate = self._fork.candidate_named(PoolKey(key.kind, key.namespace, ""), key.name)
        if candidate is None:
            where = f" in namespace {key.namespace}" if key.namespace else ""
            raise PlacementError(
                Reason.UNKNOWN_CANDIDATE,
                f"none of the {self._kinds[key.kind].messages.candidates}{where} is named {key.name}.",
                metadata={"namespace": key.namespace, "candidate": key.name},
            )
        return candidate

    def _typical(self, change: Add) -> Candidate:
        """Return the first healthy worker with the most common capacity, for a request that names none to copy.

        The steps must use exactly one pool.
        """
        key = change.what
        field = f"{change.field}.like.name"
        candidates = self._kinds[key.kind].messages.candidates
        pools = [pool for pool in self._pools if (pool.kind, pool.namespace) == (key.kind, key.namespace)]
        # A request without steps, such as a drain, uses no pool. Nodes have no namespace and just one pool, so take
        # that.
        if not self._pools and not key.namespace:
            pools = [PoolKey(key.kind, "", "")]
        if len(pools) != 1:
            raise invalid_field(field, f"the steps use {len(pools)} pools of {candidates}: name the one to copy")
        if pools[0] not in self._fork.pools:
            raise invalid_field(field, f"the pool has no {candidates} to copy")
        models = self._best_models(key, self._fork.pools[pools[0]].candidates())
        shapes = [frozenset((candidate.capacity or {}).items()) for candidate in models]
        most_common, _ = Counter(shapes).most_common(1)[0]
        return models[shapes.index(most_common)]

    def _best_models(self, key: CandidateKey, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates that their kind ranks best for copying. A leaving one does not get the best rank, 0."""
        simulation = self._kinds[key.kind].simulation
        ranks = []
        for candidate in candidates:
            is_leaving = replace(key, name=candidate.name) in self._leaving
            ranks.append(max(simulation.replica_rank(candidate), 1 if is_leaving else 0))
        best = min(ranks)
        return [candidate for candidate, rank in zip(candidates, ranks, strict=True) if rank == best]
