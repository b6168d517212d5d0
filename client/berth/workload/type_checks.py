"""Finds and describes values that have the wrong type for their field.

The constructors of models check no types, so a program can put a dict where a model belongs. `wrong_type` finds such a
value by comparing it with the field's type annotation, and the error names the field.
"""

import types
import typing
from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from berth.workload.models.model import Model

_JSON_TYPE_NAMES = {
    type(None): "null",
    bool: "true or false",
    str: "a string",
    int: "a number",
    float: "a number",
    dict: "an object",
    list: "a list",
}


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


def wrong_type(value: object, annotation: Any, path: str) -> DecodeError | None:
    """Return an error for the first wrongly typed value at any depth, or None. `path` is the field path of `value`."""
    expected = without_none(annotation)
    origin = typing.get_origin(expected)
    if origin is tuple:
        return _wrong_type_in_tuple(value, item_type_of(expected), path)
    if is_model_type(expected):
        return _wrong_type_in_model(value, expected, path)
    if origin is Mapping and not isinstance(value, Mapping):
        return DecodeError(path, f"expected Mapping, not {describe(value)}")
    if expected is datetime and not isinstance(value, datetime):
        return DecodeError(path, f"expected datetime, not {describe(value)}")
    return None  # strings, numbers and booleans are not checked


def _wrong_type_in_tuple(value: object, item_type: Any, path: str) -> DecodeError | None:
    if not isinstance(value, tuple | list):
        return DecodeError(path, f"expected a tuple, not {describe(value)}")

    for index, item in enumerate(value):
        error = wrong_type(item, item_type, f"{path}[{index}]")
        if error is not None:
            return error
    return None


def _wrong_type_in_model(value: object, model: type[Model], path: str) -> DecodeError | None:
    if not isinstance(value, model):
        return DecodeError(path, f"expected {model.__name__}, not {describe(value)}")

    for field in msgspec.structs.fields(model):
        if field.name == "extra":  # it has the undeclared fields, which may be of any type
            continue
        field_value = getattr(value, field.name)
        if field_value is None and _is_optional(field.type):
            continue
        error = wrong_type(field_value, field.type, child_path(path, field.encode_name))
        if error is not None:
            return error
    return None


def _is_optional(annotation: Any) -> bool:
    return typing.get_origin(annotation) in (types.UnionType, typing.Union)


def without_none(annotation: Any) -> Any:
    """Return `X` for the annotation `X | None`, and any other annotation unchanged."""
    if not _is_optional(annotation):
        return annotation
    (other_type,) = [part for part in typing.get_args(annotation) if part is not types.NoneType]
    return other_type


def item_type_of(annotation: Any) -> Any:
    """Return `X` for the annotation `tuple[X, ...]`."""
    return typing.get_args(annotation)[0]


def is_model_type(annotation: Any) -> bool:
    """Return whether the annotation is the class of a model."""
    return isinstance(annotation, type) and issubclass(annotation, Model)


def child_path(path: str, name: object) -> str:
    """Return the path of the field `name` in the object at `path`."""
    shown = name if isinstance(name, str) else f"<{type(name).__name__}>"  # YAML keys need not be strings
    return f"{path}.{shown}" if path else shown


def describe(value: object) -> str:
    """Return the name of a value's type for messages: the JSON name if there is one, else the Python name."""
    return _JSON_TYPE_NAMES.get(type(value), type(value).__name__)
