"""The model of a DaemonSet. A slot is the row of a Node."""

from collections.abc import Iterable

from typing_extensions import override

from berth_server.kinds.pod.controllers.base import NewPod, NextStep, OwnedPod, SlottedModel
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.objects.updates import Strategy


class DaemonSetModel(SlottedModel):
    """Call `select` after `apply`."""

    _selected: frozenset[int] = frozenset()
    _allowed: frozenset[int] = frozenset()

    def select(self, rows: Iterable[int], allowed: Iterable[int]) -> None:
        """Set the Nodes that get a Pod, and those on which one may stay: a NoSchedule taint removes none."""
        self._selected, self._allowed = frozenset(rows), frozenset(allowed)
        self.wanted = len(self._selected)
        self._classify({*self._by_slot, *self._selected})

    @property
    @override
    def limits(self) -> tuple[int, int]:
        if self.policy.strategy is not Strategy.ROLLING:
            return 0, 0
        surge = self.policy.max_surge.of(self.wanted, round_up=True)
        return surge, self.policy.max_unavailable.of(self.wanted, round_up=True) or int(not surge)

    @property
    @override
    def is_complete(self) -> bool:
        # The status describes the oldest Pod of each Node, even while it terminates.
        return not self._outdated and self._selected.isdisjoint(self._unsettled)

    @override
    def sync(self, chance: Chance) -> NextStep:
        busy = {
            slot: [pod for pod in self._by_slot[slot] if not pod.is_terminating] for slot in sorted(self._unsettled)
        }
        surge, unavailable = self.limits
        # Without a surge, a new Pod waits until the old one is gone.
        empty = [slot for slot, pods in busy.items() if not (pods if surge else self._by_slot[slot])]
        create = [NewPod(self.target, slot) for slot in chance.raced(empty) if self._is_wanted(slot)]
        delete = [pod for slot, pods in busy.items() for pod in self._superfluous(slot, pods)]
        if create or delete or self.policy.strategy is not Strategy.ROLLING:
            return NextStep(create, delete)
        return self._surge(busy, surge, chance) if surge else self._replace(busy, unavailable, chance)

    def _superfluous(self, slot: int, pods: list[OwnedPod]) -> list[OwnedPod]:
        if slot not in self._allowed:
            return pods
        if not self.policy.max_surge.amount:
            return pods[1:]
        new = [pod for pod in pods if pod.revision == self.target]
        old = [pod for pod in pods if pod.revision != self.target]
        is_replaced = new and old and (new[0].is_available or not old[0].is_ready)
        return new[1:] + (old if is_replaced else old[1:])

    def _replace(self, busy: dict[int, list[OwnedPod]], limit: int, chance: Chance) -> NextStep:
        """A Node counts as unavailable while it has a terminating Pod, even if it is to get no new one."""
        unavailable = sum(not (pods and pods[0].is_available) for pods in busy.values())
        old = self._lone_old_pods(busy)
        broken = [pod for pod in old if not pod.is_available]
        return NextStep(delete=broken + self._next(old, limit - unavailable, chance))

    def _surge(self, busy: dict[int, list[OwnedPod]], limit: int, chance: Chance) -> NextStep:
        surging = sum(len(pods) > 1 for pods in busy.values())
        old = self._lone_old_pods(busy)
        wanted = [pod for pod in old if self._is_wanted(pod.slot)]
        replaced = [pod for pod in wanted if not pod.is_available] + self._next(wanted, limit - surging, chance)
        unwanted = [pod for pod in old if not self._is_wanted(pod.slot)]
        return NextStep([NewPod(self.target, pod.slot) for pod in replaced], unwanted)

    def _lone_old_pods(self, busy: dict[int, list[OwnedPod]]) -> list[OwnedPod]:
        return [pods[0] for pods in busy.values() if len(pods) == 1 and pods[0].revision != self.target]

    def _next(self, old: list[OwnedPod], count: int, chance: Chance) -> list[OwnedPod]:
        """Return available old Pods. The controller takes the Nodes in no particular order."""
        if count <= 0:
            return []
        slots = sorted([*self._outdated, *(pod.slot for pod in old if pod.is_available)])
        chosen = [slots.pop(chance.one_of(range(len(slots)))) for _ in slots[:count]]
        return [pod for slot in chosen for pod in self._by_slot[slot] if pod.is_available]

    @override
    def _is_wanted(self, slot: int) -> bool:
        return slot in self._selected
