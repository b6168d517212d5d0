"""Builds the messages that identify items (Runs or Pods) and groups, from names, manifests or stored objects."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, cast

from google.protobuf.struct_pb2 import Struct

from berth.manifests.exact import half_of_a_pair, is_deeper
from berth.manifests.models import Model, as_json, is_snake_case
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1 import resources_pb2 as pb

ItemLike = str | Mapping[str, Any] | Model | pb.Item | inspection_pb.PodSummary | inspection_pb.RunSummary
"""What `to_item` accepts: a name, a manifest, a model of the `kubernetes` client, an Item, or a row of a list."""
GroupLike = str | pb.Item | inspection_pb.GroupSummary | queue_pb.PoppedItem | group_pb.PlanGroupRequest
"""What `to_group` accepts. An Item stands for the tree of groups that it is a member of."""


def run(name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = "") -> pb.Item:
    """Refer to an existing Run. The namespace defaults to `default`.

    Calls that change state require `uid`, so that a Run recreated under the same name is not mistaken for this one.
    With `min_resource_version`, the call waits until the server has seen that version; use it to read your own write.
    """
    return pb.Item(run=_key(name, namespace, uid, min_resource_version))


def pod(name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = "") -> pb.Item:
    """Refer to an existing Pod. The arguments are those of `run`."""
    return pb.Item(pod=_key(name, namespace, uid, min_resource_version))


def ref(stored: Mapping[str, Any] | Model) -> pb.Item:
    """Refer to a Run or Pod that the API server returned, with its uid and resourceVersion.

    A call with this item waits until Berth has seen that version. Raises ValueError for any other object.
    """
    # Convert a model of the `kubernetes` client, or the result of its `to_dict()`, which has snake_case keys.
    if not isinstance(stored, Mapping) or is_snake_case(stored):
        stored = as_json(stored)
    kind = stored.get("kind")
    metadata = stored.get("metadata") or {}
    if kind not in ("Run", "Pod") or not all(metadata.get(key) for key in ("name", "uid", "resourceVersion")):
        raise ValueError("berth.ref needs a stored Run or Pod: kind, metadata.name, .uid and .resourceVersion")
    key = _key(metadata["name"], metadata.get("namespace") or "", metadata["uid"], metadata["resourceVersion"])
    return pb.Item(run=key) if kind == "Run" else pb.Item(pod=key)


def pod_group(
    name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = ""
) -> group_pb.PlanGroupRequest:
    """Refer to the tree of groups that contains a PodGroup. The arguments are those of `run`."""
    return group_pb.PlanGroupRequest(pod_group=_key(name, namespace, uid, min_resource_version))


def composite_pod_group(
    name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = ""
) -> group_pb.PlanGroupRequest:
    """Refer to the tree of groups that contains a CompositePodGroup. The arguments are those of `run`."""
    return group_pb.PlanGroupRequest(composite_pod_group=_key(name, namespace, uid, min_resource_version))


def inline_group(
    *objects: Mapping[str, Any] | Model | tuple[Mapping[str, Any] | Model, int],
) -> group_pb.PlanGroupRequest:
    """Describe a tree of groups that need not exist, from the manifests of the groups and of their members.

    A member is a Run, a Pod or an object with a Pod template. `(manifest, 8)` means eight copies of a member. Raises
    ValueError for a value that JSON cannot represent.
    """
    request = group_pb.PlanGroupRequest(inline_group=group_pb.InlineGroup())
    for given in objects:
        content, count = given if isinstance(given, tuple) else (given, 0)  # 0 leaves the field `count` unset
        request.inline_group.objects.add(manifest=manifest(content).manifest, count=count)
    return request


def to_group(group: GroupLike) -> group_pb.PlanGroupRequest:
    """Convert any GroupLike to a new PlanGroupRequest. A string is the `name` or `namespace/name` of a PodGroup."""
    match group:
        case str():
            namespace, _, name = group.rpartition("/")
            return pod_group(name, namespace=namespace)
        case pb.Item():
            return group_pb.PlanGroupRequest(member=group)
        # A PoppedItem has a key for each kind of group, and the key of the other kind has no name.
        case inspection_pb.GroupSummary(kind="PodGroup", key=key) | queue_pb.PoppedItem(pod_group=key) if key.name:
            return group_pb.PlanGroupRequest(pod_group=key)
        case inspection_pb.GroupSummary(key=key) | queue_pb.PoppedItem(composite_pod_group=key):
            return group_pb.PlanGroupRequest(composite_pod_group=key)
        case _:
            request = group_pb.PlanGroupRequest()
            request.CopyFrom(group)
            return request


def manifest(content: Mapping[str, Any] | Model) -> pb.Item:
    """Describe a hypothetical Run, Pod or object with a Pod template by its manifest, for reads and dry runs.

    It may be a model of the `kubernetes` client or the result of its `to_dict()`, and may contain dates and times.
    Numbers are sent as doubles, so write integers of 2^53 or more as strings. Raises ValueError for a value that JSON
    cannot represent, and for more than 30 levels of nesting. A Pod given as a dict is sent without `managedFields`.
    """
    match content:
        # A Struct is a Mapping too, but lacks the `get` that a mapping pattern calls.
        case dict({"kind": "Pod", "metadata": dict({"managedFields": _, **metadata})}):
            # `managedFields` are half of the values of a stored Pod, and nothing reads them.
            content = {**cast("Mapping[str, Any]", content), "metadata": metadata}
    most_levels = 30  # protobuf decodes messages 100 deep, and each mapping of a Struct takes three
    if is_deeper(content, most_levels):
        raise ValueError(f"nests deeper than the limit of {most_levels} levels; remove the deepest fields")
    if isinstance(content, Mapping) and not is_snake_case(content):
        with suppress(ValueError):  # most manifests need no conversion
            return _manifest(content)
    return _manifest(as_json(content))


def _manifest(content: Mapping[str, Any]) -> pb.Item:
    item = pb.Item()
    try:
        _fill(item.manifest, content)
    except UnicodeEncodeError:
        path = half_of_a_pair(content)  # of the string that UTF-8 cannot encode
        raise ValueError(f"{path}: a lone surrogate is not a valid character") from None
    except OverflowError as error:
        raise ValueError("a number in the manifest is too large; write it as a string") from error
    return item


def _fill(struct: Struct, content: Mapping[str, Any]) -> None:
    """Copy `content` like `Struct.update`, with a fast path for strings, objects and lists of objects."""
    fields = struct.fields
    for key, value in content.items():
        if type(value) is str:
            fields[key].string_value = value
        # An empty object or list takes the slow path, because filling in nothing would leave the value without a type.
        elif type(value) is dict and value:
            _fill(fields[key].struct_value, value)
        elif type(value) is list and value and all(type(entry) is dict and entry for entry in value):
            entries = fields[key].list_value.values
            for entry in value:
                _fill(entries.add().struct_value, entry)
        else:
            struct[key] = value


def to_item(item: ItemLike) -> pb.Item:
    """Convert any ItemLike to an Item.

    A string is the `name` or `namespace/name` of a Run, or `pod/name` or `pod/namespace/name` for a Pod. A row of
    `list_pods` or `list_runs` includes the uid.
    """
    if isinstance(item, pb.Item):
        return item
    if isinstance(item, str):
        namespace, _, name = item.removeprefix("pod/").rpartition("/")
        return (pod if item.startswith("pod/") else run)(name, namespace=namespace)
    if isinstance(item, inspection_pb.PodSummary):
        return pb.Item(pod=item.key)
    if isinstance(item, inspection_pb.RunSummary):
        return pb.Item(run=item.key)
    return manifest(item)


def _key(name: str, namespace: str, uid: str, min_resource_version: str) -> pb.ObjectKey:
    return pb.ObjectKey(namespace=namespace, name=name, uid=uid, min_resource_version=min_resource_version)
