"""Converts the server's values to tagged JSON and back, without loss.

The state holds parsed values of every kind, not manifests, and this module must not know a kind: a record carries the
name of its class. A dump is untrusted input, so decoding imports nothing and builds only this package's plain values.
"""

import dataclasses
import hmac
import math
import secrets
import sys
from collections.abc import Mapping, Sequence
from enum import Enum
from functools import cache
from typing import Any, Final

import msgspec

from berth_server.objects.sensitive import OMITTED, PSEUDONYM

_PACKAGE: Final = "berth_server."
_TYPE: Final = "$type"
_SCALARS: Final = frozenset({str, int, bool, type(None)})
_SHARED_FIELD: Final = "spec"
"""Items of one template share this value, which is most of their size; it is written once."""


class Encoder:
    """Encodes the values of one dump. `shared` collects the targets of `{"$ref": n}`; the caller writes them last."""

    def __init__(self, *, redact: bool) -> None:
        self.shared: list[object] = []
        self._numbers: dict[int, int] = {}
        # A new key for each dump: pseudonyms cannot be reversed by hashing guesses.
        self._key = secrets.token_bytes(32) if redact else b""

    def encode(self, value: Any) -> Any:
        """Return JSON values. Raises TypeError for a value that could not be decoded again."""
        if type(value) in _SCALARS:
            return value
        if type(value) is tuple:
            return [self.encode(each) for each in value]
        layout = _layout(value.__class__)
        if layout is not None:
            return self._record(value, layout)
        match value:
            case Enum():
                return {_TYPE: _name(type(value)), "name": value.name}
            case Mapping() if all(type(key) is str and not key.startswith("$") for key in value):
                return {key: self.encode(each) for key, each in value.items()}
            case Mapping():
                return {"$map": self.encode(tuple(value.items()))}
            case frozenset():
                return {"$set": sorted(map(self.encode, value), key=repr)}
            case list():
                return {"$list": self.encode(tuple(value))}
            case bytes():
                return {"$bytes": value.decode("latin-1")}
            case float():
                return value if math.isfinite(value) else {"$float": repr(value)}
        raise TypeError(f"a dump cannot hold a {type(value).__qualname__}")

    def pseudonyms(self, value: Any) -> Any:
        """Return `value` with a pseudonym in place of every string in it."""
        match value:
            case str():
                return hmac.digest(self._key, value.encode(), "sha256")[:8].hex()
            case Mapping():
                return dict(sorted(map(self.pseudonyms, value.items())))
            case tuple() | frozenset():
                return type(value)(map(self.pseudonyms, value))
        return value

    def _record(self, value: object, layout: "_Layout") -> dict[str, Any]:
        record: dict[str, Any] = {_TYPE: _name(type(value))}
        for name, default, marks in layout:
            each = getattr(value, name)
            if type(each) is type(default) and each == default:
                continue
            if marks and self._key:
                if marks == OMITTED:
                    continue
                each = self.pseudonyms(each) if marks == PSEUDONYM else each
            record[name] = self._reference(each) if name == _SHARED_FIELD else self.encode(each)
        return record

    def _reference(self, value: object) -> dict[str, int]:
        number = self._numbers.setdefault(id(value), len(self.shared))
        if number == len(self.shared):
            self.shared.append(value)
        return {"$ref": number}


def decode(raw: Any, shared: Sequence[object] = ()) -> Any:
    """Reverse `Encoder.encode`. Raises LookupError, TypeError or ValueError for input that it did not write."""
    if type(raw) is list:
        return tuple(decode(each, shared) for each in raw)
    if type(raw) is not dict:
        return raw
    values = {key: decode(each, shared) for key, each in raw.items()}
    if _TYPE in values:
        found = _class(values.pop(_TYPE))
        return found[values["name"]] if issubclass(found, Enum) else found(**values)
    match values:
        case {"$ref": number}:
            return shared[number]
        case {"$map": pairs}:
            return dict(pairs)
        case {"$set": members}:
            return frozenset(members)
        case {"$list": members}:
            return list(members)
        case {"$bytes": str(text)}:
            return text.encode("latin-1")
        case {"$float": text}:
            return float(text)
    return values


_Layout = tuple[tuple[str, object, Mapping[str, str]], ...]
"""The name, the default and the metadata of each field."""


@cache
def _layout(found: Any) -> _Layout | None:
    """Return the fields of a dataclass, a struct or a named tuple; None for any other class."""
    if dataclasses.is_dataclass(found):
        return tuple((each.name, each.default, each.metadata) for each in dataclasses.fields(found) if each.init)
    names = found.__struct_fields__ if issubclass(found, msgspec.Struct) else getattr(found, "_fields", None)
    return None if names is None else tuple((name, dataclasses.MISSING, {}) for name in names)


def _name(found: type) -> str:
    return f"{found.__module__.removeprefix(_PACKAGE)}.{found.__name__}"


@cache
def _class(name: str) -> Any:
    module, _, attribute = f"{_PACKAGE}{name}".rpartition(".")
    found = getattr(sys.modules.get(module), attribute, None)
    is_ours = isinstance(found, type) and found.__module__ == module
    if not (is_ours and (isinstance(found, type(Enum)) or _layout(found) is not None)):
        raise ValueError(f"unknown type {name}")
    return found
