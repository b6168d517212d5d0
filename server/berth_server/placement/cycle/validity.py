"""Decides whether a reservation is still valid, and which one ends when two no longer fit together.

Binds, renewals and a new leader call `revalidate`. Usually that only runs the filters again, which `why_invalid` does.

But suppose that two callers hold 2 cpu each on a Node of 4 cpu, and a running Pod there grows by 1 cpu. Each
reservation now fails its filters because of the other. Ending the one that happens to be checked first could end the
higher priority. So, as in the search for victims, all conflicting holds are taken out of a trial, and put back one by
one, in the order of `KeepOrder`. Whichever then fails its filters ends. So checking one reservation can end others.

When a reservation ends, `_cause_of_rejection` finds the cause for its owner's error. "Insufficient cpu" alone does not
say who is responsible: another scheduler, the resize of a neighbour, or a Node that offers less. An item is blamed only
if the reservation would still fit without it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple
from zlib import crc32

from berth_server.api.errors import PlacementError, Reason
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import PluginError
from berth_server.framework.recheck import CandidateGone, Rejected, recheck
from berth_server.kinds.pod.devices.reserved import is_published, is_tainted
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.kinds.pod.preemption import blocking_keys
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.clock import SECOND
from berth_server.objects.eligibility import Ineligible
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import conflict, not_eligible, stale_item, stale_target
from berth_server.placement.cycle.result_builders import plugin_and_reason, rejection_at
from berth_server.queue.entry_info import DRIVER_RESPONSE_SECONDS
from berth_server.state.reservation_records import End, Reservation, State
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial
from berth_server.state.view import View

_ONLY_WHEN_PLACED: Final = {("PodTopologySpread", "TopologySpread"), ("InterPodAffinity", "PodAffinity")}
"""(plugin, reason) of the rejections that count only when a Pod is first placed.

Any Pod that comes or goes elsewhere can cause these. They end neither a running Pod nor a caller's reservation.
"""


class Invalidity(NamedTuple):
    """How a reservation must end, and the error for its owner."""

    end: End
    error: PlacementError
    is_crowded: bool = False
    """Whether the reserved item could fit if other items were gone."""


class KeepOrder(NamedTuple):
    """Of two holds that cannot both be kept, the greater stays. The fields are compared in this order."""

    is_unchanged: bool
    """Whether its items are as they were when they last fitted. An item that has grown must not push others out."""
    is_being_bound: bool
    priority: int
    seniority: int
    """See `_seniority`."""


class _ConflictingHold(NamedTuple):
    """What stays or ends as a whole in a conflict: a single reservation, or those of a tree."""

    invalid_reservations: list[Reservation]
    """The reservations that are invalid in the live state. Only these are checked again."""
    item_uids: set[str]
    """The items that leave the trial and come back together, including the members of the tree that still fit."""


def revalidate(reader: Reader, reservations: Reservations, reservation: Reservation) -> Invalidity | None:
    """Return why a reservation must end, or None if it stays. This may end weaker reservations in its place."""
    invalid = why_invalid(reader, reservation)
    if invalid is None:
        return None
    if not invalid.is_crowded:
        return invalid  # ending other reservations would not help
    if not reservation.is_callers:
        return invalid  # a driver's item simply goes back to the queue
    return _resolve_conflict(reader, reservations, reservation)


def find_unsent_target(
    reader: Reader, reservations: Reservations, hold: Sequence[Reservation], *, only_lasting: bool = False
) -> PlacementError | None:
    """Return an error if a Run of the hold fits only thanks to another reservation, whose bind has not been sent.

    That reservation may still end, as when its driver dies, and the Run would then start without the Run that it
    requires. A caller's own reservations do not count, because it chooses the order of its binds. Pods are bound beside
    reserved Pods, as in kube-scheduler.

    `only_lasting` ignores the reservations of drivers that are about to bind them.
    """
    first = hold[0]
    if first.item.kind == POD:
        return None
    is_independent = reader.kind(first.item).eligibility.is_independent
    dependent = [member for member in hold if not is_independent(member.item)]
    if not dependent:
        return None
    unsent = unsent_targets(reader, reservations, dependent)
    if only_lasting:
        recently = reader.clock.wall() - DRIVER_RESPONSE_SECONDS * SECOND
        unsent = [other for other in unsent if not other.attempt_id or other.created_at <= recently]
    unsent_uids = {other.item.uid for other in unsent}
    if not unsent_uids:
        return None
    for member in dependent:
        is_valid_alone = _fits_without(reader, member, reader.state.items[member.item.uid], unsent_uids)
        if not is_valid_alone and why_invalid(reader, member) is None:
            message = f"{member.item.title} requires a Run that is reserved, but not bound yet."
            return PlacementError(Reason.RESERVATION_CONFLICT, message, metadata={"candidate": member.candidate.name})
    return None


def unsent_targets(reader: Reader, reservations: Reservations, hold: Sequence[Reservation]) -> list[Reservation]:
    """Return the unsent reservations of others that a Run of the hold requires, and that are on its Runtime Pod."""
    first = hold[0]
    requires = reader.kind(first.item).eligibility.requires
    members_on: dict[str, list[Item]] = {}
    for member in hold:
        members_on.setdefault(member.candidate.uid, []).append(member.item)

    targets = []
    for other in reservations:
        if other.candidate.uid not in members_on or not other.state.is_unsent:
            continue
        is_of_same_caller = first.is_callers and other.is_callers and other.owner == first.owner
        if other.hold_id == first.hold_id or is_of_same_caller:
            continue
        target = reader.state.items.get(other.item.uid, other.item)  # its labels may have changed
        if any(requires(member, target) for member in members_on[other.candidate.uid]):
            targets.append(other)
    return targets


def _resolve_conflict(reader: Reader, reservations: Reservations, own: Reservation) -> Invalidity | None:
    """End the holds that do not fit beside those that go first. If `own` is one of them, return why instead."""
    conflicting_holds = _find_conflicting_holds(reader, reservations, own)

    # Nominees are left out too. A preemptor's victims are still there, so its capacity would count twice.
    left_out = set(reader.state.kept_places.nominees())
    for conflicting in conflicting_holds:
        left_out.update(conflicting.item_uids)
    trial = Trial(reader.state, without=left_out)

    in_keep_order = sorted(
        conflicting_holds, key=lambda each: keep_order(reader, reservations, each.invalid_reservations), reverse=True
    )
    for conflicting in in_keep_order:
        checkpoint = trial.mark()
        for uid in conflicting.item_uids:
            trial.restore(uid)

        invalid = _first_invalidity(reader, conflicting.invalid_reservations, trial)
        if invalid is None:
            continue
        if own in conflicting.invalid_reservations:
            return invalid
        trial.undo(checkpoint)
        reservations.drop_all(conflicting.invalid_reservations, invalid.end)
    return why_invalid(reader, own)  # the final word is that of the live state, which now lacks the losers


def _find_conflicting_holds(reader: Reader, reservations: Reservations, own: Reservation) -> list[_ConflictingHold]:
    """Return the hold of `own`, and those that may be in its way and are invalid too."""
    invalid_by_hold = {own.hold_id: [own]}  # the reservations of a tree share their hold ID
    for other in reservations:
        is_bound_later = other.is_callers or other.state is State.PRE_BINDING  # any other is bound at once
        if other.hold_id == own.hold_id or not is_bound_later:
            continue
        if not reservations.is_revocable(other):
            continue  # a bind has been sent for it or its tree
        if _may_be_in_the_way(reader, other, own) and _is_known_to_misfit(reader, other):
            invalid_by_hold.setdefault(other.hold_id, []).append(other)

    conflicting_holds = []
    for hold_id, invalid_reservations in invalid_by_hold.items():
        item_uids = {held.item.uid for held in (*invalid_reservations, *reservations.of_hold(hold_id))}
        conflicting_holds.append(_ConflictingHold(invalid_reservations, item_uids))
    return conflicting_holds


def _may_be_in_the_way(reader: Reader, other: Reservation, own: Reservation) -> bool:
    if other.candidate.uid == own.candidate.uid:
        return True
    items = reader.state.items
    return may_repel(items[other.item.uid], items[own.item.uid])


def _is_known_to_misfit(reader: Reader, reservation: Reservation) -> bool:
    try:
        return why_invalid(reader, reservation) is not None
    except (PluginError, PlacementError):
        return False  # the reservation's own check reports the error


def _first_invalidity(reader: Reader, members: Sequence[Reservation], trial: Trial) -> Invalidity | None:
    for member in members:
        invalid = why_invalid(reader, member, trial)
        if invalid is not None:
            return invalid
    return None


def may_repel(item: Item, other: Item) -> bool:
    """Whether two items may conflict although they are on different candidates: by anti-affinity, or a shared claim."""
    if item.kind != other.kind:
        return False
    is_same_namespace = item.namespace == other.namespace
    if item.kind != POD:
        return is_same_namespace and bool(item.effects or other.effects)  # for Runs, assume that any term may conflict
    shares_claim = is_same_namespace and not set(item.claim_names).isdisjoint(other.claim_names)
    # `blocking_keys` returns the topology keys of the anti-affinity terms and spread constraints between the two Pods.
    return shares_claim or bool(blocking_keys(item, other))


def keep_order(reader: Reader, reservations: Reservations, members: Sequence[Reservation]) -> KeepOrder:
    """Return the sort key of the hold that these reservations belong to. In a conflict, the higher key stays."""
    first = members[0]
    return KeepOrder(
        is_unchanged=not any(has_changed(held, reader.state.items[held.item.uid]) for held in members),
        is_being_bound=not reservations.is_revocable(first),
        priority=reader.state.groups.priority_of(first.item),
        seniority=_seniority(first),
    )


def _seniority(reservation: Reservation) -> int:
    """Rank a reservation by its age. The older one wins, because it was promised first.

    For those that a new leader has read from the status of Pods, the newer one wins. If two of them claim one place,
    the previous leader had ended the older one before it gave the place away, and had not yet removed its record.
    """
    return reservation.created_at if reservation.is_inherited else -reservation.created_at


def fingerprint_of(item: Item) -> int:
    """Return a checksum of what can change in a waiting item and affect the filters. All replicas agree on it."""
    changeable = (item.generation, item.requests, sorted(item.labels.items()))
    return crc32(repr(changeable).encode())


def has_changed(reservation: Reservation, item: Item) -> bool:
    """Whether the item of a caller's reservation has changed since it was last known to fit."""
    return reservation.is_callers and reservation.fingerprint != fingerprint_of(item)


def why_invalid(reader: Reader, reservation: Reservation, trial: Trial | None = None) -> Invalidity | None:
    """Return why a reservation is not valid beside all the others, or None. Changes nothing.

    With a `trial`, the filters see that trial in place of the live state.
    """
    item = reader.state.items.get(reservation.item.uid)
    if item is None or item.attempt != reservation.item.attempt:
        return Invalidity(End.ITEM_CHANGED, stale_item(reservation.item))  # deleted, or a Run that was retried

    why = reader.member_ineligibility(item) if reservation.group else reader.ineligibility(item)
    if why is not None:
        return Invalidity(End.ITEM_CHANGED, not_eligible(item, why))

    if reservation.checked_generation == reader.state.generation:
        return None  # nothing has changed since the filters accepted it
    return _run_filters_again(reader, reservation, item, trial)


def _run_filters_again(reader: Reader, reservation: Reservation, item: Item, trial: Trial | None) -> Invalidity | None:
    kind = reader.kind(item)
    candidate = reservation.candidate
    cycle = cycle_of(reader, reservation) if trial is None else reader.new_cycle(item, reservation.profile, trial)

    match recheck(kind, cycle, candidate.uid, _waived_codes(cycle, reservation)):
        case Ineligible() as why:  # the item has a constraint that Berth cannot evaluate
            return Invalidity(End.REJECTED, not_eligible(item, why))
        case CandidateGone():
            new_uid = _uid_of_recreated(reader, item, candidate)
            return Invalidity(End.CANDIDATE_GONE, stale_target(item, candidate.ref, new_uid, kind))
        case Rejected(row, code):
            error = conflict(item, candidate.name, rejection_at(cycle, row, code))
            end = _cause_of_rejection(reader, reservation, cycle, row, code)
            return Invalidity(end, error, is_crowded=_can_eviction_lift(cycle, code))
    return None


def _uid_of_recreated(reader: Reader, item: Item, candidate: Candidate) -> str:
    """Return the new UID of a candidate that was recreated under the same name, or "" if it was not."""
    namesake = reader.state.candidate_named(item.pool, candidate.name)
    if namesake is None or namesake.uid == candidate.uid:
        return ""
    return namesake.uid


def _can_eviction_lift(cycle: Cycle, code: int) -> bool:
    """Whether other items can be to blame for a rejection. That is true for a lack of cpu, but not for a taint."""
    return code in cycle.profile.resolvable


def _cause_of_rejection(reader: Reader, reservation: Reservation, cycle: Cycle, row: int, code: int) -> End:
    """Return the cause to report for a reservation whose place a filter rejects with `code`."""
    candidate = reader.state.candidates[reservation.candidate.uid]
    plugin, _reason = plugin_and_reason(cycle, code)
    lost_supply = supply_loss(cycle.view, reservation, candidate, plugin)  # set if a device or capacity has gone

    if _can_eviction_lift(cycle, code):
        return _cause_of_crowding(reader, reservation, cycle.item, lost_supply)

    # No other item is to blame. A loss of supply is the cause only if the rejection is about that, unlike a taint.
    is_short_of_supply = plugin == DYNAMIC_RESOURCES or bool(cycle.lacks(row, code))
    if lost_supply and is_short_of_supply:
        return lost_supply
    return End.REJECTED


def _cause_of_crowding(reader: Reader, reservation: Reservation, item: Item, lost_supply: End | None) -> End:
    """Return the cause of a rejection for which other items can be to blame. It is the first of these that applies.

    1. The item itself has changed.
    2. Items that have arrived since the last check have taken the place, and the item would fit without them.
    3. Supply was lost: a device or some capacity of the candidate has gone.
    4. The candidate is just crowded.
    """
    if has_changed(reservation, item):
        return End.ITEM_CHANGED
    conflicting_items = reader.conflicting_items.get(reservation.id, {})
    lost_to_items = end_caused_by_items(conflicting_items, partial(_fits_without, reader, reservation, item))
    return lost_to_items or lost_supply or End.CROWDED


def _fits_without(reader: Reader, reservation: Reservation, item: Item, uids: Collection[str]) -> bool:
    """Whether the reservation would be valid without the items that have these UIDs, and without all nominees."""
    left_out = {*uids, *reader.state.kept_places.nominees()} - {item.uid}
    cycle = reader.new_cycle(item, reservation.profile, Trial(reader.state, without=left_out))
    objection = recheck(reader.kind(item), cycle, reservation.candidate.uid, _waived_codes(cycle, reservation))
    return objection is None


def cycle_of(reader: Reader, reservation: Reservation) -> Cycle:
    """Start a cycle for a reserved item.

    A reservation ignores nominees, as a running item does. If a preemptor needs its place, the preemption ends the
    reservation. Any other preemptor would use capacity twice in this check: through its nomination, and through its
    victims that are still there.
    """
    state = reader.state
    cycle = reader.new_cycle(state.items[reservation.item.uid], reservation.profile)
    if not cycle.view.nominees:
        return cycle
    view_without_nominees = state.view(cycle.item, state.kept_places.nominees())
    return Cycle(cycle.profile, cycle.item, view_without_nominees)


def _waived_codes(cycle: Cycle, reservation: Reservation) -> tuple[int, ...]:
    """Return the codes of the rejections that do not end this reservation."""
    caused_by_own_tree = reservation.waived  # by the members that were placed after this one
    if not reservation.is_callers:
        return caused_by_own_tree
    reasons_by_code = enumerate(cycle.profile.reasons, start=1)
    only_when_placed = [code for code, reason in reasons_by_code if reason in _ONLY_WHEN_PLACED]
    return *caused_by_own_tree, *only_when_placed


def end_caused_by_items(
    conflicting_items: Mapping[str, End], fits_without: Callable[[Collection[str]], bool]
) -> End | None:
    """Return the end for a place that other items have taken, or None if it would not fit without them either.

    `conflicting_items` maps the UID of each item that may have got in the way to the end that it stands for. They are
    left out in steps: first the Pods of other schedulers, then also the resized Pods, then all. The step after which
    the reservation fits again names the cause. `fits_without` runs the filters without the items that have the given
    UIDs.
    """
    blamed: list[str] = []
    for end in (End.TAKEN, End.RESIZED, End.CROWDED):
        uids = [uid for uid, end_if_blamed in conflicting_items.items() if end_if_blamed is end]
        blamed += uids
        if uids and fits_without(blamed):
            return end
    return None


def supply_loss(view: View, reservation: Reservation, candidate: Candidate, plugin: str) -> End | None:
    """Return the end for a place that has lost a device or capacity, or else None. `plugin` has rejected the place."""
    if plugin == DYNAMIC_RESOURCES:
        return device_loss(view, reservation)
    # The reservation has the candidate as it was when it was reserved.
    before = reservation.candidate.open_capacity or {}
    now = candidate.open_capacity or {}
    has_shrunk = any(now.get(resource, 0) < before.get(resource, 0) for resource, _ in reservation.item.requests)
    return End.CANDIDATE_SHRUNK if has_shrunk else None


def device_loss(view: View, reservation: Reservation) -> End | None:
    """Return the end for a reservation whose devices are gone or tainted, or else None."""
    if not all(is_published(view, device) for device in reservation.devices):
        return End.DEVICE_GONE
    return End.REJECTED if any(is_tainted(view, device) for device in reservation.devices) else None
