"""Decides which call can answer a question about the manifests of -f, and turns the manifests into its request.

Calls such as Explain and Plan take one Pod or Run, and PlanGroup takes one tree of groups. Anything more needs
Simulate. For example, a Deployment of 3 replicas may not fit although its first Pod does.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from berth.cli.output.printing import to_json_dict

if TYPE_CHECKING:
    from berth.application import Application
    from berth.v1 import resources_pb2 as pb
    from berth.v1.group_service_pb2 import PlanGroupRequest

_ITEM_KINDS: Final = ("Run", "Pod")


def single_items(application: "Application") -> "list[pb.Item] | None":
    """Return the manifests as items, or None if calls other than Simulate would miss part of the input.

    That is the case for:

    - Objects that create no Pods but affect placement, such as claims (`application.applied`).
    - A workload that is translated into other manifests for the server, such as a JobSet.
    - A group beside another workload.
    """
    from berth.items import manifest  # noqa: PLC0415 - imports protobuf

    has_translated_workload = any(entry.origin.translated for entry in application.entries)
    if application.applied or has_translated_workload:
        return None

    items = [manifest(entry.manifest) for entry in application.entries]
    has_group_and_more = len(application.workloads) > 1 and tree_in_manifests(items) is not None
    return None if has_group_and_more else items


def only_item_or_tree(application: "Application") -> "pb.Item | PlanGroupRequest | None":
    """Return the Pod, Run or tree of groups that the manifests describe, or None unless they are just one of these."""
    if len(application.workloads) != 1:
        return None
    items = single_items(application)
    if not items:
        return None
    tree = tree_in_manifests(items)
    return items[0] if tree is None else tree


def needs_simulation(application: "Application") -> bool:
    """Whether a call about one tree, or about one Pod of each manifest, would give an incomplete answer."""
    from berth.application.values import pod_count  # noqa: PLC0415 - imports yaml

    items = single_items(application)
    if items is None or application.has_paused_workload:
        return True

    # Only the report of a simulation shows the objects that were skipped although they may create Pods, and the
    # typos and caveats that came up when the files were read.
    has_caveats = any(entry.origin.caveats or entry.origin.has_own_workspace for entry in application.entries)
    if application.left_out or application.misspelled or has_caveats:
        return True

    if tree_in_manifests(items) is not None:
        return any(pod_count(entry.manifest) == 0 for entry in application.entries)
    return any(_is_more_than_one_pod(entry.manifest) for entry in application.entries)


def may_run_already(application: "Application") -> bool:
    """Whether a workload may have Pods in the cluster. Only a simulation replaces those."""
    from berth.application.values import TEMPLATES  # noqa: PLC0415 - imports yaml

    return any(TEMPLATES.get(entry.manifest["kind"]) for entry in application.entries)


def _is_more_than_one_pod(body: Any) -> bool:
    """Whether an answer about a single Pod of the manifest would leave something out."""
    from berth.application.values import get, pod_count  # noqa: PLC0415 - imports yaml

    if body["kind"] == "DaemonSet":  # it has a Pod on each Node
        return True
    if pod_count(body) != 1:
        return True
    # The Pod of a StatefulSet may need claims that do not exist yet.
    return bool(get(body, "spec", "volumeClaimTemplates"))


def subjects_of(*asked: "pb.Item | PlanGroupRequest | tuple[str, str] | Mapping[str, Any]") -> list[str]:
    """Return what `--cluster kubernetes` must read to answer about these objects, for `Session.with_scope`.

    "Pod", "Run" and "members" stand for all that is needed to place a Pod, a Run or the members of a group. "groups"
    stands for the list of groups.
    """
    from berth.v1.resources_pb2 import Item  # noqa: PLC0415 - imports protobuf

    subjects = []
    for subject in asked:
        if isinstance(subject, tuple):
            kind, _name = subject
            subjects += [kind] if kind in _ITEM_KINDS else ["groups", "members"]
        elif isinstance(subject, Mapping):
            subjects.append(_subject_of_manifest(subject))
        elif isinstance(subject, Item):
            subjects.append(_subject_of_item(subject))
        else:  # a PlanGroupRequest
            subjects.append("members")
    return subjects


def _subject_of_item(item: "pb.Item") -> str:
    if item.HasField("manifest"):
        return _subject_of_manifest(to_json_dict(item.manifest))
    return "Pod" if item.HasField("pod") else "Run"


def _subject_of_manifest(body: Mapping[str, Any]) -> str:
    if _defines_group(body):
        return "members"
    if body.get("kind") == "Run":
        return "Run"
    return "Pod"  # workloads such as Jobs and Deployments count as Pods


def tree_in_manifests(items: "list[pb.Item]") -> "PlanGroupRequest | None":
    """Return a request to plan the manifests as one tree of groups, or None if they define no group.

    A group is defined by a PodGroup, a CompositePodGroup, a Job or CronJob that sets the Job's spec.scheduling, or
    Pods that declare a gang for Berth.
    """
    from berth.items import inline_group  # noqa: PLC0415 - imports protobuf

    bodies = [to_json_dict(item.manifest) for item in items]
    if any(_defines_group(body) for body in bodies):
        return inline_group(*bodies)
    return None


def _defines_group(body: Any) -> bool:
    from berth.application.values import has_berth_gang  # noqa: PLC0415 - imports yaml

    # In a pattern, `{}` matches any mapping.
    match body:
        case {"kind": "PodGroup" | "CompositePodGroup"}:
            return True
        case {"kind": "Job", "spec": {"scheduling": {}}}:
            return True
        case {"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"scheduling": {}}}}}:
            return True
    return has_berth_gang(body)


def name_of(item: "pb.Item", number: int = 1) -> str:
    """Return `kind/name`. A manifest without a name gets its `number` in the input."""
    if item.HasField("pod"):
        return f"pod/{item.pod.name}"
    if item.HasField("run"):
        return f"run/{item.run.name}"

    # The manifest is a protobuf Struct, whose values are wrapped.
    content = item.manifest.fields
    kind = content["kind"].string_value.lower() if "kind" in content else "object"
    metadata = content["metadata"].struct_value.fields if "metadata" in content else {}
    name = metadata["name"].string_value if "name" in metadata else ""
    return f"{kind}/{name}" if name else f"{kind}/#{number}"
