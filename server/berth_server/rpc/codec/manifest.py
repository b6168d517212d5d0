"""Converts an inline manifest from google.protobuf.Struct to the JSON bytes that kubectl would have sent.

A Struct stores all numbers as doubles. Whole numbers become integers again, and those of 2^53 or more are rejected
because they may have lost digits. This module validates `kind` and `metadata`. The adapter for Pods or Runs validates
the spec later.
"""

import math
import re
from dataclasses import replace
from typing import Any, Final

import msgspec
from google.protobuf.struct_pb2 import Struct, Value

from berth.manifests.metadata import no_texts, with_texts
from berth_server.api.errors import invalid_field
from berth_server.api.requests import MAX_VALUES, HypotheticalItem
from berth_server.objects import template
from berth_server.objects.template import TEMPLATES, pod_of
from berth_server.rpc.codec.fields import MAX_NAME, MAX_NAMESPACE
from berth_server.rpc.codec.violations import Violations

RUN: Final = "Run"
"""The kind of the item in a message's `run` field."""
POD: Final = "Pod"
"""The kind of the item in a message's `pod` field."""
DEFAULT_NAME: Final = "hypothetical"
DEFAULT_NAMESPACE: Final = "default"
_API_VERSION: Final = {
    RUN: "kruntimes.io/v1alpha1",
    POD: "v1",
    **{kind: version for kind, (version, _) in TEMPLATES.items()},
}
_EXACT: Final = 2.0**53  # from here up neighbouring integers share a double
_MAX_PATH: Final = 512  # each error repeats its path
MAX_KEY: Final = 512
"""The limit on the length of a key or a name, which a result can repeat for every candidate.

Valid keys and names of Kubernetes have up to 317 characters.
"""
_FREE_TEXT: Final = re.compile(r"\.(annotations|volumeAttributes|options|parameters|data)\b")
"""Users choose the keys below these fields, so a key such as `ssh-key` does not make its value a name."""
_PLAIN_KEY: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_Path = str | tuple["_Path", str | int]
"""The place of a value in a request: a field, or a parent path with a key or an index. Only an error needs it as text.
"""


def hypothetical(manifest: Struct, field: str, check: Violations) -> HypotheticalItem:
    """Return the item that a manifest describes. For a controller with a Pod template, return one of its Pods.

    The name defaults to `hypothetical`, and the namespace to `default`.
    """
    return as_item(as_json(manifest, field, check), field, check)


def as_json(manifest: Struct, field: str, check: Violations) -> dict[str, Any]:
    """Return a manifest of any kind as JSON values, with a name and a namespace. Raises if it is too large."""
    whole = _Converter(check).members(manifest, field)
    whole["metadata"] = _metadata(whole.get("metadata"), f"{field}.metadata", check)
    return whole


def as_item(whole: dict[str, Any], field: str, check: Violations) -> HypotheticalItem:
    """Convert the result of `as_json` to an item: a Run, a Pod, or the Pod of a controller's template."""
    kind = _checked_kind(whole, field, check)
    if kind == RUN:
        return as_object(whole, RUN)
    pod = pod_of(whole, field, check.add) if kind in TEMPLATES else whole
    # A claim that a controller has yet to create is described by its template.
    item = as_object(template.with_unmade_claims(pod, whole), POD)
    # `source` names the object whose Pods may exist already. A CronJob has none, because its next Job replaces no
    # other.
    if kind not in ("CronJob", "PodTemplate"):
        item = replace(item, source=f"{kind}/{whole['metadata']['name']}")
    if not template.is_numbered(pod, whole):
        return item

    def numbered(index: int) -> list[HypotheticalItem]:
        """Return the Pod with that index and its claims, for Pods that differ, as those of a StatefulSet do."""
        return [as_object(body, body["kind"]) for body in template.numbered(pod, whole, index)]

    return replace(item, numbered=numbered, has_claims=bool(template.claim_templates(pod, whole)))


def as_object(whole: dict[str, Any], kind: str) -> HypotheticalItem:
    """Wrap the result of `as_json` unchanged, without expanding a template or checking the kind."""
    return HypotheticalItem(kind, msgspec.json.encode(whole), whole["metadata"]["namespace"])


def _checked_kind(whole: dict[str, Any], field: str, check: Violations) -> str:
    kind = whole.get("kind")
    if not isinstance(kind, str) or kind not in _API_VERSION:
        check.add(f"{field}.kind", f"must be {', '.join(_API_VERSION)}")
        return RUN  # a placeholder, so that decoding can go on to find further violations
    version = _API_VERSION[kind]
    if whole.get("apiVersion", version) != version:
        check.add(f"{field}.apiVersion", f"must be {version}, or absent")
    return kind


def _metadata(metadata: Any, field: str, check: Violations) -> dict[str, Any]:
    """Return validated metadata, with the default name and namespace filled in."""
    if metadata is None:
        metadata = {}
    if not isinstance(metadata, dict):
        check.add(field, "must be an object")
        metadata = {}
    for key, default, most in (("name", DEFAULT_NAME, MAX_NAME), ("namespace", DEFAULT_NAMESPACE, MAX_NAMESPACE)):
        value = metadata.get(key)
        if value is None or value == "":
            metadata[key] = default
        elif not isinstance(value, str):
            check.add(f"{field}.{key}", "must be a string")
        elif len(value) > most:
            check.add(f"{field}.{key}", f"must have at most {most} characters, not {len(value)}")
    # Labels and annotations must be strings. `with_texts` turns a null into "".
    for name, _ in no_texts(metadata):
        check.add(f"{field}.{name}", "must be a string: write its value in quotes")
    return with_texts(metadata)


class _Converter:
    """Converts the values of one manifest. Raises PlacementError INVALID_FIELD before it exceeds MAX_VALUES."""

    def __init__(self, check: Violations) -> None:
        self._check = check
        self._values = 0
        self._texts: dict[_Path, str] = {}
        """The paths that `_spelled` has turned into text so far."""
        self._lengths: list[tuple[int, _Path]] = []
        """The length of each list and object so far. The longest is the one to shorten."""

    def members(self, struct: Struct, path: _Path) -> dict[str, Any]:
        """Convert a Struct to a dict, and record a violation for each key or name that is too long."""
        fields = struct.fields
        self._count(len(fields), path)
        members = {}
        long_members = []
        for key in fields:
            value = fields[key]
            text = value.string_value  # most values are strings, and asking for the kind first would double their cost
            members[key] = text or self._plain(value, (path, key))
            if len(text) > MAX_KEY or len(key) > MAX_KEY:
                long_members.append(key)
        for key in long_members:
            # A long value is an error only in a field such as `nodeName` or `topologyKey`.
            is_name = key.lower().endswith(("name", "key")) and not _FREE_TEXT.search(self._spelled(path))
            if is_name or len(key) > MAX_KEY:
                self._check.add(self._spelled((path, key)), f"a key or a name must have at most {MAX_KEY} characters")
        return members

    def _plain(self, value: Value, path: _Path) -> Any:
        # The parser's own limit on nesting (100 messages) bounds this recursion.
        match value.WhichOneof("kind"):
            case "struct_value":
                return self.members(value.struct_value, path)
            case "string_value":
                return value.string_value
            case "number_value":
                return self._number(value.number_value, path)
            case "bool_value":
                return value.bool_value
            case "list_value":
                elements = value.list_value.values
                self._count(len(elements), path)
                return [self._plain(element, (path, index)) for index, element in enumerate(elements)]
            case _:
                return None

    def _count(self, entries: int, path: _Path) -> None:
        """Count the entries of a list or an object. Past MAX_VALUES, raise an error that names the longest of them."""
        self._values += entries
        self._lengths.append((entries, path))
        if self._values > MAX_VALUES:
            length = max(count for count, _ in self._lengths)
            field = max(self._spelled(place) for count, place in self._lengths if count == length)
            problem = f"has {length:,} entries, and the whole manifest may have at most {MAX_VALUES:,} values"
            raise invalid_field(field, f"{problem}: leave out what does not affect placement")

    def _number(self, number: float, path: _Path) -> int | float:
        if not math.isfinite(number):
            self._check.add(self._spelled(path), "must be a finite number")
        elif abs(number) >= _EXACT:
            self._check.add(self._spelled(path), "is too large for an exact number; write it as a string")
        elif number.is_integer():
            return int(number)
        return number

    def _spelled(self, path: _Path) -> str:
        """Return a path as text, such as `item.manifest.spec.containers[0]`."""
        if isinstance(path, str):
            return path
        if path not in self._texts:  # thousands of errors may share a long parent
            parent, step = path
            above = self._spelled(parent)
            self._texts[path] = f"{above}[{step}]" if isinstance(step, int) else _member_path(above, step)
        return self._texts[path]


def _member_path(path: str, key: str) -> str:
    return (f"{path}.{key}" if _PLAIN_KEY.fullmatch(key) else f"{path}[{key}]")[:_MAX_PATH]
