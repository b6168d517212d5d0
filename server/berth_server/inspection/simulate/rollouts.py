"""Replaces the Pods of one workload on a fork, in the order and within the limits of its controller.

A Pod counts as available once it is placed. A rollout that cannot go on may be advanced again after others have moved.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace

from typing_extensions import override

from berth_server.api.simulation import RolloutResult, Step, StepResult, UpdatePolicy
from berth_server.api.verdict import FITS, Verdict
from berth_server.inspection.simulate.placer import Placer
from berth_server.objects.item import Item


class Rollout(ABC):
    """The Pods that a step wants, and the old ones that they replace."""

    max_surge = 0
    max_unavailable = 0

    def __init__(self, step: Step, wanted: int, placer: Placer, remove: Callable[[Item], Awaitable[None]]) -> None:
        self.step = step
        self.wanted = wanted
        self.kept = 0
        """The number of running Pods that stay."""
        self.replaces = False
        """Whether a running Pod makes way for a new one."""
        self.last: Verdict = FITS
        """The verdict on the last Pod that did not fit."""
        self._placements = Counter[str]()
        self._placer = placer
        self._remove = remove

    @property
    def updated(self) -> int:
        """The number of wanted Pods that run."""
        return self._placements.total()

    @property
    def is_complete(self) -> bool:
        """Whether all wanted Pods run."""
        return self.updated == self.wanted

    @abstractmethod
    async def advance(self) -> bool:
        """Go as far as the limits allow. Return whether anything has changed. Raises what `Placer.try_one` does."""

    @abstractmethod
    async def remove_old(self) -> None:
        """Remove the remaining old Pods and lift the limits, to find out whether the result would fit."""

    @abstractmethod
    def explained(self, result: StepResult) -> StepResult:
        """Add why the Pods that are missing do not fit."""

    def progress(self) -> RolloutResult:
        """Return how far the rollout has come."""
        verdict = FITS if self.is_complete else self.last
        return RolloutResult(
            self.is_complete, self.replaces, self.updated, self.max_surge, self.max_unavailable, verdict
        )

    def counted(self, result: StepResult) -> StepResult:
        """Add the numbers and the places of the Pods."""
        step, placed = replace(self.step, count=self.wanted), self.updated
        return replace(
            result, step=step, items=self.wanted, placed=placed, items_placed=placed, placements=self._placements
        )

    def _keep(self, running: Item) -> None:
        self.kept += 1
        self._placements[running.assigned_name] += 1

    async def _place(self, item: Item, row: int | None = None) -> bool:
        outcome = await self._placer.try_one(item, row)
        if isinstance(outcome, Verdict):
            self.last = outcome
            return False
        self._placements[outcome] += 1
        return True


class AnyOrder(Rollout):
    """Pods that are interchangeable, as those of a Deployment."""

    def __init__(
        self, step: Step, wanted: int, placer: Placer, remove: Callable[[Item], Awaitable[None]], first: Item
    ) -> None:
        super().__init__(step, wanted, placer, remove)
        self._next = first
        self._old: list[Item] = []

    async def start(self, update: UpdatePolicy, current: Sequence[Item], old: Sequence[Item]) -> None:
        """`current` are running Pods that need no replacement."""
        self.max_surge = update.max_surge.of(self.wanted, round_up=True)
        # If both limits are rounded to 0, the controller allows one unavailable Pod.
        self.max_unavailable = update.max_unavailable.of(self.wanted, round_up=False) or int(not self.max_surge)
        self.replaces = bool(old)
        self._old = list(current)
        await self._scale_down(self.wanted)
        for item in self._old:
            self._keep(item)
        self._old = list(old)

    @override
    async def advance(self) -> bool:
        at_start = self.updated, len(self._old)
        while True:
            await self._scale_down(max(self.wanted - self.max_unavailable - self.updated, 0))
            before, allowed = self.updated, min(self.wanted, self.wanted + self.max_surge - len(self._old))
            while self.updated < allowed and await self._place(self._next):
                if not self.is_complete:
                    self._next = await self._placer.next_copy(self.step, self._next)
            if self.updated == before:
                return at_start != (self.updated, len(self._old))

    async def _scale_down(self, count: int) -> None:
        """A ReplicaSet first deletes Pods that share a Node with others of the Deployment, and then the newest."""
        if len(self._old) <= count:
            return
        on_node = self._placements + Counter(item.assigned_name for item in self._old)
        self._old.sort(key=lambda item: (on_node[item.assigned_name], item.arrival, item.name))
        while len(self._old) > count:
            await self._remove(self._old.pop())

    @override
    async def remove_old(self) -> None:
        await self._scale_down(0)

    @override
    def explained(self, result: StepResult) -> StepResult:
        return self._placer.explained(result, self._next)


@dataclass(slots=True)
class Replacement:
    """One ordinal of a StatefulSet, or one Node of a DaemonSet."""

    new: Item
    old: Item | None
    row: int | None = None
    is_kept: bool = False
    """Whether the old Pod stays, if there is one."""
    is_begun: bool = False


class BySlot(Rollout):
    """Pods that each replace one particular Pod."""

    _slots: Sequence[Replacement] = ()

    def start(self, update: UpdatePolicy, slots: Sequence[Replacement]) -> None:
        """`slots` are in the order in which the controller replaces them."""
        self.max_surge = update.max_surge.of(self.wanted, round_up=True)
        self.max_unavailable = update.max_unavailable.of(self.wanted, round_up=not update.by_ordinal)
        if not self.max_surge:
            self.max_unavailable = max(self.max_unavailable, 1)
        left = []
        for slot in slots:
            if slot.old is not None and slot.is_kept:
                self._keep(slot.old)
            else:
                slot.is_begun = slot.old is None
                left.append(slot)
        self.replaces = not all(slot.is_begun for slot in left)
        self._slots = sorted(left, key=lambda slot: not slot.is_begun)  # missing Pods are created at once

    @override
    async def advance(self) -> bool:
        left, blocked, has_changed = [], 0, False
        for slot in self._slots:
            if not slot.is_begun and blocked < (self.max_surge or self.max_unavailable):
                slot.is_begun = has_changed = True
                if not self.max_surge:
                    await self._vacate(slot)
            if slot.is_begun and await self._place(slot.new, slot.row):
                await self._vacate(slot)
                has_changed = True
            else:
                blocked += slot.is_begun
                left.append(slot)
        self._slots = left
        return has_changed

    async def _vacate(self, slot: Replacement) -> None:
        if slot.old is not None:
            await self._remove(slot.old)
        slot.old, slot.is_begun = None, True

    @override
    async def remove_old(self) -> None:
        for slot in self._slots:
            await self._vacate(slot)

    @override
    def explained(self, result: StepResult) -> StepResult:
        rows = [slot.row for slot in self._slots if slot.row is not None]
        return self._placer.explained(result, self._slots[0].new, rows)
