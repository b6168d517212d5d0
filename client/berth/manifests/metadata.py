"""Helpers for labels and annotations. Their values are strings, and the API server reads null as ""."""

from collections.abc import Iterator
from typing import Any, Final

_MAPS: Final = ("labels", "annotations")


def with_texts(metadata: dict[str, Any]) -> dict[str, Any]:
    """Return the metadata with each null label or annotation replaced by "". The input is not modified."""
    changed: dict[str, Any] = {}
    for name in _MAPS:
        given = metadata.get(name)
        if isinstance(given, dict) and None in given.values():
            changed[name] = {key: "" if value is None else value for key, value in given.items()}
    return {**metadata, **changed} if changed else metadata


def no_texts(metadata: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the path, such as `labels[version]`, and the value of each label or annotation that is not a string.

    For example, `version: 1.5` without quotes is a number in YAML. Null is not reported.
    """
    for name in _MAPS:
        given = metadata.get(name)
        if isinstance(given, dict):
            yield from ((f"{name}[{key}]", value) for key, value in given.items() if not isinstance(value, str | None))
