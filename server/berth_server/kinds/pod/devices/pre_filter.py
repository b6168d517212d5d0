"""Builds a Pod's `Demand`, the PreFilter result of DynamicResources.

The Demand needs the Pod's own claims, and the devices that the Pod must leave alone. Reservations have chosen their
devices already. A nomination or a standing reservation names only a Node, so this module chooses the devices that its
owner would get there. Otherwise another Pod could take the GPU that a preemptor has just evicted a victim for.
"""

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.caveats import unevaluable
from berth_server.kinds.pod.devices.demand import Demand
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.pod_claims import freed_by, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted
from berth_server.kinds.pod.devices.site_search import DeviceSolution
from berth_server.kinds.pod.holds import Assumed, with_held_claims
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.item import Item
from berth_server.state.view import View


def demand_of(item: Item, view: View, assumed: Assumed | None = None) -> Demand | None:
    """Return the Pod's Demand, or None if the Pod needs no devices.

    Claims that Berth cannot evaluate are skipped, and get a caveat. `assumed` has the allocations that others have
    chosen. By default those are the allocations of all reservations, and of the holds that count against this Pod.
    """
    index = view.index(DeviceIndex)
    classes = extended.delegated(item, view)  # the classes that provide extended resources such as example.com/gpu
    routing = routing_of(item)
    # If Berth cannot list a resource that allocation needs, the claims are skipped and the Pod gets a caveat.
    own = pod_claims(item, view) if needs_of(item).resource_claims and not unlisted(view) else []
    if isinstance(own, DeviceRefusal):
        return Demand(item, view, {}, refusal=own)
    skipped = unevaluable(index, (pod_claim.claim for pod_claim in own))
    claims = [pod_claim.claim for pod_claim in own if pod_claim.claim not in skipped]
    # An earlier attempt may have left a claim for extended resources, or its name in the Pod's status. That must be
    # cleaned up even if the Pod needs no claim now.
    has_leftovers = routing.allocates and (routing.extended_claim or extended.existing(index, item))
    if not claims and not classes and not has_leftovers:
        return None
    if assumed is None:
        assumed = _held(item, view, {claim.key for claim in claims})
    demand = Demand(item, view, assumed)
    if classes:
        # The Nodes that do not advertise an extended resource need an extra claim for it.
        for rows, extra, spec in extended.variants(item, view, classes):
            demand.add(rows, claims, extra, spec)
    else:
        demand.add(rows=None, claims=claims, extra=None, spec="")  # the same claims on all Nodes
    return demand


def _held(item: Item, view: View, own_claims: set[ClaimKey]) -> Assumed:
    """Return the allocations of the reservations, plus those that the owners of holds would get.

    If an owner shares one of `own_claims` with the Pod, that claim is left out, so that the Pod can allocate it.
    """

    def choose(owner: Item, row: int, assumed: Assumed) -> Assumptions:
        # Devices are kept only for an owner whose claims this server allocates.
        demand = demand_of(owner, view, assumed) if routing_of(owner).holds_devices else None
        chosen = () if demand is None else held_devices(demand, row)
        return tuple(assumption for assumption in chosen if assumption.claim not in own_claims)

    return with_held_claims(item, view, DYNAMIC_RESOURCES, choose)


def held_devices(demand: Demand, row: int) -> Assumptions:
    """Return the devices to keep for the owner of a hold on its Node. `demand` is the owner's.

    These are the devices that the owner would get now, or else those that it would get as other Pods end. Free devices
    are chosen first, so that each device is kept as soon as it is freed. A chosen device that is still in use counts as
    allocated twice, which keeps its counters from other Pods too.
    """
    if demand.refusal is not None:
        return ()
    variant = demand.variant(row)
    if not variant.pending:
        return ()  # no claim needs an allocation on this Node
    if variant.declined:
        return ()  # the selectors are too expensive to evaluate
    solution = demand.preferred(row)
    if solution.code:  # any code but 0 means that the search has failed
        solution = _as_pods_end(demand, row)
    return () if solution.code else demand.assumptions(row, solution.picks)


def _as_pods_end(demand: Demand, row: int) -> DeviceSolution:
    """Search the Node as if its terminating Pods were gone. If that fails, search as if all its devices were free."""
    index = demand.index
    view = demand.view
    in_use = [device.id for device in index.layout(view).site(row).devices if device.id in index.usage.uses]
    # The claims whose consumers are all terminating, or are removed by a what-if.
    leaving = freed_by(index, {*view.leaving(row), *view.removed})
    solution = demand.solve(row, last=in_use, released=leaving)
    if solution.code:
        # Until the victims terminate, and for a standing reservation, it is not known which Pods will end.
        solution = demand.solve(row, last=in_use, released=leaving | index.usage.claims_on(in_use))
    return solution
