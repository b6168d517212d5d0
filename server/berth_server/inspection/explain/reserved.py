"""Finds the reservations and nominations that are in an item's way.

kubectl shows neither. If a caller has reserved the last 4 cpu of Node n1, that Node looks free, and "insufficient cpu"
would seem wrong. So the item is filtered again without the reservations. If it then fits, they are the cause.

A reservation counts here only while its bind has not been sent. The reservations of a gang also wait for each other:
no member is bound until the claims of all are ready.
"""

from collections.abc import Sequence
from operator import attrgetter
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree, members_below
from berth_server.inspection.advice import stalls
from berth_server.inspection.explain.kept_room import cause_of_keepers, keepers_of_item, keepers_of_tree
from berth_server.inspection.hints import candidate_kept_for_nominees, step_with_slot_on
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.advice import Cause
from berth_server.objects.candidate import POD
from berth_server.objects.group import Group
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import Reservation
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial

RESERVED_FOR_ANOTHER: Final = "ReservedForAnother"


def cause_of_kept_capacity(reader: Reader, reservations: Reservations, cycle: Cycle) -> Cause | None:
    """Return the cause of an item that would fit but for unsent reservations, nominations or standing ones."""
    cause = _cause_of_reservations(reader, reservations, cycle) or _cause_of_nominations(reader, cycle)
    return cause or cause_of_keepers(keepers_of_item(reader, cycle))


def _cause_of_reservations(reader: Reader, reservations: Reservations, cycle: Cycle) -> Cause | None:
    item = cycle.item
    in_pool = [reservation for reservation in reservations if reservation.item.pool == item.pool]
    unsent = [reservation for reservation in in_pool if reservation.state.is_unsent]
    if not unsent:
        return None

    reserved_uids = [reservation.item.uid for reservation in unsent]
    view_without_them = Trial(reader.state, reserved_uids).view(item)
    is_feasible = Cycle(cycle.profile, item, view_without_them).filter() == 0
    feasible_rows = np.flatnonzero(is_feasible)
    if len(feasible_rows) == 0:
        return None
    candidate_name = view_without_them.columns.names[feasible_rows[0]]

    # If that candidate has no reservation, name them all: anti-affinity and spreading reach beyond one candidate.
    on_candidate = [reservation for reservation in unsent if reservation.candidate.name == candidate_name]
    fact = _describe_reservations(on_candidate or unsent, item.namespace)
    summary = f"the place is reserved for another {item.kind}"
    clause = f"it would fit on {candidate_name}, but {summary}"
    return Cause(RESERVED_FOR_ANOTHER, clause, [fact], summary=summary, public=summary)


def _cause_of_nominations(reader: Reader, cycle: Cycle) -> Cause | None:
    candidate_name = candidate_kept_for_nominees(reader.state, cycle)
    if not candidate_name:
        return None
    summary = f"the place is held for a nominated {cycle.item.kind}"
    if step_with_slot_on(cycle, candidate_name):
        summary = "a job keeps the free slot between two steps"
    return Cause("HeldForNominee", f"it would fit on {candidate_name}, but {summary}", summary=summary, public=summary)


async def cause_of_capacity_kept_from_tree(
    reader: Reader, reservations: Reservations, member: Item, profile: str, title: str
) -> Cause | None:
    """Return the cause of a member whose tree, named `title`, would fit but for the reservations of others."""
    description = await _describe_reservations_in_way_of_tree(reader, reservations, member, profile)
    if not description:
        return cause_of_keepers(await keepers_of_tree(reader, member, profile), subject=f"its {title}")
    summary = "free capacity is reserved for other work"
    clause = f"its {title} would fit, but {summary}"
    return Cause(RESERVED_FOR_ANOTHER, clause, [description], summary=summary, public=clause)


async def _describe_reservations_in_way_of_tree(
    reader: Reader, reservations: Reservations, member: Item, profile: str
) -> str:
    """Return a sentence if the member's tree would fit but for the unsent reservations of others, or else ""."""
    trees = Trees(reader)
    pause = ShortSteps(reader.clock)
    root = trees.root_of_member(member)
    if root is None:
        return ""
    of_others = [reservation for reservation in reservations if reservation.group != root.uid]
    unsent = [reservation for reservation in of_others if reservation.state.is_unsent]
    if not unsent:
        return ""

    ready = await trees.assembled_in_steps(root, pause, member.uid)
    if not isinstance(ready, ReadyTree):
        return ""
    context = trees.context(profile, pause)
    for reservation in unsent:
        context.trial.remove(reservation.item.uid)
    # `skip` saves work in the topology domains that cannot win. The placements are the same.
    outcome = await evaluate(context, ready.tree, skip=True)
    if not outcome.fits:
        return ""

    needed_uids = {placed.candidate for placed in outcome.placed}
    on_needed_candidates = [reservation for reservation in unsent if reservation.candidate.uid in needed_uids]
    return _describe_reservations(on_needed_candidates or unsent, member.namespace)


def _describe_reservations(reservations: Sequence[Reservation], namespace: str) -> str:
    """Return a sentence about reservations. The caller may not see the items and owners of other namespaces."""
    visible = [reservation for reservation in reservations if reservation.item.namespace == namespace]
    if visible:
        example = visible[0]
        sentence = f"{example.item.title} is reserved on {example.candidate.name} by {example.owner}"
    else:
        example = reservations[0]
        sentence = f"A {example.item.kind} of another namespace is reserved on {example.candidate.name}"
    if len(reservations) > 1:
        sentence += f" (1 of {len(reservations)} reservations)"
    return f"{sentence}: see `berth get reservations -A`."


class AwaitedMember(NamedTuple):
    """A member whose claims are not ready. `clause` names the member and the claim."""

    uid: str
    clause: str


def find_awaited_member(reader: Reader, reservations: Reservations, root: Group) -> AwaitedMember | None:
    """Return the first member of a tree that keeps the others from being bound."""
    members = (reader.state.items[uid] for uid in members_below(reader.state, root))
    pods = [member for member in members if member.kind == POD and is_waiting(member)]
    for pod in sorted(pods, key=attrgetter("name")):
        reservation = reservations.of_item(pod.uid)
        if reservation is not None and reservation.waiting_for:
            return AwaitedMember(pod.uid, f"pod/{pod.name} waits for {reservation.waiting_for}")
        # Only the leader has the reservations, but a claim shows anybody that its volume is being made.
        if needs_of(pod).claims and (stall := stalls.cause_of_provisioning(pod, reader.state.view(pod))):
            return AwaitedMember(pod.uid, f"pod/{pod.name} waits, as {stall.message}")
    return None
