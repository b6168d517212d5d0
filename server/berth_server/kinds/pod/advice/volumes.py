"""Writes the sentences that explain why a Pod's volumes keep it from the Nodes.

For a bound claim they say where the volume is: "claim data is bound to Node n1, which no longer exists". For an unbound
claim they say why it cannot have the PersistentVolume that seems to be meant for it: "PersistentVolume pv-1 lacks the
access mode ReadWriteMany".
"""

from collections.abc import Iterable, Iterator
from typing import Final

from berth.amounts import needed, rounded
from berth_server.kinds.pod.model.affinity import HOSTNAME
from berth_server.kinds.pod.model.finalizers import held_by
from berth_server.kinds.pod.model.node_masks import any_term
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeTerm
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.culprits import listed, term_text
from berth_server.kinds.pod.simulation.changes import NAME_LABELS
from berth_server.kinds.pod.volumes.facts import (
    NO_PROVISIONER,
    VOLUME,
    ClaimFacts,
    VolumeFacts,
    claim_of,
    class_of,
    volume_of,
)
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.state.view import View

_PROTECTION: Final = "kubernetes.io/pvc-protection"


def unusable_volumes(item: Item, view: View, related: Iterable[Related]) -> Iterator[str]:
    """Yield, for each unbound claim of the Pod, why the PersistentVolume that comes nearest cannot be used.

    The nearest volume is one whose claimRef names the claim, or else the one with the fewest mismatches.
    """
    volumes: dict[str, VolumeFacts] = {obj.name: obj.value for obj in related if obj.kind == VOLUME}
    for use in needs_of(item).claims:
        claim = claim_of(view, use)
        if claim is None or claim.is_completed:
            continue  # the claim does not exist, or its binding is complete
        if claim.volume and claim.volume not in volumes and not view.is_forbidden(VOLUME):
            yield f"PersistentVolume {claim.volume} does not exist."
        mismatches = {
            name: list(_mismatches(volume, use, claim))
            for name, volume in volumes.items()
            if _may_be_meant(view, name, volume, use, claim)
        }
        if not mismatches:
            continue
        name = min(mismatches, key=lambda name: (volumes[name].claim != use, len(mismatches[name]), name))
        if mismatches[name]:
            yield f"PersistentVolume {name} {', and '.join(mismatches[name])}."
        elif terms := volumes[name].nodes:  # the volume matches, so its node affinity must be in the way
            site = listed(map(term_text, terms), " or ")
            absent = "" if any_term(view, terms).any() else ", which no Node has"
            yield f"PersistentVolume {name} matches claim {use.name}, but needs a Node with {site}{absent}."


def of_deleted_claim(name: str, claim: ClaimFacts | None) -> Iterator[str]:
    """Yield sentences about the finalizers that keep a claim, if it is being deleted."""
    if claim is None or claim.deletion is None:
        return
    yield f"Claim {name} is {held_by(claim.deletion)}."
    if _PROTECTION in claim.deletion.message:
        yield f"Kubernetes keeps {_PROTECTION} until no Pod on a Node uses the claim."


def sites(item: Item, view: View) -> Iterator[str]:
    """Yield a clause with the location of each bound volume of the Pod that is tied to some Nodes or zones."""
    for use in needs_of(item).claims:
        if (volume := volume_of(view, claim_of(view, use))) is None:
            continue
        if node := _lost_node(volume, view):
            yield f"claim {use.name} is bound to Node {node}, which no longer exists"
            continue
        zones = [f"{key}={listed(sorted(values), ' or ')}" for key, values in volume.zones]
        if site := listed(map(term_text, volume.nodes or ()), " or ") or listed(zones, " and "):
            yield f"claim {use.name} is bound to {site}{'' if _has_nodes(volume, view) else ', which no Node has'}"


def of_lost_nodes(item: Item, view: View) -> Iterator[str]:
    """Yield what can be done about each claim whose volume is on a Node that is gone. No new Node would help."""
    for use in needs_of(item).claims:
        volume = volume_of(view, claim_of(view, use))
        if volume and (node := _lost_node(volume, view)):
            yield (
                f"Bring Node {node} back with its disk. Or give up the data: delete claim {use.name} and the Pod,"
                " and have both created again."
            )


def _lost_node(volume: VolumeFacts, view: View) -> str:
    """Return the name of the one Node that a local volume is on, if the cluster no longer has that Node, or else ""."""
    terms = volume.nodes or ()
    if len(terms) != 1:
        return ""  # the volume's node affinity does not tie it to a single Node
    if any_term(view, terms).any():
        return ""  # an existing Node matches
    for rule in terms[0].requirements:
        if rule.key.endswith(NAME_LABELS) and rule.operator is NodeOperator.IN and len(rule.values) == 1:
            (name,) = rule.values
            # A Node that is there may only lack the label, as while its CSI driver is down.
            is_there = view.candidate_named(name) or any_term(view, [NodeTerm((rule,))]).any()
            every_node_has_key = rule.key == HOSTNAME or view.domains(rule.key).present.all()
            return name if every_node_has_key and not is_there else ""
    return ""


def _has_nodes(volume: VolumeFacts, view: View) -> bool:
    """Whether some Node may have the labels that a volume asks for."""
    if volume.nodes:
        return bool(any_term(view, volume.nodes).any())
    # The scheduler also accepts Nodes without any zone label, and the stable label in place of a beta one.
    for key, allowed_values in volume.zones:
        domains = view.domains(key)
        every_node_has_key = domains.present.all()
        if every_node_has_key and domains.values.keys().isdisjoint(allowed_values):
            return False
    return True


def _may_be_meant(view: View, name: str, volume: VolumeFacts, use: ClaimUse, claim: ClaimFacts) -> bool:
    """Whether a user may expect the claim to bind to the PersistentVolume `name`, even if the two do not match."""
    if claim.volume:
        return name == claim.volume
    storage_class = class_of(view, claim)
    if storage_class is not None and storage_class.provisioner not in NO_PROVISIONER:
        # The class creates new volumes, so an existing one is meant only if its claimRef names this claim.
        return volume.claim == use
    # Do not suggest a released volume of another StorageClass.
    is_left_over = volume.is_released and volume.storage_class == claim.storage_class
    return volume.claim in (None, use) or is_left_over


def _mismatches(volume: VolumeFacts, use: ClaimUse, claim: ClaimFacts) -> Iterator[str]:
    """Yield each reason why the claim cannot bind to the volume, worded to follow "PersistentVolume pv-1"."""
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
