"""Converts the YAML of a settings file to dataclasses, whose annotations are the file's schema.

msgspec validates every value. It stops at the first error and words it for programmers, so this module walks the
objects itself: it reports all errors, each with its path and with what is expected there.

A field's key is its name in camel case, and null means unset. An annotation can carry a `msgspec.Meta`:

- `Meta(description="a duration")` gives the error "must be a duration", where the type alone would say too little.
- `Meta(extra={"parse": parse_duration})` converts the value with that function, which may raise ValueError.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import MISSING, fields, is_dataclass
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, cast, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta

from berth.manifests.spelling import suggest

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
    value = reader.read(data, schema, path, other_keys)
    if reader.faults:
        raise SchemaError(reader.faults)
    return cast("T", value)


class _SchemaReader:
    """Converts values, and collects the errors in `faults`. Its results are valid only while `faults` is empty."""

    def __init__(self, key_of: Callable[[str], str]) -> None:
        self._key_of = key_of
        self.faults: list[str] = []

    def read(self, data: Any, annotation: Any, path: str, other_keys: Sequence[str] = ()) -> Any:
        """Convert `data` to the annotated type: a dataclass, a Mapping, a tuple of any length, or a plain type."""
        schema = without_none(annotation)
        if is_dataclass(schema):
            return self._read_dataclass(data, schema, path, other_keys)
        if get_origin(schema) is Mapping:
            return self._read_mapping(data, schema, path)
        if get_origin(schema) is tuple:
            return self._read_tuple(data, schema, path)
        return self._read_plain_value(data, schema, path)

    def _read_dataclass(self, data: Any, schema: Any, path: str, other_keys: Sequence[str]) -> Any:
        entries = self._expect_object(data, path)
        if entries is None:
            return None
        fields_by_key = {self._key_of(field.name): field for field in fields(schema)}
        self._report_unknown_keys(entries, [*fields_by_key, *other_keys], path)

        annotations = get_type_hints(schema, include_extras=True)
        arguments = {}
        for key, field in fields_by_key.items():
            entry = entries.get(key)
            is_required = field.default is MISSING and field.default_factory is MISSING
            if is_required or entry is not None:
                arguments[field.name] = self.read(entry, annotations[field.name], _path_of_key(path, key))

        if self.faults:
            return None
        return schema(**arguments)

    def _read_mapping(self, data: Any, schema: Any, path: str) -> dict[str, Any] | None:
        entries = self._expect_object(data, path)
        if entries is None:
            return None
        _, value_type = get_args(schema)
        return {key: self.read(entry, value_type, _path_of_key(path, key)) for key, entry in entries.items()}

    def _read_tuple(self, data: Any, schema: Any, path: str) -> tuple[Any, ...] | None:
        if not isinstance(data, list):
            self._report(path, "must be a list")
            return None
        entry_type = get_args(schema)[0]  # `str` for `tuple[str, ...]`
        return tuple(self.read(entry, entry_type, f"{path}[{index}]") for index, entry in enumerate(data))

    def _read_plain_value(self, data: Any, schema: Any, path: str) -> Any:
        meta = _meta_of(schema)
        try:
            if meta.extra:
                parse = meta.extra["parse"]
                return parse(data)
            return msgspec.convert(data, schema)
        except ValueError:  # msgspec.ValidationError is one
            self._report(path, f"must be {expected(schema)}")
            return None

    def _expect_object(self, data: Any, path: str) -> dict[str, Any] | None:
        """Return the entries of an object, of which null has none. For any other value, report it and return None."""
        if data is None:
            return {}
        if isinstance(data, dict) and all(isinstance(key, str) for key in data):
            return data
        self._report(path, "must be an object with names as keys")
        return None

    def _report_unknown_keys(self, entries: dict[str, Any], known_keys: list[str], path: str) -> None:
        for key in entries:
            if key not in known_keys:
                self._report(_path_of_key(path, key), f"is not known; {suggest(key, known_keys, 'known are')}")

    def _report(self, path: str, problem: str) -> None:
        self.faults.append(f"{path or 'the file'}: {problem}")


def _meta_of(schema: Any) -> Meta:
    """Return the Meta of `Annotated[T, Meta(...)]`, or an empty Meta for any other type."""
    return get_args(schema)[1] if get_origin(schema) is Annotated else Meta()


def expected(schema: Any) -> str:
    """Describe the values of a plain type, in words that follow "must be"."""
    meta = _meta_of(schema)
    if meta.description:
        return meta.description
    if get_origin(schema) is Literal:
        return ", ".join(get_args(schema))
    if meta.le is not None:
        return f"an integer, {meta.ge} to {meta.le}"
    return {bool: "true or false", str: "a string", int: "an integer"}[schema]


def without_none(schema: Any) -> Any:
    """Return `T` for `T | None`."""
    if get_origin(schema) not in (Union, UnionType):
        return schema
    (other_type,) = [member for member in get_args(schema) if member is not NoneType]
    return other_type


def _path_of_key(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
