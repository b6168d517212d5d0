"""The taint that keeps other schedulers off a Node while the victims of a preemption terminate.

Without the taint, kube-scheduler could bind one of its own Pods to the freed capacity, and the victims would have been
evicted for nothing. `placement.preemption` decides when a Node has the taint. This file builds the patches.
"""

from collections.abc import Collection

from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import NO_SCHEDULE, PREEMPTING, Taint, tolerated
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.selectors import MAX_LABEL
from berth_server.objects.writes import PatchObject


def own_taint(schedulers: Collection[str]) -> Taint:
    """Return the taint that this server puts on the Nodes of a preemption.

    The value is a scheduler name, cut to be a valid label value. It tells this taint from that of another Berth.
    """
    first_name = min(schedulers, default="")
    return Taint(PREEMPTING, first_name[:MAX_LABEL].rstrip("-."), NO_SCHEDULE)


def tolerates_taint(item: Item, schedulers: Collection[str]) -> bool:
    """Whether a Pod tolerates the taint of a preemption, and so may take the capacity that is being freed."""
    return tolerated(own_taint(schedulers), needs_of(item).tolerations)


def build_taint_patch(candidate: Candidate, own: Taint, *, present: bool) -> PatchObject | None:
    """Return the patch that adds the taint `own` to a Node if `present`, or else removes it. None if none is needed."""
    if present:
        return _patch_adding_taint(candidate, own)
    return _patch_removing_taint(candidate, own)


def _patch_adding_taint(node: Candidate, own: Taint) -> PatchObject | None:
    taints = facts_of(node).taints
    # A Node can have only one taint with this key. The taint of another Berth serves too, and is left to its owner.
    if any(taint.key == PREEMPTING for taint in taints):
        return None
    return _patch_replacing_taints(node, [*taints, own])


def _patch_removing_taint(node: Candidate, own: Taint) -> PatchObject | None:
    taints = facts_of(node).taints
    if own not in taints:
        return None
    return _patch_replacing_taints(node, [taint for taint in taints if taint != own])


def _patch_replacing_taints(node: Candidate, taints: list[Taint]) -> PatchObject | None:
    # If the Node has a malformed taint, which Berth could not read, the patch would lose it.
    if facts_of(node).fault is not None:
        return None
    encoded_taints = [_encode_taint(taint) for taint in taints]
    body = {"spec": {"taints": encoded_taints or None}}  # null removes the field
    return PatchObject(node.kind, "", node.name, node.uid, node.version, body)


def _encode_taint(taint: Taint) -> dict[str, str]:
    fields = {"key": taint.key, "value": taint.value, "effect": taint.effect, "timeAdded": taint.time_added}
    return {name: value for name, value in fields.items() if value}
