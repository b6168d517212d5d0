"""Decodes the request of Simulate. Raises PlacementError INVALID_FIELD with all violations.

A simulation places its steps, each an item or a group with a number of copies, on a copy of the cluster. Its changes,
such as an added or a drained Node, alter that copy. Its objects are related objects, such as claims.
"""

from collections.abc import Sized
from typing import Final

from berth.v1 import simulation_pb2 as pb
from berth_server.api.requests import GroupRef, HypotheticalItem, InlineGroup, ItemRef
from berth_server.api.simulation import MAX_PLACED, Change, SimulateRequest, Step
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.objects.steps import ShortSteps
from berth_server.objects.template import JSON, TEMPLATES, at
from berth_server.objects.updates import read_update_policy
from berth_server.rpc.codec import parts
from berth_server.rpc.codec.cluster_changes import check_sizes_of_changes, decode_change
from berth_server.rpc.codec.controller_pods import expand_controller
from berth_server.rpc.codec.inline_group import inline_group, validate_tree
from berth_server.rpc.codec.manifest import POD, RUN, decode_manifest, item_from_manifest
from berth_server.rpc.codec.related_objects import related_objects
from berth_server.rpc.codec.violations import Violations

MAX_STEPS: Final = 1000
MAX_CHANGES: Final = 100
MAX_OBJECTS: Final = 5000
_KINDS_WITH_REPLICAS: Final = ("Deployment", "StatefulSet", "ReplicaSet", "ReplicationController")


class _AppliedManifest(Frozen):
    """The item or group that applying a manifest would create, and the manifest's number of replicas, if any."""

    what: HypotheticalItem | InlineGroup
    replicas: int | None = None


async def simulate_request(
    request: pb.SimulateRequest, pause: ShortSteps, *, deadline: float | None
) -> SimulateRequest:
    """Decode a Simulate."""
    check = Violations()
    _check_sizes_and_options(request, check)
    check.raise_if_any()  # do not go on to decode a list that is too long

    decoded = SimulateRequest(
        steps=await _decode_steps(request, check, pause),
        changes=await _decode_changes(request, check, pause),
        read=parts.read_options(request.read, deadline, check),
        objects=await related_objects(request.objects, check, pause),
        copies=request.copies,
        fill=request.fill_copies,
        preempt=request.preempt,
        remedies=request.remedies,
        update=request.update,
    )
    return check.result_or_raise(decoded)


def _check_sizes_and_options(request: pb.SimulateRequest, check: Violations) -> None:
    # No list is read past its limit, because it can have two million entries.
    changes = request.changes[:MAX_CHANGES]

    # A request needs no step if it drains a candidate.
    has_drain = any(change.HasField("drain") for change in changes)
    _check_length(request.steps, "steps", check, least=0 if has_drain else 1, most=MAX_STEPS)
    _check_length(request.changes, "changes", check, least=0, most=MAX_CHANGES)
    _check_length(request.objects, "objects", check, least=0, most=MAX_OBJECTS)

    if not _is_valid_count(request.copies, fill=request.fill_copies):
        check.add("copies", f"must be 0 to {MAX_PLACED}, and 0 with fill_copies")
    if request.update and (request.preempt or _asks_for_copies(request)):
        check.add("update", "cannot be combined with preempt, or with copies of a step or of all steps")
    check_sizes_of_changes(changes, check)


def _check_length(entries: Sized, field: str, check: Violations, *, least: int, most: int) -> None:
    if not least <= len(entries) <= most:
        check.add(field, f"must have {least} to {most} entries, not {len(entries)}")


def _is_valid_count(count: int, *, fill: bool) -> bool:
    """`fill` asks for as many copies as fit, so it cannot be combined with a number of copies."""
    if fill:
        return count == 0
    return 0 <= count <= MAX_PLACED


def _asks_for_copies(request: pb.SimulateRequest) -> bool:
    if request.copies or request.fill_copies:
        return True
    return any(step.count or step.fill for step in request.steps[:MAX_STEPS])


async def _decode_changes(request: pb.SimulateRequest, check: Violations, pause: ShortSteps) -> list[Change]:
    changes = []
    for index, message in enumerate(request.changes):
        change = decode_change(message, f"changes[{index}]", check)
        if change is not None:
            changes.append(change)
        await pause()
    return changes


async def _decode_steps(request: pb.SimulateRequest, check: Violations, pause: ShortSteps) -> list[Step]:
    steps = []
    for index, step in enumerate(request.steps):
        field = f"steps[{index}]"
        if not _is_valid_count(step.count, fill=step.fill):
            check.add(f"{field}.count", f"must be 0 to {MAX_PLACED}, and 0 with fill")

        if step.item.HasField("manifest"):
            steps.append(_decode_manifest_step(step, field, check, is_update=request.update))
        else:
            what = await _decode_item_or_group(step, field, check, pause)
            count = step.count or None  # None places the object itself, and no copies
            steps.append(Step(field, what, count, step.fill, owner=step.owner, autoscaled=step.autoscaled))
        await pause()
    return steps


async def _decode_item_or_group(
    step: pb.SimulationStep, field: str, check: Violations, pause: ShortSteps
) -> ItemRef | GroupRef | InlineGroup:
    match step.WhichOneof("what"):
        case "pod_group":
            return parts.group_ref(POD_GROUP, step.pod_group, f"{field}.pod_group", check)
        case "composite_pod_group":
            return parts.group_ref(COMPOSITE_POD_GROUP, step.composite_pod_group, f"{field}.composite_pod_group", check)
        case "inline_group":
            return await inline_group(step.inline_group, f"{field}.inline_group", check, pause)
        case _:
            return parts.item_ref(step.item, f"{field}.item", check)


def _decode_manifest_step(step: pb.SimulationStep, field: str, check: Violations, *, is_update: bool) -> Step:
    """Decode a step that has a manifest. With `is_update`, the manifest also says how to replace the existing Pods."""
    manifest_field = f"{field}.item.manifest"
    manifest = decode_manifest(step.item.manifest, manifest_field, check)
    manifest.pop("status", None)  # the API server drops it on create
    applied = _apply_manifest(manifest, manifest_field, check)
    update = read_update_policy(manifest, manifest_field, check.add) if is_update else None

    # A DaemonSet has no number of replicas: it places one Pod on each candidate.
    if manifest.get("kind") == "DaemonSet":
        return Step(field, applied.what, count=1, per_candidate=True, update=update)
    return Step(
        field,
        applied.what,
        count=step.count or applied.replicas,
        fill=step.fill,
        owner=step.owner,
        update=update,
        autoscaled=step.autoscaled or _omits_replicas(manifest),
    )


def _apply_manifest(manifest: JSON, field: str, check: Violations) -> _AppliedManifest:
    kind = str(manifest.get("kind"))
    if kind in (RUN, POD):
        return _AppliedManifest(item_from_manifest(manifest, field, check))
    if kind not in TEMPLATES:
        check.add(f"{field}.kind", f"{kind:.63} can't be placed: give a Run, a Pod, or a controller such as a Job")
        return _AppliedManifest(HypotheticalItem(RUN, b""))  # a placeholder, since the request will be refused

    objects = expand_controller(manifest, field, check)
    if len(objects) == 1:
        (pods,) = objects
        return _AppliedManifest(pods.what, replicas=pods.copies)
    # Only a Job or CronJob with its own PodGroup yields more than one object.
    return _AppliedManifest(validate_tree(objects, field, check))


def _omits_replicas(manifest: JSON) -> bool:
    """Whether applying the manifest leaves the number of replicas as it is, as is usual beside an autoscaler."""
    return manifest.get("kind") in _KINDS_WITH_REPLICAS and at(manifest, "spec").get("replicas") is None
