"""Lets waiting gangs gather freed capacity, although a count has spared them an attempt.

For example, a gang needs four Nodes, and a second one is freed. The queue does not try the gang, but the gang must get
that Node before a small Pod takes it. Gathering costs an evaluation. So it waits until an entry that could use the Node
is about to be planned, or else for the next periodic check.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import cache, partial

from berth_server.framework.contracts import PluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.standing import capacity_for_one_item
from berth_server.groups.algorithm.context import Pause
from berth_server.groups.algorithm.member_rows import rows_passing_fixed_filters
from berth_server.groups.model.assembly import ReadyTree
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.groups.trees import Trees
from berth_server.placement.standing.creator import TRIES_A_CHECK
from berth_server.placement.standing.mixed_gangs import MixedGangs
from berth_server.placement.standing.rules import StandingRules
from berth_server.queue.entry import QueueEntry


class FreedRoom:
    """Calls `gather` for the gangs that have a reservation or may get one, and of which a member fits."""

    def __init__(
        self, context: ContextParts, rules: StandingRules, gather: Callable[[ReadyTree, Pause], Awaitable[None]]
    ) -> None:
        self._reader = context.reader
        self._state = context.state
        self._queue = context.queue
        self._ingest = context.ingest
        self._trees = Trees(context.reader)
        self._rules = rules
        self._gather = gather
        self._mixed_gangs = MixedGangs(context)
        self._lock = asyncio.Lock()
        self._handed_out: list[set[str]] = []
        """The candidates of the calls in progress. Gathering pauses, and no entry may take those meanwhile."""

    @property
    def is_pending(self) -> bool:
        """Whether `hand_out` has anything to do, or to wait for."""
        return bool(self._queue.gang_room or self._mixed_gangs or self._handed_out)

    async def hand_out(self, pause: Pause, before: QueueEntry | None = None) -> None:
        """Let gangs gather the room that the entry could take, or all room."""
        could_take = cache(partial(self._could_take, before))
        gangs, places = self._queue.gang_room.take(before, could_take)
        mixed_gangs, their_places = self._mixed_gangs.take(before, could_take)
        if mixed_gangs:
            gangs = sorted({*gangs, *mixed_gangs}, key=self._queue.shares.order_of)
            places |= their_places
        if not gangs and not any(could_take(place) for each in self._handed_out for place in each):
            return
        self._handed_out.append(places)
        try:
            async with self._lock:
                await self._let_gather(gangs, pause)
        finally:
            self._handed_out.remove(places)

    async def _let_gather(self, gangs: Sequence[QueueEntry], pause: Pause) -> None:
        tries_left = TRIES_A_CHECK
        for entry in gangs:
            await pause()
            if self._state.kept_places.standing(entry.uid) is None:
                if not tries_left or not self._may_get_reservation(entry):
                    continue
                tries_left -= 1
            root = self._state.groups.get(entry.uid)
            ready = root and await self._trees.assembled_in_steps(root, pause)
            if isinstance(ready, ReadyTree):
                await self._gather(ready, pause)
        self._ingest.flush_events()

    def _may_get_reservation(self, entry: QueueEntry) -> bool:
        ranked = self._rules.ranked_entry(entry, is_soft=True)
        return self._rules.is_within_limit(ranked, is_soft=True, has_gathered=True)

    def _could_take(self, entry: QueueEntry | None, place: str) -> bool:
        item = None if entry is None else self._state.items.get(entry.uid)
        if item is None or place not in self._state.candidates:
            return True
        cycle = self._reader.new_cycle(item)
        row = cycle.view.columns.row_of_uid.get(place)
        try:
            return row is not None and _has_room(cycle, row) and bool(rows_passing_fixed_filters(cycle)[row])
        except PluginError:
            return False  # its attempt fails too


def _has_room(cycle: Cycle, row: int) -> bool:
    """Whether the row has the item's requests free. Devices do not count, because their index may not be built yet."""
    columns = cycle.view.columns
    free = capacity_for_one_item(cycle.profile, cycle.item, cycle.view)
    for resource, amount in cycle.profile.checked_requests(cycle.item):
        index = columns.resources.get(resource)
        if index is not None and columns.capacity[index, row] > 0 and free[index, row] < amount:
            return False
    return True
