"""Applies a simulation's hypothetical changes to a fork, which is a private copy of the cluster state.

`simulator` applies them before any step is placed. A change adds copies of a candidate, resizes, cordons or drains one,
or removes a candidate, an item or a group. Each `Kind` (the adapter for Pods or Runs) defines how to copy, cordon and
resize its candidates.

What needs scheduling is only noted in the fields of `Editor`, and `runner` does it afterwards. For example, a request
replaces Node n1:

1. Add: `n1-new-1` joins the fork, still empty. The DaemonSet Pods that it needs go into `daemons_to_place`.
2. Drain: n1 is cordoned. Its other Pods go into `items_to_evict`, and stay on n1 for now.
3. Without: n1 goes into `remove_after_drain`. A Node that is not drained would be deleted at once.

The candidate that is copied is the *model*. If an Add names none, a typical one is chosen.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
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
        """What each Add has done, for the simulation's result."""
        self.added_uids: list[str] = []
        self.items_to_evict: list[Item] = []
        """The items that are to leave the drained candidates. They are still in the fork."""
        self.drained_names: set[str] = set()
        """The names of the drained candidates."""
        self.drained_uids: list[str] = []
        self.remove_after_drain: list[str] = []
        """The UIDs of the candidates to delete once they are drained."""
        self.daemons_to_place: list[tuple[Item, list[str]]] = []
        """Each DaemonSet item of a copied candidate, with the UIDs of the copies that still need it."""
        self._taken_away = {change.what for change in changes if isinstance(change, Cordon | Drain | Without)}
        """What the request cordons, drains or removes. Such a candidate is a poor model for new ones."""
        self._kinds = kinds
        self._fork = fork
        self._pause = pause
        self._pools = pools
        self._created_bytes = 0
        """The bytes of the related objects of all added candidates."""

    async def apply(self, change: Change, to_remove: CandidateKey | Item | Group) -> None:
        """Apply one change. Only Without needs `to_remove`, which is the candidate, item or group that it removes."""
        await self._pause()
        match change:
            case Add():
                await self._add(change)
            case Resize():
                self._fork.set_candidate(self._resized(self._find_candidate(change.what), change))
            case Cordon():
                self._cordon(self._find_candidate(change.what))
            case Drain():
                self._drain(self._find_candidate(change.what))
            case Without():
                await self._remove(to_remove)

    async def _add(self, change: Add) -> None:
        """Add copies of a candidate, such as `n1-new-1` and `n1-new-2`, and note the DaemonSet items that they need."""
        model = self._model_for(change)
        daemons = [item for item in self._fork.items_placed_on(model.uid) if item.is_daemon and not item.terminating]
        self.added.append(Added(model.name, change.count, len(daemons)))
        new_uids = await self._add_copies(model, change)
        self.added_uids += new_uids
        self.daemons_to_place += [(daemon, new_uids) for daemon in daemons]

    def _model_for(self, change: Add) -> Candidate:
        """Return the candidate to copy, with the capacity that the change asks for."""
        original = self._find_candidate(change.what) if change.what.name else self._typical_candidate(change)
        model = self._resized(original, change)
        if model.capacity is None:
            raise invalid_field(f"{change.field}.like", f"the capacity of {model.name} can't be read: name another one")
        return model

    async def _add_copies(self, model: Candidate, change: Add) -> list[str]:
        """Add the copies to the fork, each with its own related objects. Return their UIDs."""
        simulation = self._kinds[change.what.kind].simulation
        source = model
        source_objects = dict(self._fork.related)
        uids: list[str] = []
        async for name in self._pause.each(islice(self._unused_names(model), change.count)):
            copy, lazy_objects = simulation.replica(source, name, source_objects)
            objects_of_copy = {related.key: related async for related in self._pause.each(lazy_objects)}
            is_first_copy = not uids
            if is_first_copy:
                await self._check_size_of_copies(objects_of_copy.values(), change)
                # The others are copies of the first, so that the cluster's related objects are searched only once.
                source = copy
                source_objects = objects_of_copy

            uid = f"added:{change.what.namespace}/{name}"
            self._fork.set_candidate(replace(copy, uid=uid, unavailable=0))  # available, even if its model is not
            async for related in self._pause.each(objects_of_copy.values()):
                self._fork.put_related(related)
            uids.append(uid)
        return uids

    def _unused_names(self, model: Candidate) -> Iterator[str]:
        for number in count(1):
            name = f"{model.name}-new-{number}"
            if self._fork.candidate_named(model.pool, name) is None:
                yield name

    async def _check_size_of_copies(self, of_one_copy: Iterable[Related], change: Add) -> None:
        """Refuse a request whose copies would bring too many bytes of related objects.

        A request can give a Node thousands of ResourceSlices, and then copy the Node thousands of times.
        """
        async for related in self._pause.each(of_one_copy):
            self._created_bytes += change.count * size_of(repr(related.value).encode())
        check_created(self._created_bytes, f"{change.field}.count")

    async def _remove(self, to_remove: CandidateKey | Item | Group) -> None:
        match to_remove:
            case CandidateKey():
                self._remove_candidate(self._find_candidate(to_remove))
            case Item():
                self._fork.delete(to_remove.uid)
            case Group():
                await self._remove_tree(to_remove)

    def _remove_candidate(self, candidate: Candidate) -> None:
        if candidate.name in self.drained_names:  # its items must still move
            self.remove_after_drain.append(candidate.uid)
        else:
            self._fork.delete(candidate.uid)

    async def _remove_tree(self, root: Group) -> None:
        fork = self._fork
        remaining_groups = [root]
        while remaining_groups:
            group = remaining_groups.pop()
            fork.remove_group(group.uid)
            remaining_groups += fork.groups.children(group)
            async for uid in self._pause.each(fork.groups.members(group)):
                fork.delete(uid)

    def _cordon(self, candidate: Candidate) -> None:
        simulation = self._kinds[candidate.pool.kind].simulation
        self._fork.set_candidate(simulation.cordoned(candidate))

    def _drain(self, candidate: Candidate) -> None:
        self._cordon(candidate)
        self.drained_names.add(candidate.name)
        self.drained_uids.append(candidate.uid)
        self.items_to_evict += [item for item in self._fork.items_placed_on(candidate.uid) if not item.is_daemon]

    def _resized(self, candidate: Candidate, change: Add | Resize) -> Candidate:
        """Return the candidate with the quantities that the change names. Its other resources stay."""
        if not change.capacity:
            return candidate
        kind = self._kinds[change.what.kind]
        capacity = dict(candidate.capacity or {})
        for resource, quantity in change.capacity.items():
            units = kind.simulation.units(resource, quantity)
            if units is None:
                member = kind.messages.describe(candidate.pool)
                fault = f"{member} can't have {shown(quantity)} of it: check the name, and use a value like 8 or 64Gi"
                raise invalid_field(f"{change.field}.capacity[{resource}]", fault)
            capacity[resource] = min(units, MAX_UNITS)
        return replace(candidate, capacity=capacity)

    def _find_candidate(self, key: CandidateKey) -> Candidate:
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

    def _typical_candidate(self, change: Add) -> Candidate:
        """Return the first healthy worker with the most common capacity, for a request that names none to copy."""
        pool = self._fork.pools[self._pool_to_extend(change)]
        models = self._best_models(change.what, pool.candidates())
        capacities = [frozenset((candidate.open_capacity or {}).items()) for candidate in models]
        most_common_capacity, _count = Counter(capacities).most_common(1)[0]
        return models[capacities.index(most_common_capacity)]

    def _pool_to_extend(self, change: Add) -> PoolKey:
        """Return the pool that the steps use. Raises PlacementError unless there is exactly one, with candidates."""
        key = change.what
        pools = [pool for pool in self._pools if pool.kind == key.kind and pool.namespace == key.namespace]
        if not self._pools and not key.namespace:
            # A request without steps, such as a drain, uses no pool. Nodes have just one pool, without a namespace.
            pools = [PoolKey(key.kind, "", "")]

        field = f"{change.field}.like.name"
        noun = self._kinds[key.kind].messages.candidates
        if len(pools) != 1:
            raise invalid_field(field, f"the steps use {len(pools)} pools of {noun}: name the one to copy")
        if pools[0] not in self._fork.pools:
            raise invalid_field(field, f"the pool has no {noun} to copy")
        return pools[0]

    def _best_models(self, key: CandidateKey, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates that are the best to copy."""
        ranks = [self._rank_as_model(key, candidate) for candidate in candidates]
        best_rank = min(ranks)
        return [candidate for candidate, rank in zip(candidates, ranks, strict=True) if rank == best_rank]

    def _rank_as_model(self, key: CandidateKey, candidate: Candidate) -> int:
        """Return 0 for the best models, such as healthy workers. One that the request takes away ranks at least 1."""
        rank = self._kinds[key.kind].simulation.replica_rank(candidate)
        is_taken_away = replace(key, name=candidate.name) in self._taken_away
        return max(rank, 1) if is_taken_away else rank
