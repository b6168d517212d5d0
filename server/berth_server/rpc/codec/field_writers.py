"""Writes a Python value into a protobuf field of any type. Protobuf has a different API for each type of field.

A writer stores scalars itself. For a field of messages, it only creates the empty messages, and leaves it to its caller
to fill them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from google.protobuf.descriptor import EnumDescriptor, FieldDescriptor

UnfilledMessage = tuple[Any, Any]
"""A submessage that is still empty, and the value to fill it from."""
FieldWriter = Callable[[Any, Any], Iterable[UnfilledMessage] | None]
"""Takes a message and a value for one of its fields. Returns the submessages to fill, or None if there are none."""
_Convert = Callable[[Any], Any]

_BITS_WITHOUT_SIGN: Final = {FieldDescriptor.CPPTYPE_INT32: 31, FieldDescriptor.CPPTYPE_INT64: 63}


def writer_for(field: FieldDescriptor) -> FieldWriter:
    """Return the writer for a field: a scalar, a submessage, a list of either, or a map."""
    message_type = field.message_type
    if message_type is None:
        write_scalars = _write_scalar_list if field.is_repeated else _write_scalar
        return partial(write_scalars, field.name, _scalar_converter(field))
    if not field.is_repeated:
        return partial(_create_message, field.name)

    # Protobuf describes a map as a list of messages, each with the fields `key` and `value`.
    is_map = message_type.GetOptions().map_entry
    if not is_map:
        return partial(_create_message_list, field.name)
    if message_type.fields_by_name["value"].message_type is None:
        return partial(_write_scalar_map, field.name)
    return partial(_create_message_map, field.name)


def _write_scalar(name: str, convert: _Convert, message: Any, value: Any) -> None:
    setattr(message, name, convert(value))


def _write_scalar_list(name: str, convert: _Convert, message: Any, values: Iterable[Any]) -> None:
    getattr(message, name).extend(map(convert, values))


def _write_scalar_map(name: str, message: Any, values: Mapping[Any, Any]) -> None:
    getattr(message, name).update(values)


def _create_message(name: str, message: Any, value: Any) -> list[UnfilledMessage]:
    return [(getattr(message, name), value)]


def _create_message_list(name: str, message: Any, values: Iterable[Any]) -> Iterator[UnfilledMessage]:
    for value in values:
        yield getattr(message, name).add(), value


def _create_message_map(name: str, message: Any, values: Mapping[Any, Any]) -> Iterator[UnfilledMessage]:
    for key, value in values.items():
        yield getattr(message, name)[key], value  # reading a missing key creates its message


def _scalar_converter(field: FieldDescriptor) -> _Convert:
    """Return the function that turns a Python value into the value of a scalar field."""
    if field.enum_type is not None:
        number_by_name = enum_numbers(field.enum_type)
        return lambda member: number_by_name[member.name]
    if field.cpp_type in _BITS_WITHOUT_SIGN:
        # Clamp an integer to the field's range, so that a huge number in a user's object cannot fail a response.
        limit = 2 ** _BITS_WITHOUT_SIGN[field.cpp_type]
        return lambda number: max(-limit, min(number, limit - 1))
    return lambda value: value


def enum_numbers(enum: EnumDescriptor) -> dict[str, Any]:
    """Return the numbers of a protobuf enum by their names, without the prefix that all its names share.

    For example, the key of RESERVATION_STATE_HELD is `HELD`.
    """
    # The first value of each enum is PREFIX_UNSPECIFIED.
    prefix = enum.values[0].name.removesuffix("UNSPECIFIED")
    return {value.name.removeprefix(prefix): value.number for value in enum.values}
