"""Reads the labels of Nodes, by which the map is grouped.

Labels are large and seldom change, so they are read apart from the use of the Nodes, and cached for longer.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from berth.cli.failures import is_not_watched
from berth.errors import InvalidArgumentError, PermissionDeniedError
from berth.ui.source import Reading, Source

_CACHE_SECONDS: Final = 600.0
_NEW_NODE_PAUSE_FACTOR: Final = 200
"""A new Node causes an early read, but only after a pause of this many times the duration of the last read."""
_PAGE_SIZE: Final = 100
"""The number of Nodes in one call. It is small, because the labels of a GPU Node can take 10 kB."""


@dataclass(frozen=True, slots=True)
class Labels:
    """The result of reading the labels.

    `problem` says why the labels are unknown, if they are. `seconds` is how long the read took.
    """

    by_node: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    problem: str = ""
    seconds: float = 0.0


async def node_labels(source: Source, nodes: Collection[str] = ()) -> Labels:
    """Return the labels. They are read every ten minutes, and sooner if one of `nodes` is new."""
    reading = await source.read(
        "labels", lambda: _read_labels(source), at_least=_CACHE_SECONDS, pause_factor=_NEW_NODE_PAUSE_FACTOR
    )
    if _should_read_early(source, reading, nodes):
        source.forget("labels")
        return await node_labels(source)
    return reading.value


def _should_read_early(source: Source, reading: Reading[Labels], nodes: Collection[str]) -> bool:
    labels = reading.value
    if not source.is_live:  # a snapshot gets no new Nodes
        return False
    if labels.problem:  # without the right to list labels, every Node would look new
        return False

    seconds_since_read = source.clock() - reading.ended_at
    if seconds_since_read <= labels.seconds * _NEW_NODE_PAUSE_FACTOR:
        return False
    return any(name not in labels.by_node for name in nodes)


async def _read_labels(source: Source) -> Labels:
    began = source.clock()
    try:
        labels_by_node = await _list_labels_by_node(source)
    except PermissionDeniedError as error:
        return Labels(problem=f"Grouping by label is off, because it needs the labels of Nodes: {error.message}")
    except InvalidArgumentError as error:
        if not is_not_watched(error):
            raise
        return Labels()  # the server watches no Nodes
    return Labels(labels_by_node, seconds=source.clock() - began)


async def _list_labels_by_node(source: Source) -> dict[str, dict[str, str]]:
    labels: dict[str, dict[str, str]] = {}
    token = ""
    while True:
        # Nodes are the candidates for items of the kind Pod.
        page = await source.client.list_candidates(
            kind="Pod", include_labels=True, page_size=_PAGE_SIZE, page_token=token
        )
        labels |= {node.candidate.name: dict(node.labels) for node in page.candidates}
        token = page.next_page_token
        if not token:
            return labels
