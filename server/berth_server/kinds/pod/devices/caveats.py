"""Finds what keeps Berth from evaluating or allocating the devices of a Pod, and words it as caveats.

A *blocker* keeps Berth from binding the Pod, as when Berth may not list ResourceSlices. Any other caveat only warns
that Berth may reject a Node that kube-scheduler would accept. `kinds.pod.caveats` collects both.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.claims import Claim, Class
from berth_server.kinds.pod.devices.cost_limit import first_limitation, is_oversized, selectors_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted, unwritable
from berth_server.kinds.pod.devices.stored import DeviceClass, ResourceClaimTemplate
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.item import Item
from berth_server.state.view import View

_OFF: Final = "device allocation is off: set kinds.pod.allocateDevices"
_NOT_GA: Final = "a claim or class uses a field that is not GA"


def unevaluable(index: DeviceIndex, claims: Iterable[Claim]) -> dict[Claim, str]:
    """Return those of a Pod's claims for which Berth cannot search devices, each with the reason."""
    pending = [claim for claim in claims if claim.allocation is None]
    if is_oversized(selectors_of(pending, index.classes)):
        return {}  # the filter rejects the Pod, without compiling a selector
    reasons = {claim: _of_claim(index, claim) for claim in pending}
    return {claim: reason for claim, reason in reasons.items() if reason}


def device_blockers(item: Item, view: View) -> Iterator[str]:
    """Yield the caveat that keeps a Pod with resource claims from being bound, if there is one."""
    if reason := _blocking_reason(item, view):
        yield f"{DYNAMIC_RESOURCES} ({reason})"


def _blocking_reason(item: Item, view: View) -> str:
    """Return the first reason why Berth cannot evaluate or allocate the Pod's claims, or ""."""
    if missing := unlisted(view):
        return f"cannot list {missing}"
    claims = pod_claims(item, view)
    if isinstance(claims, DeviceRefusal):
        # The Pod cannot use one of its claims, such as a missing one. The filter reports that.
        return _cannot_allocate(item, view)
    reasons = unevaluable(view.index(DeviceIndex), (pod_claim.claim for pod_claim in claims))
    if reasons:
        return next(iter(reasons.values()))
    return _cannot_allocate(item, view) if claims else ""


def device_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield the caveats that do not stop a binding. Berth may reject Nodes that kube-scheduler would accept."""
    needs = needs_of(item)
    # `needs.extended` has the requests for extended resources, such as `example.com/gpu: 1`.
    caveats = list(_of_extended(item, view)) if needs.extended else []
    has_templates = any(claim.template for claim in needs.resource_claims)
    # No controller has created the claims of a Pod from a manifest, so Berth must read the templates.
    if has_templates and is_hypothetical(item) and view.is_forbidden(ResourceClaimTemplate.kind):
        caveats.append("cannot list resourceclaimtemplates")
    # The delegated resources are the extended resources that Berth serves with devices.
    if needs.resource_claims or extended.delegated(item, view):
        # A site has the pools of devices that one Node can reach.
        sites = view.index(DeviceIndex).layout(view).sites
        if any(pool.unsupported for site in sites for pool in site.pools):
            caveats.append("devices with fields that are not GA are skipped")
    return (f"{DYNAMIC_RESOURCES} ({text})" for text in dict.fromkeys(caveats))


def _of_claim(index: DeviceIndex, claim: Claim) -> str:
    """Return why Berth cannot evaluate a claim, or ""."""
    if claim.requests.alpha:
        return _NOT_GA
    for option in (option for options in claim.requests.options for option in options):
        if reason := _unevaluable(index.classes.get(option.device_class), option.selectors):
            return reason
    return ""


def _of_extended(item: Item, view: View) -> Iterator[str]:
    """Yield the reasons why Berth cannot serve the Pod's extended resources with devices."""
    if view.is_forbidden(DeviceClass.kind):
        # A class could only matter on a Node that does not advertise the resource itself.
        if any(extended.lacking(view, request.resource).any() for request in needs_of(item).extended):
            yield "cannot list deviceclasses"
        return
    # These classes provide the Pod's extended resources on the Nodes that do not advertise them.
    for device_class in extended.backed(item, view).values():
        if missing := unlisted(view):
            yield f"cannot list {missing}"
        elif reason := _unevaluable(device_class, ()) or extended.unavailable(view) or _cannot_allocate(item, view):
            yield reason


def _cannot_allocate(item: Item, view: View) -> str:
    """Return why this server may not write the allocation of the Pod's claims, or ""."""
    routing = routing_of(item)
    if not routing.allocates:
        return _OFF
    # An old API version is no obstacle for another scheduler's Pod: that scheduler can write the served version.
    is_allocated_by_berth = routing.holds_devices
    return unwritable(view) if is_allocated_by_berth else ""


def _unevaluable(device_class: Class | None, selectors: tuple[str, ...]) -> str:
    """Return why Berth cannot evaluate a class with a request's selectors, or "".

    The filter reports a missing class.
    """
    if device_class is None:
        return ""
    return _NOT_GA if device_class.alpha else first_limitation(device_class.selectors + selectors)
