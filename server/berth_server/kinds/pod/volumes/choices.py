"""PreBind for volumes: computes the writes that give each claim what Reserve has chosen for it.

- For an existing volume, Berth sets the volume's `claimRef`, and waits for the volume controller to bind the two.
- For a new volume, Berth annotates the claim with the Node, and waits for the provisioner to create the volume.

Each write is conditional on the version at which the choice was made. So a volume that changes, or that another
scheduler takes, is never overwritten, and a write that another component undoes is not repeated.
"""

from typing import Any, Final

from berth_server.framework.extension_points import PreBindFailure, PreBindStep, PreBindWait, PreBindWrite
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
    steps = [_next_step_for_claim(ClaimUse(*assumption.claim), assumption.value, view) for assumption in assumed]

    failures = [step for step in steps if isinstance(step, PreBindFailure)]
    if failures:
        return failures[0]

    sends = [step for step in steps if isinstance(step, PreBindWrite)]
    if sends:
        writes = [write for send in sends for write in send.writes]
        volume_writes = [write for write in writes if isinstance(write, PatchObject) and write.kind == VOLUME]
        claim_writes = [write for write in writes if write not in volume_writes]
        return PreBindWrite(volume_writes + claim_writes, sends[0].then_awaits)

    waits = [step for step in steps if isinstance(step, PreBindWait)]
    return waits[0] if waits else None


def _next_step_for_claim(use: ClaimUse, choice: Any, view: View) -> PreBindStep:
    """Return the next step for one claim, or None if it is bound. `choice` is a VolumeChoice."""
    claim = view.related_object(CLAIM, use.namespace, use.name)
    if claim is None or claim.uid != choice.claim_uid or claim.value.is_deleting:
        return PreBindFailure(f"{_claim_title(use)} was deleted")

    if claim.value.volume:
        return _await_completed_binding(use, claim, choice, view)
    if choice.volume:
        return _bind_existing_volume(use, claim, choice, view)
    return _provision_new_volume(use, claim, choice)


def _await_completed_binding(
    use: ClaimUse, claim: Related, choice: VolumeChoice, view: View
) -> PreBindWait | PreBindFailure | None:
    """Return the next step for a claim that names a volume already, or None if the two are bound.

    This may be another volume than the chosen one. The check before the bind finds out whether the Node can reach it.
    """
    facts: ClaimFacts = claim.value
    volume_exists = volume_of(view, facts) is not None
    if facts.is_completed and volume_exists:
        return None
    if choice.volume == facts.volume and not volume_exists:
        return PreBindFailure(f"{VOLUME} {choice.volume} was deleted")
    return PreBindWait(f"{_claim_title(use)} to be bound to {VOLUME} {facts.volume}", uids=[claim.uid])


def _bind_existing_volume(
    use: ClaimUse, claim: Related, choice: VolumeChoice, view: View
) -> PreBindWrite | PreBindWait | PreBindFailure:
    """Return the next step in binding the chosen volume to the claim."""
    volume = view.related_object(VOLUME, namespace="", name=choice.volume)
    volume_title = f"{VOLUME} {choice.volume}"
    if volume is None:
        return PreBindFailure(f"{volume_title} was deleted")

    facts: VolumeFacts = volume.value
    awaited = f"{_claim_title(use)} to be bound to {volume_title}"
    is_claim_ref_written = facts.claim == use and facts.claim_uid == claim.uid
    if is_claim_ref_written:
        return PreBindWait(awaited, uids=[claim.uid, volume.uid])
    if volume.version != choice.version:
        what = "was changed" if facts.claim in (None, use) else "was given to another claim"
        return PreBindFailure(f"{volume_title} {what} after it was chosen for {_claim_title(use)}")
    return PreBindWrite([_write_claim_ref(volume, use, claim)], then_awaits=awaited)


def _write_claim_ref(volume: Related, use: ClaimUse, claim: Related) -> PatchObject:
    claim_ref = {
        "apiVersion": "v1",
        "kind": CLAIM,
        "namespace": use.namespace,
        "name": use.name,
        "uid": claim.uid,
        "resourceVersion": str(claim.version),
    }
    body: dict[str, Any] = {"spec": {"claimRef": claim_ref}}
    if volume.value.claim is None:
        # With this annotation, the volume controller frees the volume again if the claim gets another one.
        body["metadata"] = {"annotations": {_BOUND_BY_CONTROLLER: "yes"}}
    return PatchObject(VOLUME, namespace="", name=volume.name, uid=volume.uid, version=volume.version, body=body)


def _provision_new_volume(
    use: ClaimUse, claim: Related, choice: VolumeChoice
) -> PreBindWrite | PreBindWait | PreBindFailure:
    """Return the next step in having a volume provisioned for the claim."""
    title = _claim_title(use)
    awaited = f"{title} to be provisioned"
    selected_node = claim.value.selected_node
    if selected_node == choice.node:
        return PreBindWait(awaited, uids=[claim.uid])
    if selected_node is not None:
        return PreBindFailure(f"{title} is being provisioned for another Node")
    if claim.version != choice.version:
        # A provisioner that cannot serve a Node removes the annotation. After a refusal, the Pod prefers other Nodes.
        return PreBindFailure(
            f"{title} was changed, or its provisioner has refused Node {choice.node}", is_refusal=True
        )

    body = {"metadata": {"annotations": {SELECTED_NODE: choice.node}}}
    return PreBindWrite(
        [PatchObject(CLAIM, claim.namespace, claim.name, claim.uid, claim.version, body)], then_awaits=awaited
    )


def _claim_title(use: ClaimUse) -> str:
    return f"{CLAIM} {use.namespace}/{use.name}"
