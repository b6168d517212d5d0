"""Reads the labels of Nodes, by which the map is grouped.

ListCandidates returns no labels, so they come from the start of a redacted dump. See docs/reference/dump-format.md.
"""

from collections.abc import Collection, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Final

import msgspec

from berth.errors import PermissionDeniedError, ResourceExhaustedError
from berth.ui.source import Source

_SECONDS: Final = 600.0
_NEW_NODE_REST: Final = 200
"""A new Node causes an early read, but only after this many times the duration of the last one."""
_START: Final = '"candidates":['


@dataclass(frozen=True, slots=True)
class Labels:
    """The labels of each Node by name, or the reason why they are unknown. `seconds` is how long the read took."""

    of: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    problem: str = ""
    seconds: float = 0.0


class _Candidate(msgspec.Struct):
    kind: str
    name: str
    labels: dict[str, object] | None = None


_ROW: Final = msgspec.json.Decoder(tuple[_Candidate, msgspec.Raw])


async def node_labels(source: Source, nodes: Collection[str] = ()) -> Labels:
    """Return the labels. They are read every ten minutes, and sooner if one of `nodes` is new."""
    reading = await source.read("labels", lambda: _read(source), at_least=_SECONDS, rest=_NEW_NODE_REST)
    labels = reading.value
    is_rested = source.clock() - reading.at > labels.seconds * _NEW_NODE_REST
    if is_rested and source.is_live and not labels.problem and any(name not in labels.of for name in nodes):
        source.forget("labels")
        return await node_labels(source)
    return labels


async def _read(source: Source) -> Labels:
    began = source.clock()
    try:
        return Labels(await _from_dump(source), seconds=source.clock() - began)
    except (PermissionDeniedError, ResourceExhaustedError) as error:
        return Labels(problem=f"Grouping by label is off, because labels are read from a dump: {error.message}")


async def _from_dump(source: Source) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = {}
    rest, has_started = "", False
    async with aclosing(source.client.dump()) as stream:
        async for part in source.session.in_time(stream):
            *lines, rest = (rest + part.chunk).split("\n")
            for line in lines:
                if not has_started:
                    has_started = line.startswith(_START)
                elif not line.startswith("["):
                    return found
                else:
                    # The last record also closes the section.
                    candidate, _ = _ROW.decode(line[: line.rindex("}") + 2])
                    if candidate.kind == "Node":
                        labels = (candidate.labels or {}).items()
                        found[candidate.name] = {key: value for key, value in labels if isinstance(value, str)}
    return found
