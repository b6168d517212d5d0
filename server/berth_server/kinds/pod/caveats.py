"""Finds a Pod's caveats: the scheduling constraints that Berth cannot evaluate.

Berth either does not implement such a constraint, or lacks the permission to list the objects that it depends on.

A *blocker* is a caveat with which a Node could look feasible although it is not. For example, Berth may not list
Namespaces, and the Pod's required anti-affinity selects namespaces by label. The same selector in a preferred term
affects only the scores, so the Pod is still bound.
"""

from typing import Final

from berth_server.kinds.pod.devices.caveats import device_blockers, device_caveats
from berth_server.kinds.pod.model.affinity import PlacedTerm, Term, TermRole
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.related import NAMESPACE
from berth_server.kinds.pod.volumes.claims import binding_caveats
from berth_server.kinds.pod.volumes.limits import limit_blockers, limit_caveats
from berth_server.objects.item import Item
from berth_server.objects.related import CANDIDATES
from berth_server.objects.selectors import EVERYTHING, NOTHING
from berth_server.state.view import View

_NO_NODES: Final = "NodeResourcesFit (cannot list nodes, or the pods of other namespaces)"
_NO_NAMESPACES: Final = "InterPodAffinity (cannot list namespaces)"


def blockers(item: Item, view: View) -> tuple[str, ...]:
    """Return the caveats that could make a Node look feasible when it is not. Berth does not bind a Pod with any."""
    needs = needs_of(item)
    # `needs.caveats` follow from the spec alone. "Forbidden" means that Berth cannot list a resource, here the Nodes.
    found = (*needs.caveats, _NO_NODES) if view.is_forbidden(CANDIDATES) else needs.caveats
    if needs.claims or needs.disks or needs.claim_templates:
        found = (*found, *binding_caveats(item, view), *limit_blockers(item, view))
    if needs.resource_claims:
        found = (*found, *device_blockers(item, view))
    if view.is_forbidden(NAMESPACE):
        # Required terms filter: the Pod's own affinity and anti-affinity, and the anti-affinity of other Pods.
        own_terms = (*needs.affinities.required, *needs.affinities.repelled)
        if any(map(_needs_namespaces, own_terms)) or _selected_by_others(item, view, {TermRole.REPELS}):
            return (*found, _NO_NAMESPACES)
    return found


def caveats(item: Item, view: View) -> tuple[str, ...]:
    """Return all caveats of a Pod: the blockers, and those that do not keep Berth from binding the Pod."""
    found = (*blockers(item, view), *limit_caveats(item, view), *device_caveats(item, view))
    if view.is_forbidden(NAMESPACE) and _NO_NAMESPACES not in found:
        # These terms only score: the Pod's preferred terms, and those of other Pods except required anti-affinity.
        own_terms = (term for _weight, term in needs_of(item).affinities.preferred)
        scoring_roles = {TermRole.REQUIRES, TermRole.PREFERS}
        if any(map(_needs_namespaces, own_terms)) or _selected_by_others(item, view, scoring_roles):
            return (*found, "InterPodAffinity (cannot list namespaces; affects scores only)")
    return found


def _needs_namespaces(term: Term) -> bool:
    """Whether the labels of a namespace decide if the term matches there."""
    return term.namespace_selector not in (NOTHING, EVERYTHING)


def _selected_by_others(item: Item, view: View, roles: set[TermRole]) -> bool:
    """Whether another Pod has an affinity term in one of `roles` that might select this Pod.

    Only terms whose match depends on the labels of this Pod's namespace are considered.
    """

    def selects(placed: PlacedTerm) -> bool:
        return placed.role in roles and _needs_namespaces(placed.term) and placed.selector.matches(item.labels)

    return bool(view.terms_selecting(item, selects))
