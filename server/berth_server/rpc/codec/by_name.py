"""Fills protobuf messages from plain values, field by field, by name.

A field takes the value's attribute of the same name, unless the encoder has another source for that field. None leaves
the field unset. For example, the field `next_page_token` gets `result.next_page_token`. A field that is itself a
message is filled from its attribute in the same way. `responses` has the encoder that the servicers use.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeVar

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.steps import ShortSteps
from berth_server.rpc.codec.field_writers import FieldWriter, UnfilledMessage, writer_for
from berth_server.rpc.codec.times import put_instant, put_span

MessageT = TypeVar("MessageT", bound=Message)
Source = str | Callable[[Any], Any]
"""Where a field's value comes from: a dotted path of attributes, or a function of the whole value."""
Filler = Callable[[Any, Any], None]
"""Writes a value, the second argument, into a message."""

MAX_RESPONSE_BYTES: Final = 16 * 2**20
_TIMES: Final[Mapping[str, Filler]] = {"Timestamp": put_instant, "Duration": put_span}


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
