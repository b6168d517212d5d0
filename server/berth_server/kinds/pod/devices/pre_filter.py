"""Builds a Pod's Demand (its claims, and the devices that are held for others), and chooses the devices of a hold."""

from berth_server.kinds.pod.devices import extended
from berth_server.kinds.pod.devices.caveats import unevaluable
from berth_server.kinds.pod.devices.demand import Demand, DeviceSolution
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.pod_claims import freed_by, pod_claims
from berth_server.kinds.pod.devices.reasons import DeviceRefusal
from berth_server.kinds.pod.devices.resources import unlisted
from berth_server.kinds.pod.holds import Assumed, with_held_claims
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.kinds.pod.model.spec import DYNAMIC_RESOURCES, needs_of
from berth_server.objects.assumptions import Assumptions, ClaimKey
from berth_server.objects.item import Item
from berth_server.state.view import View


def demand_of(item: Item, view: View, assumed: Assumed | None = None) -> Demand | None:
    """Return None if the Pod needs no devices. Claims that Berth cannot evaluate are skipped, and get a caveat."""
    index = view.index(DeviceIndex)
    classes = extended.delegated(item, view)
    routing = routing_of(item)
    own = pod_claims(item, view) if needs_of(item).resource_claims and not unlisted(view) else []
    if isinstance(own, DeviceRefusal):
        return Demand(item, view, {}, own)
    skipped = unevaluable(index, (pod_claim.claim for pod_claim in own))
    claims = [pod_claim.claim for pod_claim in own if pod_claim.claim not in skipped]
    has_leftovers = routing.allocates and (routing.extended_claim or extended.existing(index, item))
    if not claims and not classes and not has_leftovers:
        return None
    demand = Demand(item, view, _held(item, view, {claim.key for claim in claims}) if assumed is None else assumed)
    for rows, extra, spec in extended.variants(item, view, classes) if classes else [(None, None, "")]:
        demand.add(rows, claims, extra, spec)
    return demand


def _held(item: Item, view: View, own: set[ClaimKey]) -> Assumed:
    """Return the view's assumptions, and the devices of the holds. The claims `own` are left for the Pod to decide."""

    def choose(owner: Item, row: int, assumed: Assumed) -> Assumptions:
        demand = demand_of(owner, view, assumed) if routing_of(owner).holds_devices else None
        chosen = () if demand is None else held_devices(demand, row)
        return tuple(assumption for assumption in chosen if assumption.claim not in own)

    return with_held_claims(item, view, DYNAMIC_RESOURCES, choose)


def held_devices(demand: Demand, row: int) -> Assumptions:
    """Return what the owner of a hold gets on its row now, or else what it would get as other Pods end.

    Devices that are free come first, so that each one is kept as soon as it is freed. A chosen device that is in use
    counts twice, which keeps its counters from others too.
    """
    if demand.refusal is not None:
        return ()
    variant = demand.variant(row)
    if not variant.pending or variant.declined:
        return ()
    solution = demand.preferred(row)
    if solution.code:
        solution = _as_pods_end(demand, row)
    return () if solution.code else demand.assumptions(row, solution.picks)


def _as_pods_end(demand: Demand, row: int) -> DeviceSolution:
    index = demand.index
    view = demand.view
    in_use = [device.id for device in index.layout(view).site(row).devices if device.id in index.usage.uses]
    leaving = freed_by(index, {*view.leaving(row), *view.removed})
    solution = demand.solve(row, last=in_use, released=leaving)
    if solution.code:
        # Until the victims terminate, and for a standing reservation, it is not known which Pods will end.
        solution = demand.solve(row, last=in_use, released=leaving | index.usage.claims_on(in_use))
    return solution
