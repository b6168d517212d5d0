"""Finds what keeps Berth from evaluating or allocating the devices of a Pod, and words it as caveats.

Some caveats block the Pod's bind, as when Berth may not list ResourceSlices. Any other caveat only warns that Berth may
reject a Node that kube-scheduler would accept. `kinds.pod.caveats` collects both.

The functions named `_why_...` return a reason, or "" if there is none.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.claims import Claim, Class
from berth_server.kinds.pod.devices.cost_limit import first_limitation, is_oversized, selectors_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.pod_claims import is_hypothetical, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted_resource, why_claims_unwritable
from berth_server.kinds.pod.devices.stored import DeviceClass, ResourceClaimTemplate
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.item import Item
from berth_server.state.view import View

_ALLOCATION_IS_OFF: Final = "device allocation is off: set kinds.pod.allocateDevices"
_NOT_GA: Final = "a claim or class uses a field that is not GA"


def find_unevaluable_claims(index: DeviceIndex, claims: Iterable[Claim]) -> dict[Claim, str]:
    """Return those of a Pod's claims for which Berth cannot search devices, each with the reason."""
    pending = [claim for claim in claims if claim.allocation is None]
    if is_oversized(selectors_of(pending, index.classes)):
        return {}  # the filter rejects the Pod, without compiling a selector
    reasons = {}
    for claim in pending:
        if reason := _why_claim_is_unevaluable(index, claim):
            reasons[claim] = reason
    return reasons


def blocking_device_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield the caveat that keeps a Pod with resource claims from being bound, if there is one."""
    if reason := _blocking_reason(item, view):
        yield f"{DYNAMIC_RESOURCES} ({reason})"


def _blocking_reason(item: Item, view: View) -> str:
    """Return the first reason why Berth cannot evaluate or allocate the Pod's claims, or ""."""
    if missing := unlisted_resource(view):
        return f"cannot list {missing}"
    claims = pod_claims(item, view)
    if isinstance(claims, DeviceRefusal):
        # The Pod cannot use one of its claims, such as a missing one. The filter reports that.
        return _why_allocation_is_barred(item, view)
    if not claims:
        return ""

    reasons = find_unevaluable_claims(view.index(DeviceIndex), [pod_claim.claim for pod_claim in claims])
    if reasons:
        first_reason, *_ = reasons.values()
        return first_reason
    return _why_allocation_is_barred(item, view)


def device_caveats(item: Item, view: View) -> Iterator[str]:
    """Yield the caveats that do not stop a binding. Berth may reject Nodes that kube-scheduler would accept."""
    reasons: list[str] = []
    if needs_of(item).extended:
        reasons += _why_extended_resources_are_unserved(item, view)
    if _needs_forbidden_templates(item, view):
        reasons.append("cannot list resourceclaimtemplates")
    if _needs_devices(item, view) and _has_unsupported_devices(view):
        reasons.append("devices with fields that are not GA are skipped")

    unique_reasons = dict.fromkeys(reasons)
    return (f"{DYNAMIC_RESOURCES} ({reason})" for reason in unique_reasons)


def _needs_forbidden_templates(item: Item, view: View) -> bool:
    # No controller has created the claims of a Pod from a manifest, so Berth must read the templates.
    has_templates = any(claim.template for claim in needs_of(item).resource_claims)
    return has_templates and is_hypothetical(item) and view.is_forbidden(ResourceClaimTemplate.kind)


def _needs_devices(item: Item, view: View) -> bool:
    """Whether the Pod has claims, or extended resources that Berth serves with devices."""
    return bool(needs_of(item).resource_claims or extended.delegated_resources(item, view))


def _has_unsupported_devices(view: View) -> bool:
    """Whether some Node reaches a pool with a device that uses a feature that Berth does not implement."""
    sites = view.index(DeviceIndex).site_map(view).sites
    return any(device_pool.unsupported for site in sites for device_pool in site.device_pools)


def _why_extended_resources_are_unserved(item: Item, view: View) -> Iterator[str]:
    """Yield the reasons why Berth cannot serve a request such as `example.com/gpu: 1` with devices."""
    if view.is_forbidden(DeviceClass.kind):
        # A class could only matter on a Node that does not advertise the resource itself.
        if any(extended.nodes_lacking_resource(view, request.resource).any() for request in needs_of(item).extended):
            yield "cannot list deviceclasses"
        return
    # These classes provide the Pod's extended resources on the Nodes that do not advertise them.
    for device_class in extended.backing_classes(item, view).values():
        if reason := _why_class_cannot_serve(device_class, item, view):
            yield reason


def _why_class_cannot_serve(device_class: Class, item: Item, view: View) -> str:
    if missing := unlisted_resource(view):
        return f"cannot list {missing}"
    if reason := _why_class_is_unevaluable(device_class, request_selectors=()):
        return reason
    if reason := extended.why_claims_cannot_serve(view):
        return reason
    return _why_allocation_is_barred(item, view)


def _why_claim_is_unevaluable(index: DeviceIndex, claim: Claim) -> str:
    if claim.requests.alpha:
        return _NOT_GA
    for option in claim.requests.every_option():
        device_class = index.classes.get(option.device_class)
        if device_class is None:
            continue  # the filter reports a missing class
        if reason := _why_class_is_unevaluable(device_class, option.selectors):
            return reason
    return ""


def _why_class_is_unevaluable(device_class: Class, request_selectors: tuple[str, ...]) -> str:
    if device_class.alpha:
        return _NOT_GA
    return first_limitation(device_class.selectors + request_selectors)


def _why_allocation_is_barred(item: Item, view: View) -> str:
    """Return why this server may not write the allocation of the Pod's claims, or ""."""
    routing = routing_of(item)
    if not routing.allocates:
        return _ALLOCATION_IS_OFF
    # Berth cannot write claims in a cluster that serves only an old version of their API. That is no obstacle for
    # another scheduler's Pod, because that scheduler can write the served version.
    is_allocated_by_berth = routing.keeps_devices
    return why_claims_unwritable(view) if is_allocated_by_berth else ""
