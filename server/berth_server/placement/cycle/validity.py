"""Decides whether a reservation is still valid, and which one ends when two no longer fit together.

Binds, renewals and a new leader call `revalidate`. Usually that only runs the filters again, which `misfit` does.

But suppose that two callers hold 2 cpu each on a Node of 4 cpu, and a running Pod there grows by 1 cpu. Each
reservation now fails its filters because of the other. Ending the one that happens to be checked first could end the
higher priority. So, as in the search for victims, all such *contenders* are taken out of a trial, and put back one by
one, the strongest first. Whichever then fails its filters ends. So checking one reservation can end others.

A *lasting* reservation is one that is not bound at once: a caller's, or one that waits for its claims.

The owner of a reservation that ends is told the cause. If other items can be to blame for the rejection, the cause is
the first of these that applies:

1. The item itself has changed, which its *fingerprint* shows.
2. *Newcomers* have taken the place: items that have arrived since the last check, and without which it would fit.
3. *Supply* was lost: a device or some capacity of the candidate has gone.
4. The candidate is just crowded.
"""

from collections.abc import Collection, Sequence
from functools import partial
from typing import Final, NamedTuple
from zlib import crc32

from berth_server.api.errors import PlacementError
from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import Ineligible
from berth_server.framework.recheck import CandidateGone, Rejected, recheck
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES
from berth_server.kinds.pod.preemption import blocking_keys
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import conflict, not_eligible, stale_item, stale_target
from berth_server.placement.cycle.loss_causes import newcomer_loss, supply_loss
from berth_server.placement.cycle.rows import plugin_and_reason, rejection_at
from berth_server.state.reservation_records import End, Reservation, State
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial

_ONLY_WHEN_PLACED: Final = {("PodTopologySpread", "TopologySpread"), ("InterPodAffinity", "PodAffinity")}
"""(plugin, reason) of the rejections that count only when a Pod is first placed.

Any Pod that comes or goes elsewhere can cause these. They end neither a running Pod nor a caller's reservation.
"""


class Invalidity(NamedTuple):
    """How a reservation must end, and the error for its owner."""

    end: End
    error: PlacementError
    is_crowded: bool = False
    """Whether it could fit if other items were gone."""


class Strength(NamedTuple):
    """Of two holds that cannot both be kept, the greater stays. The fields are compared in this order."""

    is_unchanged: bool
    """Whether its items are as they were when they last fitted. An item that has grown must not push others out."""
    is_being_bound: bool
    priority: int
    seniority: int
    """Greater for the older hold, but for the newer one of two that are inherited from the previous leader."""


def revalidate(reader: Reader, reservations: Reservations, reservation: Reservation) -> Invalidity | None:
    """Return why a reservation must end, or None if it stays. This may end weaker reservations in its place."""
    invalid = misfit(reader, reservation)
    if invalid is None:
        return None
    if not invalid.is_crowded:
        return invalid  # ending other reservations would not help
    if not reservation.is_callers:
        return invalid  # a driver's item simply goes back to the queue
    return _settle_contest(reader, reservations, reservation)


def _settle_contest(reader: Reader, reservations: Reservations, own: Reservation) -> Invalidity | None:
    """End the contenders that do not fit beside the stronger ones. If `own` is one of them, return why instead."""
    # The reservations of a tree stay or end together, so they are one contender. They share their `Reservation.key`.
    contenders = {own.key: [own], **_other_contenders(reader, reservations, own)}
    uids_by_key = {key: _item_uids(reservations, key, members) for key, members in contenders.items()}

    # Nominees are left out too. A preemptor's victims are still there, so its capacity would count twice.
    left_out = set(reader.state.holds.nominees())
    for uids in uids_by_key.values():
        left_out.update(uids)
    trial = Trial(reader.state, without=left_out)

    strongest_first = sorted(contenders, key=lambda key: strength(reader, reservations, contenders[key]), reverse=True)
    for key in strongest_first:
        checkpoint = trial.mark()
        for uid in uids_by_key[key]:
            trial.restore(uid)

        invalid = _first_misfit(reader, contenders[key], trial)
        if invalid is None:
            continue
        if key == own.key:
            return invalid
        trial.undo(checkpoint)
        reservations.drop_all(contenders[key], invalid.end)
    return misfit(reader, own)  # the final word is that of the live state, which now lacks the losers


def _other_contenders(reader: Reader, reservations: Reservations, own: Reservation) -> dict[str, list[Reservation]]:
    """Return the lasting reservations that may be in the way of `own`, and are invalid too, by their keys."""
    contenders: dict[str, list[Reservation]] = {}
    for other in reservations:
        is_lasting = other.is_callers or other.state is State.PRE_BINDING
        if other.key == own.key or not is_lasting:
            continue
        if not reservations.is_revocable(other):
            continue  # a bind has been sent for it or its tree
        if _may_be_in_the_way(reader, other, own) and _is_known_to_misfit(reader, other):
            contenders.setdefault(other.key, []).append(other)
    return contenders


def _may_be_in_the_way(reader: Reader, other: Reservation, own: Reservation) -> bool:
    if other.candidate.uid == own.candidate.uid:
        return True
    items = reader.state.items
    return may_repel(items[other.item.uid], items[own.item.uid])


def _is_known_to_misfit(reader: Reader, reservation: Reservation) -> bool:
    try:
        return misfit(reader, reservation) is not None
    except (PluginError, PlacementError):
        return False  # the reservation's own check reports the error


def _item_uids(reservations: Reservations, key: str, members: Sequence[Reservation]) -> set[str]:
    """Return the UIDs of all items of a contender, also of the members of its tree that still fit."""
    return {held.item.uid for held in (*members, *reservations.of_key(key))}


def _first_misfit(reader: Reader, members: Sequence[Reservation], trial: Trial) -> Invalidity | None:
    for member in members:
        invalid = misfit(reader, member, trial)
        if invalid is not None:
            return invalid
    return None


def may_repel(item: Item, other: Item) -> bool:
    """Whether two items may conflict although they are on different candidates: by anti-affinity, or a shared claim."""
    if item.kind != other.kind:
        return False
    is_same_namespace = item.namespace == other.namespace
    if item.kind != POD:
        return is_same_namespace and bool(item.terms or other.terms)  # for Runs, assume that any term may conflict
    shares_claim = is_same_namespace and not set(item.claim_names).isdisjoint(other.claim_names)
    # `blocking_keys` returns the topology keys of the anti-affinity terms and spread constraints between the two Pods.
    return shares_claim or bool(blocking_keys(item, other))


def strength(reader: Reader, reservations: Reservations, members: Sequence[Reservation]) -> Strength:
    """Return the strength of the hold that these reservations belong to."""
    first = members[0]
    return Strength(
        is_unchanged=not any(has_changed(held, reader.state.items[held.item.uid]) for held in members),
        is_being_bound=not reservations.is_revocable(first),
        priority=reader.state.groups.priority_of(first.item),
        # The older one was promised first. But if stored records overlap, the older one had already ended.
        seniority=first.created_at if first.is_inherited else -first.created_at,
    )


def fingerprint_of(item: Item) -> int:
    """Return a checksum of what can change in a waiting item and affect the filters. All replicas agree on it."""
    changeable = (item.generation, item.requests, sorted(item.labels.items()))
    return crc32(repr(changeable).encode())


def has_changed(reservation: Reservation, item: Item) -> bool:
    """Whether the item of a caller's reservation has changed since it was last known to fit."""
    return reservation.is_callers and reservation.fingerprint != fingerprint_of(item)


def misfit(reader: Reader, reservation: Reservation, trial: Trial | None = None) -> Invalidity | None:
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

    if not _can_eviction_lift(cycle, code):
        is_about_supply = plugin == DYNAMIC_RESOURCES or bool(cycle.lacks(row, code))
        if lost_supply and is_about_supply:
            return lost_supply
        return End.REJECTED

    if has_changed(reservation, cycle.item):
        return End.ITEM_CHANGED

    # The items that have arrived since the last check are blamed only if the reservation fits without them.
    newcomers = reader.newcomers.get(reservation.id, {})
    lost_to_newcomers = newcomer_loss(newcomers, partial(_fits_without, reader, reservation, cycle.item))
    return lost_to_newcomers or lost_supply or End.CROWDED


def _fits_without(reader: Reader, reservation: Reservation, item: Item, uids: Collection[str]) -> bool:
    """Whether the reservation would be valid without the items that have these UIDs, and without all nominees."""
    left_out = {*uids, *reader.state.holds.nominees()} - {item.uid}
    cycle = reader.new_cycle(item, reservation.profile, Trial(reader.state, without=left_out))
    objection = recheck(reader.kind(item), cycle, reservation.candidate.uid, _waived_codes(cycle, reservation))
    return objection is None


def cycle_of(reader: Reader, reservation: Reservation) -> Cycle:
    """Start a cycle for a reserved item.

    A lasting reservation ignores nominees, as a running item does. If a preemptor needs its place, the preemption ends
    the reservation. Any other preemptor would use capacity twice in this check: through its nomination, and through its
    victims that are still there.
    """
    state = reader.state
    cycle = reader.new_cycle(state.items[reservation.item.uid], reservation.profile)
    if not cycle.view.nominees:
        return cycle
    is_lasting = reservation.is_callers or reservation.pre_bound  # `pre_bound` is set once it waits for its claims
    if not is_lasting:
        return cycle
    view_without_nominees = state.view(cycle.item, state.holds.nominees())
    return Cycle(cycle.profile, cycle.item, view_without_nominees)


def _waived_codes(cycle: Cycle, reservation: Reservation) -> tuple[int, ...]:
    """Return the codes of the rejections that do not end this reservation."""
    caused_by_own_tree = reservation.waived  # by the members that were placed after this one
    if not reservation.is_callers:
        return caused_by_own_tree
    reasons_by_code = enumerate(cycle.profile.reasons, start=1)
    only_when_placed = [code for code, reason in reasons_by_code if reason in _ONLY_WHEN_PLACED]
    return *caused_by_own_tree, *only_when_placed
