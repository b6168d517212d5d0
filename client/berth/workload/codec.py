"""Converts JSON to models and back, following the rules of the API server's decoder.

Field names are case-sensitive, a `null` field is absent, a `null` list item is an empty item, and integers must fit
their type. Unknown fields are collected for the caller to handle. Values are not validated here. Both directions take
linear time and bounded stack.

A field's type annotation, such as `tuple[str, ...]`, decides how the field is converted. To keep that fast, each
annotation is turned once into two functions: a reader for decoding, and a writer for encoding.
"""

import re
import typing
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from berth.workload.models.model import Model
from berth.workload.type_checks import (
    DecodeError,
    child_path,
    describe,
    is_model_type,
    item_type_of,
    without_none,
    wrong_type,
)

ModelT = TypeVar("ModelT", bound=Model)

# Deeper documents are rejected. In a valid Workload, templates nest at most five levels deep.
MAX_NESTING = 64
# Takes the model's value and the `served` flag of `encode`. Returns the JSON value.
_Writer = Callable[[Any, bool], Any]


class DecodeState:
    """What `decode` carries through one document. Afterwards, the caller finds the unknown fields here."""

    __slots__ = ("depth", "keep_unknown", "unknown_paths")

    def __init__(self, *, keep_unknown: bool = False) -> None:
        self.keep_unknown = keep_unknown
        """Whether the values of unknown fields go into the model's `extra`, from which `encode` writes them back."""
        self.unknown_paths: list[str] = []
        """The paths of the unknown fields found so far, whether or not they are kept."""
        self.depth = 0
        """The number of objects around the value that is being decoded."""


# Takes a JSON value, its field path and the DecodeState. Returns the value for the model.
_Reader = Callable[[Any, str, DecodeState], Any]


class _Field(NamedTuple):
    """One field of a model. `attribute` is the name in Python, and `name` is the name in JSON."""

    attribute: str
    name: str
    default: Any
    read: _Reader
    write: _Writer


def decode(model: type[ModelT], data: object, state: DecodeState, path: str = "") -> ModelT:
    """Build a model from parsed JSON.

    Args:
        model: the type to build.
        data: dicts, lists, strings, numbers, booleans and None.
        state: says whether to keep unknown fields, and collects their paths.
        path: the field path of `data`, for messages.

    Raises:
        DecodeError: for the first value of the wrong type, or if the document nests too deeply.
    """
    if not isinstance(data, dict):
        raise DecodeError(path, f"expected an object, not {describe(data)}")
    if state.depth >= MAX_NESTING:
        raise DecodeError(path, f"nests deeper than {MAX_NESTING} objects")

    state.depth += 1
    values = _read_fields(model, data, state, path)
    state.depth -= 1
    return model(**values)


def _read_fields(model: type[Model], data: dict[Any, Any], state: DecodeState, path: str) -> dict[str, Any]:
    """Return the arguments for the model's constructor. The argument `extra` has the undeclared fields to keep."""
    fields = _fields_by_json_name(model)
    values: dict[str, Any] = {}
    extra: dict[str, Any] = {}
    for name, value in data.items():
        field = fields.get(name)
        if field is None:
            # A partial model, such as Pod, declares only some fields. The others are kept, and are not unknown.
            if not model.partial:
                state.unknown_paths.append(child_path(path, name))
            if model.partial or state.keep_unknown:
                extra[name] = value
        elif type(value) is str and field.read is _read_string:  # fast path for the most common case
            values[field.attribute] = value
        elif value is not None:
            values[field.attribute] = field.read(value, child_path(path, name), state)

    if extra:
        values["extra"] = extra
    return values


def encode(model: Model, *, served: bool = False) -> dict[str, Any]:
    """Convert a model to JSON, omitting unset fields.

    Args:
        model: any model, valid or not.
        served: include the nulls and empty objects that an API server writes for unset fields.

    Raises:
        DecodeError: a field that needs a model, a list or a time holds something else.
    """
    try:
        return _encode(model, served=served)
    except (AttributeError, TypeError):
        # A model's constructor checks no types. Look for a wrong value only now, so that a valid model pays nothing.
        wrong = wrong_type(model, type(model), "")
        if wrong is None:
            raise
        raise wrong from None


def _encode(model: Model, *, served: bool) -> dict[str, Any]:
    encoded: dict[str, Any] = {}
    for field in _fields_of(type(model)):
        value = getattr(model, field.attribute)
        is_set = value is not field.default and value != field.default
        if is_set:
            encoded[field.name] = field.write(value, served)
        elif served and field.attribute in model.served:  # an API server writes this field even when it is unset
            is_null = value is None or value == ()
            encoded[field.name] = None if is_null else field.write(value, served)

    if model.extra:  # the unknown fields that `decode` kept
        encoded.update(model.extra)
    return encoded


def field_names(model: type[Model]) -> frozenset[str]:
    """Return the JSON names of a model's fields."""
    return frozenset(_fields_by_json_name(model))


@cache
def _fields_of(model: type[Model]) -> tuple[_Field, ...]:
    fields = []
    for info in msgspec.structs.fields(model):
        if info.name == "extra":
            continue
        annotation = without_none(info.type)
        fields.append(
            _Field(info.name, info.encode_name, _default_of(info), _reader_for(annotation), _writer_for(annotation))
        )
    return tuple(fields)


@cache
def _fields_by_json_name(model: type[Model]) -> dict[str, _Field]:
    return {field.name: field for field in _fields_of(model)}


def _default_of(info: msgspec.structs.FieldInfo) -> Any:
    if info.default is not msgspec.NODEFAULT:
        return info.default
    return info.default_factory()  # mappings: msgspec copies an empty default for each object


@cache
def _reader_for(annotation: Any) -> _Reader:
    origin = typing.get_origin(annotation)
    if origin is tuple:
        return _list_reader(item_type_of(annotation))
    if origin is Mapping:
        return _read_map
    if origin is typing.Annotated:  # Int32 or Int64
        _, bounds = typing.get_args(annotation)
        return _int_reader(bounds.ge, bounds.le)
    if is_model_type(annotation):
        return lambda value, path, state: decode(annotation, value, state, path)
    return _SCALAR_READERS[annotation]


@cache
def _writer_for(annotation: Any) -> _Writer:
    origin = typing.get_origin(annotation)
    if origin is tuple:
        write_item = _writer_for(without_none(item_type_of(annotation)))
        return lambda items, served: [write_item(item, served) for item in items]
    if origin is Mapping:
        return lambda value, _served: dict(value)
    if annotation is datetime:
        return lambda value, _served: format_time(value)
    if is_model_type(annotation):
        return lambda value, served: _encode(value, served=served)
    return lambda value, _served: value


def _list_reader(item_type: Any) -> _Reader:
    read_item = _reader_for(without_none(item_type))

    def read_list(value: Any, path: str, state: DecodeState) -> tuple[Any, ...]:
        if not isinstance(value, list):
            raise DecodeError(path, f"expected a list, not {describe(value)}")
        items = []
        for index, item in enumerate(value):
            if item is None:
                items.append(_empty_value_of(item_type))
            else:
                items.append(read_item(item, f"{path}[{index}]", state))
        return tuple(items)

    return read_list


def _empty_value_of(item_type: Any) -> Any:
    """Return what a `null` in a list becomes, such as "" for `str`."""
    return None if item_type is Any else item_type()


def _int_reader(low: int, high: int) -> _Reader:
    def read_int(value: Any, path: str, _: DecodeState) -> int:
        if not isinstance(value, int) or isinstance(value, bool):
            raise DecodeError(path, f"expected a whole number, not {describe(value)}")
        if not low <= value <= high:
            raise DecodeError(path, f"is outside {low} to {high}")
        return value

    return read_int


def _read_map(value: Any, path: str, _: DecodeState) -> dict[str, str]:
    if not isinstance(value, dict):
        raise DecodeError(path, f"expected an object, not {describe(value)}")
    strings: dict[str, str] = {}
    for key, item in value.items():
        is_string_or_null = item is None or isinstance(item, str)
        if not isinstance(key, str) or not is_string_or_null:
            raise DecodeError(child_path(path, key), f"expected strings, not {describe(item)}")
        strings[key] = item or ""
    return strings


def _read_string(value: Any, path: str, _: DecodeState) -> str:
    if not isinstance(value, str):
        raise DecodeError(path, f"expected a string, not {describe(value)}")
    return value


def _read_bool(value: Any, path: str, _: DecodeState) -> bool:
    if not isinstance(value, bool):
        raise DecodeError(path, f"expected true or false, not {describe(value)}")
    return value


def _read_time(value: Any, path: str, state: DecodeState) -> datetime:
    time = parse_time(_read_string(value, path, state))
    if time is None:
        raise DecodeError(path, "expected a time like 2026-09-01T00:00:00Z")
    return time


def _read_any(value: Any, _path: str, _: DecodeState) -> Any:
    return value


_SCALAR_READERS: dict[Any, _Reader] = {str: _read_string, bool: _read_bool, datetime: _read_time, Any: _read_any}

_RFC3339 = re.compile(r"\d{4}-\d\d-\d\dT(?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:[.,]\d+)?(?:Z|[+-]\d\d:\d\d)", re.ASCII)


def parse_time(text: str) -> datetime | None:
    """Parse an RFC 3339 time, truncated to whole seconds in UTC as the API server stores it. Return None if invalid."""
    if not _RFC3339.fullmatch(text):
        return None
    try:
        return datetime.fromisoformat(text).replace(microsecond=0).astimezone(UTC)
    except (ValueError, OverflowError):  # such as February 30, or a year out of range in UTC
        return None


def format_time(time: datetime) -> str:
    """Write a time as RFC 3339 in UTC, in whole seconds.

    Raises:
        ValueError: the time has no time zone.
    """
    if time.tzinfo is None:
        raise ValueError(f"{time.isoformat()} needs a time zone")
    return time.astimezone(UTC).replace(microsecond=0, tzinfo=None).isoformat() + "Z"
