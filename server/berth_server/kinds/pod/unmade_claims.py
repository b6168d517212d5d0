"""Finds the claims that Kubernetes has yet to create for a new Pod. That usually takes some milliseconds."""

from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceClaimTemplate
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.facts import CLAIM
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState


def unmade_claims(state: ClusterState, item: Item) -> set[str]:
    """Return the kinds of the claims that a controller still owes the item.

    These are the ResourceClaims from its templates, and the PersistentVolumeClaims of its ephemeral volumes. Nobody
    owes a claim whose template does not exist.
    """
    if item.kind != POD or item.fault is not None:
        return set()
    needs = needs_of(item)
    if not (needs.ephemeral or needs.resource_claims):
        return set()
    view = state.view(item)
    kinds = set()
    if any(view.related(CLAIM, item.namespace, use.name) is None for use in needs.ephemeral):
        kinds.add(CLAIM)
    made = dict(routing_of(item).made_claims)
    for entry in needs.resource_claims:
        name = made.get(entry.name)
        if entry.claim or name == "":
            continue  # the Pod's status says with "" that it needs no claim for this entry
        if name is not None and view.related(ResourceClaim.kind, item.namespace, name) is not None:
            continue
        has_template = view.related(ResourceClaimTemplate.kind, item.namespace, entry.template) is not None
        if has_template or view.is_forbidden(ResourceClaimTemplate.kind):
            kinds.add(ResourceClaim.kind)
    return {kind for kind in kinds if not view.is_forbidden(kind)}
