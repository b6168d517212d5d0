"""Finds which waiting work would start if the Nodes that are down came back.

A repair that would make a Pod fit may not start it, because the work that is ahead in the queue comes first. An
overview asks this about each waiting Pod. So the Nodes return only once, on a fork, and all Pods share that play.
"""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import NamedTuple

from berth_server.api.errors import PlacementError
from berth_server.framework.advice import Proposal
from berth_server.framework.extension_points import CustomPluginError
from berth_server.inspection.remedies import arrivals, search
from berth_server.inspection.remedies.backlog import Backlogs, WaitingWork
from berth_server.inspection.remedies.pending_set import PendingSet
from berth_server.inspection.remedies.proof import PendingProver
from berth_server.inspection.simulate.limits import LimitReachedError
from berth_server.objects.candidate import PoolKey


class Repair(NamedTuple):
    """A repair with which a pending set fits if nothing else waits."""

    fewest_nodes: Sequence[str]
    of_all_nodes: Proposal
    """The repair of each Node that is down and may suit the pending set."""
    prover: PendingProver


class DeadNodes:
    """Plays the return of Nodes for all items of one call."""

    def __init__(self, backlogs: Backlogs, effort: search.Effort) -> None:
        self._backlogs = backlogs
        self._effort = effort
        self._queues: dict[PoolKey, dict[str, WaitingWork]] = {}
        self._plays: dict[Hashable, dict[str, int]] = {}

    async def needed_in_turn(self, pending_set: PendingSet, repair: Repair) -> Sequence[str]:
        """Return the names of the Nodes whose return starts the set in its turn, or none if that is not proven."""
        own = await arrivals.find_own_work(pending_set, self._backlogs, repair.prover.pause)
        queue = await self._queue_of(pending_set.item.pool)
        if not _has_work_ahead(own, queue):
            return repair.fewest_nodes

        nodes = repair.of_all_nodes.remedy.nodes
        unqueued = [work for work in own if work.entry.uid not in queue]  # such as a manifest
        key = tuple(nodes), tuple(work.entry.uid for work in unqueued), repair.prover.needs_only_changed_candidates
        if key not in self._plays:
            self._plays[key] = await self._play_within_limit(repair, _in_order([*queue.values(), *unqueued]))
        play = self._plays[key]

        members = pending_set.members
        node_counts = [play[member.uid] for member in members if member.uid in play]
        if len(node_counts) < (len(members) if pending_set.must_place_all else 1):  # a gang gets its minimum or nothing
            return ()
        node_count = max(node_counts) if pending_set.must_place_all else min(node_counts)
        return nodes[:node_count]

    async def _queue_of(self, pool: PoolKey) -> dict[str, WaitingWork]:
        """Return the backlog in its order, by the UID of each entry."""
        if pool not in self._queues:
            self._queues[pool] = {work.entry.uid: work for work in _in_order(await self._backlogs.of_pool(pool))}
        return self._queues[pool]

    async def _play_within_limit(self, repair: Repair, waiting: Sequence[WaitingWork]) -> dict[str, int]:
        """Play on the whole cluster. If that is too large, the returning Nodes do for work that can use no other."""
        play = await self._play(repair, waiting, only_uids=None)
        if play is None and repair.prover.needs_only_changed_candidates:
            play = await self._play(repair, waiting, [node.uid for node in repair.of_all_nodes.candidates])
        return play or {}

    async def _play(
        self, repair: Repair, waiting: Sequence[WaitingWork], only_uids: Sequence[str] | None
    ) -> dict[str, int] | None:
        """Return how many Nodes are back when each item starts, by its UID. Return None if the play fails."""
        prover = replace(repair.prover, effort=self._effort)
        play = arrivals.begin_play(prover, self._backlogs, repair.of_all_nodes, waiting, only_uids)
        try:
            async with play as (queue, nodes):
                node_counts = {placed.item.uid: 0 for placed in await queue.try_all()}
                for count, node in enumerate(nodes, start=1):
                    if queue.waiting:
                        node_counts |= {placed.item.uid: count for placed in await queue.try_with(node)}
                return node_counts
        except (search.OutOfEffortError, LimitReachedError, PlacementError, CustomPluginError):
            return None


def _has_work_ahead(own: Sequence[WaitingWork], queue: dict[str, WaitingWork]) -> bool:
    own_uids = {work.entry.uid for work in own}
    first_other = next((work for uid, work in queue.items() if uid not in own_uids), None)
    return first_other is not None and any(first_other.entry.order < work.entry.order for work in own)


def _in_order(backlog: Sequence[WaitingWork]) -> list[WaitingWork]:
    return sorted(backlog, key=lambda work: work.entry.order)
