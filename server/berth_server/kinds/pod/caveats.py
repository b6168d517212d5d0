"""Finds a Pod's *caveats*: the constraints that Berth cannot evaluate.

Berth either does not implement such a constraint, or may not list the objects that it depends on. A blocking caveat is
a caveat that keeps Berth from binding the Pod.
"""

from typing import Final

from berth_server.kinds.pod.devices.caveats import blocking_device_caveats, device_caveats
from berth_server.kinds.pod.model.affinity import PlacedTerm, Term, TermRole
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.related import NAMESPACE
from berth_server.kinds.pod.volumes.claims import binding_caveats
from berth_server.kinds.pod.volumes.limits import blocking_limit_caveats, limit_caveats
from berth_server.objects.item import Item
from berth_server.objects.related import CANDIDATES
from berth_server.objects.selectors import EVERYTHING, NOTHING
from berth_server.state.view import View

_NO_NODES: Final = "NodeResourcesFit (cannot list nodes, or the pods of other namespaces)"
_NO_NAMESPACES: Final = "InterPodAffinity (cannot list namespaces)"
_NO_NAMESPACES_FOR_SCORES: Final = "InterPodAffinity (cannot list namespaces; affects scores only)"


def caveats(item: Item, view: View) -> tuple[str, ...]:
    """Return all caveats of a Pod: the blocking ones, and those that do not keep Berth from binding the Pod."""
    found = (*blocking_caveats(item, view), *limit_caveats(item, view), *device_caveats(item, view))
    if _NO_NAMESPACES in found:
        return found  # that says more than the caveat about scores
    if view.is_forbidden(NAMESPACE) and _scores_need_namespaces(item, view):
        return (*found, _NO_NAMESPACES_FOR_SCORES)
    return found


def blocking_caveats(item: Item, view: View) -> tuple[str, ...]:
    """Return the caveats that could make a Node look feasible when it is not. Berth does not bind a Pod with any.

    For example, Berth may not list Namespaces, and the Pod's required anti-affinity selects namespaces by label. The
    same selector in a preferred term affects only the scores, so the Pod is still bound.
    """
    needs = needs_of(item)
    found = list(needs.caveats)  # these follow from the spec alone
    if view.is_forbidden(CANDIDATES):  # Berth may not list the Nodes
        found.append(_NO_NODES)

    has_volumes = needs.claims or needs.disks or needs.claim_templates
    if has_volumes:
        found += binding_caveats(item, view)
        found += blocking_limit_caveats(item, view)
    if needs.resource_claims:
        found += blocking_device_caveats(item, view)
    if view.is_forbidden(NAMESPACE) and _filters_need_namespaces(item, view):
        found.append(_NO_NAMESPACES)
    return tuple(found)


def _filters_need_namespaces(item: Item, view: View) -> bool:
    """Whether namespace labels matter to the Pod's required terms, or to the required anti-affinity of other Pods."""
    affinities = needs_of(item).affinities
    own_terms = (*affinities.required, *affinities.repelled)
    if any(_needs_namespaces(term) for term in own_terms):
        return True
    return _selected_by_others(item, view, {TermRole.REPELS})


def _scores_need_namespaces(item: Item, view: View) -> bool:
    """Whether namespace labels matter to the Pod's preferred terms, or to those terms of other Pods that only score."""
    if any(_needs_namespaces(term) for _weight, term in needs_of(item).affinities.preferred):
        return True
    return _selected_by_others(item, view, {TermRole.REQUIRES, TermRole.PREFERS})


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
