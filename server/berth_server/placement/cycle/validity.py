"""Decides whether a reservation is still valid, and which one ends when two no longer fit together.

Binds, renewals and a new leader call `invalidity`. Usually that only runs the filters again, which `misfit` does.

But suppose that two callers hold 2 cpu each on a Node of 4 cpu, and a running Pod there grows by 1 cpu. Each
reservation now fails its filters because of the other. Ending the one that happens to be checked first could end the
higher priority. So, as in the search for victims, all such *contenders* are taken out of a trial, and put back one by
one, the strongest first. Whichever then fails its filters ends.

A *lasting* reservation is one that is not bound at once: a caller's, or one that waits for its claims.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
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
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import conflict, not_eligible, stale_item, stale_target
from berth_server.placement.cycle.loss_causes import newcomer_loss, supply_loss
from berth_server.placement.cycle.rows import rejection_at
from berth_server.state.reservations import End, Reservation, Reservations, State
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


def invalidity(reader: Reader, reservations: Reservations, reservation: Reservation) -> Invalidity | None:
    """Return why a reservation must end, or None if it stays. This may end weaker reservations in its place."""
    invalid = misfit(reader, reservation)
    if invalid is None:
        return None
    if not invalid.is_crowded:
        return invalid  # ending other reservations would not help
    if not reservation.is_callers:
        return invalid  # a driver's item simply goes back to the queue
    # Both tables are by `Reservation.key`, because the reservations of a tree stay or end together.
    contenders = {reservation.key: [reservation], **_contenders(reader, reservations, reservation)}
    uids = {
        key: {held.item.uid for held in (*members, *reservations.of_key(key))} for key, members in contenders.items()
    }
    # Leave out the contenders, and also the nominees: see `cycle_of`.
    trial = Trial(reader.state, without=set(reader.state.holds.nominees()).union(*uids.values()))
    for key in sorted(contenders, key=lambda key: strength(reader, reservations, contenders[key]), reverse=True):
        checkpoint = trial.mark()
        for uid in uids[key]:
            trial.restore(uid)
        invalid = next(filter(None, (misfit(reader, held, trial) for held in contenders[key])), None)
        if invalid is not None:
            if key == reservation.key:
                return invalid
            trial.undo(checkpoint)
            reservations.drop_all(contenders[key], invalid.end)
    return misfit(reader, reservation)


def _contenders(reader: Reader, reservations: Reservations, own: Reservation) -> dict[str, list[Reservation]]:
    """Return the lasting reservations that may be in the way of `own`, and are invalid too, by their keys."""
    items = reader.state.items
    found: dict[str, list[Reservation]] = {}
    for other in reservations:
        is_lasting = other.is_callers or other.state is State.PRE_BINDING
        if other.key == own.key or not is_lasting:
            continue
        if not reservations.is_revocable(other):
            continue  # a bind has been sent for it or its tree
        if other.candidate.uid == own.candidate.uid or may_repel(items[other.item.uid], items[own.item.uid]):
            with suppress(PluginError, PlacementError):  # its own check reports that
                if misfit(reader, other):
                    found.setdefault(other.key, []).append(other)
    return found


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
    return crc32(repr((item.generation, item.requests, sorted(item.labels.items()))).encode())


def has_changed(reservation: Reservation, item: Item) -> bool:
    """Whether the item of a caller's reservation has changed since it was last known to fit."""
    return reservation.is_callers and reservation.fingerprint != fingerprint_of(item)


def misfit(reader: Reader, reservation: Reservation, trial: Trial | None = None) -> Invalidity | None:
    """Return why a reservation is not valid beside all the others, or None. Changes nothing.

    With a `trial`, the filters see that trial in place of the live state.
    """
    item = reader.state.items.get(reservation.item.uid)
    candidate = reservation.candidate
    if item is None or item.attempt != reservation.item.attempt:
        return Invalidity(End.ITEM_CHANGED, stale_item(reservation.item))  # deleted, or a Run that was retried
    why = reader.member_ineligibility(item) if reservation.group else reader.ineligibility(item)
    if why is not None:
        return Invalidity(End.ITEM_CHANGED, not_eligible(item, why))
    if reservation.checked_generation == reader.state.generation:
        return None  # nothing has changed since the filters accepted it
    kind = reader.kind(item)
    cycle = cycle_of(reader, reservation) if trial is None else reader.new_cycle(item, reservation.profile, trial)
    match recheck(kind, cycle, candidate.uid, _waived(cycle, reservation)):
        case Ineligible() as why:  # the item has a constraint that Berth cannot evaluate
            return Invalidity(End.REJECTED, not_eligible(item, why))
        case CandidateGone():
            namesake = reader.state.candidate_named(item.pool, candidate.name)
            # If the candidate was recreated under the same name, the error has its new UID.
            uid = namesake.uid if namesake is not None and namesake.uid != candidate.uid else ""
            return Invalidity(End.CANDIDATE_GONE, stale_target(item, candidate.ref, uid, kind))
        case Rejected(row, code):
            error = conflict(item, candidate.name, rejection_at(cycle, row, code))
            is_crowded = code in cycle.profile.resolvable  # the rejections that an eviction can end
            return Invalidity(_end_of(reader, reservation, cycle, row, code), error, is_crowded)
    return None


def _end_of(reader: Reader, reservation: Reservation, cycle: Cycle, row: int, code: int) -> End:
    """Return the cause to report for a reservation whose place a filter rejects with `code`."""
    state = reader.state
    item = cycle.item
    candidate = state.candidates[reservation.candidate.uid]
    plugin, _ = cycle.profile.reasons[code - 1]  # codes begin at 1
    shortage = supply_loss(cycle.view, reservation, candidate, plugin)  # set if a device or capacity has gone
    # No other item can be to blame for a rejection that no eviction would lift, such as a taint.
    if code not in cycle.profile.resolvable:
        is_about_supply = plugin == DYNAMIC_RESOURCES or bool(cycle.lacks(row, code))
        return shortage if shortage and is_about_supply else End.REJECTED
    if has_changed(reservation, item):
        return End.ITEM_CHANGED

    def fits_without(uids: Collection[str]) -> bool:
        trial = Trial(state, without={*uids, *state.holds.nominees()} - {item.uid})
        again = reader.new_cycle(item, reservation.profile, trial)
        return recheck(reader.kind(item), again, candidate.uid, _waived(again, reservation)) is None

    # The items that have arrived since the last check are blamed only if the reservation fits without them.
    newcomers = reader.newcomers.get(reservation.id, {})
    return newcomer_loss(newcomers, fits_without) or shortage or End.CROWDED


def cycle_of(reader: Reader, reservation: Reservation) -> Cycle:
    """Start a cycle for a reserved item.

    A lasting reservation ignores nominees, as a running item does. If a preemptor needs its place, the preemption ends
    the reservation. Any other preemptor would use capacity twice in this check: through its nomination, and through its
    victims that are still there.
    """
    state = reader.state
    cycle = reader.new_cycle(state.items[reservation.item.uid], reservation.profile)
    # `pre_bound` is set once the reservation waits for its claims. The new view leaves out all nominees.
    if cycle.view.nominees and (reservation.is_callers or reservation.pre_bound):
        return Cycle(cycle.profile, cycle.item, state.view(cycle.item, state.holds.nominees()))
    return cycle


def _waived(cycle: Cycle, reservation: Reservation) -> tuple[int, ...]:
    """Return the codes of the rejections that do not end this reservation."""
    if not reservation.is_callers:
        return reservation.waived  # the rejections that later members of its own tree cause
    reasons = enumerate(cycle.profile.reasons, 1)
    return *reservation.waived, *(code for code, reason in reasons if reason in _ONLY_WHEN_PLACED)
