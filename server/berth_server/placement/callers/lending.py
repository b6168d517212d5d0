"""Keeps a transfer from lending the priority of one item to another.

A caller reserves for a stand-in, later transfers the reservation to the real Pod, and deletes the stand-in. Kubernetes
limits the use of a PriorityClass with a ResourceQuota, and a deleted stand-in uses none. So without this check, one
permitted stand-in could win places for any number of Pods of low priority.

A transfer to a lower priority is refused if that priority could not have won the place:

- The stand-in has evicted a priority that is at least as high. If it evicted 100, the place can pass to 200, but not to
  100.
- A higher priority was already waiting when the stand-in was reserved, and would get the place.

A place that was simply free may pass to any priority, also if a higher one has arrived since. Below, `old` is the
reservation of the stand-in, and `item` is the real Pod.
"""

from berth_server.api.errors import PlacementError, Reason
from berth_server.framework.contracts import PluginError
from berth_server.groups.algorithm.context import Pause, PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import Leaf, Tree, leaves
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.item import Item
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.parts import ContextParts
from berth_server.placement.cycle.left_to_callers import why_left_to_caller
from berth_server.placement.groups.trees import Trees
from berth_server.state.reservation_records import Reservation
from berth_server.state.trial import Trial


class Lending:
    """Checks whether an item could have won a reservation with its own priority. Changes nothing."""

    def __init__(self, context: ContextParts) -> None:
        self._reader = context.reader
        self._queue = context.queue
        self._trees = Trees(context.reader)

    async def check(self, old: Reservation, item: Item, assumed: Assumptions) -> None:
        """Raise PlacementError RESERVATION_CONFLICT if `old` owes its place to a priority that `item` lacks.

        `assumed` has the volumes and devices that `item` would have after the transfer.
        """
        if item.priority >= old.item.priority:
            return
        if old.evicted_priority is not None and old.evicted_priority >= item.priority:
            raise _refusal(old, item, f"priority {old.evicted_priority} was evicted for it")
        overtaken_priority = await self._find_overtaken_priority(old, item, assumed)
        if overtaken_priority is not None:
            raise _refusal(old, item, f"priority {overtaken_priority} was waiting for it")

    def overrides_standing(self, old: Reservation, item: Item) -> bool:
        """Whether `old` has taken capacity that was kept for a priority which `item` could not override.

        A standing reservation blocks equal and lower priorities. It must be older than `old`, on the same candidate.
        """
        for standing in self._reader.state.kept_places.standings:
            blocks_only_the_item = item.priority <= standing.priority < old.item.priority
            if blocks_only_the_item and old.candidate.uid in standing.kept and standing.created_at <= old.created_at:
                return True
        return False

    async def _find_overtaken_priority(self, old: Reservation, item: Item, assumed: Assumptions) -> int | None:
        """Return the priority of an entry that was waiting when `old` was reserved, and would lose its place to `item`.

        Each such entry is evaluated twice: as if `old` were released, and as if it were transferred. The entry loses if
        fewer of its items are placed after the transfer. Return None if no entry loses.
        """
        state = self._reader.state
        pause = ShortSteps(self._reader.clock)
        all_entries = (row.entry for row in self._queue.rows())
        entries_ahead = [
            entry for entry in all_entries if entry.priority > item.priority and entry.arrival <= old.created_at
        ]

        if_released = Trial(state, without=[old.item.uid])
        if_transferred = Trial(state, without=[old.item.uid])
        if_transferred.place(item, old.candidate.uid, assumed)

        for entry in entries_ahead:
            await pause()
            if entry.uid == old.item.uid:
                continue
            tree = await self._tree_to_place(entry.uid, pause)
            if tree is None:
                continue
            placed_if_released = await self._count_placed(tree, if_released, pause)
            if placed_if_released == 0:
                continue
            placed_if_transferred = await self._count_placed(tree, if_transferred, pause)
            if placed_if_transferred < placed_if_released:
                return entry.priority
        return None

    async def _tree_to_place(self, entry_uid: str, pause: Pause) -> Tree | None:
        """Return what the driver's attempt on an entry would try to place, or None if it would not try."""
        root = self._reader.state.groups.get(entry_uid)
        if root is None:
            return self._single_item_as_tree(entry_uid)

        assembled = await self._trees.assembled_in_steps(root, pause)
        if not isinstance(assembled, ReadyTree):
            return None  # the tree is incomplete or invalid
        members = [member for leaf in leaves(assembled.tree) for member in leaf.pending]
        if why_left_to_caller(self._reader, [*assembled.objects.values(), *members]):
            return None  # it is left to a caller, which is not waiting in line
        return assembled.tree

    def _single_item_as_tree(self, uid: str) -> Tree | None:
        """Return a group of one, or None if the driver would not try the item."""
        reader = self._reader
        item = reader.state.items.get(uid)
        if item is None or uid in reader.state.reserved:
            return None  # it needs no place
        if reader.ineligibility(item) or why_left_to_caller(reader, [item]):
            return None  # the driver may not place it now
        return Leaf(item.name, minimum=1, pending=(item,))

    async def _count_placed(self, tree: Tree, trial: Trial, pause: Pause) -> int:
        """Return how many members of the tree would be placed in the trial."""
        reader = self._reader
        context = PlacementContext(reader.state, reader.engines_of(profile=""), reader.kinds, trial, pause)
        try:
            # `skip` saves the work on topology domains that cannot win. The placements are the same.
            outcome = await evaluate(context, tree, skip=True)
        except PluginError:
            return 0  # its own attempt fails too
        return len(outcome.placed)


def _refusal(old: Reservation, item: Item, because: str) -> PlacementError:
    message = (
        f"{item.title} has priority {item.priority}, and could not have won the place on {old.candidate.name}:"
        f" {because}. Give it the priority of {old.item.title}, which is {old.item.priority}."
    )
    metadata = {"why": "PriorityTooLow", "candidate": old.candidate.name}
    return PlacementError(Reason.RESERVATION_CONFLICT, message, metadata=metadata)
