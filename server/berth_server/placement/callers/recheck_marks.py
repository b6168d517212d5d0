"""Marks the callers' reservations that a change of the cluster may have made invalid. `renewal` checks them.

Running the filters for thousands of reservations each second would take a core. So a batch of renewals checks only the
marked ones, and one other in turn. That turn finds what no rule here foresees, such as the result of a custom plugin.
A missing mark only delays the error: every bind runs all filters.

The mark is `checked_generation = UNCHECKED`. A reservation gets it when one of these changes:

- its own item, or the groups and other members of its tree;
- its candidate, for example by a taint;
- a related object that its filters read, such as its claim or a ResourceSlice;
- another item that is on its candidate, shares its claim, or may conflict with it by anti-affinity.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from berth_server.framework.extension_points import PluginError
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.candidate import POD
from berth_server.objects.changes import ChangeKind
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.cycle.validity import fingerprint_of, has_changed, may_repel, why_invalid
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import UNCHECKED, End, Reservation

_CHANGES_OF_CANDIDATE: Final = frozenset(
    {ChangeKind.CANDIDATE_UNAVAILABLE, ChangeKind.CANDIDATE_CAPACITY, ChangeKind.CANDIDATE_CHANGED}
)

_CLUSTER_SCOPED: Final = ""
"""The namespace of an object that has none."""
_KINDS_BEHIND_DEVICES: Final = ("ResourceSlice", "DeviceClass", "DeviceTaintRule")


class RecheckMarks:
    """Marks the reservations that the next renewal must check.

    Berth's own placements mark nothing, because their filters have seen every reservation.

    If the check fails, the caller must be told the real cause. So this class also keeps two facts for that check:

    - It notes the other items that have caused a mark. The check blames them if the
      reservation would fit without them. They are kept in `Reader.conflicting_items`, where the check reads them.
    - It updates the fingerprint, a checksum of the reserved item as it last fitted. If the item differs from it, the
      item's own change is blamed. So after a change with which the item still fits, the fingerprint is updated at once.
    """

    def __init__(self, context: ContextParts, on_new_fingerprint: Callable[[Reservation], None]) -> None:
        self._reader = context.reader
        self._state = context.state
        self._reservations = context.reservations
        self._trees = Trees(context.reader)
        self._on_new_fingerprint = on_new_fingerprint
        self._watched = WatchedReservations()

    def start_watching(self, reservation: Reservation) -> None:
        """Start watching a caller's reservation."""
        assumed = self._state.assumed.of_claimant(reservation.item.uid)
        self._watched.add(reservation, assumed)

    def stop_watching(self, reservation: Reservation) -> None:
        """Stop watching a reservation, if it is watched."""
        self._watched.discard(reservation)
        self._reader.conflicting_items.pop(reservation.id, None)

    def updated(self, change: Update) -> None:
        """Mark the reservations that a change may affect. Subscribe this to `Ingest`."""
        if not self._watched.inputs_of:
            return
        item = change.after or change.before
        if item is not None:
            self._mark_own_reservation_or_tree(item)
            self._mark_neighbours_if_affected(item, change)
        if change.group:
            self._mark_for_group(change.group)
        if change.related is not None:
            # For example, ("Pod", "ResourceClaim", "ml", "gpu-0"). A reservation may depend on all objects that affect
            # its kind of item, on all objects of one kind, or on one object.
            item_kind, kind, namespace, name = change.related
            _mark(self._watched.depending_on(namespace, [item_kind, kind, f"{kind}/{name}"]))
        for event in change.events:
            if event.change in _CHANGES_OF_CANDIDATE:
                _mark(self._watched_on(candidate_uid=event.subject))

    # --- a change of the reservation's own item or tree -----------------------------------------------------------

    def _mark_own_reservation_or_tree(self, item: Item) -> None:
        reservation = self._reservations.of_item(item.uid)
        if reservation is None:
            if item.group:  # an unreserved member also counts toward the minimum of its tree
                self._mark_tree(self._trees.root_of_member(item))
        elif reservation.state.is_unsent and has_changed(reservation, item):
            reservation.checked_generation = UNCHECKED
            self._accept_change_if_harmless(reservation, item)

    def _accept_change_if_harmless(self, reservation: Reservation, item: Item) -> None:
        """If a changed item still fits, update its fingerprint, the checksum by which `has_changed` sees a change.

        If two reservations conflict, the one whose item has changed ends. Checking at once keeps a later conflict from
        being blamed on this change.
        """
        with suppress(PluginError):  # the next renewal reports that
            if why_invalid(self._reader, reservation) is None:
                reservation.fingerprint = fingerprint_of(item)
                self._on_new_fingerprint(reservation)

    def _mark_for_group(self, group_uid: str) -> None:
        group = self._state.groups.get(group_uid)
        if group is not None:
            self._mark_tree(self._trees.root(group))
        else:
            # A deleted group no longer shows which tree it was in, so mark all trees.
            _mark(reservation for reservation in self._watched.inputs_of if reservation.group)

    def _mark_tree(self, root: Group | None) -> None:
        """Mark the hold of a tree. One member is enough, because a renewal checks them all."""
        if root is None:
            return
        members = self._reservations.of_group(root.uid)
        if members and members[0] in self._watched.inputs_of:
            members[0].checked_generation = UNCHECKED

    # --- a change of another item ---------------------------------------------------------------------------------

    def _mark_neighbours_if_affected(self, item: Item, change: Update) -> None:
        """Mark the neighbours of an item that was placed, resized or relabelled."""
        before = change.before
        was_placed = before is not None and before.uses_capacity
        has_new_requests = before is not None and before.requests != item.requests
        # TARGET_ADDED says that other items' rules now see this item, because it was placed or relabelled.
        is_new_target = any(event.change is ChangeKind.TARGET_ADDED for event in change.events)
        if not has_new_requests and not is_new_target:
            return

        if was_placed and has_new_requests:
            self.mark_neighbours_of(item, End.RESIZED)
        elif item.uses_capacity and not was_placed:
            self.mark_neighbours_of(item, End.TAKEN)  # another scheduler has placed it
        else:
            self.mark_neighbours_of(item, End.CROWDED)

    def mark_neighbours_of(self, item: Item, end_if_blamed: End) -> None:
        """Mark the reservations that an item may be in the way of, now that it is placed, resized or relabelled.

        `end_if_blamed` is the end to report for a reservation that this item turns out to displace.
        """
        neighbours = self._conflicting_by_anti_affinity(item)
        for candidate_uid in self._state.occupancy.where(item.uid):
            neighbours |= self._watched_on(candidate_uid)
        neighbours |= self._watched.depending_on(item.namespace, item.claim_names)

        for reservation in neighbours:
            self._note_arrival(reservation, item, end_if_blamed)
        _mark(neighbours)

    def _conflicting_by_anti_affinity(self, item: Item) -> set[Reservation]:
        """Return the reservations that may conflict with an item, on whichever candidate they are."""
        # Such a conflict needs anti-affinity on one of the two sides.
        others = self._watched.inputs_of if may_have_anti_affinity(item) else self._watched.with_anti_affinity
        conflicting = set()
        for reservation in others:
            reserved_item = self._state.items.get(reservation.item.uid, reservation.item)
            if may_repel(item, reserved_item):
                conflicting.add(reservation)
        return conflicting

    def _watched_on(self, candidate_uid: str) -> set[Reservation]:
        """Return the callers' reservations on a candidate."""
        item_uids = self._state.occupancy.ledger.items_on(candidate_uid)
        reservations = map(self._reservations.of_item, item_uids)
        return self._watched.inputs_of.keys() & reservations

    def _note_arrival(self, reservation: Reservation, item: Item, end_if_blamed: End) -> None:
        """Add an item to those that have arrived since the reservation's last check. They explain a later loss."""
        conflicting_items = self._reader.conflicting_items
        if reservation.checked_generation != UNCHECKED:
            conflicting_items.pop(reservation.id, None)  # a check has found the earlier ones harmless
        ends_by_item_uid = conflicting_items.setdefault(reservation.id, {})
        ends_by_item_uid.setdefault(item.uid, end_if_blamed)


def _mark(reservations: Iterable[Reservation]) -> None:
    for reservation in reservations:
        reservation.checked_generation = UNCHECKED


class _FilterInput(NamedTuple):
    """Related objects that the filters read for a reservation."""

    namespace: str
    selector: str
    """One `Kind/name`, a whole kind such as `ResourceSlice`, or `Run` for all objects that affect Runs."""


class WatchedReservations:
    """The callers' reservations, indexed by what can affect them, so that a change need not visit them all.

    For example, a Pod is reserved with a GPU for its claim `ml/gpu-0`. Its filters read that claim, and the
    ResourceSlices, DeviceClasses and DeviceTaintRules. These are its inputs, and a change of any of them finds the
    reservation here.

    Each index has only reservations of `inputs_of`.
    """

    def __init__(self) -> None:
        self.inputs_of: dict[Reservation, set[_FilterInput]] = {}
        """All watched reservations, each with what its filters read."""
        self.with_anti_affinity: set[Reservation] = set()
        """Those that may repel an item on another candidate."""
        self._by_input: dict[tuple[str, str], set[Reservation]] = {}

    def add(self, reservation: Reservation, assumed: Assumptions) -> None:
        """Add a reservation. `assumed` has the volumes and devices that were chosen for it."""
        inputs = set(_filter_inputs(reservation, assumed))
        self.inputs_of[reservation] = inputs
        for filter_input in inputs:
            self._by_input.setdefault(filter_input, set()).add(reservation)
        if may_have_anti_affinity(reservation.item):
            self.with_anti_affinity.add(reservation)

    def discard(self, reservation: Reservation) -> None:
        """Remove a reservation, if it is watched."""
        self.with_anti_affinity.discard(reservation)
        for filter_input in self.inputs_of.pop(reservation, ()):
            self._by_input[filter_input].remove(reservation)
            if not self._by_input[filter_input]:
                del self._by_input[filter_input]

    def depending_on(self, namespace: str, selectors: Iterable[str]) -> set[Reservation]:
        """Return the reservations whose filters read one of these inputs."""
        reservations = set[Reservation]()
        for selector in selectors:
            reservations.update(self._by_input.get((namespace, selector), ()))
        return reservations


def _filter_inputs(reservation: Reservation, assumed: Assumptions) -> Iterator[_FilterInput]:
    """Yield what the filters read for a reservation. `assumed` has the volumes and devices that were chosen for it."""
    item = reservation.item
    if item.kind != POD:
        yield _FilterInput(item.namespace, item.kind)
    for claim_name in item.claim_names:
        yield _FilterInput(item.namespace, claim_name)

    for assumption in assumed:
        choice = assumption.value
        if isinstance(choice, VolumeChoice) and choice.volume:
            yield _FilterInput(_CLUSTER_SCOPED, f"PersistentVolume/{choice.volume}")

    for device in reservation.devices:
        yield _FilterInput(item.namespace, f"ResourceClaim/{device.claim}")
        for kind in _KINDS_BEHIND_DEVICES:
            yield _FilterInput(_CLUSTER_SCOPED, kind)


def may_have_anti_affinity(item: Item) -> bool:
    """Whether a Pod has required anti-affinity, or a Run has any effect on other Runs."""
    if item.kind == POD:
        return bool(needs_of(item).affinities.repelled)
    return bool(item.effects)
