"""Finds the ResourceClaims that the entries of a Pod's `spec.resourceClaims` refer to.

An entry names either a claim or a template. For a template, Kubernetes' resourceclaim controller creates a claim and
names it in the Pod's status. A Pod that does not exist, as in a dry run of a manifest, has no such claim. Berth then
builds the claim from the template, and evaluates it without ever writing it.
"""

from collections.abc import Collection, Mapping

from berth_server.kinds.pod.devices.claims import MAX_CONSUMERS, Claim, Requests, requests_of_template
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.reasons import DeviceReason, DeviceRefusal
from berth_server.kinds.pod.devices.stored import DeviceObject, ResourceClaimTemplate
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
    if item.draft_group:
        return item.draft_group
    return view.group(item.namespace, item.group) if item.group else None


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
        if entry.claim:
            claim: Claim | DeviceRefusal | None = _find_by_name(index, item, entry.claim)
        else:
            claim = _TemplateEntry(index, view, item, entry, sharing_group).find_claim()
        if isinstance(claim, DeviceRefusal):
            return claim
        if claim is None:
            continue

        pod_claim = by_key.setdefault(claim.key, PodClaim(claim, sharing_group))
        if len(claim.consumers) >= MAX_CONSUMERS and not pod_claim.is_reserved(item):
            message = f"{claim.title} already has {MAX_CONSUMERS} consumers, which is the limit"
            return DeviceRefusal(DeviceReason.FULL, message)
    return list(by_key.values())


def is_private(claim: Claim, item: Item, view: View) -> bool:
    """Whether the claim was made for this Pod alone, and has yet to get its devices."""
    is_own = claim.stored.controller == item.uid if claim.uid else not claim.name.startswith(OF_GROUP)
    return is_own and claim.allocation is None and claim.key not in view.assumed(DYNAMIC_RESOURCES)


def released_claims(view: View) -> frozenset[ClaimKey]:
    """Return the claims that count as deallocated in a what-if, because the what-if removes all their consumers."""
    # `removed` has what the what-if takes away. `departed` has the Pods that have ended, but that claims still name.
    gone = view.departed.union(view.removed) if view.departed else view.removed
    return freed_by(view.index(DeviceIndex), gone)


def freed_by(index: DeviceIndex, removed: Collection[str]) -> frozenset[ClaimKey]:
    """Return the claims that would lose their last consumer if the objects with the UIDs `removed` were gone."""
    freed = set()
    for uid in removed:
        for claim in index.claims_owned_or_used_by(uid):
            if claim.consumers and all(consumer.uid in removed for consumer in claim.consumers):
                freed.add(claim.key)
    return frozenset(freed)


def unused_name(item: Item, suffix: str, assumed: Mapping[ClaimKey, Assumption]) -> str:
    """Return a name for a hypothetical claim. Copies of a Pod have the same name, so it includes a number."""
    # Start at the number of assumptions, where the first try is nearly always unused.
    number = len(assumed)
    while True:
        name = f"pod/{item.name}/{suffix}/{number}"
        if (item.namespace, name) not in assumed:
            return name
        number += 1


def _find_by_name(index: DeviceIndex, item: Item, name: str) -> Claim | DeviceRefusal:
    """Return the claim with this name in the Pod's namespace, or why the Pod cannot use it."""
    claim = index.claims.get((item.namespace, name))
    if claim is None:
        return DeviceRefusal(DeviceReason.NOT_FOUND, f'resourceclaim "{name}" not found')
    if claim.stored.unreadable:
        return DeviceRefusal(DeviceReason.UNDECODABLE, f'resourceclaim "{name}" cannot be decoded: see the log')
    if claim.stored.deleting:
        return DeviceRefusal(DeviceReason.DELETING, f'resourceclaim "{name}" is being deleted')
    return claim


class _TemplateEntry(Frozen):
    """An entry of a Pod's `spec.resourceClaims` that names a template."""

    index: DeviceIndex
    view: View
    item: Item
    entry: ClaimEntry
    group: Group | None
    """The PodGroup whose members share the entry's claim, if any."""

    def find_claim(self) -> Claim | DeviceRefusal | None:
        """Return the entry's claim, or why the Pod cannot be placed yet.

        Return None if the Pod's status says that the entry needs no claim, or if the claim would have to be built from
        a template that Berth may not read.
        """
        claim_names_in_status = dict(routing_of(self.item).made_claims)
        created_claim = None  # until the controller has answered
        if self.entry.name in claim_names_in_status:
            name = claim_names_in_status[self.entry.name]
            if not name:
                return None  # the controller says that the entry needs no claim
            created_claim = _find_by_name(self.index, self.item, name)

        if isinstance(created_claim, Claim) and self._is_owned_by_pod_or_group(created_claim):
            return created_claim
        if is_hypothetical(self.item):
            return self._claim_of_hypothetical_pod(created_claim)
        return self._refusal_of_real_pod(created_claim)

    def _is_owned_by_pod_or_group(self, claim: Claim) -> bool:
        owner_uid = claim.stored.controller
        if not owner_uid:
            return False
        return owner_uid == self.item.uid or (self.group is not None and owner_uid == self.group.uid)

    def _refusal_of_real_pod(self, created_claim: Claim | DeviceRefusal | None) -> DeviceRefusal:
        """Return why a Pod that exists has no claim of its own for the entry."""
        if isinstance(created_claim, Claim):
            message = f"{created_claim.title} was not created for this Pod or its PodGroup"
            return DeviceRefusal(DeviceReason.NOT_OWNED, message)
        if isinstance(created_claim, DeviceRefusal):
            return created_claim
        if self._find_template() is None and self._can_read_templates():
            return self._template_not_found()
        message = f'waiting for the resourceclaim controller to create a claim from template "{self.entry.template}"'
        return DeviceRefusal(DeviceReason.NOT_FOUND, message)

    def _claim_of_hypothetical_pod(self, created_claim: Claim | DeviceRefusal | None) -> Claim | DeviceRefusal | None:
        template = self._find_template()
        if template is not None:
            return self._imagine_claim(requests_of_template(template))
        if isinstance(created_claim, Claim):
            # A copy of a real Pod can do without the template: the original's claim has the same requests.
            return self._imagine_claim(created_claim.requests)
        return self._template_not_found() if self._can_read_templates() else None

    def _imagine_claim(self, requests: Requests) -> Claim:
        """Return the claim that the Pod would get. If its group has a real claim for the entry, return that."""
        origin = f"the claim from template {self.entry.template}"
        if self.group is None:
            name = unused_name(self.item, self.entry.name, self.view.assumed(DYNAMIC_RESOURCES))
            return Claim(self.item.namespace, name, requests, origin=origin)

        for claim in self.index.claims_owned_or_used_by(self.group.uid):
            if claim.stored.controller == self.group.uid and claim.stored.entry == self.entry.name:
                return claim
        # All members get the same made-up name, so that they share one claim. The prefix OF_GROUP has a
        # slash, which no real name has.
        name = f"{OF_GROUP}{self.group.name}/{self.entry.name}"
        return Claim(self.item.namespace, name, requests, origin=origin)

    def _find_template(self) -> DeviceObject | None:
        template: DeviceObject | None = self.view.related(
            ResourceClaimTemplate.kind, self.item.namespace, self.entry.template
        )
        return template

    def _can_read_templates(self) -> bool:
        return not self.view.is_forbidden(ResourceClaimTemplate.kind)

    def _template_not_found(self) -> DeviceRefusal:
        message = f'resourceclaimtemplate "{self.entry.template}" not found'
        return DeviceRefusal(DeviceReason.NOT_FOUND, message, ResourceClaimTemplate.kind)
