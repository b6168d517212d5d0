"""Writes the sentences that explain why a Pod's volumes keep it from the Nodes.

For a bound claim they say where the volume is: "claim data is bound to Node n1, which no longer exists". For an unbound
claim they say why it cannot have the PersistentVolume that seems to be meant for it: "PersistentVolume pv-1 lacks the
access mode ReadWriteMany".
"""

from collections.abc import Iterable, Iterator
from typing import Final

from berth.amounts import needed, rounded
from berth_server.kinds.pod.model.node_selectors import NodeOperator, NodeRequirement, NodeTerm, any_term
from berth_server.kinds.pod.model.reports import held_by
from berth_server.kinds.pod.model.spec import ClaimUse, needs_of
from berth_server.kinds.pod.plugins.culprits import join_first_few, term_text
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
from berth_server.objects.candidate import HOSTNAME, POD
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.state.view import View

_PROTECTION_FINALIZER: Final = "kubernetes.io/pvc-protection"


def describe_unusable_volumes(item: Item, view: View, related: Iterable[Related]) -> Iterator[str]:
    """Yield, for each unbound claim of the Pod, why the PersistentVolume that comes nearest cannot be used."""
    volumes: dict[str, VolumeFacts] = {obj.name: obj.value for obj in related if obj.kind == VOLUME}
    for use in needs_of(item).claims:
        claim = claim_of(view, use)
        if claim is None or claim.is_completed:
            continue  # the claim does not exist, or its binding is complete

        names_unknown_volume = claim.volume and claim.volume not in volumes
        if names_unknown_volume and not view.is_forbidden(VOLUME):
            yield f"PersistentVolume {claim.volume} does not exist."

        name = _find_nearest_volume(view, volumes, use, claim)
        if name is not None:
            yield from _describe_nearest_volume(view, name, volumes[name], use, claim)


def _find_nearest_volume(view: View, volumes: dict[str, VolumeFacts], use: ClaimUse, claim: ClaimFacts) -> str | None:
    """Return the name of a volume whose claimRef names the claim, or else of the one with the fewest mismatches."""

    def distance(name: str) -> tuple[bool, int, str]:
        lacks_claim_ref = volumes[name].claim != use
        mismatches = list(_mismatches(volumes[name], use, claim))
        return lacks_claim_ref, len(mismatches), name

    names = [name for name, volume in volumes.items() if _may_be_meant(view, name, volume, use, claim)]
    return min(names, key=distance, default=None)


def _describe_nearest_volume(
    view: View, name: str, volume: VolumeFacts, use: ClaimUse, claim: ClaimFacts
) -> Iterator[str]:
    mismatches = list(_mismatches(volume, use, claim))
    if mismatches:
        yield f"PersistentVolume {name} {', and '.join(mismatches)}."
    elif volume.nodes:  # the volume matches, so its node affinity must be in the way
        location = _describe_node_affinity(volume)
        if not any_term(view, volume.nodes).any():
            location += ", which no Node has"
        yield f"PersistentVolume {name} matches claim {use.name}, but needs a Node with {location}."


def describe_deleted_claim(name: str, claim: ClaimFacts | None) -> Iterator[str]:
    """Yield sentences about the finalizers that keep a claim, if it is being deleted."""
    if claim is None or claim.deletion is None:
        return
    yield f"Claim {name} is {held_by(claim.deletion)}."
    if _PROTECTION_FINALIZER in claim.deletion.message:
        yield f"Kubernetes keeps {_PROTECTION_FINALIZER} until no Pod on a Node uses the claim."


def describe_volume_locations(item: Item, view: View) -> Iterator[str]:
    """Yield a clause with the location of each bound volume of the Pod that is tied to some Nodes or zones."""
    for use in needs_of(item).claims:
        volume = volume_of(view, claim_of(view, use))
        if volume is None:
            continue
        location = _describe_location(volume, view)
        if location:
            yield f"claim {use.name} is bound to {location}"


def _describe_location(volume: VolumeFacts, view: View) -> str:
    """Say where a volume can be used, or return "" if it can be used anywhere."""
    lost_node = _lost_node_of(volume, view)
    if lost_node:
        return f"Node {lost_node}, which no longer exists"
    location = _describe_node_affinity(volume) or _describe_zones(volume)
    if location and not _may_have_nodes(volume, view):
        return f"{location}, which no Node has"
    return location


def _describe_node_affinity(volume: VolumeFacts) -> str:
    return join_first_few((term_text(term) for term in volume.nodes or ()), " or ")


def _describe_zones(volume: VolumeFacts) -> str:
    labels = [f"{key}={join_first_few(sorted(values), ' or ')}" for key, values in volume.zones]
    return join_first_few(labels, " and ")


def advise_on_lost_nodes(item: Item, view: View) -> Iterator[str]:
    """Yield what can be done about each claim whose volume is on a Node that is gone, or in a zone without Nodes."""
    for use in needs_of(item).claims:
        volume = volume_of(view, claim_of(view, use))
        if not volume:
            continue
        node = _lost_node_of(volume, view)
        if node:
            yield (
                f"Bring Node {node} back with its disk. Or give up the data: delete claim {use.name} and the Pod,"
                " and have both created again."
            )
        elif not _may_have_nodes(volume, view) and not any(map(_find_rule_naming_one_node, volume.nodes or ())):
            location = _describe_node_affinity(volume) or _describe_zones(volume)
            yield f"Add a Node with {location}, because the volume of claim {use.name} cannot move."


def _lost_node_of(volume: VolumeFacts, view: View) -> str | None:
    """Return the name of the one Node that a local volume is on, if the cluster no longer has that Node."""
    terms = volume.nodes or ()
    if len(terms) != 1:
        return None  # the volume's node affinity does not tie it to a single Node
    if any_term(view, terms).any():
        return None  # an existing Node matches
    rule = _find_rule_naming_one_node(terms[0])
    if rule is None:
        return None

    (name,) = rule.values
    if view.candidate_named(name) or any_term(view, [NodeTerm((rule,))]).any():
        return None  # the Node is there
    # A Node that is there may only lack the label, as while its CSI driver is down.
    every_node_has_key = rule.key == HOSTNAME or view.domains(rule.key).present.all()
    return name if every_node_has_key else None


def _find_rule_naming_one_node(term: NodeTerm) -> NodeRequirement | None:
    """Return a requirement such as `kubernetes.io/hostname in (n1)`, if the term has one."""
    # Drivers of local storage have their own keys for a Node's name. NAME_LABELS has the endings, such as `/node`.
    for rule in term.requirements:
        if rule.key.endswith(NAME_LABELS) and rule.operator is NodeOperator.IN and len(rule.values) == 1:
            return rule
    return None


def _may_have_nodes(volume: VolumeFacts, view: View) -> bool:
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
    missing_modes = request.access_modes - offer.access_modes
    if missing_modes:
        yield f"lacks the access mode {join_first_few(sorted(missing_modes))}"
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
