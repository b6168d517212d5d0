"""Turns a command's arguments into items (Runs or Pods): existing objects by name, or manifests from a file."""

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli.failures import CliError
from berth.cli.printing import fields_of
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.application import Application
    from berth.v1 import resources_pb2 as pb
    from berth.v1.group_service_pb2 import PlanGroupRequest

_ITEMS: Final = ("Run", "Pod")


def one_item(session: Session, item: tuple[str, str] | None, filename: str | None) -> "pb.Item":
    """Return the named item, or the only object in the file. Raises UsageError and CliError."""
    return _only(_given(session, item, filename), filename)


def single_items(application: "Application") -> "list[pb.Item] | None":
    """Return the manifests as items, or None if calls other than Simulate would miss part of the input."""
    from berth.items import manifest  # noqa: PLC0415 - imports protobuf

    if application.applied or any(each.origin.translated for each in application.entries):
        return None
    found = [manifest(each.manifest) for each in application.entries]
    return None if len(application.workloads) > 1 and tree_of(found) else found


def needs_simulation(application: "Application") -> bool:
    """Whether a call about one tree, or about one Pod of each manifest, would give an incomplete answer."""
    from berth.application.values import get, pod_count  # noqa: PLC0415 - imports yaml

    found = single_items(application)
    if found is None or any(each.origin.caveats for each in application.entries):
        return True
    return tree_of(found) is None and any(
        body["kind"] == "DaemonSet" or pod_count(body) != 1 or get(body, "spec", "volumeClaimTemplates")
        for body in (each.manifest for each in application.entries)
    )


def subjects_of(*asked: "pb.Item | PlanGroupRequest | tuple[str, str] | Mapping[str, Any]") -> list[str]:
    """Return the resource types that a query about these objects must read, as arguments for `Session.about`."""
    from berth.v1.resources_pb2 import Item  # noqa: PLC0415 - imports protobuf

    found = []
    for each in asked:
        if isinstance(each, tuple):
            found += [each[0]] if each[0] in _ITEMS else ["groups", "members"]
        elif isinstance(each, Mapping):
            # Workloads such as Jobs and Deployments count as Pods.
            found.append("members" if _defines_group(each) else "Run" if each.get("kind") == "Run" else "Pod")
        elif not isinstance(each, Item):
            found.append("members")
        elif each.HasField("manifest"):
            found += subjects_of(fields_of(each.manifest))
        else:
            found.append("Pod" if each.HasField("pod") else "Run")
    return found


def tree_of(items: "list[pb.Item]") -> "PlanGroupRequest | None":
    """Return a request to plan the manifests as one tree of groups, or None if they define no group.

    A group is defined by a PodGroup, a CompositePodGroup, or a Job or CronJob that sets the Job's spec.scheduling.
    """
    from berth.items import inline_group  # noqa: PLC0415 - imports protobuf

    bodies = [fields_of(each.manifest) for each in items]
    return inline_group(*bodies) if any(map(_defines_group, bodies)) else None


def _defines_group(body: Any) -> bool:
    match body:
        case {"kind": "PodGroup" | "CompositePodGroup"} | {"kind": "Job", "spec": {"scheduling": {}}}:
            return True
        case {"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"scheduling": {}}}}}:
            return True
    return False


def _given(session: Session, item: tuple[str, str] | None, filename: str | None) -> "list[pb.Item]":
    if (item is None) == (filename is None):
        raise click.UsageError("name one item, or give its manifest with -f")
    return items_of(session, filename or "") if item is None else [session.item(*item)]


def _only(found: "list[pb.Item]", filename: str | None) -> "pb.Item":
    if len(found) != 1:
        raise CliError(f"{filename}: has {len(found)} objects; give one, or use `berth plan --dry-run`")
    return found[0]


def items_of(session: Session, filename: str) -> "list[pb.Item]":
    """Return the objects in a file (`-` for standard input) as hypothetical items. Raises CliError for bad input.

    An object without a namespace gets the session's namespace.
    """
    from berth.items import manifest  # noqa: PLC0415 - imports protobuf
    from berth.manifests.faults import Fault  # noqa: PLC0415 - imports yaml
    from berth.manifests.files import read  # noqa: PLC0415 - imports yaml
    from berth.manifests.limits import MANIFEST_LIMIT  # noqa: PLC0415 - only needed here
    from berth.manifests.objects import objects  # noqa: PLC0415 - imports yaml

    found = []
    for document in read(filename, getattr(sys.stdin, "buffer", None), limit=MANIFEST_LIMIT):
        if isinstance(document, Fault):
            raise CliError(str(document))
        for each in objects(document):
            body = each.body
            if not isinstance(body, dict):
                raise CliError(f"{document.where}: must be an object with kind, metadata and spec")
            try:
                found.append(manifest(_in_namespace(body, session.settings.namespace)))
            except ValueError as error:
                raise CliError(f"{document.where}: {error}") from None
    if not found:
        raise CliError(f"{filename}: the file has no objects")
    return found


def _in_namespace(body: dict[str, Any], namespace: str) -> dict[str, Any]:
    metadata = body.get("metadata") or {}
    if not isinstance(metadata, dict) or metadata.get("namespace"):
        return body
    return {**body, "metadata": {**metadata, "namespace": namespace}}
