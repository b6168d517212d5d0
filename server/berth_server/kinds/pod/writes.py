"""Builds the writes for a Pod: the Binding, the PodScheduled condition and the eviction.

The API server merges conditions by type, so a patch can omit the other conditions. As with kube-scheduler, a Pod is
never failed: it stays Pending, and the condition explains why. Autoscalers add Nodes for Pods with the reason
`Unschedulable`, so that reason is only for Pods that the filters rejected.
"""

from typing import Final

import msgspec
from typing_extensions import override

from berth_server.framework.kind import KindWrites
from berth_server.kinds.pod.model.objects import EVALUATION_COMPLETED, PodCondition
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.candidate import POD, Candidate
from berth_server.objects.conditions import FALSE, SCHEDULER_ERROR, TRUE, OwnCondition
from berth_server.objects.item import Item
from berth_server.objects.stored_texts import (
    GROUP_EVICTION,
    RESERVED_BY_CALLER,
    eviction_message,
    reservation_in,
    reservation_message,
)
from berth_server.objects.writes import Binding, Deletion, EvictionWrites, StatusPatch

POD_SCHEDULED: Final = "PodScheduled"
UNSCHEDULABLE: Final = "Unschedulable"
DISRUPTION_TARGET: Final = "DisruptionTarget"
_PREEMPTION_REASON: Final = "PreemptionByScheduler"
_EVALUATED: Final = OwnCondition(EVALUATION_COMPLETED, TRUE, "DeferredPodResize", observes=True)
RESIZE_EVALUATED: Final = StatusPatch({}, [_EVALUATED])
"""Says that the deferred resize of a Pod fits its Node, so that nobody else needs to be evicted for it."""
_CONDITIONS: Final = msgspec.json.Decoder(list[PodCondition])


class PodWrites(KindWrites):
    """The writes for Pods. A binding is never taken back: if a Node is removed, Kubernetes itself deletes its Pods."""

    @override
    def assignment(self, item: Item, candidate: Candidate) -> Binding:
        return Binding(candidate.ref)

    @override
    def waiting(self, item: Item, message: str, reason: str = "", nominated: str | None = None) -> StatusPatch:
        """Return the patch that says why a Pod waits. `nominated` is a Node, "" to clear the field, or None to keep it.

        Here and below, `observes` gives a condition the Pod's generation as its observedGeneration.
        """
        condition = OwnCondition(POD_SCHEDULED, "False", reason or UNSCHEDULABLE, message, observes=True)
        if nominated is None:
            return StatusPatch({}, [condition])
        return StatusPatch({"nominatedNodeName": nominated or None}, [condition])  # null removes the field

    @override
    def end(self, item: Item, reason: str, message: str) -> StatusPatch:
        """Only report the reason, and clear the nomination. A Pod is never failed, so it stays Pending."""
        return self.waiting(item, f"{reason}: {message}", reason, nominated="")

    @override
    def invalidate(self, item: Item, sent: int, message: str = "", cause: str = "") -> StatusPatch:
        """Return a patch that bumps the Pod's resourceVersion, so that a binding sent at version `sent` fails.

        Only a real change bumps the version. The message includes `sent`, so it differs from that of any earlier call.
        `message` is what the Pod's condition says now, and `cause` is why the outcome of the binding is unknown.
        """
        unknown = f"the outcome of a binding at version {sent} was unknown"
        if cause:
            unknown += f" ({cause})"

        record = reservation_in(message)
        if record:  # the message stores a caller's reservation, which must not be lost
            return self.waiting(item, f"{unknown}; {reservation_message(record)}", RESERVED_BY_CALLER)
        return self.waiting(item, f"{unknown}: scheduling again", SCHEDULER_ERROR)

    @override
    def eviction(self, member: Item | None, preemptor: str, mark: str) -> EvictionWrites:
        """Return three writes: a condition that announces the eviction, the deletion, and the condition's withdrawal.

        As in kube-scheduler, the Pod is deleted, because the Eviction API would enforce its budgets.

        Args:
            member: A Pod that the capacity is freed for, if one is known.
            preemptor: The preemptor's kind in lowercase, such as `pod` or `podgroup`.
            mark: If the victim's whole group is evicted, a text that identifies that eviction. Otherwise "".
        """
        scheduler = "berth" if member is None else routing_of(member).scheduler
        message = f"{scheduler}: preempting to accommodate a higher priority {preemptor}"
        announced = [OwnCondition(DISRUPTION_TARGET, TRUE, _PREEMPTION_REASON, message, observes=True)]
        called_off = "the preemption was called off"
        if mark:
            announced.append(OwnCondition(GROUP_EVICTION, TRUE, _PREEMPTION_REASON, eviction_message(mark)))
            # With the mark, the withdrawal always changes the Pod. So an announcement of unknown outcome can no longer
            # be applied after it.
            called_off += f" ({mark})"

        withdrawn = [OwnCondition(condition.type, FALSE, "PreemptionCancelled", called_off) for condition in announced]
        return EvictionWrites(StatusPatch({}, announced), Deletion(), StatusPatch({}, withdrawn))


def shows_resize_evaluated(item: Item) -> bool:
    """Whether a Pod with a deferred resize has `RESIZE_EVALUATED`, for the current generation of its spec."""
    for condition in _conditions_of(item):
        is_evaluated = condition.type == _EVALUATED.type and condition.status == TRUE
        # An older API server drops `observedGeneration`. Writing the condition again would not help.
        is_current = condition.observed_generation in (None, item.generation)
        if is_evaluated and is_current:
            return True
    return False


def shows_rejection(item: Item) -> bool:
    """Whether the item's status says that no candidate fits. A Run has no reasons, so any message counts."""
    return bool(item.message) and shows_reason(item, UNSCHEDULABLE)


def shows_reason(item: Item, reason: str) -> bool:
    """Whether a Pod's PodScheduled condition has this reason, for the current generation of its spec.

    An empty `reason` means Unschedulable, as in `PodWrites.waiting`.
    """
    if item.kind != POD:
        return True  # only Pods show reasons
    wanted_reason = reason or UNSCHEDULABLE
    return any(
        condition.reason == wanted_reason and condition.observed_generation == item.generation
        for condition in _conditions_of(item)
    )


def _conditions_of(pod: Item) -> list[PodCondition]:
    """Decode the few conditions that the item keeps as JSON."""
    return _CONDITIONS.decode(pod.conditions or b"[]")
