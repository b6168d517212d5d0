"""Finds freed room for the gangs whose members differ.

The queue watches only one need of a gang. For example, it waits for the Nodes of a job's trainers, and does not notice
that a Node of another pool is freed for the job's data loaders. The job must gather that Node all the same.
"""

from collections.abc import Callable

import numpy as np

from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.bounds import Supply
from berth_server.groups.algorithm.needs import TreeNeed, amounts_of
from berth_server.groups.model.assembly import members_below
from berth_server.objects.changes import FREEING, ChangeKind
from berth_server.objects.item import Item, is_waiting
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.context.updates import Update
from berth_server.placement.groups.trees import Trees
from berth_server.placement.queueing.reach import uses_dra
from berth_server.queue.entry import QueueEntry
from berth_server.state.kept_places import Standing


class MixedGangs:
    """Like `GangRoom`, for such gangs with a standing reservation. It is true while `take` may return something."""

    def __init__(self, context: ContextParts) -> None:
        self._state = context.state
        self._queue = context.queue
        self._trees = Trees(context.reader)
        self._freed: set[str] = set()
        self._may_have_freed_devices = False
        """A claim ends after its Pod, and that event names no candidate."""
        self._places_of_gang: dict[str, set[str]] = {}
        self._offered: set[tuple[str, int, str]] = set()
        """(gang, members gathered, candidate) since the last periodic check. A place in a wrong rack costs one try."""
        context.ingest.subscribe(self._updated)

    def __bool__(self) -> bool:
        return bool(self._freed or self._may_have_freed_devices or self._places_of_gang)

    def _updated(self, change: Update) -> None:
        if self._state.kept_places.all_standings:
            self._freed.update(event.subject for event in change.events if event.change in FREEING)
            self._may_have_freed_devices |= any(event.change is ChangeKind.RELATED_CHANGED for event in change.events)

    def take(self, later: QueueEntry | None, could_take: Callable[[str], bool]) -> tuple[list[QueueEntry], set[str]]:
        """Return the gangs that must gather before the `later` entry is planned, and the candidates in question."""
        if later is None:
            self._offered.clear()
        if self._freed or self._may_have_freed_devices:
            for standing in self._state.kept_places.all_standings:
                self._note_places_for(standing)
            self._freed.clear()
            self._may_have_freed_devices = False

        gangs = []
        freed: set[str] = set()
        order_of = self._queue.shares.order_of
        for uid, places in list(self._places_of_gang.items()):
            gang = self._queue.entry(uid)
            if gang is None or gang == later:  # a failed attempt gathers by itself
                del self._places_of_gang[uid]
            elif (later is None or order_of(gang) < order_of(later)) and any(map(could_take, places)):
                gangs.append(gang)
                freed |= self._places_of_gang.pop(uid)
        return gangs, freed

    def _note_places_for(self, standing: Standing) -> None:
        for member in self._examples_without_place(standing):
            for place in self._freed_for(member):
                offer = standing.uid, len(standing.gathered), place
                if offer not in self._offered:
                    self._offered.add(offer)
                    self._places_of_gang.setdefault(standing.uid, set()).add(place)

    def _freed_for(self, member: Item) -> list[str]:
        """Return the freed candidates on which the member may fit."""
        supply = Supply(self._trees.context(""))
        cycle = supply.cycle(member)
        try:
            is_anywhere = self._may_have_freed_devices and uses_dra(cycle)
            if not is_anywhere and not self._freed:
                return []
            places = supply.places(TreeNeed([member], amounts_of(cycle), count=1))
        except PluginError:
            return []
        columns = cycle.view.columns
        if is_anywhere:
            return [columns.uids[row] for row in np.flatnonzero(places).tolist()]
        return [uid for uid in self._freed if uid in columns.row_of_uid and places[columns.row_of_uid[uid]]]

    def _examples_without_place(self, standing: Standing) -> list[Item]:
        """Return a member of each role that has yet to gather, or nothing if all members have one role."""
        root = self._state.groups.get(standing.uid)
        members = [self._state.items[uid] for uid in members_below(self._state, root)] if root else []
        roles = [(item.group, item.owner_uid, item.requests) for item in members]
        if len(set(roles)) <= 1:
            return []
        gathered = dict(standing.gathered)
        lacking = ((role, item) for role, item in zip(roles, members, strict=True) if item.uid not in gathered)
        return list({role: item for role, item in lacking if is_waiting(item)}.values())
