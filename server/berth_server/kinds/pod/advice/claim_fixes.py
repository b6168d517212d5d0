"""Proposes a fix for each PersistentVolumeClaim of a Pod that cannot get a volume as it is.

- A claim that is tied to a selected Node loses that annotation, so that another Node can be chosen.
- A claim that does not exist, or whose StorageClass does not, is created with a class that exists.

A proposal carries the claim as it would be after the fix, so that `inspection.remedies` can simulate it.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.kinds.pod.advice.rejections import NodeRejections
from berth_server.kinds.pod.model.node import NODES
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.facts import CLAIM, SELECTED_NODE, ClaimFacts, claim_of, class_of
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.objects.advice import ClaimFix, Remedy, RemedyKind
from berth_server.objects.related import Related
from berth_server.state.view import View

_MAX_CLASSES: Final = 4
"""How many StorageClasses are proposed for one claim."""


def propose_claim_fixes(rejections: NodeRejections, shortage: Shortage) -> Iterator[Ladder]:
    """Yield the fixes for each claim of the Pod that has no volume.

    A `Ladder` is a series of ever larger proposals. A claim's fix has no degrees, so each ladder has a single one.
    """
    view = rejections.view
    for use in rejections.needs.claims:
        if use in rejections.needs.ephemeral:
            continue  # Kubernetes creates this claim, not the user
        if view.is_forbidden(CLAIM):
            continue  # Berth may not list claims, so it cannot tell what is wrong
        yield from _fixes_for_claim(use, view, shortage)


def _fixes_for_claim(use: ClaimUse, view: View, shortage: Shortage) -> Iterator[Ladder]:
    claim = claim_of(view, use)
    if claim is None:
        yield from _propose_each_class(use, ClaimFacts(volume=""), "created", shortage)
    elif claim.volume:
        return
    elif claim.selected_node:
        message = f"the annotation {SELECTED_NODE} removed from claim {use.name}"
        yield _propose_claim(use, replace(claim, selected_node=None), message, storage_class="")
    elif class_of(view, claim) is None:
        # The class of a claim cannot be changed.
        yield from _propose_each_class(use, claim, "created again", shortage)


def _propose_each_class(use: ClaimUse, claim: ClaimFacts, verb: str, shortage: Shortage) -> Iterator[Ladder]:
    for class_name in _classes_to_propose(shortage):
        message = f"claim {use.name} {verb} with the StorageClass {class_name}"
        yield _propose_claim(use, replace(claim, storage_class=class_name), message, class_name)


def _classes_to_propose(shortage: Shortage) -> list[str]:
    """Return the names of some StorageClasses with WaitForFirstConsumer, the default class first.

    Only for these does a scheduler choose the volume, so others cannot be simulated.
    """
    classes = [stored for stored in shortage.state.related.values() if stored.kind == StorageClass.kind]
    waiting_classes = [stored for stored in classes if stored.value.waits]
    default_names = sorted(stored.name for stored in waiting_classes if stored.value.is_default)
    other_names = sorted(stored.name for stored in waiting_classes if not stored.value.is_default)
    return (default_names + other_names)[:_MAX_CLASSES]


def _propose_claim(use: ClaimUse, fixed_claim: ClaimFacts, message: str, storage_class: str) -> Ladder:
    """Return a ladder with one proposal, in which the claim `use` has become `fixed_claim`."""
    made_up_uid = f"fixed:{use.namespace}/{use.name}"
    stored_claim = Related(NODES, CLAIM, use.namespace, use.name, made_up_uid, version=0, value=fixed_claim)
    remedy = Remedy(RemedyKind.CLAIM, message, claim=ClaimFix(use.name, storage_class))
    proposal = Proposal(remedy, related=[stored_claim])
    return Ladder([proposal], lambda _parts: proposal)
