"""The to-do lists of a rehearsal, and the work that is parked because it cannot be done now.

A rehearsal ends when all to-do lists are empty. So an eviction that a budget refuses must not stay on its list: it
would be tried for ever. It is parked, and returns to the list after a change that may help.

A dict without values serves as an ordered set here.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field

from berth_server.inspection.controllers.base import OwnedPod
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.simulate.forecast.participant import Participant


@dataclass
class Agenda:
    """What the Eviction API, the controllers, the schedulers and the kubelets have yet to do."""

    to_evict: dict[OwnedPod, None] = field(default_factory=dict)
    to_sync: dict[Participant, None] = field(default_factory=dict)
    to_stop: dict[OwnedPod, None] = field(default_factory=dict)
    to_schedule: dict[OwnedPod, None] = field(default_factory=dict)
    to_start: dict[OwnedPod, None] = field(default_factory=dict)
    to_sync_after_refusal: dict[Participant, None] = field(default_factory=dict)
    """The controllers that try again to create a refused Pod. They back off, so by default they act last."""

    refused_evictions: dict[OwnedPod, None] = field(default_factory=dict)
    """The Pods that a budget protects. They are parked until any Pod starts."""
    refused_controllers: dict[Participant, None] = field(default_factory=dict)
    """The controllers whose Pod the API server has refused. They are parked until any Pod leaves its quotas."""
    unschedulable: dict[Hashable, list[OwnedPod]] = field(default_factory=dict)
    """The Pods that fit nowhere, by their class. They are parked until another Pod is bound, deleted or gone."""
    retried_pods: set[OwnedPod] = field(default_factory=set)
    """The Pods that were unschedulable, and have gone back to the scheduler at least once."""

    def queue_evictions(self, pods: Iterable[OwnedPod], chance: Chance) -> None:
        """Add Pods to the evictions, in an order that chance decides."""
        self.to_evict |= dict.fromkeys(chance.ranked(pods))

    def retry_evictions(self, chance: Chance) -> None:
        """Put the refused evictions back on their list."""
        self.queue_evictions(self.refused_evictions, chance)
        self.refused_evictions.clear()

    def retry_controllers(self) -> None:
        """Let the controllers with a refused Pod try again."""
        self.to_sync_after_refusal |= self.refused_controllers
        self.refused_controllers.clear()

    def retry_scheduling(self, pod_class: Hashable) -> None:
        """Give the unschedulable Pods of one class back to the scheduler."""
        pods = self.unschedulable.pop(pod_class)
        self.retried_pods.update(pods)
        self.to_schedule |= dict.fromkeys(pods)
