"""What is to be placed, in the forms in which callers have it."""

from collections.abc import Mapping
from typing import Any

from berth.manifests.exact import half_of_a_pair
from berth.v1 import group_service_pb2 as group_pb
from berth.v1 import inspection_service_pb2 as inspection_pb
from berth.v1 import queue_service_pb2 as queue_pb
from berth.v1 import resources_pb2 as pb

ItemLike = str | Mapping[str, Any] | pb.Item
GroupLike = str | pb.Item | inspection_pb.GroupSummary | queue_pb.PoppedItem | group_pb.PlanGroupRequest


def run(name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = "") -> pb.Item:
    """Name a Run of the cluster. An empty namespace is `default`.

    `uid` is required where something changes, so that a Run recreated under the same name is not taken for this one.
    `min_resource_version`: wait until the server has seen the Run at least at this version (to read one's own write).
    """
    return pb.Item(run=_key(name, namespace, uid, min_resource_version))


def pod(name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = "") -> pb.Item:
    """Name a Pod of the cluster; see `run`."""
    return pb.Item(pod=_key(name, namespace, uid, min_resource_version))


def ref(stored: Mapping[str, Any]) -> pb.Item:
    """Name a Run or Pod as the API server returned it: with its uid, and not older than its resourceVersion.

    A call with this item waits until Berth has seen the caller's own write. Raises ValueError for any other object.
    """
    kind, metadata = stored.get("kind"), stored.get("metadata") or {}
    if kind not in ("Run", "Pod") or not all(metadata.get(key) for key in ("name", "uid", "resourceVersion")):
        raise ValueError("berth.ref needs a stored Run or Pod: kind, metadata.name, .uid and .resourceVersion")
    key = _key(metadata["name"], metadata.get("namespace") or "", metadata["uid"], metadata["resourceVersion"])
    return pb.Item(run=key) if kind == "Run" else pb.Item(pod=key)


def pod_group(
    name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = ""
) -> group_pb.PlanGroupRequest:
    """Name the tree of groups that a PodGroup belongs to; the arguments are as of `run`."""
    return group_pb.PlanGroupRequest(pod_group=_key(name, namespace, uid, min_resource_version))


def composite_pod_group(
    name: str, *, namespace: str = "", uid: str = "", min_resource_version: str = ""
) -> group_pb.PlanGroupRequest:
    """Name the tree of groups that a CompositePodGroup belongs to; see `pod_group`."""
    return group_pb.PlanGroupRequest(composite_pod_group=_key(name, namespace, uid, min_resource_version))


def inline_group(*objects: Mapping[str, Any] | tuple[Mapping[str, Any], int]) -> group_pb.PlanGroupRequest:
    """Ask about the tree that these manifests would make: groups, and their Runs, Pods or templates of Pods.

    `(manifest, 8)` stands for eight copies of a member. Raises ValueError as `manifest` does.
    """
    request = group_pb.PlanGroupRequest(inline_group=group_pb.InlineGroup())
    for each in objects:
        content, count = each if isinstance(each, tuple) else (each, 0)
        request.inline_group.objects.add(manifest=manifest(content).manifest, count=count)
    return request


def to_group(group: GroupLike) -> group_pb.PlanGroupRequest:
    """Take `name` or `namespace/name` of a PodGroup, a member, a listed or popped group, or what `pod_group` gives."""
    match group:
        case str():
            namespace, _, name = group.rpartition("/")
            return pod_group(name, namespace=namespace)
        case pb.Item():
            return group_pb.PlanGroupRequest(member=group)
        case inspection_pb.GroupSummary(kind="PodGroup", key=key) | queue_pb.PoppedItem(pod_group=key) if key.name:
            return group_pb.PlanGroupRequest(pod_group=key)
        case inspection_pb.GroupSummary(key=key) | queue_pb.PoppedItem(composite_pod_group=key):
            return group_pb.PlanGroupRequest(composite_pod_group=key)
    request = group_pb.PlanGroupRequest()
    request.CopyFrom(group)
    return request


def manifest(content: Mapping[str, Any]) -> pb.Item:
    """Describe a Run or Pod that does not exist, or what makes Pods, as kubectl would take it, for reads and dry runs.

    Numbers are doubles on the wire: write integers from 2^53 up as strings. Raises ValueError for what JSON can't hold.
    """
    item = pb.Item()
    try:
        item.manifest.update(content)
    except UnicodeEncodeError:
        raise ValueError(f"{half_of_a_pair(content)}: half of a surrogate pair is no character") from None
    except OverflowError as error:
        raise ValueError("a number in the manifest is too large; write it as a string") from error
    return item


def to_item(item: ItemLike) -> pb.Item:
    """Take `name`, `namespace/name`, a manifest, or a ready Item."""
    if isinstance(item, pb.Item):
        return item
    if isinstance(item, str):
        namespace, _, name = item.rpartition("/")
        return run(name, namespace=namespace)
    return manifest(item)


def _key(name: str, namespace: str, uid: str, min_resource_version: str) -> pb.ObjectKey:
    return pb.ObjectKey(namespace=namespace, name=name, uid=uid, min_resource_version=min_resource_version)
