"""The claims that controllers would create for a Pod that does not exist yet.

Such a Pod comes from a manifest, or is a simulated copy of a real Pod. A StatefulSet's `volumeClaimTemplates` and a
Pod's ephemeral volumes would give it new claims. Berth evaluates those as unbound claims, and never creates them.
"""

from dataclasses import replace
from functools import lru_cache

import msgspec

from berth_server.kinds.pod.model.objects import PersistentVolumeClaim
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim, needs_of
from berth_server.kinds.pod.volumes.facts import ClaimFacts, claim_facts, claim_of, default_class
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.objects.item import Item
from berth_server.state.view import View


def existing_claims(item: Item) -> tuple[ClaimUse, ...]:
    """Return the Pod's claims that should exist in the cluster.

    The copy of a Pod, which has no UID, does not use the ephemeral claims of the original. See `planned_claims`.
    """
    needs = needs_of(item)
    if item.uid or not needs.ephemeral:
        return needs.claims
    return tuple(use for use in needs.claims if use not in needs.ephemeral)


def planned_claims(item: Item, view: View) -> dict[str, ClaimFacts]:
    """Return the claims that would be created for a manifest or for the copy of a Pod, by name."""
    needs = needs_of(item)
    claims = {name: new_claim(view, NewClaim(template=template)) for name, template in needs.claim_templates}
    if item.uid:  # a controller creates the ephemeral claims of a Pod that exists
        return claims
    return claims | {use.name: new_claim(view, NewClaim(like=use)) for use in needs.ephemeral}


def new_claim(view: View, new: NewClaim) -> ClaimFacts:
    """Return the unbound claim that would be created, either from a template or like an existing claim.

    As the API server does, give the default class to a template that names none.
    """
    if new.like is not None:
        like = claim_of(view, new.like) or ClaimFacts(volume="")
        return ClaimFacts(volume="", storage_class=like.storage_class, request=like.request, selector=like.selector)
    claim, has_class = _parsed(new.template)
    return claim if has_class else replace(claim, storage_class=default_class(view.index(StorageIndex).classes))


def with_new_claims(copy: Item) -> Item:
    """Return the copy of a Pod, with new claims in place of the original's ephemeral claims in its `terms`.

    Once the copy is placed, its volumes then count against the Node's attach limit apart from the original's.
    """
    ephemeral = needs_of(copy).ephemeral
    terms = (NewClaim(like=term) if isinstance(term, ClaimUse) and term in ephemeral else term for term in copy.terms)
    return replace(copy, terms=tuple(terms))


@lru_cache(maxsize=64)
def _parsed(template: bytes) -> tuple[ClaimFacts, bool]:
    """Return the claim of a template, and False if it should get the default class. A malformed one gets no class."""
    try:
        claim = msgspec.json.decode(template, type=PersistentVolumeClaim)
    except msgspec.ValidationError:
        return ClaimFacts(volume=""), True
    facts = claim_facts(claim)
    # `storageClassName: ""` asks for no class, so only a missing field gets the default.
    has_class_field = claim.spec is not None and claim.spec.storage_class_name is not None
    return facts, bool(facts.storage_class) or has_class_field
