"""Decodes a manifest inside a request, such as a Pod that a caller asks about before creating it.

The manifest arrives as a google.protobuf.Struct, and leaves as a `HypotheticalItem` with the JSON bytes that kubectl
would have sent. This module validates `kind` and `metadata`. The adapter for Pods or Runs validates the spec later.
"""

import math
import re
from dataclasses import replace
from functools import partial
from typing import Any, Final

import msgspec
from google.protobuf.struct_pb2 import ListValue, Struct, Value

from berth.manifests.metadata import non_string_entries, with_nulls_as_empty_strings
from berth_server.api.errors import PlacementError, invalid_field
from berth_server.api.requests import MAX_VALUES, HypotheticalItem
from berth_server.objects import template
from berth_server.objects.template import JSON, TEMPLATES, pod_of
from berth_server.rpc.codec.fields import MAX_NAME, MAX_NAMESPACE, Violations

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

    may_have_pods_already = kind not in _KINDS_THAT_ONLY_ADD_PODS
    if may_have_pods_already:
        # `source` lets the service find the Pods that this object has already.
        name = manifest["metadata"]["name"]
        item = replace(item, source=f"{kind}/{name}")

    # The Pods of a StatefulSet or an Indexed Job differ by their number, so each copy must be built separately.
    if template.is_numbered(pod, manifest):
        has_claims = bool(template.claim_templates(pod, manifest))
        item = replace(item, numbered=partial(_numbered_pod_and_claims, pod, manifest), has_claims=has_claims)
    return item


def _numbered_pod_and_claims(pod: JSON, controller: JSON, index: int) -> list[HypotheticalItem]:
    """Return the controller's Pod with this index, such as `db-2`, followed by its claims."""
    manifests = template.numbered(pod, controller, index)
    return [wrap_manifest(manifest, manifest["kind"]) for manifest in manifests]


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


# --- converting the Struct --------------------------------------------------------------------------------------------

MAX_KEY: Final = 512
"""The limit on the length of a key or a name, which a result can repeat for every candidate.

Valid keys and names of Kubernetes have up to 317 characters.
"""
_FIRST_INEXACT_INTEGER: Final = 2.0**53
_MAX_PATH_LENGTH: Final = 512  # each error repeats its path
_FREE_TEXT_FIELDS: Final = re.compile(r"\.(annotations|volumeAttributes|options|parameters|data)\b")
"""Users choose the keys below these fields, so a key such as `ssh-key` does not make its value a name."""
_IDENTIFIER: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")

_Path = str | tuple["_Path", str | int]
"""The place of a value in a request: a field, or a pair of the parent's path and a key or an index.

For example, `(("manifest", "args"), 0)` is `manifest.args[0]`. Pairs are cheaper than text, which only an error needs.
"""


def struct_to_json(struct: Struct, field: str, check: Violations) -> dict[str, Any]:
    """Convert the Struct in the request's `field`, and record its invalid values in `check`.

    Raises PlacementError INVALID_FIELD at once if it has more than MAX_VALUES values.

    A Struct stores all numbers as doubles. Whole numbers become integers again, and those of 2^53 or more are rejected
    because they may have lost digits.
    """
    return _StructConverter(check).convert_struct(struct, field)


class _StructConverter:
    """Converts the values of one manifest, and counts them."""

    def __init__(self, check: Violations) -> None:
        self._check = check
        self._value_count = 0
        self._container_sizes: list[tuple[int, _Path]] = []
        """The number of entries of each list and object so far, with its path."""
        self._formatted_paths: dict[_Path, str] = {}
        """A cache, because thousands of errors may share a long parent path."""

    def convert_struct(self, struct: Struct, path: _Path) -> dict[str, Any]:
        """Convert a Struct to a dict."""
        fields = struct.fields
        self._count_entries(len(fields), path)

        converted = {}
        keys_of_long_entries = []
        for key in fields:
            value = fields[key]
            # Most values are strings, and asking for the type first would double their cost.
            text = value.string_value
            if text:
                converted[key] = text
            else:
                converted[key] = self._convert_value(value, (path, key))
            if len(text) > MAX_KEY or len(key) > MAX_KEY:
                keys_of_long_entries.append(key)

        for key in keys_of_long_entries:
            # A long key is always an error, but a long value only if it is a name.
            if len(key) > MAX_KEY or self._contains_a_name(path, key):
                self._add_violation((path, key), f"a key or a name must have at most {MAX_KEY} characters")
        return converted

    def _contains_a_name(self, parent: _Path, key: str) -> bool:
        """Whether the key is that of a field such as `nodeName` or `topologyKey`."""
        if not key.lower().endswith(("name", "key")):
            return False
        return not _FREE_TEXT_FIELDS.search(self._format_path(parent))

    def _convert_value(self, value: Value, path: _Path) -> Any:
        # The parser's own limit on nesting (100 messages) bounds this recursion.
        match value.WhichOneof("kind"):
            case "struct_value":
                return self.convert_struct(value.struct_value, path)
            case "string_value":
                return value.string_value
            case "number_value":
                return self._convert_number(value.number_value, path)
            case "bool_value":
                return value.bool_value
            case "list_value":
                return self._convert_list(value.list_value, path)
            case _:
                return None

    def _convert_list(self, list_value: ListValue, path: _Path) -> list[Any]:
        elements = list_value.values
        self._count_entries(len(elements), path)
        return [self._convert_value(element, (path, index)) for index, element in enumerate(elements)]

    def _convert_number(self, number: float, path: _Path) -> int | float:
        if not math.isfinite(number):
            self._add_violation(path, "must be a finite number")
        elif abs(number) >= _FIRST_INEXACT_INTEGER:
            self._add_violation(path, "is too large for an exact number; write it as a string")
        elif number.is_integer():
            return int(number)
        return number

    def _count_entries(self, count: int, path: _Path) -> None:
        """Count the entries of a list or an object before they are converted. Raises if they are too many."""
        self._value_count += count
        self._container_sizes.append((count, path))
        if self._value_count > MAX_VALUES:
            raise self._too_many_values_error()

    def _too_many_values_error(self) -> PlacementError:
        """Return an error that names the largest list or object, which is the one to shorten."""
        largest_size = max(size for size, _ in self._container_sizes)
        largest_fields = [self._format_path(path) for size, path in self._container_sizes if size == largest_size]
        field = max(largest_fields)  # a Struct has no fixed order, so break a tie by name
        problem = f"has {largest_size:,} entries, and the whole manifest may have at most {MAX_VALUES:,} values"
        return invalid_field(field, f"{problem}: leave out what does not affect placement")

    def _add_violation(self, path: _Path, description: str) -> None:
        self._check.add(self._format_path(path), description)

    def _format_path(self, path: _Path) -> str:
        """Return a path as text, such as `item.manifest.spec.containers[0]`."""
        if isinstance(path, str):
            return path
        if path not in self._formatted_paths:
            parent, key_or_index = path
            self._formatted_paths[path] = _join_path(self._format_path(parent), key_or_index)
        return self._formatted_paths[path]


def _join_path(parent: str, key_or_index: str | int) -> str:
    if isinstance(key_or_index, int):
        return f"{parent}[{key_or_index}]"

    key = key_or_index
    path = f"{parent}.{key}" if _IDENTIFIER.fullmatch(key) else f"{parent}[{key}]"
    return path[:_MAX_PATH_LENGTH]
