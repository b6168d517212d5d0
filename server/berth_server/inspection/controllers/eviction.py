"""Predicts whether the Eviction API lets a drain evict a Pod, given the PodDisruptionBudgets.

A budget's stored status describes only the present. During a forecast Pods stop and start, so `BudgetModel` counts the
healthy Pods anew, as the disruption controller would. "Follows" names the function of Kubernetes that a rule follows.
"""

from collections.abc import Sequence

from berth_server.inspection.controllers.base import ControllerModel, OwnedPod
from berth_server.objects.budget import Budget
from berth_server.objects.updates import IntOrPercent


class BudgetModel:
    """One budget, with the models of the workloads whose Pods it selects. Build it before any of those models changes.

    Attributes:
        expected: The number of Pods that the workloads want.
        needed: The number of Pods that must stay healthy.
    """

    def __init__(self, name: str, budget: Budget, workloads: Sequence[ControllerModel]) -> None:
        self.name = name
        self.budget = budget
        self._workloads = workloads
        self.expected = sum(workload.wanted for workload in workloads)
        self.needed = self._count_needed_pods()

    def _count_needed_pods(self) -> int:
        """Follows `getExpectedPodCount`."""
        min_available = IntOrPercent.parse(self.budget.min_available)
        if min_available:
            return min_available.of(self.expected, round_up=True)

        max_unavailable = IntOrPercent.parse(self.budget.max_unavailable)
        if max_unavailable:
            may_be_unavailable = max_unavailable.of(self.expected, round_up=True)
            return max(self.expected - may_be_unavailable, 0)

        # Without either field, only the budget's status is known.
        return self.healthy - self.budget.allowed

    @property
    def pods(self) -> list[OwnedPod]:
        """The Pods that the budget selects now, without the terminating ones. Follows `getPodsForPdb`."""
        selects = self.budget.selector.matches
        active = (pod for workload in self._workloads for pod in workload.active)
        return [pod for pod in active if selects(pod.item.labels)]

    @property
    def healthy(self) -> int:
        """The number of selected Pods that are available. Follows `countHealthyPods`."""
        return sum(pod.is_available for pod in self.pods)

    def allows(self, pod: OwnedPod) -> bool:
        """Whether a Pod that has started may be evicted. Follows `EvictionREST.Create` and `checkAndDecrement`."""
        healthy = self.healthy
        has_enough_healthy = 0 < self.needed <= healthy
        always_evicts_unready = self.budget.evicts_unready  # unhealthyPodEvictionPolicy: AlwaysAllow
        if not pod.is_ready and (always_evicts_unready or has_enough_healthy):
            return True  # an unready Pod uses none of the budget
        # A failing budget allows nothing, as when the controller of its Pods has no scale subresource.
        return healthy > self.needed and not self.budget.is_failing


def may_evict(pod: OwnedPod, budgets: Sequence[BudgetModel]) -> bool:
    """Whether the Eviction API deletes a Pod that these budgets select.

    Follows `EvictionREST.Create` and `canIgnorePDB`.
    """
    if not pod.has_started or not budgets:
        return True
    if len(budgets) > 1:
        return False  # the API refuses a Pod with several budgets, whatever they allow
    return budgets[0].allows(pod)
