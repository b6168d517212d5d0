"""Finds a Pod's caveats: the scheduling constraints that Berth cannot evaluate.

Berth either does not implement such a constraint, or lacks the permission to list the objects that it depends on.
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
    known = (*needs.caveats, _NO_NODES) if view.is_forbidden(CANDIDATES) else needs.caveats
    if needs.claims or needs.disks or needs.claim_templates:
        known = (*known, *binding_caveats(item, view), *limit_blockers(item, view))
    if needs.resource_claims:
        known = (*known, *device_blockers(item, view))
    if view.is_forbidden(NAMESPACE):
        own = (*needs.affinities.required, *needs.affinities.repelled)
        if any(map(_needs_namespaces, own)) or _selected_by_others(item, view, {TermRole.REPELS}):
            return (*known, _NO_NAMESPACES)
    return known


def caveats(item: Item, view: View) -> tuple[str, ...]:
    """Return the blockers, and the caveats that do not stop a binding."""
    known = (*blockers(item, view), *limit_caveats(item, view), *device_caveats(item, view))
    if view.is_forbidden(NAMESPACE) and _NO_NAMESPACES not in known:
        own = (term for _, term in needs_of(item).affinities.preferred)
        if any(map(_needs_namespaces, own)) or _selected_by_others(item, view, {TermRole.REQUIRES, TermRole.PREFERS}):
            return (*known, "InterPodAffinity (cannot list namespaces; affects scores only)")
    return known


def _needs_namespaces(term: Term) -> bool:
    return term.namespace_selector not in (NOTHING, EVERYTHING)


def _selected_by_others(item: Item, view: View, roles: set[TermRole]) -> bool:
    """Whether another Pod has an affinity term in one of `roles` that might select this Pod.

    Only terms whose match depends on the labels of this Pod's namespace are considered.
    """

    def selects(term: PlacedTerm) -> bool:
        return term.role in roles and _needs_namespaces(term.term) and term.selector.matches(item.labels)

    return bool(view.terms_selecting(item, selects))
