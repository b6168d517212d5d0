"""Names the PersistentVolume that seems to be meant for an unbound claim, and why the claim cannot have it."""

from collections.abc import Iterable, Iterator

from berth.amounts import needed, rounded
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.culprits import listed, term_text
from berth_server.kinds.pod.volumes.facts import NO_PROVISIONER, VOLUME, ClaimFacts, VolumeFacts, claim_of, class_of
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.state.view import View


def unusable_volumes(item: Item, view: View, related: Iterable[Related]) -> Iterator[str]:
    """Yield a sentence for each claim of the Pod that needs an existing volume, and that one nearly matches."""
    volumes: dict[str, VolumeFacts] = {thing.name: thing.value for thing in related if thing.kind == VOLUME}
    for use in needs_of(item).claims:
        claim = claim_of(view, use)
        if claim is None or claim.is_completed:
            continue
        if claim.volume and claim.volume not in volumes and not view.is_forbidden(VOLUME):
            yield f"PersistentVolume {claim.volume} does not exist."
        misses = {
            name: list(_mismatches(volume, use, claim))
            for name, volume in volumes.items()
            if _may_be_meant(view, name, volume, use, claim)
        }
        if not misses:
            continue
        name = min(misses, key=lambda name: (volumes[name].claim != use, len(misses[name]), name))
        if misses[name]:
            yield f"PersistentVolume {name} {', and '.join(misses[name])}."
        elif terms := volumes[name].nodes:
            site = listed(map(term_text, terms), " or ")
            yield f"PersistentVolume {name} matches claim {use.name}, but needs a Node with {site}."


def _may_be_meant(view: View, name: str, volume: VolumeFacts, use: ClaimUse, claim: ClaimFacts) -> bool:
    if claim.volume:
        return name == claim.volume
    storage_class = class_of(view, claim)
    if storage_class is not None and storage_class.provisioner not in NO_PROVISIONER:
        return volume.claim == use
    # Do not suggest a released volume of another StorageClass.
    is_left_over = volume.is_released and volume.storage_class == claim.storage_class
    return volume.claim in (None, use) or is_left_over


def _mismatches(volume: VolumeFacts, use: ClaimUse, claim: ClaimFacts) -> Iterator[str]:
    offer = volume.offer
    request = claim.request
    if volume.storage_class != claim.storage_class:
        yield f"has the StorageClass {volume.storage_class}" if volume.storage_class else "has no StorageClass"
    if offer.size < request.size:
        yield f"has {rounded(POD, 'storage', offer.size)} of the {needed(POD, 'storage', request.size)} that are needed"
    if modes := request.access_modes - offer.access_modes:
        yield f"lacks the access mode {listed(sorted(modes))}"
    if offer.volume_mode != request.volume_mode:
        yield f"has the volume mode {offer.volume_mode}"
    if not claim.volume and not claim.selector.matches(volume.labels):
        yield "does not match the claim's selector"
    if volume.is_deleting:
        yield "is being deleted"
    elif volume.is_released:
        yield "is Released: it keeps the data of a deleted claim, and binds again once its spec.claimRef is removed"
    elif volume.claim not in (None, use):
        yield "belongs to another claim"
