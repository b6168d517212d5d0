"""A private copy of a part of the state, which a simulation may change in any way without affecting the original.

A `Trial` reads the live state and can only place and remove items. A fork can also change candidates, for example to
drain a Node or to add one. Time stands still in a fork, so its heartbeats do not expire. It shares all immutable values
with the original.

A fork is used like this:

1. `copy_from` captures the original at one instant, and returns the steps that fill the fork. Run them all.
2. Change the fork. There are three ways to put an item on a candidate: `place` reserves it, `move` assigns it as if it
   had been bound, and `place_copy` adds only its requests, labels and effects.
3. To try several alternatives, call `checkpoint` first. Each change then records how to undo itself, and the function
   that `checkpoint` has returned goes back to that point, as often as needed.
4. `close` frees the memory.

No queue listens to a fork, so its methods call `take_events` only to discard the events.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import count

from typing_extensions import override

from berth_server.objects.assumptions import Assumptions
from berth_server.objects.candidate import Candidate
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.cluster import ClusterState
from berth_server.state.journal import Table
from berth_server.state.occupancy import Named, Presence


@dataclass(slots=True)
class _CapturedState:
    """What `Fork.copy_from` has taken from the original at one instant, and has yet to index."""

    candidates: list[tuple[Candidate, int]]
    """Each candidate with its availability."""
    items: list[Item]
    presences_by_item: dict[str, dict[str, Presence]]
    """Item UID -> candidate UID -> what the item adds to that candidate: its requests, labels and effects."""
    related: list[Related]
    groups: list[Group]


class Fork(ClusterState):
    """A writable copy of the state. Call `close` after use.

    It keeps no index of item names, so change its items only through the methods of this class.
    """

    def __init__(self) -> None:
        super().__init__()
        self._serial = count()
        self._copied_uids: Mapping[Named, str] = {}
        """The original's item UIDs by name, as of the copy. Only `is_running` reads them."""
        self._undo_steps: list[Callable[[], object]] | None = None
        """The steps that undo the changes since `checkpoint`, oldest first. None while no changes are recorded."""

    def copy_from(
        self, state: ClusterState, namespaces: AbstractSet[str], only: Sequence[str] | None = None
    ) -> Iterator[None]:
        """Capture the candidates and items of these namespaces now. Return an iterator that indexes them step by step.

        The fork is ready when the iterator is exhausted. Each step is short, and `state` may change between steps.
        With `only`, the fork has just the candidates with these UIDs, and the items on them.
        """
        if only is None:
            candidates = _candidates_in_namespaces(state, namespaces)
            # An item of another namespace may occupy a copied candidate.
            occupants = {uid for candidate, _ in candidates for uid in state.occupancy.ledger.items_on(candidate.uid)}
            items = [item for uid, item in state.items.items() if item.pool.namespace in namespaces or uid in occupants]
        else:
            candidates = _candidates_with_uids(state, only)
            items = _items_on_candidates(state, only)
        captured = _CapturedState(
            candidates=candidates,
            items=items,
            presences_by_item=state.occupancy.snapshot(),
            related=list(state.related.values()),
            groups=list(state.groups),
        )

        # These parts are complete once they are copied. Only `captured` is left for the steps.
        self._copied_uids = state.item_uids.copy()
        self.related.update(state.related)
        self.reserved.update(state.reserved)
        for record in state.kept_places.records():
            self.kept_places.apply(record)
        for claimant, assumed in state.assumed.by_claimant.items():
            self.assumed.set(claimant, assumed)
        return self._index_in_steps(captured)

    def _index_in_steps(self, captured: _CapturedState) -> Iterator[None]:
        """Add the captured objects to the fork, and yield after each."""
        # Add the items first, so that each candidate is written to its pool once, with its final usage.
        for item in captured.items:
            self._set_item(item)
            self.occupancy.occupy(item.uid, captured.presences_by_item.pop(item.uid, {}))
            if not item.assigned or item.job_slot:
                self._sync_nomination(item)  # a waiting item's nomination keeps capacity in the fork too
            yield

        for candidate, availability in captured.candidates:
            # Store the current availability and turn off heartbeats, so that it stays as it is.
            self.set_candidate(replace(candidate, unavailable=availability, bad_heartbeat_codes=None))
            yield

        for related in captured.related:
            self.selectors.put(related)
            self.references.put(related)
            yield

        for group in captured.groups:
            self.groups.put(group)
            yield

        self._update_standings()

    # --- what a simulation does -----------------------------------------------------------------------------------

    def checkpoint(self) -> Callable[[], Iterator[None]]:
        """Return a function that undoes, step by step, all that is placed, created or deleted from now on."""
        self._undo_steps = []
        return self._roll_back

    def is_running(self, like: Item) -> bool:
        """Whether the cluster has an item with the kind and name of `like` that still runs in the fork.

        A simulation asks this to skip the names that are taken, such as the ordinal of a StatefulSet's running Pod. An
        item of the same group as `like` does not count.
        """
        uid = self._copied_uids.get((like.kind, like.namespace, like.name), "")
        item = self.items.get(uid)
        if item is None or not item.uses_capacity:
            return False
        is_in_same_group = bool(like.group) and like.group == item.group
        return not is_in_same_group

    def set_candidate(self, candidate: Candidate) -> None:
        """Add or replace a candidate. It must not have heartbeats."""
        self.put_candidate(candidate, monotonic=0.0, wall=0)  # only a heartbeat would read the time
        self.take_events()

    @contextmanager
    def with_candidates(self, candidates: Sequence[Candidate], related: Sequence[Related]) -> Iterator[None]:
        """Add new candidates and their related objects for the duration of a `with` block, which must place no item."""
        for related_object in related:
            self.put_related(related_object)
        for candidate in candidates:
            self.set_candidate(candidate)
        try:
            yield
        finally:
            for candidate in candidates:
                self.remove_candidate(candidate.uid)
            for related_object in related:
                self.remove_related(related_object.key)
            self.take_events()

    def place(self, item: Item, candidate: str, assumed: Assumptions = ()) -> None:
        """Reserve the candidate with that UID for a known or a new item."""
        item = replace(item, admitted=None)  # only an item that is still a manifest has an admission result
        self._save_for_undo(item.uid)
        self._set_item(item)
        self._end_kept_places(item.uid)
        self.reserve(item, candidate, assumed=assumed)
        self.take_events()

    def move(self, item: Item, candidate: str, assumed: Assumptions) -> None:
        """Make an item run on a candidate. The item may reuse the UID of a waiting or a deleted one."""
        name = self.candidates[candidate].name
        # Keep the form of the assignment: a Run names its candidate by UID too, and a Pod by name only.
        item = replace(item, assigned_name=name, assigned_uid=candidate if item.assigned_uid else "")
        self._save_for_undo(item.uid)
        self._record_change(Table.ITEMS, item.uid, before=None)
        self._set_item(item)
        self.kept_places.remove_nominee(item.uid)
        self._end_kept_places(item.uid)
        self.occupancy.place(item, reserved_on=None)
        self._store_assumptions(item.uid, assumed)
        self.take_events()

    def terminate(self, uid: str) -> None:
        """Mark an item as being deleted. It keeps its capacity, but topology spread no longer counts it."""
        if uid in self.items:
            self._save_for_undo(uid)
            self.generation += 1
            self._set_item(replace(self.items[uid], terminating=True))
            self.occupancy.place(self.items[uid], self.reserved_on(uid))
            self.take_events()

    def place_copy(self, presence: Presence, candidate: str, assumed: Assumptions = ()) -> None:
        """Place an anonymous item on a candidate. It is cheaper than `place`, but cannot be referred to later."""
        self.generation += 1
        uid = f"copy:{next(self._serial)}"
        self._save_for_undo(uid)
        self.occupancy.occupy(uid, {candidate: presence})
        self.assumed.set(uid, assumed)
        self.take_events()

    def delete(self, uid: str) -> None:
        """Remove an item, or a candidate with all that runs on it. A Runtime Pod is both."""
        self._save_for_undo(uid)
        self.unreserve(uid)
        self._store_assumptions(uid, ())  # releases the item's volumes and devices
        if uid in self.items:
            self._delete_item(uid)
        if uid in self.candidates:
            self._delete_candidate(uid)
        self.take_events()

    def _delete_item(self, uid: str) -> None:
        self.removed.setdefault(uid, self._pop_item(uid))
        self.generation += 1
        self.occupancy.vacate(uid)
        self.kept_places.remove_nominee(uid)
        self._end_kept_places(uid)

    def _delete_candidate(self, uid: str) -> None:
        self._on_undo(partial(self.set_candidate, self.candidates[uid]))
        self.remove_candidate(uid)
        for occupant_uid in list(self.occupancy.ledger.items_on(uid)):
            occupant = self.items.get(occupant_uid)
            if occupant is not None and occupant.uses_capacity:
                self.delete(occupant_uid)
            else:
                # The item is only reserved here, so it goes back to waiting.
                self._save_for_undo(occupant_uid)
                self.unreserve(occupant_uid)

    @override
    def put_related(self, related: Related) -> None:
        before = self.related.get(related.key)
        if before is None:
            self._on_undo(partial(self.remove_related, related.key))
        else:
            self._on_undo(partial(self.put_related, before))
        super().put_related(related)

    @override
    def remove_related(self, key: RelatedKey) -> None:
        if key in self.related:
            self._on_undo(partial(self.put_related, self.related[key]))
        super().remove_related(key)

    @override
    def put_group(self, group: Group) -> None:
        before = self.groups.named(group.kind, group.namespace, group.name)
        if before is None:
            # This class's `remove_group` would list the group in `removed`, although the cluster never had it.
            self._on_undo(partial(super().remove_group, group.uid))
        else:
            self._on_undo(partial(self.put_group, before))
        super().put_group(group)

    def remove_group(self, uid: str) -> None:
        """Remove a group, and list it in `removed`. Its members are not changed."""
        group = self.groups.get(uid)
        if group is not None:
            self.removed[uid] = group
        super().remove_group(uid)

    def close(self) -> None:
        """Free the memory now. A state has reference cycles, and the server rarely runs a full garbage collection."""
        vars(self).clear()

    # --- undoing --------------------------------------------------------------------------------------------------

    def _on_undo(self, undo: Callable[[], object]) -> None:
        """Record a step for `_roll_back`, if there is a checkpoint."""
        if self._undo_steps is not None:
            self._undo_steps.append(undo)

    def _roll_back(self) -> Iterator[None]:
        """Undo the recorded changes, newest first, and yield after each. Then start to record again."""
        steps = self._undo_steps or []
        self._undo_steps = None  # the undoing itself must not be recorded
        for undo in reversed(steps):
            undo()
            self.take_events()
            yield
        self._undo_steps = []

    def _save_for_undo(self, uid: str) -> None:
        """Record how to restore all that is stored under an item's UID. Call this before changing any of it."""
        if self._undo_steps is None:
            return
        item = self.items.get(uid)
        presences = dict(self.occupancy.where(uid))
        assumed = self.assumed.of_claimant(uid)
        reserved_on = self.reserved.get(uid)
        was_removed = uid in self.removed

        def restore() -> None:
            self.generation += 1
            self.reserved.pop(uid, None)
            if reserved_on is not None:
                self.reserved[uid] = reserved_on
            if not was_removed:
                self.removed.pop(uid, None)
            self.occupancy.vacate(uid)
            self.occupancy.occupy(uid, presences)
            self.assumed.set(uid, assumed)
            if item is not None:
                self._set_item(item)
                self._sync_nomination(item)
            elif uid in self.items:
                self._pop_item(uid)  # it was created since

        self._undo_steps.append(restore)


def _candidates_in_namespaces(state: ClusterState, namespaces: AbstractSet[str]) -> list[tuple[Candidate, int]]:
    """Return the candidates of the namespaces, each with its availability."""
    candidates: list[tuple[Candidate, int]] = []
    for key, pool in state.pools.items():
        if key.namespace in namespaces:
            candidates += zip(pool.candidates(), pool.columns().availability.tolist(), strict=True)
    return candidates


def _candidates_with_uids(state: ClusterState, uids: Sequence[str]) -> list[tuple[Candidate, int]]:
    """Return the candidates with these UIDs that exist, each with its availability."""
    candidates = [state.candidates[uid] for uid in uids if uid in state.candidates]
    return [(candidate, state.availability(candidate)) for candidate in candidates]


def _items_on_candidates(state: ClusterState, candidate_uids: Sequence[str]) -> list[Item]:
    """Return the items that occupy any of these candidates, each once."""
    by_uid = {item.uid: item for uid in candidate_uids for item in state.items_placed_on(uid)}
    return list(by_uid.values())
