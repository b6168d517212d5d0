"""Finds the ResourceClaims that the entries of a Pod's `spec.resourceClaims` refer to.

An entry names either a claim or a template. For a template, Kubernetes' resourceclaim controller creates a claim and
names it in the Pod's status. A Pod that does not exist, as in a dry run of a manifest, has no such claim. Berth then
evaluates an *imagined* claim: one that it builds from the template and never writes.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import count

from berth_server.kinds.pod.devices.claims import MAX_CONSUMERS, Claim, Requests, requests_of_template
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.stored import ResourceClaimTemplate
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.assumptions import OF_GROUP, Assumption, ClaimKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import ClaimEntry, Group
from berth_server.objects.item import Item
from berth_server.state.view import View


class PodClaim(Frozen):
    """A claim that a Pod uses."""

    claim: Claim
    group: Group | None = None
    """The Pod's group, if the claim is reserved for the group instead of the Pod."""

    def is_reserved(self, item: Item) -> bool:
        """Whether the claim lists the Pod, or the group that it is meant for, as a consumer."""
        uids = (item.uid,) if self.group is None else (item.uid, self.group.uid)
        return any(consumer.uid in uids for consumer in self.claim.consumers)


def group_of(item: Item, view: View) -> Group | None:
    """Return the Pod's PodGroup, or None."""
    # A simulation can give the group as a manifest too. The state may lack such a draft.
    return item.draft_group or (view.group(item.namespace, item.group) if item.group else None)


def is_hypothetical(item: Item) -> bool:
    """Whether the Pod comes from a manifest or is a copy, so that no controller has created its claims."""
    return not item.uid or not item.version


def pod_claims(item: Item, view: View) -> list[PodClaim] | DeviceRefusal:
    """Return the Pod's claims in the order of its spec, or why the Pod cannot use one of them."""
    index = view.index(DeviceIndex)
    group = group_of(item, view)
    by_key: dict[ClaimKey, PodClaim] = {}
    for entry in needs_of(item).resource_claims:
        # If the PodGroup lists the same entry, its members share the claim.
        sharing_group = group if group is not None and entry in group.claims else None
        claim = (
            _named(index, item, entry.claim) if entry.claim else _from_template(index, item, entry, sharing_group, view)
        )
        if isinstance(claim, DeviceRefusal):
            return claim
        if claim is None:
            continue
        pod_claim = by_key.setdefault(claim.key, PodClaim(claim, sharing_group))
        if len(claim.consumers) >= MAX_CONSUMERS and not pod_claim.is_reserved(item):
            return DeviceRefusal(
                DeviceReason.FULL, f"{claim.title} already has {MAX_CONSUMERS} consumers, which is the limit"
            )
    return list(by_key.values())


def released_claims(view: View) -> frozenset[ClaimKey]:
    """Return the claims that count as deallocated in a what-if, because the what-if removes all their consumers."""
    # `removed` has what the what-if takes away. `departed` has the Pods that have ended, but that claims still name.
    return freed_by(view.index(DeviceIndex), view.departed.union(view.removed) if view.departed else view.removed)


def freed_by(index: DeviceIndex, removed: Collection[str]) -> frozenset[ClaimKey]:
    """Return the claims that would lose their last consumer if the objects with the UIDs `removed` were gone."""
    linked = (claim for uid in removed for claim in index.linked(uid))
    in_use = (claim for claim in linked if claim.consumers)
    return frozenset(claim.key for claim in in_use if all(consumer.uid in removed for consumer in claim.consumers))


def unused_name(item: Item, suffix: str, assumed: Mapping[ClaimKey, Assumption]) -> str:
    """Return a name for an imagined claim of the Pod. Copies of a Pod have the same name, so it includes a number."""
    # Start at the number of assumptions, where the first try is nearly always unused.
    names = (f"pod/{item.name}/{suffix}/{number}" for number in count(len(assumed)))
    return next(name for name in names if (item.namespace, name) not in assumed)


def _named(index: DeviceIndex, item: Item, name: str) -> Claim | DeviceRefusal:
    """Return the claim with this name in the Pod's namespace, or why the Pod cannot use it."""
    claim = index.claims.get((item.namespace, name))
    if claim is None:
        return DeviceRefusal(DeviceReason.NOT_FOUND, f'resourceclaim "{name}" not found')
    if claim.stored.unreadable:
        return DeviceRefusal(DeviceReason.UNDECODABLE, f'resourceclaim "{name}" cannot be decoded: see the log')
    if claim.stored.deleting:
        return DeviceRefusal(DeviceReason.DELETING, f'resourceclaim "{name}" is being deleted')
    return claim


def _from_template(
    index: DeviceIndex, item: Item, entry: ClaimEntry, group: Group | None, view: View
) -> Claim | DeviceRefusal | None:
    """Return the claim for an entry that names a template, or why the Pod cannot be placed yet.

    `group` is the PodGroup that shares the claim, if any. Return None if the Pod's status says that the entry needs no
    claim, or if the claim would have to be imagined from a template that Berth may not read.
    """
    # The name of the claim in the Pod's status: None if the controller has not answered yet, "" if none is needed.
    name = dict(routing_of(item).made_claims).get(entry.name)
    if name == "":
        return None
    claim = None if name is None else _named(index, item, name)
    owners = {item.uid, "" if group is None else group.uid} - {""}
    if isinstance(claim, Claim) and claim.stored.controller in owners:
        return claim
    template = view.related(ResourceClaimTemplate.kind, item.namespace, entry.template)
    is_unreadable = template is None and view.is_forbidden(ResourceClaimTemplate.kind)
    missing = DeviceRefusal(
        DeviceReason.NOT_FOUND, f'resourceclaimtemplate "{entry.template}" not found', ResourceClaimTemplate.kind
    )
    if is_hypothetical(item):
        if template is not None:
            return _imagined(index, item, entry, group, requests_of_template(template), view)
        if isinstance(claim, Claim):
            # A copy of a real Pod can do without the template: the original's claim has the same requests.
            return _imagined(index, item, entry, group, claim.requests, view)
        return None if is_unreadable else missing
    if isinstance(claim, Claim):
        return DeviceRefusal(DeviceReason.NOT_OWNED, f"{claim.title} was not created for this Pod or its PodGroup")
    if isinstance(claim, DeviceRefusal):
        return claim
    if template is None and not is_unreadable:
        return missing
    waits = f'waiting for the resourceclaim controller to create a claim from template "{entry.template}"'
    return DeviceRefusal(DeviceReason.NOT_FOUND, waits)


def _imagined(
    index: DeviceIndex, item: Item, entry: ClaimEntry, group: Group | None, requests: Requests, view: View
) -> Claim:
    """Return the claim that a hypothetical Pod would get. If its group has a real claim for the entry, return that."""
    claim = Claim(item.namespace, "", requests, origin=f"the claim from template {entry.template}")
    if group is None:
        return replace(claim, name=unused_name(item, entry.name, view.assumed(DYNAMIC_RESOURCES)))
    of_group = (
        claim
        for claim in index.linked(group.uid)
        if (claim.stored.controller, claim.stored.entry) == (group.uid, entry.name)
    )
    # Otherwise all members get the same made-up name, so that they share one imagined claim.
    return next(of_group, replace(claim, name=f"{OF_GROUP}{group.name}/{entry.name}"))
