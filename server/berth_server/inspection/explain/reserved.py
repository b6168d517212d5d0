"""Finds the reservations and nominations that are in an item's way. `causes` asks for them.

kubectl shows neither. If a caller has reserved the last 4 cpu of Node n1, that Node looks free, and "insufficient cpu"
would seem wrong. So the item is filtered again without the reservations. If it then fits, they are the cause.

Only reservations whose bind has not been sent count here.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from berth_server.framework.cycle import Cycle
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.inspection.hints import held_for_nominees
from berth_server.objects.advice import Cause
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservations import Reservation, Reservations
from berth_server.state.trial import Trial

RESERVED_FOR_ANOTHER: Final = "ReservedForAnother"


def kept_for_others(reader: Reader, reservations: Reservations, cycle: Cycle) -> Cause | None:
    """Return the cause of an item that would fit but for reservations that are not being bound, or for nominations."""
    if cause := _reserved(reader, reservations, cycle):
        return cause
    if name := held_for_nominees(reader.state, cycle):
        summary = f"the place is held for a nominated {cycle.item.kind}"
        return Cause("HeldForNominee", f"it would fit on {name}, but {summary}", summary=summary, public=summary)
    return None


def _reserved(reader: Reader, reservations: Reservations, cycle: Cycle) -> Cause | None:
    item = cycle.item
    held = [
        reservation
        for reservation in reservations
        if reservation.item.pool == item.pool and reservation.state.is_unsent
    ]
    if not held:
        return None
    # Filter the item as if the reserved items were not there. A result of 0 means that a candidate is feasible.
    view = Trial(reader.state, (reservation.item.uid for reservation in held)).view(item)
    rows = np.flatnonzero(Cycle(cycle.profile, item, view).filter() == 0)
    if not len(rows):
        return None
    name = view.columns.names[rows[0]]
    summary = f"the place is reserved for another {item.kind}"
    # If that candidate has no reservation, name them all: anti-affinity and spreading reach beyond one candidate.
    in_the_way = [reservation for reservation in held if reservation.candidate.name == name] or held
    clause = f"it would fit on {name}, but {summary}"
    return Cause(
        RESERVED_FOR_ANOTHER, clause, [_described(in_the_way, item.namespace)], summary=summary, public=summary
    )


async def in_the_way_of_group(reader: Reader, reservations: Reservations, member: Item, profile: str) -> list[str]:
    """Return a sentence if the member's tree would fit but for reservations that are not being bound."""
    trees = Trees(reader)
    pause = ShortSteps(reader.clock)
    root = trees.root_of_member(member)
    held = [
        reservation
        for reservation in reservations
        if root and reservation.state.is_unsent and reservation.group != root.uid
    ]
    if not (root and held):
        return []
    ready = await trees.assembled_in_steps(root, pause, member.uid)
    if not isinstance(ready, ReadyTree):
        return []
    context = trees.context(profile, pause)
    for reservation in held:
        context.trial.remove(reservation.item.uid)
    # `skip` saves work in the topology domains that cannot win. The placements are the same.
    outcome = await evaluate(context, ready.tree, skip=True)
    wanted = {placed.candidate for placed in outcome.placed}
    in_the_way = [reservation for reservation in held if reservation.candidate.uid in wanted] or held
    return [f"It would fit but for reservations. {_described(in_the_way, member.namespace)}"] if outcome.fits else []


def _described(held: Sequence[Reservation], namespace: str) -> str:
    """Return a sentence about reservations. The caller may not see the items and owners of other namespaces."""
    # Prefer a reservation of the same namespace, which may be named. False sorts first.
    first = min(held, key=lambda reservation: reservation.item.namespace != namespace)
    what = f"A {first.item.kind} of another namespace is reserved on {first.candidate.name}"
    if first.item.namespace == namespace:
        what = f"{first.item.title} is reserved on {first.candidate.name} by {first.owner}"
    more = f" (1 of {len(held)} reservations)" if len(held) > 1 else ""
    return f"{what}{more}: see `berth get reservations -A`."
