"""PreBind for volumes: computes the writes that give each claim what Reserve has chosen for it.

- For an existing volume, Berth sets the volume's `claimRef`, and waits for the volume controller to bind the two.
- For a new volume, Berth annotates the claim with the Node, and waits for the provisioner to create the volume.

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
    """What one claim gets: either the existing `volume`, or a new one for `node`.

    This is the value of an Assumption.
    """

    claim_uid: str
    version: int
    """The version of the object to write: the volume, or else the claim."""
    volume: str = ""
    node: str = ""
    storage_class: str = ""
    size: int = 0
    """The bytes to provision from `storage_class`. Both are set only with `node`."""


def next_step(assumed: Assumptions, view: View) -> PreBindStep:
    """Return the next step of PreBind for all of a Pod's claims, or None if all are bound.

    That is the first failure, or else all pending writes (volumes before claims), or else the first wait.
    """
    steps = [_step(ClaimUse(*assumption.claim), assumption.value, view) for assumption in assumed]
    if failure := next((step for step in steps if isinstance(step, Fail)), None):
        return failure
    if writes := [step for step in steps if isinstance(step, PatchObject)]:
        writes.sort(key=lambda write: write.kind == CLAIM)  # False sorts first, so volumes come before claims
        return Send(writes)
    return next((step for step in steps if isinstance(step, Await)), None)


def _step(use: ClaimUse, choice: Any, view: View) -> PatchObject | Await | Fail | None:
    """Return the next step for one claim, or None if it is bound. `choice` is a VolumeChoice."""
    stored = view.related_object(CLAIM, use.namespace, use.name)
    title = f"{CLAIM} {use.namespace}/{use.name}"
    if stored is None or stored.uid != choice.claim_uid or stored.value.is_deleting:
        return Fail(f"{title} was deleted")
    claim: ClaimFacts = stored.value
    if claim.volume:
        # This may be another volume than the chosen one. The check before the bind finds out whether the Node can reach
        # it.
        if claim.is_completed and volume_of(view, claim) is not None:
            return None
        if choice.volume == claim.volume and volume_of(view, claim) is None:
            return Fail(f"{VOLUME} {choice.volume} was deleted")
        return Await(f"{title} to be bound to {VOLUME} {claim.volume}", uids=[stored.uid])
    return _bind(use, stored, choice, view) if choice.volume else _provision(stored, title, choice)


def _bind(use: ClaimUse, claim: Related, choice: VolumeChoice, view: View) -> PatchObject | Await | Fail:
    """Return the next step in binding an existing volume to the claim."""
    stored = view.related_object(VOLUME, namespace="", name=choice.volume)
    title = f"{VOLUME} {choice.volume}"
    if stored is None:
        return Fail(f"{title} was deleted")
    volume: VolumeFacts = stored.value
    if volume.claim == use and volume.claim_uid == claim.uid:  # the volume's `claimRef` is written already
        return Await(f"{CLAIM} {use.namespace}/{use.name} to be bound to {title}", uids=[claim.uid, stored.uid])
    if stored.version != choice.version:
        what = "was changed" if volume.claim in (None, use) else "was given to another claim"
        return Fail(f"{title} {what} after it was chosen for {CLAIM} {use.namespace}/{use.name}")
    reference = {"apiVersion": "v1", "kind": CLAIM, "namespace": use.namespace, "name": use.name, "uid": claim.uid}
    body: dict[str, Any] = {"spec": {"claimRef": reference | {"resourceVersion": str(claim.version)}}}
    if volume.claim is None:
        # With this annotation, the volume controller frees the volume again if the claim gets another one.
        body["metadata"] = {"annotations": {_BOUND_BY_CONTROLLER: "yes"}}
    return PatchObject(VOLUME, namespace="", name=stored.name, uid=stored.uid, version=stored.version, body=body)


def _provision(stored: Related, title: str, choice: VolumeChoice) -> PatchObject | Await | Fail:
    """Return the next step in having a volume provisioned for the claim `stored`."""
    selected = stored.value.selected_node
    if selected == choice.node:
        return Await(f"{title} to be provisioned", uids=[stored.uid])
    if selected is not None:
        return Fail(f"{title} is being provisioned for another Node")
    if stored.version != choice.version:
        # A provisioner that cannot serve a Node removes the annotation. After a refusal, the Pod prefers other Nodes.
        return Fail(f"{title} was changed, or its provisioner has refused Node {choice.node}", is_refusal=True)
    body = {"metadata": {"annotations": {SELECTED_NODE: choice.node}}}
    return PatchObject(CLAIM, stored.namespace, stored.name, stored.uid, stored.version, body)
