"""Collects the changes that might let a set of pending items fit. Nothing is proven here.

There are three sources: waiting for terminating items, the rollout of the items' controller, and the items' kind, which
proposes changes such as another Node. Proposals come in *ladders* of growing harm: one more Node, two more Nodes.
"""

from collections import Counter
from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple

import numpy as np

from berth_server.framework.advice import Ladder, Shortage
from berth_server.framework.cycle import Cycle
from berth_server.inspection.remedies import search
from berth_server.inspection.remedies.pending_set import PendingSet
from berth_server.inspection.remedies.rollouts import CurrentRollout
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.state.trial import Trial

_MAX_TEMPLATES: Final = 8
"""At most this many different templates of a group are filtered, to find a member that fits nowhere."""


class ProposedLadders(NamedTuple):
    """The proposals for a pending set."""

    cycle: Cycle
    """The cycle of the member that the proposals were made for."""
    ladders: list[Ladder]


class Proposer:
    """Makes proposals from the live state, with the plugins of one profile."""

    def __init__(self, reader: Reader, profile: str) -> None:
        self._reader = reader
        self._profile = profile

    def propose_waiting(
        self, terminating: Sequence[Item], state_without_them: Trial, pending_set: PendingSet
    ) -> ProposedLadders:
        """Propose to wait for terminating items, unless even the end of all of them is clearly not enough."""
        afterwards = self._reader.new_cycle(pending_set.item, self._profile, state_without_them)
        if pending_set.is_uniform and _max_copies_that_fit(afterwards) < len(pending_set.members):
            return ProposedLadders(afterwards, [])
        return ProposedLadders(afterwards, list(search.ladders_of_waiting(terminating, afterwards)))

    def propose_finishing(self, rollout: CurrentRollout, pending_set: PendingSet) -> ProposedLadders:
        """Propose only to let the rollout go on."""
        cycle = self._reader.new_cycle(pending_set.item, self._profile)
        return ProposedLadders(cycle, list(rollout.ladders()))

    def propose_changes(self, nearest_domain: tuple[str, str] | None, pending_set: PendingSet) -> ProposedLadders:
        """Return the proposals of the rollout, and then those of the item's kind."""
        cycle = self._cycle_to_propose_for(pending_set)
        is_pool_empty = len(cycle.view.columns) == 0
        if is_pool_empty:
            return ProposedLadders(cycle, [])

        shortage = Shortage(
            cycle,
            cycle.verdicts(),
            self._reader.state,
            pending_set.missing_count,
            domain=nearest_domain,
            replacing=_count_replacements(pending_set),
        )
        ladders: list[Ladder] = []
        if pending_set.rollout:
            ladders += pending_set.rollout.ladders()
        ladders += self._reader.kind(cycle.item).advice.ladders(shortage)
        return ProposedLadders(cycle, ladders)

    def _cycle_to_propose_for(self, pending_set: PendingSet) -> Cycle:
        item = pending_set.item
        if pending_set.rollout:
            # If the Pod is outdated, the Pod that will replace it has to fit.
            item = pending_set.rollout.successor_of(self._reader, item)
        if item.group:
            return self._cycle_of_hardest(pending_set.members)
        return self._reader.new_cycle(item, self._profile)

    def _cycle_of_hardest(self, members: list[Item]) -> Cycle:
        """Return the cycle of a member that fits nowhere, or else of a member with the most frequent template."""
        member_by_template = {member.template: member for member in members}
        template_counts = Counter(member.template for member in members)
        cycles = []
        for template, _count in template_counts.most_common(_MAX_TEMPLATES):
            cycles.append(self._reader.new_cycle(member_by_template[template], self._profile))

        for cycle in cycles:
            is_rejected = cycle.filter() != 0
            if is_rejected.all():
                return cycle
        return cycles[0]


def _count_replacements(pending_set: PendingSet) -> int:
    """Return how many of the missing Pods are created only after an old Pod has given up its capacity."""
    if pending_set.rollout is None:
        return 0
    not_created_yet = pending_set.missing_count - len(pending_set.members)
    return min(pending_set.rollout.to_replace_count, not_created_yet)


def _max_copies_that_fit(cycle: Cycle) -> float:
    """Return an upper bound on the copies of an item that fit. Counting is much cheaper than placing them."""
    if not cycle.cycle_state.row_local:
        return inf  # with affinity or spreading, one copy may open a candidate for the next

    feasible_rows = np.flatnonzero(cycle.filter() == 0)
    index_of_resource = cycle.view.columns.resources
    free = cycle.view.free()[:, feasible_rows]
    copies_by_resource = []
    for resource, amount in cycle.profile.checked_requests(cycle.item):
        if resource in index_of_resource:
            copies_by_resource.append(free[index_of_resource[resource]] // amount)
    if not copies_by_resource:
        return inf

    # On each candidate, the scarcest resource decides.
    copies_by_candidate = np.min(copies_by_resource, axis=0)
    return float(copies_by_candidate.sum(dtype=np.float64))
