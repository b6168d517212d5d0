"""Default topology spreading, which applies to a Pod that has no spread constraints of its own.

Default constraints have no selector. As in kube-scheduler, they count the Pods that match the selectors of all of the
Pod's Services and of its controller. So the replicas of a ReplicaSet spread over Nodes and zones without asking for it.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from berth_server.kinds.pod.model.pod_selectors import ServiceResource
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.spread import Spread
from berth_server.objects.candidate import HOSTNAME
from berth_server.objects.item import Item
from berth_server.objects.selectors import EVERYTHING, NOTHING, Requirement, Selector
from berth_server.state.view import View

SYSTEM_DEFAULTS: Final = (
    Spread(HOSTNAME, max_skew=3, selector=EVERYTHING),
    Spread("topology.kubernetes.io/zone", max_skew=5, selector=EVERYTHING),
)
"""kube-scheduler's built-in ScheduleAnyway constraints. `default_selector` replaces their selectors."""


def default_selector(item: Item, view: View) -> Selector | None:
    """Return the conjunction of the selectors of the Pod's Services and controller, or None if there are none."""
    selectors = view.selecting(ServiceResource.kind, item.namespace, item.labels)
    controller_selector = _controller_selector(item, view)
    if controller_selector is not None:
        selectors.append(controller_selector)

    if not selectors:
        return None
    if len(selectors) == 1:
        return selectors[0]
    return _conjunction(selectors)


def _controller_selector(item: Item, view: View) -> Selector | None:
    controller = needs_of(item).controller
    if controller is None:
        return None
    # A controller from a manifest brings its selector. For one in the cluster, the view stores the selector.
    return controller.selector or view.related(controller.kind, item.namespace, controller.name)


def _conjunction(selectors: Sequence[Selector]) -> Selector:
    """Return a selector for the Pods that match all of `selectors`."""
    # `&` sorts its result, so applying it to each selector would be slow. The requirements are collected instead, and
    # `&` joins only the last selector. That one may be the controller's, which alone can be NOTHING: `&` handles that.
    *of_services, last = selectors
    requirements: list[Requirement] = []
    for selector in of_services:
        requirements += selector.requirements or ()
    return Selector(tuple(requirements)) & last


def with_required_defaults(item: Item, view: View, required: Sequence[Spread]) -> Item:
    """Return the Pod with the profile's default DoNotSchedule constraints, unless it has constraints of its own.

    If Berth may not list the objects that provide the selector, the Pod gets a caveat that keeps it from being bound.
    """
    needs = needs_of(item)
    if needs.spreads or needs.preferred_spreads:
        return item

    selector = default_selector(item, view)
    if selector is None:
        selector = NOTHING  # no Pod counts toward the skew, but a Node still needs the topology labels
    spreads = tuple(replace(spread, selector=selector) for spread in required)

    blocking_caveats = [f"PodTopologySpread (cannot list {resource})" for resource in _forbidden_resources(item, view)]
    needs_with_defaults = replace(needs, spreads=spreads, caveats=(*needs.caveats, *blocking_caveats))
    return replace(item, spec=needs_with_defaults)


def spread_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield a caveat for each resource that the Pod's default ScheduleAnyway constraints need and Berth cannot list."""
    needs = needs_of(item)
    if not (needs.spreads or needs.preferred_spreads):
        for resource in _forbidden_resources(item, view):
            yield f"PodTopologySpread (cannot list {resource}; affects scores only)"


def _forbidden_resources(item: Item, view: View) -> list[str]:
    """Return the resources that `default_selector` needs and Berth may not list."""
    needs = needs_of(item)
    kinds = [ServiceResource.kind] if item.labels else []  # no Service selects a Pod without labels
    if needs.controller is not None and needs.controller.selector is None:
        kinds.append(needs.controller.kind)
    return [f"{kind.lower()}s" for kind in kinds if view.is_forbidden(kind)]
