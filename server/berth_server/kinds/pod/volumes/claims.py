"""Finds the problems with a Pod's PersistentVolumeClaims that do not depend on a Node.

`refusal` finds a claim that keeps the Pod from every Node, for example because it is missing or being deleted.
`binding_caveats` reports the claims that Berth cannot evaluate, for example because it may not list volumes.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from berth_server.kinds.pod.model.spec import VOLUME_BINDING, ClaimUse, needs_of
from berth_server.kinds.pod.volumes.facts import (
    CLAIM,
    NO_PROVISIONER,
    VOLUME,
    ClaimFacts,
    ClassFacts,
    claim_of,
    class_of,
    driver_named,
    volume_of,
)
from berth_server.kinds.pod.volumes.objects import CSIDriver, CSIStorageCapacity, StorageClass
from berth_server.kinds.pod.volumes.templates import existing_claims, planned_claims
from berth_server.objects.item import Item
from berth_server.state.view import View

UNBOUND_IMMEDIATE: Final = "pod has unbound immediate PersistentVolumeClaims"


class VolumeRefusal(NamedTuple):
    """Why the NodeVolumes plugin rejects every Node: the name of the reason, and kube-scheduler's message."""

    reason: str
    message: str
    note: str = ""
    """Names the claim, if the message does not."""
    missing_kind: str = ""
    """The kind of object that does not exist, if the reason does not say it."""


def refusal(item: Item, view: View) -> VolumeRefusal | None:
    """Return the first problem with the Pod's claims, in the order in which kube-scheduler looks for them."""
    if view.is_forbidden(CLAIM):
        return None  # Berth cannot list claims, which `binding_caveats` reports
    uses = [(use, claim_of(view, use)) for use in existing_claims(item)]
    for use, claim in uses:
        if problem := _unusable_claim(item, use, claim):
            return problem
    # A provisional claim comes from a manifest or an old dump, so nobody knows whether it would be bound by now.
    stored = {use: claim for use, claim in uses if claim is not None and not claim.is_provisional}
    for use, claim in stored.items():
        if explanation := _why_not_ready(view, claim):
            lacks_class = not claim.volume and claim.storage_class and class_of(view, claim) is None
            missing_kind = StorageClass.kind if lacks_class else ""
            return VolumeRefusal("ClaimUnbound", UNBOUND_IMMEDIATE, f"claim {use.name} {explanation}", missing_kind)
    return _missing_volume(view, stored.values())


def _missing_volume(view: View, claims: Iterable[ClaimFacts]) -> VolumeRefusal | None:
    if view.is_forbidden(VOLUME):
        return None
    for claim in claims:
        if claim.volume and volume_of(view, claim) is None:
            return VolumeRefusal("VolumeNotFound", f'persistentvolume "{claim.volume}" not found')
    return None


def binding_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if Berth can neither look up nor choose the volume of a claim.

    A Pod that has a `refusal` gets no caveat, because it is known to fit nowhere.
    """
    uses = existing_claims(item)
    planned = planned_claims(item, view).values()  # the claims that would be created for a Pod that does not exist yet
    if not (uses or planned) or refusal(item, view):
        return
    if view.is_forbidden(CLAIM):
        yield f"{VOLUME_BINDING} (cannot list persistentvolumeclaims)"
    elif view.is_forbidden(VOLUME):
        yield f"{VOLUME_BINDING} (cannot list persistentvolumes)"
    else:
        existing = filter(None, (claim_of(view, use) for use in uses))
        unbound = [*planned, *(claim for claim in existing if not volume_of(view, claim))]
        if unlisted := next(filter(None, (_unlisted(view, claim) for claim in unbound)), ""):
            yield f"{VOLUME_BINDING} (cannot list {unlisted})"
        elif count := sum(waiting_class(view, claim) is None for claim in unbound):
            # Berth chooses volumes only for claims that wait for their first consumer, and these claims do not.
            yield f"{VOLUME_BINDING} ({count} unbound claim{'' if count == 1 else 's'})"


def waiting_class(view: View, claim: ClaimFacts) -> ClassFacts | None:
    """Return the StorageClass of an unbound claim if its binding mode is WaitForFirstConsumer, or else None."""
    storage_class = None if claim.volume else class_of(view, claim)
    return storage_class if storage_class is not None and storage_class.waits else None


def _unlisted(view: View, claim: ClaimFacts) -> str:
    """Return a resource that an unbound claim depends on and that Berth may not list, or an empty string."""
    if view.is_forbidden(StorageClass.kind):
        return "storageclasses"
    storage_class = waiting_class(view, claim)
    if storage_class is None or storage_class.provisioner in NO_PROVISIONER:
        return ""  # Berth has no volume provisioned for this claim, so drivers and their capacity do not matter
    if view.is_forbidden(CSIDriver.kind):
        return "csidrivers"
    is_reported = driver_named(view, storage_class.provisioner).reports_capacity
    return "csistoragecapacities" if is_reported and view.is_forbidden(CSIStorageCapacity.kind) else ""


def _unusable_claim(item: Item, use: ClaimUse, claim: ClaimFacts | None) -> VolumeRefusal | None:
    """Return a refusal if the claim is missing, lost or being deleted, or is an ephemeral claim of another Pod."""
    named = f'persistentvolumeclaim "{use.name}"'
    is_ephemeral = use in needs_of(item).ephemeral
    if claim is None:
        waiting = f"waiting for ephemeral volume controller to create the {named}"
        return VolumeRefusal("ClaimNotFound", waiting if is_ephemeral else f"{named} not found")
    if claim.is_lost:
        return VolumeRefusal("ClaimLost", f'{named} bound to non-existent persistentvolume "{claim.volume}"')
    if claim.is_deleting:
        return VolumeRefusal("ClaimDeleting", f"{named} is being deleted")
    # The owner of a provisional claim, which comes from a manifest or an old dump, is not checked.
    if is_ephemeral and not claim.is_provisional and claim.controller != item.uid:
        pod = f"{item.namespace}/{item.name}"
        return VolumeRefusal(
            "ClaimNotOwned", f"PVC {use.namespace}/{use.name} was not created for pod {pod} (pod is not owner)"
        )
    return None


def _why_not_ready(view: View, claim: ClaimFacts) -> str:
    """Explain why the Pod must wait for the volume controller to bind a claim, as the end of a sentence.

    Return "" if the claim is bound, if it waits for its first consumer, or if Berth may not read its class.
    """
    if claim.volume:
        return "" if claim.is_completed else f"is being bound to the volume {claim.volume}"
    if not claim.storage_class:
        return "has no StorageClass"
    storage_class = class_of(view, claim)
    if storage_class is None:
        return (
            ""
            if view.is_forbidden(StorageClass.kind)
            else f"has the StorageClass {claim.storage_class}, which does not exist"
        )
    return "" if storage_class.waits else f"has the StorageClass {claim.storage_class}, whose binding mode is Immediate"
