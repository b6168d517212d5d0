"""Marks the callers' reservations that a change of the cluster may have made invalid. `renewal` checks them.

Running the filters for thousands of reservations each second would take a core. So a batch of renewals checks only the
marked ones, and one other in turn. That turn finds what no rule here foresees, such as the verdict of a custom plugin.
A missing mark only delays the news: every bind runs all filters.

The mark is `checked_generation = UNCHECKED`. A reservation gets it when one of these changes:

- its own item, or the groups and other members of its tree;
- its candidate, for example by a taint;
- a related object that its filters read, such as its claim or a ResourceSlice;
- another item that is on its candidate, shares its claim, or may conflict with it by anti-affinity.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from berth_server.framework.contracts import PluginError
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.choices import VolumeChoice
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.changes import ChangeKind
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.placement.context.ingest import Update
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.validity import fingerprint_of, has_changed, may_repel, misfit
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import UNCHECKED, End, Reservation

_OF_CANDIDATE: Final = frozenset(
    {ChangeKind.CANDIDATE_UNAVAILABLE, ChangeKind.CANDIDATE_CAPACITY, ChangeKind.CANDIDATE_CHANGED}
)
_Source = tuple[str, str]
"""(namespace, selector) of related objects that filters read.

The selector is one `Kind/name`, a whole kind such as `ResourceSlice`, or `Run` for all objects that affect Runs.
"""


class Suspects:
    """The reservations that the next renewal must check.

    Berth's own placements mark nothing, because their filters have seen every reservation.
    """

    def __init__(self, context: ContextParts, item_changed: Callable[[Reservation], None]) -> None:
        """`item_changed` is called with a reservation that has a new fingerprint."""
        self._reader = context.reader
        self._state = context.state
        self._reservations = context.reservations
        self._trees = Trees(context.reader)
        self._item_changed = item_changed
        self._all: dict[Reservation, set[_Source]] = {}
        """Each caller's reservation, with the sources that its filters read. `_readers` is the reverse."""
        self._repelling: set[Reservation] = set()
        """The reservations whose items may keep others away from further candidates. See `_repels`."""
        self._readers: dict[_Source, set[Reservation]] = {}

    def began(self, reservation: Reservation) -> None:
        """Start watching a caller's reservation."""
        self._all[reservation] = set(_sources(reservation, self._state.assumed.of_holder(reservation.item.uid)))
        for source in self._all[reservation]:
            self._readers.setdefault(source, set()).add(reservation)
        if _repels(reservation.item):
            self._repelling.add(reservation)

    def ended(self, reservation: Reservation) -> None:
        """Stop watching a reservation."""
        self._repelling.discard(reservation)
        self._reader.newcomers.pop(reservation.id, None)
        for source in self._all.pop(reservation, ()):
            self._readers[source].remove(reservation)
            if not self._readers[source]:
                del self._readers[source]

    def updated(self, change: Update) -> None:
        """Subscribe this to `Ingest`."""
        if not self._all:
            return
        if item := change.after or change.before:
            self._item_updated(item, change)
        if group := self._state.groups.get(change.group):
            self._mark_tree(self._trees.root(group))
        elif change.group:
            _mark(held for held in self._all if held.group)  # a deleted group no longer shows its tree
        if change.related is not None:
            # For example, ("Pod", "ResourceClaim", "ml", "gpu-0"). The object matches all three sorts of selector.
            item_kind, kind, namespace, name = change.related
            _mark(self._reading(namespace, [item_kind, kind, f"{kind}/{name}"]))
        for event in change.events:
            if event.change in _OF_CANDIDATE:
                _mark(self._on(event.subject))  # the subject is the candidate's UID

    def arrived(self, item: Item, end_if_blamed: End) -> None:
        """Mark the reservations that an item may be in the way of, now that it is placed, resized or relabelled.

        `end_if_blamed` is the end to report for a reservation that this item turns out to displace.
        """
        # A conflict across candidates needs anti-affinity on one of the two sides.
        others = self._all if _repels(item) else self._repelling
        affected = {held for held in others if may_repel(item, self._state.items.get(held.item.uid, held.item))}
        for candidate_uid in self._state.occupancy.where(item.uid):
            affected |= self._on(candidate_uid)
        affected |= self._reading(item.namespace, item.claim_names)
        # For each reservation, note the items that have arrived since its last check. They explain a later loss.
        newcomers = self._reader.newcomers
        for held in affected:
            if held.checked_generation != UNCHECKED:
                newcomers.pop(held.id, None)  # a check has found the earlier ones harmless
            newcomers.setdefault(held.id, {}).setdefault(item.uid, end_if_blamed)
        _mark(affected)

    def _item_updated(self, item: Item, change: Update) -> None:
        held = self._reservations.of_item(item.uid)
        # `has_changed` compares the item with its *fingerprint*, a checksum from when it last fitted.
        if held is not None and held.state.is_unsent and has_changed(held, item):
            self._accept_if_harmless(held, item)
        elif held is None and item.group:
            self._mark_tree(self._trees.root_of_member(item))  # an unreserved member also counts toward the minimum
        before = change.before
        # TARGET_ADDED says that other items' rules now see this item, because it was placed or relabelled.
        has_new_presence = any(event.change is ChangeKind.TARGET_ADDED for event in change.events)
        has_new_requests = before is not None and before.requests != item.requests
        was_placed = before is not None and before.holds_capacity
        if was_placed and has_new_requests:
            self.arrived(item, End.RESIZED)
        elif has_new_presence or has_new_requests:
            # Another scheduler has taken the place, or else the item is in the way for another reason.
            is_newly_placed = item.holds_capacity and not was_placed
            self.arrived(item, End.TAKEN if is_newly_placed else End.CROWDED)

    def _accept_if_harmless(self, held: Reservation, item: Item) -> None:
        """Check a reservation whose own item has changed. If it still fits, take the new fingerprint.

        A changed item loses any conflict. Checking at once keeps a later conflict from being blamed on this change.
        """
        held.checked_generation = UNCHECKED
        with suppress(PluginError):  # its next renewal reports that
            if misfit(self._reader, held) is None:
                held.fingerprint = fingerprint_of(item)
                self._item_changed(held)

    def _reading(self, namespace: str, names: Iterable[str]) -> set[Reservation]:
        """Return the reservations that depend on one of these sources in the namespace."""
        return {held for name in names for held in self._readers.get((namespace, name), ())}

    def _on(self, candidate_uid: str) -> set[Reservation]:
        """Return the callers' reservations on a candidate."""
        on_candidate = map(self._reservations.of_item, self._state.occupancy.ledger.items_on(candidate_uid))
        return self._all.keys() & on_candidate

    def _mark_tree(self, root: Group | None) -> None:
        """Mark the hold of a tree. One member is enough, because a renewal checks them all."""
        if root is not None:
            _mark(self._all.keys() & self._reservations.of_group(root.uid)[:1])


def _sources(reservation: Reservation, assumed: Assumptions) -> Iterator[_Source]:
    """Yield the sources that the filters read for a reservation. The namespace "" is for cluster-scoped objects."""
    item = reservation.item
    if item.kind != POD:
        yield item.namespace, item.kind
    yield from ((item.namespace, name) for name in item.claim_names)
    for choice in (assumption.value for assumption in assumed):
        if isinstance(choice, VolumeChoice) and choice.volume:
            yield "", f"PersistentVolume/{choice.volume}"
    for device in reservation.devices:
        yield item.namespace, f"ResourceClaim/{device.claim}"
        yield from (("", kind) for kind in ("ResourceSlice", "DeviceClass", "DeviceTaintRule"))


def _mark(reservations: Iterable[Reservation]) -> None:
    for reservation in reservations:
        reservation.checked_generation = UNCHECKED


def _repels(item: Item) -> bool:
    """Whether a Pod has required anti-affinity, or a Run has any term."""
    return bool(needs_of(item).affinities.repelled if item.kind == POD else item.terms)
