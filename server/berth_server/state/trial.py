"""A trial: a what-if overlay that reads the live state, never changes it, and stores only its own changes.

Some decisions cover several items: a batch of dry runs, a group, a preemption. They place and remove items in a trial,
so that the next item sees the resulting resource usage, labels and affinity terms. For example, a preemption removes
two victims and asks whether the preemptor now fits. Every change can be undone back to a checkpoint.

A `View` is the cluster as one item sees it, with one row for each candidate in the item's pool. A trial may be kept
across an await, but its views may not. A `Presence` is what one item contributes to one candidate.
"""

from collections.abc import Hashable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Mutable
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.assumed import Assumed
from berth_server.state.cluster import ClusterState
from berth_server.state.occupancy import Place, Presence, presence_of
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.targets import Targets
from berth_server.state.view import View
from berth_server.state.view_sources import Departed, Overlay

if TYPE_CHECKING:
    from berth_server.objects.candidate import PoolKey

Presences = Mapping[str, Presence]
"""What one item contributes to each candidate, by the candidate's UID."""
_NOWHERE: Final[Presences] = {}
_AS_IN_STATE: Final[Presences] = {}
"""A placeholder for the presences of a removed item, which `Trial._set` always looks up in the state."""


class _Layer:
    """The items that a trial adds (`sign` 1) or removes (`sign` -1), and their labels and terms."""

    __slots__ = ("items", "sign", "targets")

    def __init__(self, sign: int) -> None:
        self.sign = sign
        self.items: dict[Hashable, Presences] = {}
        """By the item's UID, or by a unique object for an item without one."""
        self.targets: dict[Place, Targets] = {}
        """The labels and terms of these items, indexed for affinity, by the items' (kind, namespace)."""


class _PoolUsage(Mutable):
    """One pool's cached usage, including the trial's changes."""

    columns: Columns
    """The layout of the pool that `used` was computed for."""
    used: Int64s
    stale: set[str]
    """The UIDs of the candidates whose rows in `used` must be written again."""
    position: int
    """The position in the pool's log of changes that `used` includes."""


class Trial:
    """Tentative placements and removals on top of the state. A trial belongs to the one decision that created it."""

    __slots__ = (
        "_assumed",
        "_changed_uids",
        "_delta",
        "_departed",
        "_evicted",
        "_generation",
        "_log",
        "_placed",
        "_removed",
        "_state",
        "_usage",
    )

    def __init__(self, state: ClusterState, without: Iterable[str] = (), departed: Departed = None) -> None:
        """The trial starts with the items whose UIDs are in `without` already removed.

        Controllers free a Pod's volumes and devices some time after the Pod has gone. If `departed` is a set of UIDs,
        the trial assumes that this has happened: unused volumes are detached, and the claims of only these items are
        free. If `departed` is None, the trial assumes no such cleanup.
        """
        self._state = state
        self._departed = departed
        self._generation = state.generation
        """The generation of the state with which `_follow_state` last caught up."""
        self._placed = _Layer(sign=1)
        self._removed = _Layer(sign=-1)
        self._log: list[tuple[_Layer, Hashable, Presences | None, Assumptions]] = []
        """Each change as the arguments of the `_set` that undoes it."""
        self._assumed: Assumed[Hashable] = Assumed()
        """The volumes and devices that were chosen for the placed items."""
        self._delta: dict[str, dict[str, int]] = {}
        """Candidate UID -> resource -> the exact difference from the ledger."""
        self._evicted: dict[str, Item] = {}
        """The removed items that the state has on a candidate, by UID. Views show them as `View.removed`."""
        self._changed_uids: set[str] = set()
        """The UIDs of all placed and removed items. Views ignore their holds."""
        self._usage: dict[PoolKey, _PoolUsage] = {}
        for uid in without:
            self.remove(uid)

    def place(self, item: Item, candidate: str, assumed: Assumptions = ()) -> None:
        """Place an item on the candidate with that UID, replacing its earlier placement in this trial.

        `assumed` has the volumes and devices that the item gets there. To move an item that the state has on a
        candidate, `remove` it first.
        """
        # A hypothetical item has no UID. It gets a unique key, so that placing it twice counts as two items.
        key = item.uid or object()
        self._change(self._placed, key, {candidate: presence_of(item)}, assumed)

    def unplace(self, uid: str) -> None:
        """Take back the trial's placement of an item, if there is one."""
        if uid in self._placed.items:
            self._change(self._placed, uid, presences=None)

    def remove(self, uid: str) -> None:
        """Treat an item of the state as gone: its assignment, its reservation and its nomination no longer count."""
        if uid not in self._removed.items:
            self._change(self._removed, uid, presences=_AS_IN_STATE)

    def restore(self, uid: str) -> None:
        """Take back the removal of an item, if it was removed."""
        if uid in self._removed.items:
            self._change(self._removed, uid, presences=None)

    def mark(self) -> int:
        """Return a checkpoint for `undo`. It is the number of changes so far."""
        return len(self._log)

    def undo(self, mark: int) -> None:
        """Revert every change made since the checkpoint `mark`."""
        while len(self._log) > mark:
            layer, key, presences, assumed = self._log.pop()
            self._set(layer, key, presences, assumed)

    def drop_checkpoints(self) -> None:
        """Keep all changes, and free the memory that `undo` would need. Earlier checkpoints become invalid."""
        self._log.clear()

    def view(self, item: Item) -> View:
        """Return the view for a decision on `item`. It is valid until the next await or change of the trial."""
        view = self._state.view(item, self._changed_uids)
        placed = self._placed
        removed = self._removed
        if not placed.items and not removed.items and self._departed is None:
            return view  # the trial changes nothing
        self._follow_state()
        own_in_trial = placed.items.get(item.uid, _NOWHERE)
        is_removed = item.uid in removed.items
        used = self._used(view.pool)
        # A view leaves out its own item, both where the trial has placed it and where the state has it. If the trial
        # has removed the item, `used` lacks its usage in the state already.
        own_in_state = _NOWHERE if is_removed else self._state.occupancy.where(item.uid)
        left_out = [*own_in_trial.items(), *own_in_state.items()]
        if left_out:
            used = used.copy()
            for candidate in {candidate for candidate, _ in left_out}:
                presences = [presence for uid, presence in left_out if uid == candidate]
                self._write_row(used, view.columns, candidate, without=presences)
        read_only_used = used.view()  # numpy's view of the array, not a `View`
        read_only_used.flags.writeable = False
        # A presence's `target` is the item's labels and terms, which the item's own affinity must not match.
        own_targets = {candidate: presence.target for candidate, presence in own_in_trial.items()}
        overlay = Overlay(
            used=read_only_used,
            added_in_namespace=placed.targets.get((item.kind, item.namespace)),
            own_targets=own_targets,
            added=placed.targets,
            removed=removed.targets,
            is_removed=is_removed,
            assumed=self._assumed,
            evicted=self._evicted,
            departed=self._departed,
        )
        return view.with_overlay(overlay)

    def _follow_state(self) -> None:
        """Catch up with the state, in which a removed item may have changed, moved or disappeared."""
        if self._generation != self._state.generation:
            self._generation = self._state.generation
            for uid, presences in list(self._removed.items.items()):
                # The state replaces an item's presences on each change, so the same object means no change.
                if self._state.occupancy.where(str(uid)) is not presences:
                    self._set(self._removed, uid, _AS_IN_STATE)

    def _used(self, pool: Pool) -> Int64s:
        """Return each row's usage with all changes. The array is cached and updated in place."""
        columns = pool.columns()
        usage = self._usage.get(columns.key)
        changed_rows = None  # None means that any row may have changed
        if usage is not None and usage.columns is columns:
            changed_rows = pool.changed_since(usage.position)
        if usage is None or changed_rows is None:
            # This is the first use, the pool has a new layout, or its log has lost changes. So start from a copy.
            usage = _PoolUsage(columns, columns.used.copy(), stale=set(self._delta), position=pool.position())
            self._usage[columns.key] = usage
        elif changed_rows:
            usage.stale.update(columns.uids[row] for row in changed_rows)
            usage.position = pool.position()
        while usage.stale:
            self._write_row(usage.used, columns, usage.stale.pop())
        return usage.used

    def _write_row(self, used: Int64s, columns: Columns, candidate: str, without: Iterable[Presence] = ()) -> None:
        """Write one candidate's usage to its row: the ledger's, plus the trial's changes, minus `without`."""
        row = columns.row_of_uid.get(candidate)
        if row is None:
            return  # the candidate is not in this pool
        base = self._state.occupancy.ledger.use(candidate)
        delta = self._delta.get(candidate, {})
        for presence in without:
            delta = _add_requests(dict(delta), presence, sign=-1)
        # The arrays hold at most MAX_UNITS (2^62).
        used[:, row] = [min(base.get(name, 0) + delta.get(name, 0), MAX_UNITS) for name in columns.resources]

    def _change(self, layer: _Layer, key: Hashable, presences: Presences | None, assumed: Assumptions = ()) -> None:
        """Like `_set`, and log how to undo it."""
        self._log.append((layer, key, layer.items.get(key), self._assumed.of_holder(key)))
        self._set(layer, key, presences, assumed)

    def _set(self, layer: _Layer, key: Hashable, presences: Presences | None, assumed: Assumptions = ()) -> None:
        """Replace an item's entry in a layer. If `presences` is None, the item leaves the layer."""
        is_placement = layer is self._placed
        # Most trials choose no volumes or devices at all, and then there is nothing to store or to release.
        if is_placement and (assumed or self._assumed.by_holder):
            self._assumed.set(key, assumed)
        # Take back the old entry. `presence.place` is the item's (kind, namespace).
        for candidate, presence in layer.items.pop(key, _NOWHERE).items():
            self._charge(candidate, presence, -layer.sign)
            layer.targets[presence.place].remove(presence.target, candidate)
            if not layer.targets[presence.place]:
                del layer.targets[presence.place]
        if presences is not None:
            # Add the new entry. A removal takes away whatever the state has of the item now.
            if not is_placement:
                presences = self._state.occupancy.where(str(key))
            layer.items[key] = presences
            for candidate, presence in presences.items():
                self._charge(candidate, presence, layer.sign)
                if presence.place not in layer.targets:
                    layer.targets[presence.place] = Targets()
                layer.targets[presence.place].add(presence.target, candidate)
        if isinstance(key, str):  # a UID, and not the key of a hypothetical item
            self._index_item(key)

    def _index_item(self, uid: str) -> None:
        """Bring the sets of evicted and of changed items in line with the layers."""
        item = self._state.items.get(uid) if uid in self._removed.items else None
        if item is not None and (item.holds_capacity or uid in self._state.reserved):  # assigned or reserved
            self._evicted[uid] = item
        else:
            self._evicted.pop(uid, None)
        if uid in self._placed.items or uid in self._removed.items:
            self._changed_uids.add(uid)
        else:
            self._changed_uids.discard(uid)

    def _charge(self, candidate: str, presence: Presence, sign: int) -> None:
        """Add (`sign` 1) or subtract (`sign` -1) the requests of a presence on a candidate."""
        delta = _add_requests(self._delta.setdefault(candidate, {}), presence, sign)
        if not any(delta.values()):
            del self._delta[candidate]
        for usage in self._usage.values():
            usage.stale.add(candidate)

    def __len__(self) -> int:
        """Count the placements."""
        return len(self._placed.items)


def _add_requests(amounts: dict[str, int], presence: Presence, sign: int) -> dict[str, int]:
    """Add (`sign` 1) or subtract (`sign` -1) the requests of a presence. This changes `amounts`, and returns it."""
    for resource, amount in presence.requests:
        amounts[resource] = amounts.get(resource, 0) + sign * amount
    return amounts
