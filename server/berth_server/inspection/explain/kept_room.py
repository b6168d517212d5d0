"""Finds the standing reservations that keep an item from free capacity, and says who has them.

The item, or its tree, is evaluated again as if it could use kept capacity. The *keepers* are the reservations on the
candidates that it then gets. Only the leader has reservations, so another process can only read the item's status.
"""

from collections.abc import Container, Sequence
from operator import attrgetter
from typing import Final

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE
from berth_server.framework.standing import REASON
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import map_pending_members
from berth_server.kinds.pod.plugins.standing import NodeStandingReservations
from berth_server.objects.advice import Cause, Mention
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.placement.groups.trees import Trees
from berth_server.state.kept_places import StandingReservation, past_standings

REPORTED_AS_KEPT: Final = "Berth reports that the free capacity is kept for other work"
HOW_TO_ASK: Final = "Only Berth's leader knows for whom: ask it with `berth why --server ADDRESS`."
_SIGNS_IN_STATUS: Final = (REASON, *NodeStandingReservations.MESSAGES)


def keepers_of_item(reader: Reader, cycle: Cycle) -> list[StandingReservation]:
    """Return the reservations but for which a rejected item would fit, on the candidate of the last in line."""
    standings = cycle.view.standings
    if not standings:
        return []
    passing = past_standings(cycle.item)
    view = reader.state.view(passing)
    is_feasible = Cycle(cycle.profile, passing, view).filter() == FEASIBLE
    if not is_feasible.any():
        return []
    for standing in sorted(standings, key=attrgetter("order"), reverse=True):
        for uid in sorted(standing.kept.keys() & view.columns.row_of_uid.keys()):
            if is_feasible[view.columns.row_of_uid[uid]]:
                return _keepers_on({uid}, standings)
    return _keepers_on((), standings)


async def keepers_of_tree(reader: Reader, member: Item, profile: str) -> list[StandingReservation]:
    """Return the reservations but for which a member's rejected tree would fit."""
    trees = Trees(reader)
    root = trees.root_of_member(member)
    standings = reader.state.view(member).standings
    if root is None or not standings:
        return []
    pause = ShortSteps(reader.clock)
    ready = await trees.assembled_in_steps(root, pause, member.uid)
    if not isinstance(ready, ReadyTree):
        return []
    outcome = await evaluate(trees.context(profile, pause), map_pending_members(ready.tree, past_standings), skip=True)
    return _keepers_on({placed.candidate for placed in outcome.placed}, standings) if outcome.fits else []


def _keepers_on(candidate_uids: Container[str], standings: Sequence[StandingReservation]) -> list[StandingReservation]:
    """The first in line comes first. If none is on these candidates, all count: anti-affinity reaches further."""
    here = [standing for standing in standings if any(uid in candidate_uids for uid in standing.kept)]
    return sorted(here or standings, key=attrgetter("order"))


def notes_on_keepers(keepers: Sequence[StandingReservation]) -> list[str]:
    """Name the first keeper, and the priority that passes all."""
    if not keepers:
        return []
    first = keepers[0]
    note = f"{first.title} keeps free capacity, because it has {first.claim}"
    if len(keepers) > 1:
        note += f" (1 of {len(keepers)} reservations)"
    highest_blocked = max(each.priority if each.blocks(each.priority) else each.priority - 1 for each in keepers)
    return [f"{note}.", f"Work of a higher priority than {highest_blocked} may use that capacity."]


def mentions_of_keepers(keepers: Sequence[StandingReservation], namespace: str) -> list[Mention]:
    """Return the keeper that the notes name, unless it is in the item's own namespace."""
    return [Mention(first.namespace, first.title) for first in keepers[:1] if first.namespace != namespace]


def cause_of_keepers(keepers: Sequence[StandingReservation], subject: str = "it") -> Cause | None:
    """Return the cause of an item or a group that would fit but for these reservations. None if there are none."""
    if not keepers:
        return None
    if all(keeper.is_vacated for keeper in keepers):
        summary = "a free place is kept for a running gang that has lost a member"
        return Cause(REASON, summary, summary=summary)
    recipient = (
        "has a higher priority"
        if all(keeper.blocks_only_lower_priorities for keeper in keepers)
        else "has waited longer"
    )
    summary = f"capacity is kept for an item that {recipient}"
    return Cause(REASON, f"{subject} would fit, but the free {summary}", summary=summary)


def is_reported_as_kept(item: Item) -> bool:
    """Whether the item's status says that kept capacity was in the way of its last attempt."""
    return any(sign in item.message for sign in _SIGNS_IN_STATUS)
