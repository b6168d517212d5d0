"""Converts the YAML of a settings file to dataclasses, whose annotations are the file's schema.

msgspec validates every value. It stops at the first error and words it for programmers, so this module walks the
objects itself: it reports all errors, each with its path and with what is expected there.

A field's key is its name in camel case, and null means unset. `Meta(description=...)` completes "must be ..." where
the type alone cannot. `Meta(extra={"parse": f})` converts a value with `f`, which raises ValueError.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import MISSING, fields, is_dataclass
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta

T = TypeVar("T")
Text = Annotated[str, Meta(min_length=1, description="a non-empty string")]


class SchemaError(ValueError):
    """`faults` has one line for each error; each line starts with the location."""

    def __init__(self, faults: Sequence[str]) -> None:
        super().__init__("\n".join(faults))
        self.faults = tuple(faults)


def camel_case(name: str) -> str:
    """Return `maxRepeats` for `max_repeats`."""
    first, *others = name.split("_")
    return first + "".join(word.capitalize() for word in others)


def convert(
    data: object,
    schema: type[T],
    path: str = "",
    *,
    key_of: Callable[[str], str] = camel_case,
    other_keys: Sequence[str] = (),
) -> T:
    """Return `data` as an instance of the dataclass `schema`. Raises SchemaError.

    `path` is the location of `data`, for messages, and `key_of` gives the key for a field's name. `other_keys` are
    top-level keys that are allowed but not converted, because the caller reads them itself.
    """
    reader = _SchemaReader(key_of)
    value = reader.value(data, schema, path, other_keys)
    if reader.faults:
        raise SchemaError(reader.faults)
    return cast("T", value)


class _SchemaReader:
    """Converts values, and collects the errors in `faults`. Its results are valid only while `faults` is empty."""

    def __init__(self, key_of: Callable[[str], str]) -> None:
        self._key_of = key_of
        self.faults: list[str] = []

    def value(self, data: Any, schema: Any, path: str, other_keys: Sequence[str] = ()) -> Any:
        """Convert `data` to the type `schema`: a dataclass, a Mapping, a tuple of any length, or a plain type."""
        schema = without_none(schema)
        origin = get_origin(schema)
        arguments = get_args(schema)
        if is_dataclass(schema) or origin is Mapping:
            data = {} if data is None else data
            if not isinstance(data, dict) or not all(isinstance(key, str) for key in data):
                return self._fault(path, "must be an object with names as keys")
            if origin is Mapping:
                _key_type, value_type = arguments
                return {key: self.value(entry, value_type, _below(path, key)) for key, entry in data.items()}
            return self._record(data, schema, path, other_keys)
        if origin is tuple:
            if not isinstance(data, list):
                return self._fault(path, "must be a list")
            entry_type = arguments[0]
            return tuple(self.value(entry, entry_type, f"{path}[{index}]") for index, entry in enumerate(data))
        return self._leaf(data, schema, path)

    def _record(self, data: dict[str, Any], schema: Any, path: str, other_keys: Sequence[str]) -> Any:
        by_key = {self._key_of(field.name): field for field in fields(schema)}
        known = [*by_key, *other_keys]
        for key in data:
            if key not in known:
                self._fault(_below(path, key), f"is not known; known are {', '.join(known)}")
        types = get_type_hints(schema, include_extras=True)
        values = {}
        for key, field in by_key.items():
            is_required = field.default is MISSING and field.default_factory is MISSING
            if is_required or data.get(key) is not None:
                values[field.name] = self.value(data.get(key), types[field.name], _below(path, key))
        return None if self.faults else schema(**values)

    def _leaf(self, data: Any, schema: Any, path: str) -> Any:
        meta = _meta(schema)
        try:
            return meta.extra["parse"](data) if meta.extra else msgspec.convert(data, schema)
        except ValueError:  # msgspec.ValidationError is one
            return self._fault(path, f"must be {expected(schema)}")

    def _fault(self, path: str, problem: str) -> Any:
        """Record an error. Return None, which stands in for the value."""
        self.faults.append(f"{path or 'the file'}: {problem}")


def _meta(schema: Any) -> Meta:
    """Return the Meta of `Annotated[T, Meta(...)]`, or an empty Meta for any other type."""
    return get_args(schema)[1] if get_origin(schema) is Annotated else Meta()


def expected(schema: Any) -> str:
    """Describe the values of a plain type, in words that follow "must be"."""
    meta = _meta(schema)
    if meta.description:
        return meta.description
    if get_origin(schema) is Literal:
        return ", ".join(get_args(schema))
    if meta.le is not None:
        return f"an integer, {meta.ge} to {meta.le}"
    return {bool: "true or false", str: "a string", int: "an integer"}[schema]


def without_none(schema: Any) -> Any:
    """Return `T` for `T | None`."""
    if get_origin(schema) in (Union, UnionType):
        (schema,) = (member for member in get_args(schema) if member is not NoneType)
    return schema


def _below(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
