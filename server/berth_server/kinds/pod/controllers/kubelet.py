"""The rules by which a forecast decides whether a bound Pod starts, and whether a deleted one goes away.

A place on a Node is not enough. The Node may be dead, the Pod's image may be missing, or its disk may still be attached
to another Node. "Follows" names the function of Kubernetes that a rule follows.
"""

from collections.abc import Iterator
from typing import Final

from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.disks import InlineDisk
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.readiness import INIT_RUNNING
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.model.stored import StoredController
from berth_server.kinds.pod.model.taints import NO_EXECUTE, NO_SCHEDULE, Taint, parse_tolerations, tolerated
from berth_server.kinds.pod.volumes.facts import claim_of, class_of, driver_named, volume_of
from berth_server.kinds.pod.volumes.objects import CSIDriver
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.objects.candidate import Candidate
from berth_server.objects.faults import Faults
from berth_server.objects.item import Item
from berth_server.objects.template import at
from berth_server.state.view import View

VolumeUse = ClaimUse | InlineDisk
_UNREACHABLE: Final = Taint("node.kubernetes.io/unreachable", "", NO_EXECUTE)
_SHARED_MODES: Final = frozenset(("ReadWriteMany", "ReadOnlyMany"))


def is_dead(candidate: Candidate, chance: Chance) -> bool:
    """Whether no Pod starts or stops on a Node: it is unreachable, or it is NotReady and does not recover.

    A Node with the taint out-of-service does not count as dead, because Kubernetes deletes its Pods by force. Follows
    `monitorNodeHealth` and `gcTerminating`.
    """
    if candidate.pool != NODES:
        return False
    facts = facts_of(candidate)
    # Taints give signs such as "NotReady". A condition reads "Ready=False: message", and gives "Ready=False".
    signs = {taint.condition for taint in facts.taints} | {text.partition(":")[0] for text in facts.conditions}
    if "OutOfService" in signs:
        return False
    if signs & {"Unreachable", "Ready=Unknown"}:
        return True
    is_not_ready = bool(signs & {"NotReady", "Ready=False"})
    # Berth cannot know whether such a Node recovers, so each rehearsal assumes one answer.
    return is_not_ready and not chance.assumes("whether the NotReady Nodes recover")


def leaves_dead_node(item: Item, controller: StoredController | None) -> bool:
    """Whether Kubernetes deletes the Pod some minutes after its Node has died. Follows `processPodOnNode`."""
    # Only the template says for how long a toleration lasts.
    stated = at(controller and controller.spec.template, "spec").get("tolerations")
    in_template = stated if isinstance(stated, list) else []
    lasting = [toleration for toleration in in_template if at(toleration).get("tolerationSeconds") is None]
    if tolerated(_UNREACHABLE, parse_tolerations(lasting, Faults())):
        return False
    tolerations = needs_of(item).tolerations
    # A DaemonSet's Pod tolerates a dead Node for ever. So may a Pod with a toleration for every key.
    may_tolerate_any_key = any(not toleration.key and toleration.effect != NO_SCHEDULE for toleration in tolerations)
    return not item.is_daemon and not may_tolerate_any_key


def is_failing(item: Item) -> bool:
    """Whether an existing Pod is not ready for a reason of its own, such as its image or its probes."""
    if item.phase != "Pending" or item.kind != POD:
        return item.unready
    stall = routing_of(item).stall  # what the kubelet reports. The two reasons below are part of a normal start.
    return stall is not None and stall.reason not in ("ContainerCreating", INIT_RUNNING)


def lacks_image(pod: Item) -> bool:
    """Whether a Pod waits with a reason such as ImagePullBackOff or InvalidImageName."""
    stall = routing_of(pod).stall
    return stall is not None and "Image" in stall.reason


def exclusive_volumes(item: Item, view: View) -> Iterator[VolumeUse]:
    """Yield the Pod's volumes that can be attached to only one Node at a time. No scheduler takes that into account."""
    if item.kind == POD:
        # Of the inline disks, only those that have moved to a CSI driver are known to be attached.
        yield from (disk for disk in needs_of(item).disks if disk.driver and not disk.read_only)
        yield from (use for use in existing_claims(item) if _is_exclusive(use, view))


def is_unbound(use: VolumeUse, view: View) -> bool:
    """Whether `use` is a claim that has no volume yet."""
    return isinstance(use, ClaimUse) and volume_of(view, claim_of(view, use)) is None


def _is_exclusive(use: ClaimUse, view: View) -> bool:
    """Whether a claim's volume is attached to a Node, and has no access mode for several Nodes.

    For an unbound claim, the driver of its StorageClass decides. Follows `IsMultiAttachAllowed` and `CanAttach`.
    """
    claim = claim_of(view, use)
    if volume := volume_of(view, claim):
        attaches = driver_named(view, volume.driver).attaches if volume.driver else volume.is_attachable
        modes = volume.offer.access_modes
    elif claim and (storage_class := class_of(view, claim)):
        if not view.related(CSIDriver.kind, "", storage_class.provisioner):
            return False  # without a CSIDriver object, nothing says that the new volume will be attached
        attaches = driver_named(view, storage_class.provisioner).attaches
        modes = claim.request.access_modes
    else:
        return False
    return attaches and bool(modes) and modes.isdisjoint(_SHARED_MODES)
