"""Keeps the number of volumes that each CSI driver has on each Node, for the attach limits in `limits`.

Counting a Node means looking up the claims and volumes of all its Pods. So the counts are cached, and a Node is counted
again only if its Pods have changed, or a storage object that its count has read.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import ClassVar, Final, NamedTuple

import numpy as np

from berth_server.kinds.pod.model.disks import InlineDisk
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim
from berth_server.kinds.pod.volumes.facts import CLAIM, VOLUME, claim_of
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.objects import StorageClass, VolumeAttachment
from berth_server.kinds.pod.volumes.slots import Slot, attached_slots, slots_of
from berth_server.objects.related import Related
from berth_server.state.pool import Int64s
from berth_server.state.view import View

VOLUME_TERMS: Final = (ClaimUse, NewClaim, InlineDisk)
"""The types of the entries of `Item.terms` that stand for a volume."""
_UNUSED: Final = "unused"
"""The key in `TakenSlots._nodes` for a volume that is attached, but that no Pod uses."""


class _Count(NamedTuple):
    """The volumes of one Node."""

    terms: list[Hashable]
    """The volume terms of the Node's Pods, from which the count was made."""
    by_driver: Counter[str]
    keys: tuple[Hashable, ...]
    """The keys of `TakenSlots._nodes` under which the Node is listed."""


class TakenSlots:
    """Counts the volumes on each Node that a Pod uses or that are attached. A volume that is both counts once.

    The counts are those of the state. They do not include the changes of a trial.
    """

    KINDS: ClassVar[frozenset[str]] = frozenset({CLAIM, VOLUME, StorageClass.kind, VolumeAttachment.kind})

    def __init__(self) -> None:
        self._counts: dict[str, _Count] = {}
        """By Node name."""
        self._nodes: dict[Hashable, list[str]] = {}
        """A reverse index to Node names, with three types of key.

        - A Slot: the Nodes on which a Pod uses that volume.
        - The (kind, namespace, name) of a claim or volume: the Nodes whose count has read that object.
        - _UNUSED: the Nodes with an attached volume that no Pod uses.
        """
        self._by_row: dict[str, Int64s] = {}
        """For each driver, the number of its volumes on each row."""
        self._stale: set[str] = set()
        """The Nodes whose entries in `_by_row` may be wrong."""
        self._names: tuple[str, ...] = ()
        """The Node names for which `_by_row` was built.

        The pool makes a new tuple whenever it lays its rows out anew.
        """
        self._position = 0
        """How far the pool's log of changed rows has been read."""

    def apply(self, before: Related | None, after: Related | None) -> None:
        """Forget the counts that depend on an object."""
        if not self._counts:
            return  # nothing is counted yet
        if before is not None and after is not None and before.value == after.value:
            return  # no field that placement reads has changed
        for changed in filter(None, (before, after)):
            if changed.kind == StorageClass.kind:
                nodes = list(self._counts)  # a class decides the driver of unbound claims on any Node
            elif changed.kind == VolumeAttachment.kind:
                nodes = [changed.value.target]  # the attachment's Node
            else:
                nodes = list(self._nodes.get((changed.kind, changed.namespace, changed.name), ()))
            for node in nodes:
                self._forget(node)

    def by_row(self, view: View, driver: str) -> Int64s | int:
        """Return the number of a driver's volumes on each row, or just 0 if it has none anywhere.

        The caller must neither change nor keep the array.
        """
        for _ in self.refresh(lambda: view):
            pass
        return self._by_row.get(driver, 0)

    def nodes_using(self, slots: Iterable[Slot]) -> list[str]:
        """Return the Nodes on which a Pod uses one of these volumes, as of the last `by_row`."""
        return [node for slot in slots for node in self._nodes.get(slot, ())]

    def nodes_with_unused(self) -> list[str]:
        """Return the Nodes with an attached volume that none of their Pods uses, as of the last `by_row`."""
        return list(self._nodes.get(_UNUSED, ()))

    def refresh(self, current_view: Callable[[], View]) -> Iterator[None]:
        """Count the Nodes that have changed, and yield after each. The cluster may change at each yield."""
        self._follow_pool(current_view())
        for node in list(self._stale):
            view = current_view()
            self._follow_pool(view)
            if node in self._stale:
                self._refresh(view, node)
                self._stale.discard(node)
                yield

    def _follow_pool(self, view: View) -> None:
        """Mark as stale the Nodes whose Pods may have changed. If the pool cannot tell which, mark all."""
        columns = view.columns
        changed = view.pool.changed_since(self._position) if columns.names is self._names else None
        if changed is None:
            for node in self._counts.keys() - columns.names:
                self._forget(node)
            self._by_row = {}
            self._stale = set(columns.names)
        else:
            self._stale.update(columns.names[row] for row in changed)
        self._names = columns.names
        self._position = view.pool.position()

    def _refresh(self, view: View, node: str) -> None:
        """Update the Node's entries in `_by_row`. Its volumes are counted again unless its cached count still holds."""
        row = view.columns.row_of_name[node]
        # The claims and inline disks of the Node's Pods. `in_state` ignores the changes of a trial.
        terms: list[Hashable] = [term for term in view.placed_terms().in_state(row) if isinstance(term, VOLUME_TERMS)]
        if node not in self._counts or self._counts[node].terms != terms:
            self._forget(node)
            self._counts[node] = _count(view, node, terms)
            for key in self._counts[node].keys:
                self._nodes.setdefault(key, []).append(node)
        by_driver = self._counts[node].by_driver
        for driver in by_driver.keys() - self._by_row.keys():
            self._by_row[driver] = np.zeros(len(view.columns), np.int64)
        for driver, counts in self._by_row.items():
            counts[row] = by_driver[driver]

    def _forget(self, node: str) -> None:
        if node in self._counts:
            self._stale.add(node)
            for key in self._counts.pop(node).keys:
                self._nodes[key].remove(node)
                if not self._nodes[key]:
                    del self._nodes[key]


def index_volumes(current_view: Callable[[], View]) -> Iterator[None]:
    """Index the storage objects, and count the volumes of each Node. The cluster may change at each yield."""
    view = current_view()
    yield from view.build_index(StorageIndex)
    yield from view.build_index(TakenSlots)
    yield from view.index(TakenSlots).refresh(current_view)


def _count(view: View, node: str, terms: list[Hashable]) -> _Count:
    used = slots_of(view, terms).keys()
    taken = used | set(attached_slots(view, node))
    unused = [_UNUSED] if len(taken) > len(used) else []
    by_driver = Counter(slot.driver for slot in taken)
    return _Count(terms, by_driver, keys=(*used, *unused, *set(_objects_read(view, node, terms))))


def _objects_read(view: View, node: str, terms: Iterable[Hashable]) -> Iterator[tuple[str, str, str]]:
    """Yield the claims and volumes that a Node's count depends on, whether they exist or not."""
    for term in terms:
        # The new claim of a simulated Pod may be modelled on an existing claim, `like`.
        use = term.like if isinstance(term, NewClaim) else term
        if isinstance(use, ClaimUse):
            yield CLAIM, use.namespace, use.name
            if (claim := claim_of(view, use)) and claim.volume:
                yield VOLUME, "", claim.volume
    for attachment in view.referring(VolumeAttachment.kind, node):
        yield VOLUME, "", attachment.volume
