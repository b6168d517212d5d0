"""Builds the steps and hypothetical changes that `Client.simulate` takes. Nothing here calls a server.

A step places one item (a Run or Pod) or one tree of groups. A candidate is a Runtime Pod or a Node.

    more = whatif.add(whatif.node("worker-1"), 2)
    answer = client.simulate(whatif.step(manifest, "max"), changes=[more])
"""

from collections.abc import Mapping
from typing import Literal

from berth.items import ItemLike, to_item
from berth.v1 import simulation_pb2 as pb
from berth.v1.group_service_pb2 import PlanGroupRequest

StepLike = ItemLike | PlanGroupRequest | pb.SimulationStep
Quantities = Mapping[str, str | int]


def step(what: ItemLike | PlanGroupRequest, count: int | Literal["max"] | None = None) -> pb.SimulationStep:
    """Return a step that places an item, or a tree from `berth.pod_group` or `berth.inline_group`.

    With `count`, it places that many new copies; "max" places as many as fit. Raises ValueError for a count below 1.
    """
    if isinstance(count, int) and count < 1:
        raise ValueError(f"count must be at least 1 or 'max', not {count}")
    new_step = pb.SimulationStep()
    if count == "max":
        new_step.fill = True
    elif count:
        new_step.count = count

    if isinstance(what, PlanGroupRequest):
        _copy_tree_to_step(what, new_step)
    else:
        new_step.item.CopyFrom(to_item(what))
    return new_step


def _copy_tree_to_step(request: PlanGroupRequest, new_step: pb.SimulationStep) -> None:
    """Copy the field that names the tree. A step has the same fields, except that a member goes into `item`."""
    field = request.WhichOneof("what")
    if field is None or field == "member":
        new_step.item.CopyFrom(request.member)
    else:
        getattr(new_step, field).CopyFrom(getattr(request, field))


def node(name: str = "") -> pb.CandidateKey:
    """Refer to a Node. Without a name, `add` copies a Node that has the most common capacity."""
    return pb.CandidateKey(kind="Pod", name=name)  # a key names the kind of item that the candidate takes


def runtime_pod(name: str = "", *, namespace: str = "") -> pb.CandidateKey:
    """Refer to a Runtime Pod.

    Without a name, `add` copies a Runtime Pod that has the most common capacity in the runtime that the steps use.
    """
    return pb.CandidateKey(kind="Run", namespace=namespace, name=name)


def add(like: pb.CandidateKey, count: int = 1, capacity: Quantities | None = None) -> pb.ClusterChange:
    """Add empty, healthy copies of a candidate; `capacity` replaces some of its quantities."""
    return pb.ClusterChange(add=pb.AddCandidates(like=like, count=count, capacity=_quantities_as_text(capacity or {})))


def resize(candidate: pb.CandidateKey, capacity: Quantities) -> pb.ClusterChange:
    """Replace some quantities of a candidate, as in `{"gpu": 8, "memory": "64Gi"}`."""
    return pb.ClusterChange(resize=pb.ResizeCandidate(candidate=candidate, capacity=_quantities_as_text(capacity)))


def cordon(candidate: pb.CandidateKey) -> pb.ClusterChange:
    """Mark a candidate unschedulable. The Runs or Pods already on it stay there."""
    return pb.ClusterChange(cordon=candidate)


def drain(candidate: pb.CandidateKey) -> pb.ClusterChange:
    """Cordon a candidate, and place its Runs or Pods elsewhere. DaemonSet Pods and static Pods stay."""
    return pb.ClusterChange(drain=candidate)


def without(what: ItemLike | PlanGroupRequest | pb.CandidateKey) -> pb.ClusterChange:
    """Remove an item, a group with its members, or a candidate with all that runs on it."""
    if isinstance(what, pb.CandidateKey):
        return pb.ClusterChange(without_candidate=what)
    if not isinstance(what, PlanGroupRequest):
        return pb.ClusterChange(without_item=to_item(what))
    if what.HasField("composite_pod_group"):
        return pb.ClusterChange(without_composite_pod_group=what.composite_pod_group)
    return pb.ClusterChange(without_pod_group=what.pod_group)


def _quantities_as_text(quantities: Quantities) -> dict[str, str]:
    return {resource: str(quantity) for resource, quantity in quantities.items()}
