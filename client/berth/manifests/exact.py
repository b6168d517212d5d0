"""Normalizes decoded YAML, JSON or a protobuf Struct to plain JSON values, with exact numbers and string keys.

A double of 2^53 or more is rejected in every field. It may differ from the integer that the user wrote, and a resource
capacity must not be off by even a few bytes.
"""

import math
import re
from itertools import chain
from typing import Any, Final

from berth.manifests.scalars import EXACT

_SCALARS: Final = frozenset({str, int, bool, type(None)})
_CONTAINERS: Final = frozenset({dict, list})
_HALF: Final = re.compile(r"[\ud800-\udfff]")
"""Matches half of a UTF-16 surrogate pair."""


class InexactError(ValueError):
    """A value that JSON cannot represent exactly. The message starts with the value's path."""


def plain(value: Any, path: str = "") -> Any:
    """Return the value using only maps with string keys, lists, strings, exact numbers, booleans and nulls.

    A value that is already plain is returned without copying. Raises InexactError, or RecursionError for a value that
    contains itself.
    """
    return value if _is_plain(value) else _made_plain(value, path)


def half_of_a_pair(value: Any) -> str | None:
    """Return the path of a string or key that has a lone surrogate, or None. UTF-8 cannot encode such a string."""
    pending: list[tuple[str, Any]] = [("", value)]
    while pending:
        path, node = pending.pop()
        match node:
            case str() if _HALF.search(node):
                return path or "the value"
            case dict():
                for key, member in node.items():
                    if isinstance(key, str) and _HALF.search(key):
                        escaped_key = ascii(key)[1:-1]  # without the quotes
                        return f"{path}[{escaped_key}]"
                    pending.append((f"{path}.{key}" if path else str(key), member))
            case list() | tuple():
                pending += ((f"{path}[{index}]", member) for index, member in enumerate(node))
    return None


def is_deeper(value: Any, levels: int) -> bool:
    """Return whether containers nest more than `levels` deep. It iterates, because recursion could overflow."""
    level = [value] if type(value) in _CONTAINERS else []
    for _ in range(levels):
        contents = (node.values() if type(node) is dict else node for node in level)
        level = [child for child in chain.from_iterable(contents) if type(child) in _CONTAINERS]
        if not level:
            return False
    return bool(level)


def _is_plain(value: Any) -> bool:
    """Return whether the value needs no conversion. This fast path for the usual case builds no paths."""
    if type(value) is dict:
        for key, member in value.items():
            if type(key) is not str or not (type(member) in _SCALARS or _is_plain(member)):
                return False
        return True
    if type(value) is list:
        return all(type(member) in _SCALARS or _is_plain(member) for member in value)
    return type(value) in _SCALARS


def _made_plain(value: Any, path: str) -> Any:
    match value:
        case dict():
            return {_key(key, path): _made_plain(member, _below(path, key)) for key, member in value.items()}
        case list():
            return [_made_plain(member, f"{path}[{index}]") for index, member in enumerate(value)]
        case float():
            return _number(value, path)
        case None | str() | bool() | int():
            return value
    raise InexactError(f"{_at(path)}JSON has no {type(value).__name__}, write it as a string")


def _key(key: Any, path: str) -> str:
    if isinstance(key, str):
        return key
    raise InexactError(f"{_at(path)}the key {key!r} is not a string, write it in quotes")


def _number(value: float, path: str) -> float:
    if not math.isfinite(value):
        raise InexactError(f"{_at(path)}JSON has no {value}")
    if not value.is_integer():
        return value
    if abs(value) >= EXACT:  # 2^53
        raise InexactError(f"{_at(path)}{value:g} may have lost digits as a number, write it as a string")
    return int(value)


def _below(path: str, key: Any) -> str:
    """Return the path of a key in the mapping at `path`: `spec.replicas`, or `labels[example.com/team]`."""
    name = str(key)
    if "." in name or "/" in name:
        return f"{path}[{name}]"
    return f"{path}.{name}" if path else name


def _at(path: str) -> str:
    return f"{path}: " if path else ""
