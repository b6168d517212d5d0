"""The PostFilter extension point, which runs when a scheduling attempt finds no place for an item or a tree of groups.

A PostFilter changes the cluster so that a later attempt may succeed. For example, preemption evicts Pods, and
`binding.releaser` frees claims. It runs only for an entry that a driver has popped. Dry runs, and Plan or ReserveGroup
without an attempt, never reach it.
"""

from collections.abc import Hashable
from dataclasses import replace
from typing import Protocol

from berth_server.groups.algorithm.context import Pause
from berth_server.groups.model.assembly import ReadyTree
from berth_server.groups.model.tree import pending_members
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.queue.wait import Wait, WaitReason


class PostFilterRequest(Frozen):
    """An attempt whose filters found no place. `message` says why."""

    preemptor: Item | ReadyTree
    """The item or tree that has found no place."""
    message: str
    owner: str
    profile: str
    pause: Pause
    """Await this during long work. It lets other tasks run, and renews the attempt's lease."""


class PostFilterResult(Frozen):
    """How the entry waits for its next attempt. The current attempt has failed in any case."""

    suffix: str = ""
    """The text to append to the message."""
    applies_to_class: bool = True
    """Whether the result also applies to the entries that have the same signature and `PostFilter.class_key`."""
    reason: WaitReason = WaitReason.UNSCHEDULABLE
    until: float | None = None
    """When to try again even without an event, in monotonic seconds."""

    def applied_to(self, wait: Wait) -> Wait:
        """Return the wait after a rejection, with what PostFilter adds to it."""
        return replace(
            wait,
            reason=self.reason,
            message=wait.message + self.suffix,
            until=self.until,
            applies_to_class=self.applies_to_class,
        )


class PostFilter(Protocol):
    """Tries to make an unschedulable item or tree fit in a later attempt."""

    async def run(self, request: PostFilterRequest) -> PostFilterResult:
        """Handle one failed attempt."""
        ...

    def class_key(self, uid: str) -> Hashable:
        """Return what `run` reads of the queued item or tree with this UID, besides the inputs of the filters.

        For example, preemption reads the priority. Entries that differ in this value do not share a result.
        """
        ...


def pending_of(preemptor: Item | ReadyTree) -> list[Item]:
    """Return the item that has found no place, or the waiting members of the tree that has found none."""
    if isinstance(preemptor, Item):
        return [preemptor]
    return pending_members(preemptor.tree)
