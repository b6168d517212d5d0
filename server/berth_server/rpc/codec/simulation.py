"""Decodes the request of Simulate. Raises PlacementError INVALID_FIELD with all violations.

A simulation places its *steps*, each an item or a group with a number of copies, on a copy of the cluster. Its
*changes*, such as an added or a drained Node, alter that copy. Its *objects* are related objects, such as claims.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final

from berth.v1 import simulation_pb2 as pb
from berth_server.api.requests import ExistingItem, GroupRef, HypotheticalItem, InlineGroup, ItemRef
from berth_server.api.simulation import (
    MAX_PLACED,
    Add,
    CandidateKey,
    Change,
    Cordon,
    Drain,
    Resize,
    SimulateRequest,
    Step,
    Without,
)
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JSON, TEMPLATES, at
from berth_server.objects.updates import update_of
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.inline_group import checked_tree, inline_group, of_template
from berth_server.rpc.codec.manifest import DEFAULT_NAMESPACE, POD, RUN, as_item, as_json
from berth_server.rpc.codec.related_objects import related_objects
from berth_server.rpc.codec.violations import Violations

MAX_STEPS: Final = 1000
MAX_CHANGES: Final = 100
MAX_OBJECTS: Final = 5000
MAX_ADDED: Final = 5000
MAX_RESOURCES: Final = 16
"""The most distinct resource names in all changes. Each name costs memory for every candidate in the changed pool."""
_SCALED: Final = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")
"""The kinds that have `spec.replicas`."""
_GROUPS: Final = {"pod_group": POD_GROUP, "composite_pod_group": COMPOSITE_POD_GROUP}


async def simulate_question(
    request: pb.SimulateRequest, pause: ShortSteps, *, deadline: float | None
) -> SimulateRequest:
    """Decode a Simulate."""
    check = Violations()
    _check_counts(request, check)
    steps = []
    for index, step in enumerate(request.steps):
        steps.append(await _step(step, f"steps[{index}]", check, pause, updates=request.update))
        await pause()
    changes = []
    for index, change in enumerate(request.changes):
        changes.append(_change(change, f"changes[{index}]", check))
        await pause()
    read = parts.read_options(request.read, deadline, check)
    objects = await related_objects(request.objects, check, pause)
    valid = [change for change in changes if change is not None]
    return check.result_or_raise(
        SimulateRequest(
            steps=steps,
            changes=valid,
            read=read,
            objects=objects,
            copies=request.copies,
            fill=request.fill_copies,
            preempt=request.preempt,
            remedies=request.remedies,
            update=request.update,
        )
    )


def _check_counts(request: pb.SimulateRequest, check: Violations) -> None:
    """Raise if a list is too long. No list is read past its limit, because it can have two million entries."""
    changes = request.changes[:MAX_CHANGES]
    # A request needs no step if it drains a candidate.
    drains = any(change.HasField("drain") for change in changes)
    for field, least, most in (
        ("steps", 0 if drains else 1, MAX_STEPS),
        ("changes", 0, MAX_CHANGES),
        ("objects", 0, MAX_OBJECTS),
    ):
        if not least <= (size := len(getattr(request, field))) <= most:
            check.add(field, f"must have {least} to {most} entries, not {size}")
    if not 0 <= request.copies <= MAX_PLACED or (request.copies and request.fill_copies):
        check.add("copies", f"must be 0 to {MAX_PLACED}, and 0 with fill_copies")
    repeats_a_step = any(step.count or step.fill for step in request.steps[:MAX_STEPS])
    if request.update and (request.copies or request.fill_copies or repeats_a_step or request.preempt):
        check.add("update", "cannot be combined with preempt, or with copies of a step or of all steps")
    _check_sizes_of_changes(changes, check)
    check.raise_if_any()


def _check_sizes_of_changes(changes: Sequence[pb.ClusterChange], check: Violations) -> None:
    if sum(change.add.count for change in changes) > MAX_ADDED:
        check.add("changes", f"must add at most {MAX_ADDED} candidates")
    # Each change has at most one of the two. Reading one name beyond the limit is enough to exceed it.
    capacities = [change.add.capacity or change.resize.capacity for change in changes]
    resources = {name for capacity in capacities for name in islice(capacity, MAX_RESOURCES + 1)}
    if len(resources) > MAX_RESOURCES:
        check.add("changes", f"must name at most {MAX_RESOURCES} resources")


async def _step(step: pb.SimulationStep, field: str, check: Violations, pause: ShortSteps, *, updates: bool) -> Step:
    """Decode one step. With `updates`, a manifest is also decoded as an update of the existing workload."""
    if not 0 <= step.count <= MAX_PLACED or (step.count and step.fill):
        check.add(f"{field}.count", f"must be 0 to {MAX_PLACED}, and 0 with fill")
    which = step.WhichOneof("what") or "item"
    replicas = None
    what: ItemRef | GroupRef | InlineGroup
    update = None
    autoscaled = step.autoscaled
    if which in _GROUPS:
        what = parts.group_ref(_GROUPS[which], getattr(step, which), f"{field}.{which}", check)
    elif which == "inline_group":
        what = await inline_group(step.inline_group, f"{field}.{which}", check, pause)
    elif step.item.HasField("manifest"):
        whole = as_json(step.item.manifest, f"{field}.item.manifest", check)
        what, replicas = _created(whole, f"{field}.item.manifest", check)
        update = update_of(whole, f"{field}.item.manifest", check.add) if updates else None
        # Applying a manifest without `replicas` leaves the number as it is.
        autoscaled |= whole.get("kind") in _SCALED and at(whole, "spec").get("replicas") is None
    else:
        what = parts.item_ref(step.item, f"{field}.item", check)
    # A DaemonSet has no number of replicas: it places one Pod on each candidate.
    given = step.item.manifest.fields
    if "kind" in given and given["kind"].string_value == "DaemonSet":
        return Step(field, what, count=1, per_candidate=True, update=update)
    return Step(field, what, step.count or replicas, step.fill, owner=step.owner, update=update, autoscaled=autoscaled)


def _created(whole: JSON, field: str, check: Violations) -> tuple[HypotheticalItem | InlineGroup, int | None]:
    """Return the item or group that applying a manifest would create, and its replica count if it has one."""
    whole.pop("status", None)
    kind = str(whole.get("kind"))
    if kind not in (RUN, POD, *TEMPLATES):
        check.add(f"{field}.kind", f"{kind:.63} can't be placed: give a Run, a Pod, or a controller such as a Job")
        return HypotheticalItem(RUN, b""), None  # a placeholder, since the request will be refused
    if kind not in TEMPLATES:
        return as_item(whole, field, check), None
    objects = of_template(whole, count=0, field=field, check=check)  # 0 keeps the manifest's number of replicas
    if len(objects) == 1:
        (pods,) = objects
        return pods.what, pods.copies
    # Only a Job or CronJob with its own PodGroup yields more than one object.
    return checked_tree(objects, field, check), None


def _change(change: pb.ClusterChange, path: str, check: Violations) -> Change | None:
    """Decode one change to the cluster, or record a violation and return None if its type is not usable."""
    which = change.WhichOneof("change")
    field = f"{path}.{which}"
    match which:
        case "add":
            if change.add.count < 1:
                check.add(f"{field}.count", "must be at least 1")
            like = _candidate(change.add.like, f"{field}.like", check, named=False)
            return Add(field, like, change.add.count, _capacity(change.add.capacity, field, check))
        case "resize":
            if not change.resize.capacity:
                check.add(f"{field}.capacity", "must name a resource")
            candidate = _candidate(change.resize.candidate, f"{field}.candidate", check)
            return Resize(field, candidate, _capacity(change.resize.capacity, field, check))
        case "cordon":
            return Cordon(field, _candidate(change.cordon, field, check))
        case "drain":
            return Drain(field, _candidate(change.drain, field, check))
        case "without_candidate":
            return Without(field, _candidate(change.without_candidate, field, check))
        case "without_item":
            return _without_item(change, field, check)
        case None:
            check.add(path, "must hold a change that this server knows")
        case _:  # without_pod_group or without_composite_pod_group
            kind = _GROUPS[which.removeprefix("without_")]
            return Without(field, parts.group_ref(kind, getattr(change, which), field, check))
    return None


def _without_item(change: pb.ClusterChange, field: str, check: Violations) -> Without | None:
    item = parts.item_ref(change.without_item, field, check)
    if isinstance(item, ExistingItem):
        return Without(field, item)
    check.add(field, "must be a run or a pod of the cluster")
    return None


def _candidate(key: pb.CandidateKey, field: str, check: Violations, *, named: bool = True) -> CandidateKey:
    """Decode the key of a Node or a Runtime Pod. Its `kind` is that of the items: Pod for a Node, and by default Run.

    Unless `named` is set, the name may be empty.
    """
    if key.kind not in ("", RUN, POD):
        check.add(f"{field}.kind", f"must be {RUN} for a Runtime Pod or {POD} for a Node")
    namespace = parts.namespace_of(key.namespace, f"{field}.namespace", check) or DEFAULT_NAMESPACE
    validate = fields.required if named else fields.bounded
    name = validate(key.name, f"{field}.name", check)
    return CandidateKey(key.kind or RUN, "" if key.kind == POD else namespace, name)  # a Node has no namespace


def _capacity(capacity: Mapping[str, str], field: str, check: Violations) -> dict[str, str]:
    return {fields.required(name, f"{field}.capacity", check): capacity[name] for name in sorted(capacity)}
