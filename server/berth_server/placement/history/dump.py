"""A dump: the whole state at one generation, the recent decisions, and the undo log that leads back to them.

Taking one copies references in a single step. Encoding takes seconds on a large cluster and runs in short steps.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable, Iterator, Sequence
from dataclasses import dataclass, fields, replace
from importlib.metadata import version as version_of
from itertools import chain
from typing import Any, Final

import msgspec

from berth_server.config.file import Config
from berth_server.objects.candidate import Candidate
from berth_server.objects.group import Group
from berth_server.objects.item import Item
from berth_server.objects.related import Related
from berth_server.placement.core import Core
from berth_server.placement.decisions import Decision
from berth_server.placement.history.encoding import Encoder, decode
from berth_server.queue.key import PendingRow
from berth_server.state.journal import Table, Undo
from berth_server.state.reservations import Reservation

FORMAT: Final = 1
FORMAT_KEY: Final = "berthDump"
"""The first key of the document. Its value is the format version."""
CHUNK_BYTES: Final = 32 * 1024
"""About two milliseconds of encoding."""


class DumpError(Exception):
    """The input is not a dump that this version can use. The message is one sentence."""


@dataclass(frozen=True, slots=True)
class Header:
    """Who wrote a dump, and when. `horizon`: see Journal. `as_of`: where the clock of a cluster from files stood."""

    version: str
    instance: str
    generation: int
    horizon: int
    wall: int
    monotonic: float
    as_of: int | None
    redacted: bool
    config: Config


@dataclass(frozen=True, slots=True)
class Dump:
    """Everything is of one generation except `queue`, which is listed in the steps that follow."""

    header: Header
    related: Sequence[Related]
    candidates: Sequence[tuple[Candidate, int]]
    groups: Sequence[Group]
    items: Sequence[Item]
    reservations: Sequence[Reservation]
    queue: Sequence[PendingRow]
    journal: Sequence[Undo]
    decisions: Sequence[Decision]


_SECTIONS: Final = tuple(each.name for each in fields(Dump))[1:]


async def take(core: Core, as_of: int | None, *, redact: bool) -> Dump:
    """Capture the state as it is now."""
    core.reader.let_time_pass()
    state = core.state
    header = Header(
        version=version_of("berth-scheduler"),
        instance=core.reader.identity.instance,
        generation=state.generation,
        horizon=state.journal.horizon,
        wall=core.clock.wall(),
        monotonic=core.clock.monotonic(),
        as_of=as_of,
        redacted=redact,
        config=replace(core.config, settings={}, certificates={}),
    )
    queue: list[PendingRow] = []
    dump = Dump(
        header,
        related=list(state.related.values()),
        candidates=[(each, state.availability(each)) for each in state.candidates.values()],
        groups=list(state.groups),
        items=list(state.items.values()),
        # Without the attempt's id, which would let a reader end the attempt.
        reservations=[replace(each, attempt_id="") for each in core.reservations],
        queue=queue,
        journal=list(state.journal),
        decisions=list(core.decisions),
    )
    for found in core.queue.listed():
        if found is None:
            await asyncio.sleep(0)
        else:
            queue.append(core.queue.row(*found))
    return dump


async def write(dump: Dump) -> AsyncGenerator[str, None]:
    """Yield one JSON document in chunks, with one record on each line. Other tasks run between chunks."""
    chunk = bytearray()
    for part in _parts(dump):
        chunk += part
        if len(chunk) >= CHUNK_BYTES:
            yield chunk.decode()
            chunk.clear()
            await asyncio.sleep(0)
    yield chunk.decode()


def read(data: bytes) -> Dump:
    """Parse what `write` wrote. Raises DumpError."""
    try:
        raw = msgspec.json.decode(data)
    except (ValueError, RecursionError) as error:
        raise DumpError(f"not a complete dump ({error}); write one with `berth dump`") from None
    if not isinstance(raw, dict) or FORMAT_KEY not in raw:
        raise DumpError("not a dump; write one with `berth dump`")
    other = "read it with the version of Berth in its header"
    if raw[FORMAT_KEY] != FORMAT:
        raise DumpError(f"the dump has format {raw[FORMAT_KEY]} and this version reads {FORMAT}; {other}")
    try:
        shared = decode(raw["shared"])
        return Dump(decode(raw["header"]), *(decode(raw.pop(name), shared) for name in _SECTIONS))
    except (LookupError, TypeError, ValueError, RecursionError) as error:
        raise DumpError(f"the dump is damaged or of another version ({error}); {other}") from None


def _parts(dump: Dump) -> Iterator[bytes]:
    encoder = _Redacting(dump) if dump.header.redacted else Encoder(redact=False)
    yield f'{{"{FORMAT_KEY}":{FORMAT},\n"header":'.encode() + msgspec.json.encode(encoder.encode(dump.header))
    sections: list[tuple[str, Iterable[object]]] = [(name, getattr(dump, name)) for name in _SECTIONS]
    for name, records in (*sections, ("shared", encoder.shared)):
        yield f',\n"{name}":['.encode()
        for number, record in enumerate(records):
            yield (b",\n" if number else b"\n") + msgspec.json.encode(encoder.encode(record))
        yield b"]"
    yield b"}\n"


class _Redacting(Encoder):
    """Also hides the tenants' labels that no mark on a field can cover, because Nodes use the same fields.

    Labels of Nodes stay: selectors compare them as numbers, and topology domains are tried in the order of their names.
    """

    def __init__(self, dump: Dump) -> None:
        super().__init__(redact=True)
        earlier = (value for _, table, _, value in dump.journal if table is Table.GROUPS and value is not None)
        self._topology_keys = {group.key for group in chain(dump.groups, earlier)}

    def encode(self, value: Any) -> Any:
        """See Encoder."""
        if type(value) is Related and value.kind == "Namespace":
            value = replace(value, value=self.pseudonyms(value.value))
        elif type(value) is Candidate and value.namespace and value.labels:
            value = replace(
                value, labels={key: each for key, each in value.labels.items() if key in self._topology_keys}
            )
        return super().encode(value)
