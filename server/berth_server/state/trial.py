"""A trial: a what-if overlay that reads the live state, never changes it, and stores only its own changes.

Some decisions cover several items: a batch of dry runs, a group, a preemption. They place and remove items in a trial,
so that the next item sees the resulting resource usage, labels and affinity terms. For example, a preemption removes
two victims and asks whether the preemptor now fits. Every change can be undone back to a checkpoint.

The changes are kept in two layers: the placed items and the removed items. A view sees the state, plus the first layer,
minus the second. An item that moves is in both. Each change of a layer is logged with the entry that it has replaced,
and `undo` puts those entries back.

The live state may change while a trial is kept. A removal means "whatever the state has of this item", so `view` first
renews the entries of the removed items that have changed since.

A `View` is the cluster as one item sees it, with one row for each candidate in the item's pool. A trial may be kept
across an await, but its views may not. A `Presence` is what one item contributes to one candidate.
"""

from collections.abc import Hashable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.assumed import Assumed
from berth_server.state.cluster import ClusterState
from berth_server.state.occupancy import Presence, Scope, presence_of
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
"""A placeholder for the presences of a removed item, which are always looked up in the state."""


class Trial:
    """Tentative placements and removals on top of the state. A trial belongs to the one decision that created it."""

    __slots__ = (
        "_assumed",
        "_changed_uids",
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
        """The generation of the state with which `_catch_up_with_state` last caught up."""
        self._usage = TrialUsage(state)
        self._placed = _Layer(self._usage, sign=1)
        self._removed = _Layer(self._usage, sign=-1)
        self._log: list[_ReplacedEntry] = []
        """One entry for each change, oldest first."""
        self._assumed: Assumed[Hashable] = Assumed()
        """The volumes and devices that were chosen for the placed items."""
        self._evicted: dict[str, Item] = {}
        """The removed items that the state has on a candidate, by UID. Views show them as `View.removed`."""
        self._changed_uids: set[str] = set()
        """The UIDs of all placed and removed items. Views ignore their kept places."""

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
            replaced = self._log.pop()
            self._set(replaced.layer, replaced.key, replaced.presences, replaced.assumed)

    def drop_checkpoints(self) -> None:
        """Keep all changes, and free the memory that `undo` would need. Earlier checkpoints become invalid."""
        self._log.clear()

    def view(self, item: Item) -> View:
        """Return the view for a decision on `item`. It is valid until the next await or change of the trial."""
        view = self._state.view(item, self._changed_uids)
        if not self._placed.items and not self._removed.items and self._departed is None:
            return view  # the trial changes nothing
        self._catch_up_with_state()
        if view.standings:  # a recipient that the trial has placed must not count twice
            placed_uids = self._placed.items.keys()
            view.standings = tuple(each for each in view.standings if not each.is_ended_by(placed_uids))

        own_in_trial = self._placed.items.get(item.uid, _NOWHERE)
        overlay = Overlay(
            used=self._usage_without(item, view),
            added_in_namespace=self._placed.targets.get((item.kind, item.namespace)),
            own_targets={candidate: presence.target for candidate, presence in own_in_trial.items()},
            added=self._placed.targets,
            removed=self._removed.targets,
            is_removed=item.uid in self._removed.items,
            assumed=self._assumed,
            evicted=self._evicted,
            departed=self._departed,
        )
        return view.apply_overlay(overlay)

    def _usage_without(self, item: Item, view: View) -> Int64s:
        """Return the read-only usage of the view's pool, without what the item uses in the trial or in the state."""
        used = self._usage.of_pool(view.pool)

        own_presences = list(self._placed.items.get(item.uid, _NOWHERE).items())
        if item.uid not in self._removed.items:  # a removal has subtracted the item's usage in the state already
            own_presences += self._state.occupancy.where(item.uid).items()
        if own_presences:
            used = self._usage.copy_without(used, view.columns, own_presences)

        read_only = used.view()  # numpy's view of the array, not a `View`
        read_only.flags.writeable = False
        return read_only

    def _catch_up_with_state(self) -> None:
        """Catch up with the state, in which a removed item may have changed, moved or disappeared."""
        if self._generation == self._state.generation:
            return
        self._generation = self._state.generation
        for uid, presences in list(self._removed.items.items()):
            # The state replaces an item's presences on each change, so the same object means no change.
            if self._state.occupancy.where(str(uid)) is not presences:
                self._set(self._removed, uid, _AS_IN_STATE)

    def _change(self, layer: "_Layer", key: Hashable, presences: Presences | None, assumed: Assumptions = ()) -> None:
        """Log an item's entry in a layer for `undo`, and then replace it. With `presences` None, the item leaves."""
        self._log.append(_ReplacedEntry(layer, key, layer.items.get(key), self._assumed.of_claimant(key)))
        self._set(layer, key, presences, assumed)

    def _set(self, layer: "_Layer", key: Hashable, presences: Presences | None, assumed: Assumptions = ()) -> None:
        """Replace an item's entry in a layer. If `presences` is None, the item leaves the layer."""
        if layer is self._placed:
            self._set_placement(key, presences, assumed)
        else:
            self._set_removal(str(key), is_removed=presences is not None)
        if isinstance(key, str):  # a UID, and not the key of a hypothetical item
            self._update_evicted_and_changed(key)

    def _set_placement(self, key: Hashable, presences: Presences | None, assumed: Assumptions) -> None:
        # Most trials choose no volumes or devices at all, and then there is nothing to store or to release.
        if assumed or self._assumed.by_claimant:
            self._assumed.set(key, assumed)
        self._placed.discard(key)
        if presences is not None:
            self._placed.add(key, presences)

    def _set_removal(self, uid: str, *, is_removed: bool) -> None:
        self._removed.discard(uid)
        if is_removed:
            # A removal takes away whatever the state has of the item now.
            self._removed.add(uid, self._state.occupancy.where(uid))

    def _update_evicted_and_changed(self, uid: str) -> None:
        """Bring the sets of evicted and of changed items in line with the layers."""
        item = self._state.items.get(uid) if uid in self._removed.items else None
        if item is not None and (item.uses_capacity or uid in self._state.reserved):  # assigned or reserved
            self._evicted[uid] = item
        else:
            self._evicted.pop(uid, None)
        if uid in self._placed.items or uid in self._removed.items:
            self._changed_uids.add(uid)
        else:
            self._changed_uids.discard(uid)

    def __len__(self) -> int:
        """Count the placements."""
        return len(self._placed.items)


class _Layer:
    """The items that a trial adds (`sign` 1) or removes (`sign` -1). `targets` and the usage follow `items`."""

    __slots__ = ("_sign", "_usage", "items", "targets")

    def __init__(self, usage: "TrialUsage", sign: int) -> None:
        self._usage = usage
        self._sign = sign
        self.items: dict[Hashable, Presences] = {}
        """By the item's UID, or by a unique object for an item without one."""
        self.targets: dict[Scope, Targets] = {}
        """The labels and effects of these items, indexed for affinity, by the items' (kind, namespace)."""

    def add(self, key: Hashable, presences: Presences) -> None:
        """Add an item that is not in the layer."""
        self.items[key] = presences
        for candidate, presence in presences.items():
            self._usage.charge(candidate, presence, self._sign)
            scope = presence.scope
            if scope not in self.targets:
                self.targets[scope] = Targets()
            self.targets[scope].add(presence.target, candidate)

    def discard(self, key: Hashable) -> None:
        """Take an item out of the layer, if it is there."""
        presences = self.items.pop(key, _NOWHERE)
        for candidate, presence in presences.items():
            self._usage.charge(candidate, presence, -self._sign)
            scope = presence.scope
            self.targets[scope].remove(presence.target, candidate)
            if not self.targets[scope]:
                del self.targets[scope]


class _ReplacedEntry(Frozen):
    """What a layer had for one item before a change. `undo` puts it back."""

    layer: _Layer
    key: Hashable
    presences: Presences | None
    """None if the item was not in the layer."""
    assumed: Assumptions


# --- the resource usage that a trial sees -------------------------------------------------------------------------


class _PoolUsage(Mutable):
    """One pool's cached usage, including the trial's changes."""

    columns: Columns
    """The layout of the pool that `used` was computed for."""
    used: Int64s
    stale: set[str]
    """The UIDs of the candidates whose rows in `used` must be written again."""
    position: int
    """The position in the pool's log of changes that `used` includes."""


class TrialUsage:
    """The trial's changes of usage. A cached row that is not marked as stale includes all of these changes.

    A gang's trial places its members one by one, and each needs the usage of the whole pool. Copying the pool's array
    for each member would be too slow. So the array is copied once, and from then on only the rows that change are
    rewritten.
    """

    __slots__ = ("_by_pool", "_differences", "_state")

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._differences: dict[str, dict[str, int]] = {}
        """Candidate UID -> resource -> the exact difference from the ledger."""
        self._by_pool: dict[PoolKey, _PoolUsage] = {}

    def charge(self, candidate: str, presence: Presence, sign: int) -> None:
        """Add (`sign` 1) or subtract (`sign` -1) an item's requests on the candidate with that UID."""
        difference = self._differences.setdefault(candidate, {})
        _add_requests(difference, presence, sign)
        if not any(difference.values()):
            del self._differences[candidate]
        for usage in self._by_pool.values():
            usage.stale.add(candidate)

    def of_pool(self, pool: Pool) -> Int64s:
        """Return each row's usage with all changes. The array is cached and updated in place."""
        usage = self._by_pool.get(pool.key)
        if usage is None or not _mark_changed_rows(usage, pool):
            columns = pool.columns()
            usage = _PoolUsage(columns, columns.used.copy(), stale=set(self._differences), position=pool.position())
            self._by_pool[pool.key] = usage

        while usage.stale:
            candidate = usage.stale.pop()
            self._write_row(usage.used, usage.columns, candidate, self._differences.get(candidate, {}))
        return usage.used

    def copy_without(self, used: Int64s, columns: Columns, left_out: Iterable[tuple[str, Presence]]) -> Int64s:
        """Return a copy of a result of `of_pool`, without the requests of these (candidate UID, presence) pairs."""
        differences: dict[str, dict[str, int]] = {}
        for candidate, presence in left_out:
            if candidate not in differences:
                differences[candidate] = dict(self._differences.get(candidate, {}))
            _add_requests(differences[candidate], presence, sign=-1)

        reduced = used.copy()
        for candidate, difference in differences.items():
            self._write_row(reduced, columns, candidate, difference)
        return reduced

    def _write_row(self, used: Int64s, columns: Columns, candidate: str, difference: Mapping[str, int]) -> None:
        """Set a candidate's row to its usage in the ledger plus `difference`."""
        row = columns.row_of_uid.get(candidate)
        if row is None:
            return  # the candidate is not in this pool
        in_ledger = self._state.occupancy.ledger.use(candidate)
        # The arrays hold at most MAX_UNITS (2^62).
        used[:, row] = [min(in_ledger.get(name, 0) + difference.get(name, 0), MAX_UNITS) for name in columns.resources]


def _mark_changed_rows(usage: _PoolUsage, pool: Pool) -> bool:
    """Mark the rows that have changed in the live pool as stale. Return False if any row may have changed."""
    columns = pool.columns()
    if usage.columns is not columns:
        return False  # the pool has a new layout
    changed_rows = pool.changed_since(usage.position)
    if changed_rows is None:
        return False  # the pool's log has lost changes
    if changed_rows:
        usage.stale.update(columns.uids[row] for row in changed_rows)
        usage.position = pool.position()
    return True


def _add_requests(amounts: dict[str, int], presence: Presence, sign: int) -> None:
    for resource, amount in presence.requests:
        amounts[resource] = amounts.get(resource, 0) + sign * amount
