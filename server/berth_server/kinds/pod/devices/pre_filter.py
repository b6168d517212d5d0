"""Builds a Pod's `Demand`, the PreFilter result of DynamicResources.

The Demand needs the Pod's own claims, and the devices that the Pod must leave alone. Reservations have chosen their
devices already. A nomination or a standing reservation names only a Node, so this module chooses the devices that its
recipient would get there. Otherwise another Pod could take the GPU that a preemptor has just evicted a victim for.

So `demand_of` calls itself, one level deep:

1. `demand_of(pod)` asks `allocations_of_others` which devices are taken.
2. For each kept place, that calls `demand_of(recipient, assumed=...)` with the devices that are taken so far. A call
   with `assumed` does not look at the kept places again.
3. `kept_devices` chooses the recipient's devices. They count as taken for the next recipient, and for the Pod.
   `kept_choices` remembers the choice.

A *kept place* is capacity on a Node that is set aside for a waiting Pod, its *recipient*. Nominations and standing
reservations are both kept places.
"""

from functools import partial

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.caveats import find_unevaluable_claims
from berth_server.kinds.pod.devices.claims import Claim
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.kept_choices import KeptChoices
from berth_server.kinds.pod.devices.pod_claims import freed_by, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted_resource
from berth_server.kinds.pod.devices.site_search import DeviceSolution
from berth_server.kinds.pod.kept_places import Assumed, with_kept_claims
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.item import Item
from berth_server.state.view import View


def demand_of(item: Item, view: View, assumed: Assumed | None = None) -> Demand | None:
    """Return the Pod's Demand, or None if the Pod needs no devices.

    Claims that Berth cannot evaluate are skipped, and get a caveat. `assumed` has the allocations that others have
    chosen. By default those are the allocations of all reservations, and of the kept places that count against this
    Pod.
    """
    index = view.index(DeviceIndex)
    # An extended resource, such as `example.com/gpu`, may be served by the devices of a DeviceClass.
    extended_classes = extended.delegated_resources(item, view)
    claims = _evaluable_claims(item, view, index)
    if isinstance(claims, DeviceRefusal):
        return Demand(item, view, {}, refusal=claims)
    if not claims and not extended_classes and not _has_leftover_claim(item, index):
        return None

    if assumed is None:
        assumed = allocations_of_others(item, view, {claim.key for claim in claims})
    demand = Demand(item, view, assumed)
    if not extended_classes:
        demand.add_variant(rows=None, claims=claims, extended_claim=None, extended_spec="")  # the same on all Nodes
        return demand

    # The Nodes that do not advertise an extended resource need an extra claim for it.
    for need in extended.claims_needed_by_nodes(item, view, extended_classes):
        demand.add_variant(need.nodes, claims, need.claim, need.spec_json)
    return demand


def _evaluable_claims(item: Item, view: View, index: DeviceIndex) -> list[Claim] | DeviceRefusal:
    """Return the Pod's claims that Berth can evaluate, or the reason why the claims rule out every Node."""
    if not needs_of(item).resource_claims:
        return []
    if unlisted_resource(view):
        return []  # Berth cannot list a resource that allocation needs
    found = pod_claims(item, view)
    if isinstance(found, DeviceRefusal):
        return found
    claims = [pod_claim.claim for pod_claim in found]
    skipped = find_unevaluable_claims(index, claims)
    return [claim for claim in claims if claim not in skipped]


def _has_leftover_claim(item: Item, index: DeviceIndex) -> bool:
    """Whether an earlier attempt has left a claim for extended resources, or its name in the Pod's status.

    That must be cleaned up even if the Pod needs no claim now.
    """
    routing = routing_of(item)
    if not routing.allocates:
        return False  # the configuration turns device allocation off
    return bool(routing.extended_claim or extended.find_extended_claim(index, item))


def allocations_of_others(item: Item, view: View, own_claims: set[ClaimKey]) -> Assumed:
    """Return the allocations of the reservations, plus those that the recipients of kept places would get.

    If a recipient shares one of `own_claims` with the Pod, that claim is left out, so that the Pod can allocate it.
    """
    if not view.standings and not view.nominees:
        return view.assumed(DYNAMIC_RESOURCES)
    choices = KeptChoices(view, partial(_choose_for_recipient, view))

    def keep_for(recipient: Item, row: int, assumed: Assumed) -> Assumptions:
        if not routing_of(recipient).keeps_devices:
            return ()  # this server does not allocate the recipient's claims
        chosen = choices.choice_for(recipient, row, assumed)
        kept = tuple(assumption for assumption in chosen if assumption.claim not in own_claims)
        choices.take(kept)
        return kept

    return with_kept_claims(item, view, DYNAMIC_RESOURCES, keep_for)


def _choose_for_recipient(view: View, recipient: Item, row: int, assumed: Assumed) -> Assumptions:
    demand = demand_of(recipient, view, assumed)
    return () if demand is None else kept_devices(demand, row)


def kept_devices(demand: Demand, row: int) -> Assumptions:
    """Return the devices to keep for the recipient of a kept place on its Node. `demand` is the recipient's.

    These are the devices that the recipient would get now, or else those that it would get as other Pods end. Free
    devices are chosen first, so that each device is kept as soon as it is freed. A chosen device that is still in use
    counts as allocated twice, which keeps its counters from other Pods too.
    """
    if demand.refusal is not None:
        return ()
    variant = demand.variant(row)
    if not variant.pending:
        return ()  # no claim needs an allocation on this Node
    if variant.excess_selector_cost:
        return ()  # no search may run

    solution = demand.solve_with_preferences(row)
    if not _has_succeeded(solution):
        solution = _solve_as_pods_end(demand, row)
    if not _has_succeeded(solution):
        return ()
    return demand.assumptions(row, solution.picks)


def _solve_as_pods_end(demand: Demand, row: int) -> DeviceSolution:
    """Search the Node as if its terminating Pods were gone. If that fails, search as if all its devices were free."""
    index = demand.index
    view = demand.view
    devices_of_node = index.site_map(view).site(row).devices
    devices_in_use = [device.id for device in devices_of_node if device.id in index.usage.uses]

    leaving_pods = {*view.leaving(row), *view.removed}  # terminating, or removed by a what-if
    leaving_claims = freed_by(index, leaving_pods)
    solution = demand.solve(row, last=devices_in_use, released=leaving_claims)
    if _has_succeeded(solution):
        return solution

    # Until the victims terminate, and for a standing reservation, it is not known which Pods will end.
    all_claims = leaving_claims | index.usage.claims_on(devices_in_use)
    solution = demand.solve(row, last=devices_in_use, released=all_claims)
    if _has_succeeded(solution):
        return solution

    # A Pod that goes first, such as a preemptor of higher priority, will end too. The other devices must stay kept.
    return demand.solve(row, last=devices_in_use, released=all_claims, ignores_assumed=True)


def _has_succeeded(solution: DeviceSolution) -> bool:
    return solution.code == 0  # any other code is the reason for a rejection
