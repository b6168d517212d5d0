"""Helpers for labels and annotations. Their values are strings, and the API server reads null as ""."""

from collections.abc import Iterator
from typing import Any, Final

_STRING_MAP_FIELDS: Final = ("labels", "annotations")


def with_nulls_as_empty_strings(metadata: dict[str, Any]) -> dict[str, Any]:
    """Return the metadata with each null label or annotation replaced by "". The input is not modified."""
    changed: dict[str, Any] = {}
    for name in _STRING_MAP_FIELDS:
        entries = metadata.get(name)
        if isinstance(entries, dict) and None in entries.values():
            changed[name] = {key: "" if value is None else value for key, value in entries.items()}
    return {**metadata, **changed} if changed else metadata


def non_string_entries(metadata: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the path, such as `labels[version]`, and the value of each label or annotation that is not a string.

    For example, `version: 1.5` without quotes is a number in YAML. Null is not reported.
    """
    for name in _STRING_MAP_FIELDS:
        entries = metadata.get(name)
        if isinstance(entries, dict):
            for key, value in entries.items():
                if value is not None and not isinstance(value, str):
                    yield f"{name}[{key}]", value
