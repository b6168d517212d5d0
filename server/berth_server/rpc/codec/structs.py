"""Converts a google.protobuf.Struct in a request to JSON values, within limits on its size.

A Struct stores all numbers as doubles. Whole numbers become integers again, and those of 2^53 or more are rejected
because they may have lost digits.
"""

import math
import re
from typing import Any, Final

from google.protobuf.struct_pb2 import ListValue, Struct, Value

from berth_server.api.errors import PlacementError, invalid_field
from berth_server.api.requests import MAX_VALUES
from berth_server.rpc.codec.fields import Violations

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
