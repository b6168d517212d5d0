"""Decodes the changes that a simulation applies to its copy of the cluster, such as an added or a drained Node."""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final

from berth.v1 import resources_pb2
from berth.v1 import simulation_pb2 as pb
from berth_server.api.requests import ExistingItem
from berth_server.api.simulation import Add, CandidateKey, Change, Cordon, Drain, Resize, Without
from berth_server.objects.group import COMPOSITE_POD_GROUP, POD_GROUP
from berth_server.rpc.codec import fields, parts
from berth_server.rpc.codec.manifest import DEFAULT_NAMESPACE, POD, RUN
from berth_server.rpc.codec.violations import Violations

MAX_ADDED: Final = 5000
MAX_RESOURCES: Final = 16
"""The most distinct resource names in all changes. Each name costs memory for every candidate in the changed pool."""


def check_sizes_of_changes(changes: Sequence[pb.ClusterChange], check: Violations) -> None:
    """Record a violation if the changes add too many candidates, or name too many resources."""
    if sum(change.add.count for change in changes) > MAX_ADDED:
        check.add("changes", f"must add at most {MAX_ADDED} candidates")

    resource_names: set[str] = set()
    for change in changes:
        capacity = change.add.capacity or change.resize.capacity  # a change has at most one of the two
        # The map may be huge, and reading one name beyond the limit is enough to exceed it.
        resource_names.update(islice(capacity, MAX_RESOURCES + 1))
    if len(resource_names) > MAX_RESOURCES:
        check.add("changes", f"must name at most {MAX_RESOURCES} resources")


def decode_change(change: pb.ClusterChange, path: str, check: Violations) -> Change | None:
    """Decode the change at `path` in the request, or record a violation and return None if its type is not usable."""
    change_type = change.WhichOneof("change")
    field = f"{path}.{change_type}"
    match change_type:
        case "add":
            return _decode_add(change, field, check)
        case "resize":
            return _decode_resize(change, field, check)
        case "cordon":
            return Cordon(field, _decode_candidate(change.cordon, field, check))
        case "drain":
            return Drain(field, _decode_candidate(change.drain, field, check))
        case "without_candidate":
            return Without(field, _decode_candidate(change.without_candidate, field, check))
        case "without_item":
            return _decode_without_item(change.without_item, field, check)
        case "without_pod_group":
            return Without(field, parts.group_ref(POD_GROUP, change.without_pod_group, field, check))
        case "without_composite_pod_group":
            group = parts.group_ref(COMPOSITE_POD_GROUP, change.without_composite_pod_group, field, check)
            return Without(field, group)
    check.add(path, "must hold a change that this server knows")
    return None


def _decode_add(change: pb.ClusterChange, field: str, check: Violations) -> Add:
    add = change.add
    if add.count < 1:
        check.add(f"{field}.count", "must be at least 1")
    # Without a name, the simulation copies a typical candidate.
    candidate_to_copy = _decode_candidate(add.like, f"{field}.like", check, name_required=False)
    return Add(field, candidate_to_copy, add.count, _decode_capacity(add.capacity, field, check))


def _decode_resize(change: pb.ClusterChange, field: str, check: Violations) -> Resize:
    resize = change.resize
    if not resize.capacity:
        check.add(f"{field}.capacity", "must name a resource")
    candidate = _decode_candidate(resize.candidate, f"{field}.candidate", check)
    return Resize(field, candidate, _decode_capacity(resize.capacity, field, check))


def _decode_without_item(message: resources_pb2.Item, field: str, check: Violations) -> Without | None:
    item = parts.item_ref(message, field, check)
    if not isinstance(item, ExistingItem):
        check.add(field, "must be a run or a pod of the cluster")
        return None
    return Without(field, item)


def _decode_candidate(
    key: pb.CandidateKey, field: str, check: Violations, *, name_required: bool = True
) -> CandidateKey:
    """Decode the key of a Node or a Runtime Pod. Its `kind` is that of the items: Pod for a Node, by default Run."""
    kind = key.kind or RUN
    if kind not in (RUN, POD):
        check.add(f"{field}.kind", f"must be {RUN} for a Runtime Pod or {POD} for a Node")
    namespace = parts.namespace_of(key.namespace, f"{field}.namespace", check) or DEFAULT_NAMESPACE
    if name_required:
        name = fields.required(key.name, f"{field}.name", check)
    else:
        name = fields.bounded(key.name, f"{field}.name", check)

    is_node = kind == POD
    return CandidateKey(kind, namespace="" if is_node else namespace, name=name)


def _decode_capacity(capacity: Mapping[str, str], field: str, check: Violations) -> dict[str, str]:
    """Return the quantities by resource name, sorted by name."""
    quantities = {}
    for resource in sorted(capacity):
        fields.required(resource, f"{field}.capacity", check)
        quantities[resource] = capacity[resource]
    return quantities
