"""Decides which events and which other items can matter to a waiting entry.

For example, a gang needs GPUs. A Pod that ends on a CPU Node does not wake the gang, and a new Pod that tolerates no
GPU Node need not wait for the gang's attempt. That changes if the gang's affinity or spreading selects such a Pod.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
from typing_extensions import override

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import PluginError
from berth_server.groups.algorithm.likeness import classify_by_spec
from berth_server.groups.algorithm.member_rows import Mask, device_types_of_resources, usable_rows
from berth_server.groups.algorithm.needs import MAX_CLASSES, Resource, amounts_of
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import Leaf, Tree
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.preemption import affected_keys
from berth_server.objects.candidate import HOSTNAME
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.queue.entry import QueueEntry
from berth_server.queue.events import EventLocation, QueueingHint, Scope
from berth_server.queue.pre_check import ALL_CANDIDATES, UsableCandidates
from berth_server.state.pool import Pool

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey


class ExampleMember(NamedTuple):
    """Stands for the members that can use the same candidates."""

    example: Item
    amounts: Mapping[Resource, int]
    keys: tuple[str, ...] = ()
    """The topology keys of its groups. A candidate must have each."""


def usable_candidates_of(reader: Reader, entry: QueueEntry) -> UsableCandidates:
    """Return the candidates that an item or a tree could use. Raises PluginError."""
    tree = tree_of(reader, entry)
    examples = [] if tree is None else list(_examples_with_keys(tree, ()))
    if not 0 < len(examples) <= MAX_CLASSES**2:
        return ALL_CANDIDATES  # with more, each event would cost too much
    members = [ExampleMember(item, amounts_of(reader.new_cycle(item)), keys) for item, keys in examples]
    return UsableByMembers(reader, members, minds_other_items=True)


def tree_of(reader: Reader, entry: QueueEntry) -> Tree | None:
    """Return what the entry's attempt would place, or None if that is not one tree. An item is a tree of one."""
    if item := reader.state.items.get(entry.uid):
        return Leaf(item.name, minimum=1, pending=(item,))
    root = reader.state.groups.get(entry.uid)
    ready = root and Trees(reader).assembled(root)
    return ready.tree if isinstance(ready, ReadyTree) and not ready.executions else None


def _examples_with_keys(group: Tree, keys: tuple[str, ...]) -> Iterator[tuple[Item, tuple[str, ...]]]:
    keys = (*keys, group.key) if group.key else keys
    if isinstance(group, Leaf):
        yield from ((alike[0], keys) for alike in classify_by_spec(group.pending))
    else:
        for child in group.children:
            yield from _examples_with_keys(child, keys)


class UsableByMembers(UsableCandidates):
    """The candidates that some members could use. It reads the current state, so new Nodes do not outdate it."""

    def __init__(self, reader: Reader, members: Sequence[ExampleMember], *, minds_other_items: bool) -> None:
        """Without `minds_other_items`, only capacity matters, and no affinity, spreading or shared claim."""
        self._reader = reader
        self._state = reader.state
        self.members = members
        self._minds_other_items = minds_other_items
        self._last_rows: tuple[int, Mask] = 0, np.zeros(0, np.bool_)
        self._rows_by_pool: dict[PoolKey, tuple[Hashable, Mask]] = {}

    @override
    def includes(self, location: EventLocation) -> bool:
        candidate = self._state.candidates.get(location.candidate)
        if candidate is None:
            return True
        pool = self._state.pools[candidate.pool]
        row = pool.columns().row_of_uid[candidate.uid]
        # A candidate that is included in error costs only time, so the last result may say yes.
        epoch, usable = self._last_rows
        if epoch == pool.columns().epoch and usable[row]:
            return True
        for member in (each for each in self.members if each.example.pool == pool.key):
            usable = self._rows_of(member)
            self._last_rows = pool.columns().epoch, usable
            if usable[row]:
                return True
        if not self._minds_other_items:
            return False
        if location.changed_items is not None:
            return any(map(self._is_affected_by, location.changed_items))
        # The candidate may have joined a topology domain, with the items on it.
        has_spreading = not all(map(self._is_independent, (member.example for member in self.members)))
        return has_spreading or any(map(self._is_affected_by, self._state.items_placed_on(candidate.uid)))

    @override
    def widening_hints(self) -> frozenset[QueueingHint]:
        hints = {QueueingHint(change, Scope.POOL) for change in FREEING - {ChangeKind.CAPACITY_RELEASED}}
        if self._uses_dra():
            hints.add(QueueingHint(ChangeKind.RELATED_CHANGED, Scope.NAMESPACE))
        return frozenset(hints)

    @override
    def is_unaffected_by(self, later: UsableCandidates) -> bool:
        if not isinstance(later, UsableByMembers):
            return False
        for other in later.members:
            pool = self._state.pools.get(other.example.pool)
            if pool is not None and (self.rows_in(pool) & later.rows_in(pool)).any():
                return False
            if _has_claims(other.example) or self._is_affected_by(other.example):
                return False
        return True

    def rows_in(self, pool: Pool) -> Mask:
        """Each new Pod is compared with hundreds of gangs, so the rows are kept until a candidate changes."""
        version = pool.columns().epoch, pool.facet_generation, pool.capacity_generation
        known = self._rows_by_pool.get(pool.key)
        if known is not None and known[0] == version:
            return known[1]
        rows = np.zeros(len(pool.columns()), np.bool_)
        for member in (each for each in self.members if each.example.pool == pool.key):
            rows |= self._rows_of(member)
        if not self._uses_dra():  # devices come without a change of their Node
            self._rows_by_pool[pool.key] = version, rows
        return rows

    def _uses_dra(self) -> bool:
        return any(uses_dra(self._reader.new_cycle(member.example)) for member in self.members)

    def _rows_of(self, member: ExampleMember) -> Mask:
        cycle = self._reader.new_cycle(member.example)
        try:
            rows = usable_rows(cycle, member.amounts)
        except PluginError:
            return np.ones(len(cycle.view.columns), np.bool_)
        for key in member.keys:
            rows &= cycle.view.topology(key).present
        return rows

    def _is_affected_by(self, other: Item) -> bool:
        """Whether an item on a candidate that no member could use may change where a member fits."""
        for example, _amounts, _keys in self.members:
            if example.kind != other.kind:
                continue
            if example.pool.is_of_runs:
                is_affected = not self._is_independent(example)
            else:
                has_defaults = self._reader.profile_of(example).couples_items
                is_affected = has_defaults or bool(affected_keys(other, example)) or _repels_across_nodes(other)
            if is_affected or set(example.claim_names) & set(other.claim_names):
                return True
        return False

    def _is_independent(self, item: Item) -> bool:
        return Trees(self._reader).context("").is_independent(item)


def uses_dra(cycle: Cycle) -> bool:
    """Whether the cycle's item gets devices, by a claim or behind an extended resource."""
    item = cycle.item
    return not item.pool.is_of_runs and bool(needs_of(item).resource_claims or device_types_of_resources(cycle))


def _repels_across_nodes(pod: Item) -> bool:
    """Such a term may select a member other than the example."""
    return any(term.topology_key != HOSTNAME for term in needs_of(pod).affinities.repelled)


def _has_claims(item: Item) -> bool:
    """A volume or a device may be within reach of Nodes that have nothing else in common."""
    return not item.pool.is_of_runs and bool(needs_of(item).claims or needs_of(item).resource_claims)
