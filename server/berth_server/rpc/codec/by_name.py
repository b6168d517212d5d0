"""Fills protobuf messages from plain values, field by field, by name.

A field takes the value's attribute of the same name, unless the encoder has another source for that field. None leaves
the field unset. For example, the field `next_page_token` gets `result.next_page_token`. A field that is itself a
message is filled from its attribute in the same way. `responses` has the encoder that the servicers use.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeVar

from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.steps import ShortSteps
from berth_server.objects.timestamps import EPOCH

MessageT = TypeVar("MessageT", bound=Message)
Source = str | Callable[[Any], Any]
"""Where a field's value comes from: a dotted path of attributes, or a function of the whole value."""
Filler = Callable[[Any, Any], None]
"""Writes a value, the second argument, into a message."""

MAX_RESPONSE_BYTES: Final = 16 * 2**20

UnfilledMessage = tuple[Any, Any]
"""A submessage that is still empty, and the value to fill it from."""
FieldWriter = Callable[[Any, Any], Iterable[UnfilledMessage] | None]
"""Takes a message and a value for one of its fields. Returns the submessages to fill, or None if there are none."""
_Convert = Callable[[Any], Any]

_BITS_WITHOUT_SIGN: Final = {FieldDescriptor.CPPTYPE_INT32: 31, FieldDescriptor.CPPTYPE_INT64: 63}


class _FieldCopier(NamedTuple):
    """How one field is filled: `read` gets its content from the value, and `write` puts that into the message."""

    read: Callable[[Any], Any]
    write: FieldWriter


class MessageEncoder:
    """Encodes a value as a message of any type: `encoder(MessageType, value)`.

    `sources` maps a message's name to those of its fields that do not come from the attribute of the same name.
    `by_hand` maps a message's name to a function that fills the whole message.
    """

    def __init__(self, sources: Mapping[str, Mapping[str, Source]], by_hand: Mapping[str, Filler]) -> None:
        self.sources = sources
        self.by_hand = {**_TIMES, **by_hand}
        self._copiers_by_message: dict[str, list[_FieldCopier]] = {}

    def __call__(self, message_type: type[MessageT], value: object) -> MessageT:
        """Return a new message for the value."""
        message = message_type()
        # `_fill` is a generator, which does its work only while it is iterated.
        for _ in self._fill(message, value):
            pass
        return message

    async def in_steps(self, message_type: type[MessageT], value: object, pause: ShortSteps) -> MessageT:
        """Encode a response that may be large, and yield to the event loop on the way.

        Raises PlacementError INVALID_FIELD if the response exceeds MAX_RESPONSE_BYTES. A text that the value shares
        among thousands of parts is copied for each part, so the size is checked while the message grows.
        """
        message = message_type()
        size = 0
        for filled_message in self._fill(message, value):
            size += filled_message.ByteSize()
            if size > MAX_RESPONSE_BYTES:
                raise _too_large_error()
            await pause()
        return message

    def source(self, field: FieldDescriptor) -> Source:
        """Return where a field's value comes from."""
        assert field.containing_type is not None
        special_sources = self.sources.get(field.containing_type.name, {})
        return special_sources.get(field.name, field.name)

    def _fill(self, message: Any, value: object) -> Iterator[Message]:
        """Fill a message and its submessages, and yield each of them.

        A message is yielded while its submessages are still empty. So the sizes of the yielded messages count no text
        twice.
        """
        message.SetInParent()  # a message whose fields are all zero is still present
        descriptor: Descriptor = message.DESCRIPTOR
        fill_by_hand = self.by_hand.get(descriptor.name)
        if fill_by_hand is not None:
            fill_by_hand(message, value)
            yield message
            return

        submessages = self._write_fields(message, descriptor, value)
        yield message
        for submessage, content in submessages:
            yield from self._fill(submessage, content)

    def _write_fields(self, message: Any, descriptor: Descriptor, value: object) -> Iterator[UnfilledMessage]:
        """Write the scalar fields of a message now, and return its submessages, which are yet to be filled."""
        submessages_by_field: list[Iterable[UnfilledMessage]] = []
        for read, write in self._copiers_for(descriptor):
            content = read(value)
            if content is None:
                continue
            submessages = write(message, content)
            if submessages is not None:
                submessages_by_field.append(submessages)
        return chain.from_iterable(submessages_by_field)

    def _copiers_for(self, descriptor: Descriptor) -> list[_FieldCopier]:
        """Return a copier for each field of a message type. They are built at first use."""
        copiers = self._copiers_by_message.get(descriptor.name)
        if copiers is None:
            copiers = [self._build_copier(field) for field in descriptor.fields]
            self._copiers_by_message[descriptor.name] = copiers
        return copiers

    def _build_copier(self, field: FieldDescriptor) -> _FieldCopier:
        source = self.source(field)
        read = attrgetter(source) if isinstance(source, str) else source
        return _FieldCopier(read, writer_for(field))


def _too_large_error() -> PlacementError:
    problem = f"The response would be larger than the limit of {MAX_RESPONSE_BYTES // 2**20} MiB"
    return PlacementError(Reason.INVALID_FIELD, f"{problem}: send fewer or smaller manifests.")


def writer_for(field: FieldDescriptor) -> FieldWriter:
    """Return the writer for a field: a scalar, a submessage, a list of either, or a map.

    Protobuf has a different API for each. A writer stores scalars itself. For a field of messages, it only creates the
    empty messages, and leaves it to its caller to fill them.
    """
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


_DAY: Final = 86_400
_NANO: Final = 10**9


def put_instant(into: Timestamp, instant: datetime) -> None:
    """Fill a Timestamp from an aware datetime, exact to the microsecond.

    It uses integer arithmetic, because a float would lose precision.
    """
    since = instant - EPOCH
    into.seconds = since.days * _DAY + since.seconds
    into.nanos = since.microseconds * 1000


def put_span(into: Duration, span: float) -> None:
    """Fill a Duration from non-negative seconds, rounded to the nearest nanosecond."""
    into.seconds, into.nanos = divmod(round(span * _NANO), _NANO)


_TIMES: Final[Mapping[str, Filler]] = {"Timestamp": put_instant, "Duration": put_span}
