"""Fills protobuf messages from plain values, field by field, by name.

A field takes the value's attribute of the same name, unless the encoder has another source for that field. None leaves
the field unset. For example, the field `next_page_token` gets `result.next_page_token`. A field that is itself a
message is filled from its attribute in the same way. `responses` has the encoder that the servicers use.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from typing import Any, Final, TypeVar

from google.protobuf.descriptor import Descriptor, EnumDescriptor, FieldDescriptor
from google.protobuf.message import Message

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec.times import put_instant, put_span

MessageT = TypeVar("MessageT", bound=Message)
Source = str | Callable[[Any], Any]
"""Where a field's value comes from: a dotted path of attributes, or a function of the whole value."""
Filler = Callable[[Any, Any], None]
"""Writes a value, the second argument, into a message."""
_Part = tuple[Any, Any]
"""A message that is still empty, and the value to fill it from."""
_Writer = Callable[[Any, Any], Iterable[_Part] | None]
"""Writes a value into one field of a message.

For a scalar field it returns None. For a field of messages it returns those messages as parts, to be filled next.
"""

MAX_RESPONSE_BYTES: Final = 16 * 2**20
_BITS: Final = {FieldDescriptor.CPPTYPE_INT32: 31, FieldDescriptor.CPPTYPE_INT64: 63}
"""The bits of each signed integer type, without the sign."""
_TIMES: Final[Mapping[str, Filler]] = {"Timestamp": put_instant, "Duration": put_span}


class MessageEncoder:
    """Encodes a value as a message of any type: `encoder(MessageType, value)`.

    `sources` maps a message's name to those of its fields that do not come from the attribute of the same name.
    `by_hand` maps a message's name to a function that fills the whole message.
    """

    def __init__(self, sources: Mapping[str, Mapping[str, Source]], by_hand: Mapping[str, Filler]) -> None:
        self.sources = sources
        self.by_hand = {**_TIMES, **by_hand}
        self._steps: dict[str, list[tuple[Callable[[Any], Any], _Writer]]] = {}
        """For each message name, the reader and the writer of each field. They are built at first use."""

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
        for part in self._fill(message, value):
            size += part.ByteSize()
            if size > MAX_RESPONSE_BYTES:
                problem = f"The response would be larger than the limit of {MAX_RESPONSE_BYTES >> 20} MiB"
                raise PlacementError(Reason.INVALID_FIELD, f"{problem}: send fewer or smaller manifests.")
            await pause()
        return message

    def source(self, field: FieldDescriptor) -> Source:
        """Return where a field's value comes from."""
        assert field.containing_type is not None
        return self.sources.get(field.containing_type.name, {}).get(field.name, field.name)

    def _fill(self, message: Any, value: object) -> Iterator[Message]:
        """Fill a message and its submessages. Yield each before its parts are filled, so that their sizes add up."""
        message.SetInParent()  # a message whose fields are all zero is still present
        descriptor: Descriptor = message.DESCRIPTOR
        if fill := self.by_hand.get(descriptor.name):
            fill(message, value)
            yield message
            return
        if descriptor.name not in self._steps:
            self._steps[descriptor.name] = [(self._reader(field), self._writer(field)) for field in descriptor.fields]
        inner: list[Iterable[_Part]] = []
        for read, write in self._steps[descriptor.name]:
            content = read(value)
            if content is not None and (parts := write(message, content)) is not None:
                inner.append(parts)
        yield message
        for part, content in chain.from_iterable(inner):
            yield from self._fill(part, content)

    def _reader(self, field: FieldDescriptor) -> Callable[[Any], Any]:
        source = self.source(field)
        return attrgetter(source) if isinstance(source, str) else source

    def _writer(self, field: FieldDescriptor) -> _Writer:
        """Return the writer for a field: a scalar, a submessage, a list of either, or a map."""
        name = field.name
        inner = field.message_type
        if inner is None:  # a scalar, or a list of scalars
            convert = _converter(field)
            if field.is_repeated:
                return lambda message, values: getattr(message, name).extend(map(convert, values))
            return lambda message, value: setattr(message, name, convert(value))
        if not field.is_repeated:  # one submessage
            return lambda message, value: [(getattr(message, name), value)]
        if not inner.GetOptions().map_entry:  # a list of messages
            return lambda message, values: ((getattr(message, name).add(), value) for value in values)
        if inner.fields_by_name["value"].message_type is not None:  # a map of messages
            return lambda message, values: ((getattr(message, name)[key], values[key]) for key in values)
        return lambda message, values: getattr(message, name).update(values)  # a map of scalars


def _converter(field: FieldDescriptor) -> Callable[[Any], Any]:
    """Return the function that turns a Python value into the value of a scalar field."""
    if field.enum_type is not None:
        numbers = enum_numbers(field.enum_type)
        return lambda member: numbers[member.name]
    if field.cpp_type in _BITS:
        # A huge number in a user's object must not fail a response.
        limit = 2 ** _BITS[field.cpp_type]
        return lambda number: max(-limit, min(number, limit - 1))
    return lambda value: value


def enum_numbers(enum: EnumDescriptor) -> dict[str, Any]:
    """Return the numbers of a protobuf enum by their names, without the prefix that all its names share.

    For example, the key of RESERVATION_STATE_HELD is `HELD`.
    """
    # The first value of each enum is PREFIX_UNSPECIFIED.
    prefix = enum.values[0].name.removesuffix("UNSPECIFIED")
    return {value.name.removeprefix(prefix): value.number for value in enum.values}
