"""The choice for one claim, and the PreBind steps that make it come true.

Each write is conditional on the version at which the choice was made. So a volume that changes, or that another
scheduler takes, is never overwritten, and a write that another component undoes is not repeated.
"""

from typing import Any, Final

from berth_server.framework.binding import Await, Fail, PreBindStep, Send
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.volumes.facts import CLAIM, SELECTED_NODE, VOLUME, ClaimFacts, VolumeFacts, volume_of
from berth_server.objects.assumptions import Assumptions
from berth_server.objects.frozen import Frozen
from berth_server.objects.related import Related
from berth_server.objects.writes import PatchObject
from berth_server.state.view import View

_BOUND_BY_CONTROLLER: Final = "pv.kubernetes.io/bound-by-controller"


class VolumeChoice(Frozen):
    """The value of an Assumption: either an existing volume, or the Node for which one is provisioned."""

    claim_uid: str
    version: int
    """The version of the object to write: the volume, or else the claim."""
    volume: str = ""
    node: str = ""
    storage_class: str = ""
    size: int = 0
    """The class and the bytes to provision."""


def next_step(assumed: Assumptions, view: View) -> PreBindStep:
    """Return the first failure, or else all pending writes with the volumes first, or else the first wait."""
    steps = [_step(ClaimUse(*assumption.claim), assumption.value, view) for assumption in assumed]
    if failure := next((step for step in steps if isinstance(step, Fail)), None):
        return failure
    if writes := [step for step in steps if isinstance(step, PatchObject)]:
        writes.sort(key=lambda write: write.kind == CLAIM)
        return Send(writes)
    return next((step for step in steps if isinstance(step, Await)), None)


def _step(use: ClaimUse, choice: Any, view: View) -> PatchObject | Await | Fail | None:
    stored = view.related_object(CLAIM, use.namespace, use.name)
    title = f"{CLAIM} {use.namespace}/{use.name}"
    if stored is None or stored.uid != choice.claim_uid or stored.value.is_deleting:
        return Fail(f"{title} was deleted")
    claim: ClaimFacts = stored.value
    if claim.volume:
        # The check before the bind finds out whether the Node can reach that volume.
        if claim.is_completed and volume_of(view, claim) is not None:
            return None
        if choice.volume == claim.volume and volume_of(view, claim) is None:
            return Fail(f"{VOLUME} {choice.volume} was deleted")
        return Await(f"{title} to be bound to {VOLUME} {claim.volume}", [stored.uid])
    return _bind(use, stored, choice, view) if choice.volume else _provision(stored, title, choice)


def _bind(use: ClaimUse, claim: Related, choice: VolumeChoice, view: View) -> PatchObject | Await | Fail:
    stored = view.related_object(VOLUME, "", choice.volume)
    title = f"{VOLUME} {choice.volume}"
    if stored is None:
        return Fail(f"{title} was deleted")
    volume: VolumeFacts = stored.value
    if volume.claim == use and volume.claim_uid == claim.uid:
        return Await(f"{CLAIM} {use.namespace}/{use.name} to be bound to {title}", [claim.uid, stored.uid])
    if stored.version != choice.version:
        what = "was changed" if volume.claim in (None, use) else "was given to another claim"
        return Fail(f"{title} {what} after it was chosen for {CLAIM} {use.namespace}/{use.name}")
    reference = {"apiVersion": "v1", "kind": CLAIM, "namespace": use.namespace, "name": use.name, "uid": claim.uid}
    body: dict[str, Any] = {"spec": {"claimRef": reference | {"resourceVersion": str(claim.version)}}}
    if volume.claim is None:
        # With this annotation, the volume controller frees the volume again if the claim gets another one.
        body["metadata"] = {"annotations": {_BOUND_BY_CONTROLLER: "yes"}}
    return PatchObject(VOLUME, "", stored.name, stored.uid, stored.version, body)


def _provision(stored: Related, title: str, choice: VolumeChoice) -> PatchObject | Await | Fail:
    selected = stored.value.selected_node
    if selected == choice.node:
        return Await(f"{title} to be provisioned", [stored.uid])
    if selected is not None:
        return Fail(f"{title} is being provisioned for another Node")
    if stored.version != choice.version:
        # A provisioner that cannot serve a Node removes the annotation.
        return Fail(f"{title} was changed, or its provisioner has refused Node {choice.node}", is_refusal=True)
    body = {"metadata": {"annotations": {SELECTED_NODE: choice.node}}}
    return PatchObject(CLAIM, stored.namespace, stored.name, stored.uid, stored.version, body)
