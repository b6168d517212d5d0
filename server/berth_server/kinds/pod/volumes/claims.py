"""The states of a claim that keep a Pod from every Node, and the caveats about claims that Berth cannot evaluate."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from berth_server.kinds.pod.spec import VOLUME_BINDING, ClaimUse, needs_of
from berth_server.kinds.pod.volumes.facts import CLAIM, VOLUME, ClaimFacts, claim_of, class_of, volume_of
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.objects.item import Item
from berth_server.state.view import View

UNBOUND_IMMEDIATE: Final = "pod has unbound immediate PersistentVolumeClaims"


class Refusal(NamedTuple):
    """A reason of the NodeVolumes plugin, with kube-scheduler's message."""

    reason: str
    message: str


def refusal(item: Item, view: View) -> Refusal | None:
    """Return the first problem with the Pod's claims, in the order in which kube-scheduler looks for them."""
    if view.is_forbidden(CLAIM):
        return None
    uses = [(use, claim_of(view, use)) for use in needs_of(item).claims]
    for use, claim in uses:
        if found := _unusable(item, use, claim):
            return found
    stored = [claim for _, claim in uses if claim is not None and not claim.is_provisional]
    if any(_is_unbound_immediate(view, claim) for claim in stored):
        return Refusal("ClaimUnbound", UNBOUND_IMMEDIATE)
    for claim in () if view.is_forbidden(VOLUME) else stored:
        if claim.volume and volume_of(view, claim) is None:
            return Refusal("VolumeNotFound", f'persistentvolume "{claim.volume}" not found')
    return None


def binding_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat if Berth does not know the volume of a claim. A Pod that is refused anyway gets none."""
    uses = needs_of(item).claims
    if not uses or refusal(item, view):
        return
    if view.is_forbidden(CLAIM):
        yield f"{VOLUME_BINDING} (cannot list persistentvolumeclaims)"
    elif view.is_forbidden(VOLUME):
        yield f"{VOLUME_BINDING} (cannot list persistentvolumes)"
    elif unbound := sum(volume_of(view, claim_of(view, use)) is None for use in uses):
        yield f"{VOLUME_BINDING} ({unbound} unbound claim{'' if unbound == 1 else 's'})"


def _unusable(item: Item, use: ClaimUse, claim: ClaimFacts | None) -> Refusal | None:
    named, is_ephemeral = f'persistentvolumeclaim "{use.name}"', use in needs_of(item).ephemeral
    if claim is None:
        waiting = f"waiting for ephemeral volume controller to create the {named}"
        return Refusal("ClaimNotFound", waiting if is_ephemeral else f"{named} not found")
    if claim.is_lost:
        return Refusal("ClaimLost", f'{named} bound to non-existent persistentvolume "{claim.volume}"')
    if claim.is_deleting:
        return Refusal("ClaimDeleting", f"{named} is being deleted")
    if is_ephemeral and not claim.is_provisional and claim.controller != item.uid:
        pod = f"{item.namespace}/{item.name}"
        return Refusal(
            "ClaimNotOwned", f"PVC {use.namespace}/{use.name} was not created for pod {pod} (pod is not owner)"
        )
    return None


def _is_unbound_immediate(view: View, claim: ClaimFacts) -> bool:
    """Whether the claim is known to wait for the volume controller, and not for its first consumer."""
    if claim.volume:
        return not claim.is_completed
    if claim.storage_class and view.is_forbidden(StorageClass.kind):
        return False
    found = class_of(view, claim)
    return found is None or not found.waits
