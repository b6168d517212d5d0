"""Decodes a manifest inside a request, such as a Pod that a caller asks about before creating it.

The manifest arrives as a google.protobuf.Struct, and leaves as a `HypotheticalItem` with the JSON bytes that kubectl
would have sent. This module validates `kind` and `metadata`. The adapter for Pods or Runs validates the spec later.
"""

from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec
from google.protobuf.struct_pb2 import Struct

from berth.manifests.metadata import non_string_entries, with_nulls_as_empty_strings
from berth_server.api.requests import HypotheticalItem
from berth_server.objects import template
from berth_server.objects.json_values import JSON
from berth_server.objects.template import TEMPLATES, pod_of
from berth_server.objects.updates import refusal_of_manifest
from berth_server.rpc.codec.fields import MAX_NAME, MAX_NAMESPACE, Violations
from berth_server.rpc.codec.structs import struct_to_json

RUN: Final = "Run"
"""The kind of the item in a message's `run` field."""
POD: Final = "Pod"
"""The kind of the item in a message's `pod` field."""
DEFAULT_NAME: Final = "hypothetical"
DEFAULT_NAMESPACE: Final = "default"
_API_VERSION_BY_KIND: Final = {
    RUN: "kruntimes.io/v1alpha1",
    POD: "v1",
    # TEMPLATES has the controllers with a Pod template, such as Deployment.
    **{kind: version for kind, (version, _) in TEMPLATES.items()},
}
_KINDS_THAT_ONLY_ADD_PODS: Final = ("CronJob", "PodTemplate")
"""The Pods of these kinds come in addition to all existing Pods. A CronJob's next Job, for example, replaces none."""


def decode_hypothetical_item(struct: Struct, field: str, check: Violations) -> HypotheticalItem:
    """Return the item that a manifest describes. For a controller with a Pod template, return one of its Pods.

    The name defaults to `hypothetical`, and the namespace to `default`.
    """
    manifest = decode_manifest(struct, field, check)
    return item_from_manifest(manifest, field, check)


def decode_manifest(struct: Struct, field: str, check: Violations) -> JSON:
    """Return a manifest of any kind as JSON values, with a name and a namespace. Raises if it is too large."""
    manifest = struct_to_json(struct, field, check)
    manifest["metadata"] = _complete_metadata(manifest.get("metadata"), f"{field}.metadata", check)
    return manifest


def item_from_manifest(manifest: JSON, field: str, check: Violations) -> HypotheticalItem:
    """Convert a decoded manifest to an item: a Run, a Pod, or the Pod of a controller's template."""
    kind = _validate_kind(manifest, field, check)
    if kind == RUN:
        return wrap_manifest(manifest, RUN)

    pod = pod_of(manifest, field, check.add) if kind in TEMPLATES else manifest
    # A claim that a controller has yet to create is described by its template.
    item = wrap_manifest(template.with_unmade_claims(pod, manifest), POD)
    if refusal := refusal_of_manifest(manifest):
        item = replace(item, refusal=f"{refusal.problem}; {refusal.fix}")

    may_have_pods_already = kind not in _KINDS_THAT_ONLY_ADD_PODS
    if may_have_pods_already:
        # `source` lets the service find the Pods that this object has already.
        name = manifest["metadata"]["name"]
        item = replace(item, source=f"{kind}/{name}")

    # The Pods of a StatefulSet or an Indexed Job differ by their number, so each copy must be built separately.
    if template.is_numbered(pod, manifest):
        has_claims = bool(template.claim_templates(pod, manifest))
        numbered = partial(_numbered_pod_and_claims, pod, manifest, item.refusal)
        item = replace(item, numbered=numbered, has_claims=has_claims)
    return item


def _numbered_pod_and_claims(pod: JSON, controller: JSON, refusal: str, index: int) -> list[HypotheticalItem]:
    """Return the controller's Pod with this index, such as `db-2`, followed by its claims."""
    copy, *claims = (wrap_manifest(each, each["kind"]) for each in template.numbered(pod, controller, index))
    return [replace(copy, refusal=refusal), *claims]


def wrap_manifest(manifest: JSON, kind: str) -> HypotheticalItem:
    """Wrap a decoded manifest unchanged, without expanding a template or checking the kind."""
    return HypotheticalItem(kind, msgspec.json.encode(manifest), manifest["metadata"]["namespace"])


def _validate_kind(manifest: JSON, field: str, check: Violations) -> str:
    """Return the manifest's kind, and check that the apiVersion belongs to it."""
    kind = manifest.get("kind")
    if not isinstance(kind, str) or kind not in _API_VERSION_BY_KIND:
        check.add(f"{field}.kind", f"must be {', '.join(_API_VERSION_BY_KIND)}")
        return RUN  # a placeholder, so that decoding can go on to find further violations

    version = _API_VERSION_BY_KIND[kind]
    if manifest.get("apiVersion", version) != version:
        check.add(f"{field}.apiVersion", f"must be {version}, or absent")
    return kind


def _complete_metadata(metadata: Any, field: str, check: Violations) -> JSON:
    """Return validated metadata, with the default name and namespace filled in. This changes `metadata` itself."""
    if metadata is None:
        metadata = {}
    if not isinstance(metadata, dict):
        check.add(field, "must be an object")
        metadata = {}

    metadata["name"] = _name_or_default(metadata.get("name"), DEFAULT_NAME, MAX_NAME, f"{field}.name", check)
    metadata["namespace"] = _name_or_default(
        metadata.get("namespace"), DEFAULT_NAMESPACE, MAX_NAMESPACE, f"{field}.namespace", check
    )

    # Labels and annotations must be strings. A null is accepted, and becomes "".
    for path_of_non_string, _ in non_string_entries(metadata):
        check.add(f"{field}.{path_of_non_string}", "must be a string: write its value in quotes")
    return with_nulls_as_empty_strings(metadata)


def _name_or_default(name: Any, default: str, max_length: int, field: str, check: Violations) -> Any:
    if name is None or name == "":
        return default
    if not isinstance(name, str):
        check.add(field, "must be a string")
    elif len(name) > max_length:
        check.add(field, f"must have at most {max_length} characters, not {len(name)}")
    return name
