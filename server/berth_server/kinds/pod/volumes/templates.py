"""The claims that controllers would create for a Pod that does not exist yet.

Such a Pod comes from a manifest, or is a simulated copy of a real Pod. A StatefulSet's `volumeClaimTemplates` and a
Pod's ephemeral volumes would give it new claims. Berth evaluates those as unbound claims, and never creates them.
"""

from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

import msgspec

from berth_server.kinds.pod.model.objects import PersistentVolumeClaim
from berth_server.kinds.pod.model.spec import ClaimUse, NewClaim, needs_of
from berth_server.kinds.pod.volumes.facts import ClaimFacts, claim_of, default_class
from berth_server.kinds.pod.volumes.index import StorageIndex
from berth_server.kinds.pod.volumes.translation import claim_facts
from berth_server.objects.item import Item
from berth_server.state.view import View


def existing_claims(item: Item) -> tuple[ClaimUse, ...]:
    """Return the Pod's claims that should exist in the cluster.

    A Pod that does not exist has no ephemeral claims yet. A copy must not use those of its original.
    """
    needs = needs_of(item)
    if not needs.ephemeral or _pod_exists(item):
        return needs.claims
    return tuple(use for use in needs.claims if use not in needs.ephemeral)


def planned_claims(item: Item, view: View) -> dict[str, ClaimFacts]:
    """Return the claims that would be created for a manifest or for the copy of a Pod, by name."""
    needs = needs_of(item)
    claims = {}
    for name, template in needs.claim_templates:
        claims[name] = _claim_from_template(view, template)
    if not _pod_exists(item):  # for a Pod that exists, a controller creates real ephemeral claims
        for use in needs.ephemeral:
            claims[use.name] = _claim_like(view, use)
    return claims


def new_claim(view: View, new: NewClaim) -> ClaimFacts:
    """Return the unbound claim that would be created, either like an existing claim or from a template."""
    if new.like is not None:
        return _claim_like(view, new.like)
    return _claim_from_template(view, new.template)


def with_new_claims(copy: Item) -> Item:
    """Return the copy of a Pod, with new claims in place of the original's ephemeral claims in its `effects`.

    Once the copy is placed, its volumes then count against the Node's attach limit apart from the original's.
    """
    ephemeral_claims = needs_of(copy).ephemeral
    effects = list(copy.effects)
    for position, effect in enumerate(copy.effects):
        if isinstance(effect, ClaimUse) and effect in ephemeral_claims:
            effects[position] = NewClaim(like=effect)
    return replace(copy, effects=tuple(effects))


def _pod_exists(item: Item) -> bool:
    """Only a Pod that the API server has stored has a UID. A manifest and a copy have none."""
    return bool(item.uid)


def _claim_like(view: View, original_use: ClaimUse) -> ClaimFacts:
    """Return an unbound claim that requests the same as an existing claim."""
    original = claim_of(view, original_use)
    if original is None:
        return ClaimFacts(volume="")
    return ClaimFacts(
        volume="", storage_class=original.storage_class, request=original.request, selector=original.selector
    )


def _claim_from_template(view: View, template: bytes) -> ClaimFacts:
    """Return the claim of a template. As the API server does, give the default class to one that names no class."""
    parsed = _parse_template(template)
    if not parsed.needs_default_class:
        return parsed.claim
    classes = view.index(StorageIndex).classes
    return replace(parsed.claim, storage_class=default_class(classes))


class _ParsedTemplate(NamedTuple):
    claim: ClaimFacts
    needs_default_class: bool


@lru_cache(maxsize=64)
def _parse_template(template: bytes) -> _ParsedTemplate:
    """Parse the JSON of a claim. A malformed template results in a claim without a class."""
    try:
        claim = msgspec.json.decode(template, type=PersistentVolumeClaim)
    except msgspec.ValidationError:
        return _ParsedTemplate(ClaimFacts(volume=""), needs_default_class=False)

    facts = claim_facts(claim)
    # `storageClassName: ""` asks for no class, so only a missing field gets the default.
    has_class_field = claim.spec is not None and claim.spec.storage_class_name is not None
    return _ParsedTemplate(facts, needs_default_class=not facts.storage_class and not has_class_field)
