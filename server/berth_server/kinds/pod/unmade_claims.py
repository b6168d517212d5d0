"""Finds the claims that Kubernetes has yet to create for a new Pod.

A controller creates them after the Pod, usually within milliseconds, and until then no Node fits. So if a caller
reserves for a Pod that it has just created, `placement.callers.new_claims` first waits for these claims.
"""

from berth_server.kinds.pod.devices.stored import ResourceClaim, ResourceClaimTemplate
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.volumes.facts import CLAIM
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState


def unmade_claims(state: ClusterState, item: Item) -> set[str]:
    """Return the kinds of the claims that a controller has yet to create for a Pod, such as `ResourceClaim`.

    These are the ResourceClaims from the Pod's templates, and the PersistentVolumeClaims of its ephemeral volumes. Left
    out are a claim whose template does not exist, which is never created, and a kind that Berth may not list.
    """
    if item.kind != POD:
        return set()
    if item.fault is not None:
        return set()  # the spec has an error, so no claim would make the Pod fit
    needs = needs_of(item)
    if not (needs.ephemeral or needs.resource_claims):
        return set()
    view = state.view(item)
    kinds = set()
    if any(view.related(CLAIM, item.namespace, use.name) is None for use in needs.ephemeral):
        kinds.add(CLAIM)
    made = dict(routing_of(item).made_claims)  # from the Pod's status: entry's name -> name of its created claim
    for entry in needs.resource_claims:
        name = made.get(entry.name)
        if entry.claim or name == "":
            continue  # the entry names an existing claim, or the Pod's status says with "" that it needs none
        if name is not None and view.related(ResourceClaim.kind, item.namespace, name) is not None:
            continue  # the claim has been created, and the watch has shown it
        has_template = view.related(ResourceClaimTemplate.kind, item.namespace, entry.template) is not None
        # If Berth may not list templates, it assumes that this one exists.
        if has_template or view.is_forbidden(ResourceClaimTemplate.kind):
            kinds.add(ResourceClaim.kind)
    return {kind for kind in kinds if not view.is_forbidden(kind)}
