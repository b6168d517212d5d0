"""Estimates how many more Runtime Pods a backlog needs, in time that grows only linearly with the backlog.

Each Run goes to one of the last few Pods that have got a Run, else to one of the emptiest real Pods, else to a new Pod.
This respects requests, sessions and required anti-affinity, and ignores all other rules.
"""

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from berth_server.objects.candidate import Candidate
from berth_server.objects.item import SLOTS, Item
from berth_server.objects.selectors import Selector
from berth_server.objects.steps import ShortSteps
from berth_server.placement.context.reader import Reader
from berth_server.state.pauses import Pauses

_TRIED_PODS: Final = 8


async def estimate_lacking_pods(
    reader: Reader, pods: Sequence[Candidate], new_pod: Candidate, runs: Sequence[Item], pause: ShortSteps
) -> int:
    """Return how many copies of `new_pod` the Runs need besides `pods`."""
    paused = reader.state.indexes.get(Pauses).of(new_pod.pool)
    unused_pods = []
    placed_uids = set()  # the scheduler goes on, and may have placed some of `runs` by now
    async for listed in pause.each(pods):
        pod = reader.state.candidates.get(listed.uid)
        if pod is not None and pod.uid not in paused and not reader.state.availability(pod):
            packed = _PackedPod(pod)
            for run in reader.state.items_placed_on(pod.uid):
                packed.add(run)
                placed_uids.add(run.uid)
            if packed.free[SLOTS] > 0:
                unused_pods.append(packed)
    unused_pods.sort(key=lambda pod: pod.free[SLOTS])

    added = 0
    open_pods: list[_PackedPod] = []
    for run in runs:
        if pause.is_used_up():
            await pause()
        if run.uid in placed_uids:
            continue
        index = _find_place(open_pods, run) if open_pods else None
        if index is None:
            unused_index = _find_place(unused_pods, run) if unused_pods else None
            added += unused_index is None
            open_pods.append(_PackedPod(new_pod) if unused_index is None else unused_pods.pop(unused_index))
            index = -1
        open_pods[index].add(run)
        if open_pods[index].free[SLOTS] <= 0:
            del open_pods[index]
    return added


async def without_late_large_runs(runs: Sequence[Item], pod: Candidate, pause: ShortSteps) -> Sequence[Item]:
    """Leave out the sessions and the Runs of over half a Pod that wait behind a smaller Run."""
    capacity = pod.capacity or {}

    def is_small(run: Item) -> bool:
        for resource, units in run.requests:
            if 2 * units > capacity.get(resource, 0):
                return False
        return not run.is_exclusive

    small = await pause.filtered(runs, is_small)
    if len(small) in (0, len(runs)):
        return runs
    in_order = sorted(runs, key=lambda run: (-run.priority, run.arrival))
    return [*takewhile(lambda run: not is_small(run), in_order), *small]


def _find_place(pods: Sequence["_PackedPod"], run: Item) -> int | None:
    for index in range(-min(len(pods), _TRIED_PODS), 0):
        if pods[index].takes(run):
            return index
    return None


class _PackedPod:
    __slots__ = ("_capacity", "_has_effects", "_runs", "free")

    def __init__(self, pod: Candidate) -> None:
        self._capacity = pod.open_capacity or {SLOTS: 0}
        self.free = {SLOTS: self._capacity[SLOTS]}
        """Only of the resources in use, because a Pod may offer thousands."""
        self._runs: list[Item] = []
        self._has_effects = False

    def takes(self, run: Item) -> bool:
        for resource, units in run.requests:
            if self.free.get(resource, self._capacity.get(resource, 0)) < units:
                return False
        if run.effects or self._has_effects:
            for other in self._runs:
                if _repels(run, other) or _repels(other, run):
                    return False
        return True

    def add(self, run: Item) -> None:
        self._runs.append(run)
        for resource, units in run.requests:
            self.free[resource] = self.free.get(resource, self._capacity.get(resource, 0)) - units
        if run.effects:
            self._has_effects = True
            if run.is_exclusive:
                self.free[SLOTS] = 0


def _repels(run: Item, other: Item) -> bool:
    """An effect of a Run is a term of its anti-affinity, or else the mark of a session."""
    for effect in run.effects:  # noqa: SIM110 - `any` takes twice as long
        if not isinstance(effect, Selector) or effect.matches(other.labels):
            return True
    return False
