"""Converts the server's values to tagged JSON and back, without loss.

A record becomes an object with its name from the registry, such as `{"$type": "Taint", "key": "gpu", ...}`. Fields with
their default value are left out. A tuple becomes an array, and any other type that JSON lacks gets a tag, as in
`{"$set": [1, 2]}`.

A dump is untrusted input, so decoding imports nothing and constructs only registered classes.
"""

import hmac
import math
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import MISSING
from typing import Any, Final

from berth_server.inspection.replay.registry import Record, Registry
from berth_server.objects.faults import shown
from berth_server.objects.sensitive import OMITTED, PSEUDONYM

TYPE_KEY: Final = "$type"
_SCALARS: Final = frozenset({str, int, bool, type(None)})


class UnknownNameError(ValueError):
    """A dump contains a section, record, field or enum member that this version does not know."""

    def __init__(self, what: str, name: object) -> None:
        super().__init__(f"unknown {what} {shown(name)}")


class Encoder:
    """Encodes the values of one dump.

    A value that many records share is appended to `shared` and encoded as `{"$ref": index}`. The caller must write
    `shared` after all other values.
    """

    def __init__(self, registry: Registry, *, redact: bool) -> None:
        self._records = registry.by_class
        self.shared: list[object] = []
        self._numbers: dict[int, int] = {}
        """The index in `shared` of each value, by its `id`."""
        # Each dump gets a random key, so that a reader cannot reverse a pseudonym by hashing guesses.
        self._key = secrets.token_bytes(32) if redact else b""
        self._redacts = redact

    def encode(self, value: Any) -> Any:
        """Return JSON values. Raises TypeError for a value that could not be decoded again."""
        if type(value) in _SCALARS:
            return value
        if type(value) is tuple:
            return [self.encode(child) for child in value]
        if (record := self._records.get(type(value))) is not None:
            return self._record(value, record)
        match value:
            # A key that begins with $ would be taken for a tag.
            case Mapping() if all(type(key) is str and not key.startswith("$") for key in value):
                return {key: self.encode(child) for key, child in value.items()}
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
        raise TypeError(f"{type(value).__qualname__} is not a registered record of the dump format")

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

    def _record(self, value: Any, record: Record) -> dict[str, Any]:
        """Encode an enum member or the fields of a record. When redacting, omit or disguise the sensitive fields."""
        if record.is_enum:
            return {TYPE_KEY: record.name, "name": record.names[value.name]}
        encoded: dict[str, Any] = {TYPE_KEY: record.name}
        for name, field in record.fields.items():
            child = getattr(value, field.attribute)
            # The types must match too, because `0 == False` and the decoder would restore the default.
            if type(child) is type(field.default) and child == field.default:
                continue
            if field.redaction and self._redacts:
                if field.redaction == OMITTED:
                    continue
                child = self.pseudonyms(child) if field.redaction == PSEUDONYM else child
            # `record.shared` names the field whose value many records share.
            encoded[name] = self._reference(child) if name == record.shared else self.encode(child)
        return encoded

    def _reference(self, value: object) -> dict[str, int]:
        number = self._numbers.setdefault(id(value), len(self.shared))
        if number == len(self.shared):  # the value is new
            self.shared.append(value)
        return {"$ref": number}


def decode(raw: Any, registry: Registry, shared: Sequence[object] = ()) -> Any:
    """Reverse `Encoder.encode`. Raises LookupError, TypeError or ValueError for input that no Encoder wrote."""
    if type(raw) is list:
        return tuple(decode(child, registry, shared) for child in raw)
    if type(raw) is not dict:
        return raw
    values = {key: decode(child, registry, shared) for key, child in raw.items()}
    if TYPE_KEY in values:
        name = values.pop(TYPE_KEY)
        if name not in registry.by_name:
            raise UnknownNameError("record", name)
        return _construct(registry.by_name[name], values)
    return _untagged(values, shared)


def _untagged(values: dict[str, Any], shared: Sequence[object]) -> Any:
    """Return the value that an object such as `{"$set": [1, 2]}` stands for. Any other object stands for itself."""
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


def _construct(record: Record, values: dict[str, Any]) -> Any:
    """Build a record or an enum member from its decoded fields, which `values` has by their stored names."""
    fields = record.fields
    if record.is_enum:
        if values.get("name") not in fields:
            raise UnknownNameError(record.name, values.get("name"))
        return record.cls[fields[values["name"]].attribute]
    if unknown := values.keys() - fields.keys():
        raise UnknownNameError("field", f"{record.name}.{min(unknown)}")
    try:
        return record.cls(**{fields[name].attribute: value for name, value in values.items()})
    except TypeError:
        if missing := [name for name, field in fields.items() if field.default is MISSING and name not in values]:
            raise ValueError(f"{record.name}.{missing[0]} is missing") from None
        raise
