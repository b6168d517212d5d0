"""Converts JSON to models and back, following the rules of the API server's decoder.

Field names are case-sensitive, a `null` field is absent, a `null` list item is an empty item, and integers must fit
their type. Unknown fields are collected for the caller to handle. Values are not validated here. Both directions take
linear time and bounded stack.

A model's type annotations decide how each field is converted. `_reader` and `_writer` turn an annotation into a
function once, and cache the function. In this module a `kind` is such an annotation, like `tuple[str, ...]`.
"""

import types
import typing
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from berth.workload.models.model import Model
from berth.workload.times import format_time, parse_time

ModelT = TypeVar("ModelT", bound=Model)

# Deeper documents are rejected. In a valid Workload, templates nest at most five levels deep.
MAX_NESTING = 64


class DecodeError(ValueError):
    """A value has the wrong type for its field, in either decoding or encoding.

    Attributes:
        field: the path, as in `spec.podGroupTemplates[0].name`; empty for the object itself.
        problem: the message without the path.
    """

    def __init__(self, field: str, problem: str) -> None:
        self.field = field
        self.problem = problem
        super().__init__(f"{field}: {problem}" if field else problem)


class Reading:
    """The state of decoding one document: whether to keep unknown fields, and the paths of those found."""

    __slots__ = ("depth", "keep", "unknown")

    def __init__(self, *, keep: bool = False) -> None:
        self.keep = keep
        self.unknown: list[str] = []
        self.depth = 0


# Takes a JSON value, its field path and the Reading. Returns the value for the model.
_Reader = Callable[[Any, str, Reading], Any]
# Takes the model's value and the `served` flag of `encode`. Returns the JSON value.
_Writer = Callable[[Any, bool], Any]


class _Field(NamedTuple):
    """One field of a model. `attribute` is the name in Python, and `name` is the name in JSON."""

    attribute: str
    name: str
    default: Any
    read: _Reader
    write: _Writer


def decode(model: type[ModelT], data: object, reading: Reading, path: str = "") -> ModelT:
    """Build a model from parsed JSON.

    Args:
        model: the type to build.
        data: dicts, lists, strings, numbers, booleans and None.
        reading: collects the paths of unknown fields; with `keep`, their values go into `extra`.
        path: the field path of `data`, for messages.

    Raises:
        DecodeError: for the first value of the wrong type, or if the document nests too deeply.
    """
    if not isinstance(data, dict):
        raise DecodeError(path, f"expected an object, not {describe(data)}")
    if reading.depth >= MAX_NESTING:
        raise DecodeError(path, f"nests deeper than {MAX_NESTING} objects")
    reading.depth += 1
    fields = _by_name(model)
    values: dict[str, Any] = {}
    extra: dict[str, Any] = {}
    for name, value in data.items():
        field = fields.get(name)
        if field is None:
            # A partial model, such as Pod, declares only some fields. The others are kept, and are not unknown.
            if not model.partial:
                reading.unknown.append(_child(path, name))
            if model.partial or reading.keep:
                extra[name] = value
        elif type(value) is str and field.read is _read_string:  # fast path for the most common case
            values[field.attribute] = value
        elif value is not None:
            values[field.attribute] = field.read(value, _child(path, name), reading)
    if extra:
        values["extra"] = extra
    reading.depth -= 1
    return model(**values)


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
        wrong = wrong_type(model, type(model), "")
        if wrong is None:
            raise
        raise wrong from None


def wrong_type(value: object, kind: Any, path: str) -> DecodeError | None:
    """Return an error for the first wrongly typed value in a model, or None. Model constructors check no types."""
    kind = _without_none(kind)
    origin = typing.get_origin(kind)
    if origin is tuple:
        if not isinstance(value, tuple | list):
            return DecodeError(path, f"expected a tuple, not {describe(value)}")
        inner = typing.get_args(kind)[0]  # `str` for `tuple[str, ...]`
        elements = ((item, inner, f"{path}[{index}]") for index, item in enumerate(value))
        return next(filter(None, (wrong_type(*arguments) for arguments in elements)), None)
    if isinstance(kind, type) and issubclass(kind, Model):
        if not isinstance(value, kind):
            return DecodeError(path, f"expected {kind.__name__}, not {describe(value)}")
        fields = msgspec.structs.fields(kind)
        known = ((getattr(value, info.name), info) for info in fields if info.name != "extra")
        # None is right for an optional field, and is checked like any other value for a required field.
        to_check = (
            (item, info.type, _child(path, info.encode_name))
            for item, info in known
            if item is not None or _without_none(info.type) == info.type
        )
        return next(filter(None, (wrong_type(*arguments) for arguments in to_check)), None)
    expected: type = object  # strings, numbers and booleans are not checked
    if origin is Mapping:
        expected = Mapping
    elif kind is datetime:
        expected = datetime
    if isinstance(value, expected):
        return None
    return DecodeError(path, f"expected {expected.__name__}, not {describe(value)}")


def _encode(model: Model, *, served: bool) -> dict[str, Any]:
    out: dict[str, Any] = {}
    for field in _in_order(type(model)):
        value = getattr(model, field.attribute)
        if value is not field.default and value != field.default:
            out[field.name] = field.write(value, served)
        elif served and field.attribute in model.served:  # an API server writes this field even when it is unset
            out[field.name] = None if value is None or value == () else field.write(value, served)
    if model.extra:  # the unknown fields that `decode` kept
        out.update(model.extra)
    return out


def field_names(model: type[Model]) -> frozenset[str]:
    """Return the JSON names of a model's fields."""
    return frozenset(_by_name(model))


@cache
def _in_order(model: type[Model]) -> tuple[_Field, ...]:
    return tuple(
        _Field(info.name, info.encode_name, _default_of(info), _reader(info.type), _writer(info.type))
        for info in msgspec.structs.fields(model)
        if info.name != "extra"
    )


@cache
def _by_name(model: type[Model]) -> dict[str, _Field]:
    return {field.name: field for field in _in_order(model)}


def _default_of(info: msgspec.structs.FieldInfo) -> Any:
    if info.default is not msgspec.NODEFAULT:
        return info.default
    return info.default_factory()  # mappings: msgspec copies an empty default for each object


@cache
def _reader(kind: Any) -> _Reader:
    kind = _without_none(kind)
    origin = typing.get_origin(kind)
    if origin is tuple:
        return _list_reader(typing.get_args(kind)[0])
    if origin is Mapping:
        return _read_map
    if origin is typing.Annotated:  # Int32 or Int64
        _, bounds = typing.get_args(kind)
        return _int_reader(bounds.ge, bounds.le)
    if isinstance(kind, type) and issubclass(kind, Model):
        return lambda value, path, reading: decode(kind, value, reading, path)
    return _SCALARS[kind]


@cache
def _writer(kind: Any) -> _Writer:
    kind = _without_none(kind)
    if typing.get_origin(kind) is tuple:
        write = _writer(typing.get_args(kind)[0])
        return lambda value, served: [write(item, served) for item in value]
    if typing.get_origin(kind) is Mapping:
        return lambda value, _: dict(value)
    if kind is datetime:
        return lambda value, _: format_time(value)
    if isinstance(kind, type) and issubclass(kind, Model):
        return lambda value, served: _encode(value, served=served)
    return lambda value, _: value


def _without_none(kind: Any) -> Any:
    """Return `X` for the annotation `X | None`, and any other annotation unchanged."""
    if typing.get_origin(kind) in (types.UnionType, typing.Union):
        (kind,) = [part for part in typing.get_args(kind) if part is not type(None)]
    return kind


def _list_reader(item: Any) -> _Reader:
    read = _reader(item)
    # A `null` in a list becomes the empty value of the item's type, such as "" for `str`.
    empty: Callable[[], Any] = item if item is not Any else lambda: None

    def read_list(value: Any, path: str, reading: Reading) -> tuple[Any, ...]:
        if not isinstance(value, list):
            raise DecodeError(path, f"expected a list, not {describe(value)}")
        return tuple(
            empty() if item is None else read(item, f"{path}[{index}]", reading) for index, item in enumerate(value)
        )

    return read_list


def _int_reader(low: int, high: int) -> _Reader:
    def read_int(value: Any, path: str, _: Reading) -> int:
        if not isinstance(value, int) or isinstance(value, bool):
            raise DecodeError(path, f"expected a whole number, not {describe(value)}")
        if not low <= value <= high:
            raise DecodeError(path, f"is outside {low} to {high}")
        return value

    return read_int


def _read_map(value: Any, path: str, _: Reading) -> dict[str, str]:
    if not isinstance(value, dict):
        raise DecodeError(path, f"expected an object, not {describe(value)}")
    out: dict[str, str] = {}
    for key, item in value.items():
        if not isinstance(key, str) or not (item is None or isinstance(item, str)):
            raise DecodeError(_child(path, key), f"expected strings, not {describe(item)}")
        out[key] = item or ""
    return out


def _read_string(value: Any, path: str, _: Reading) -> str:
    if not isinstance(value, str):
        raise DecodeError(path, f"expected a string, not {describe(value)}")
    return value


def _read_bool(value: Any, path: str, _: Reading) -> bool:
    if not isinstance(value, bool):
        raise DecodeError(path, f"expected true or false, not {describe(value)}")
    return value


def _read_time(value: Any, path: str, reading: Reading) -> datetime:
    time = parse_time(_read_string(value, path, reading))
    if time is None:
        raise DecodeError(path, "expected a time like 2026-09-01T00:00:00Z")
    return time


_WORDS = {
    type(None): "null",
    bool: "true or false",
    str: "a string",
    int: "a number",
    float: "a number",
    dict: "an object",
    list: "a list",
}
_SCALARS: dict[Any, _Reader] = {str: _read_string, bool: _read_bool, datetime: _read_time, Any: lambda value, *_: value}


def _child(path: str, name: object) -> str:
    """Return the path of the field `name` in the object at `path`."""
    shown = name if isinstance(name, str) else f"<{type(name).__name__}>"  # YAML keys need not be strings
    return f"{path}.{shown}" if path else shown


def describe(value: object) -> str:
    """Return the name of a value's type for messages: the JSON name if there is one, else the Python name."""
    return _WORDS.get(type(value), type(value).__name__)
