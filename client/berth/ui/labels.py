"""Reads the labels of Nodes, by which the map is grouped.

Labels are large and seldom change, so they are read apart from the use of the Nodes, and cached for longer.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from berth.cli.failures import is_not_watched
from berth.errors import InvalidArgumentError, PermissionDeniedError
from berth.ui.source import Source

_SECONDS: Final = 600.0
_NEW_NODE_REST: Final = 200
"""A new Node causes an early read, but only after a pause of this many times the duration of the last read."""
_PAGE: Final = 100
"""The number of Nodes in one call. It is small, because the labels of a GPU Node can take 10 kB."""


@dataclass(frozen=True, slots=True)
class Labels:
    """The result of reading the labels.

    `of` has the labels of each Node, by the Node's name. `problem` says why the labels are unknown, if they are.
    `seconds` is how long the read took.
    """

    of: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    problem: str = ""
    seconds: float = 0.0


async def node_labels(source: Source, nodes: Collection[str] = ()) -> Labels:
    """Return the labels. They are read every ten minutes, and sooner if one of `nodes` is new."""
    # The cache reuses a result for `rest` times the duration of its read, and for `at_least` seconds.
    reading = await source.read("labels", lambda: _read(source), at_least=_SECONDS, rest=_NEW_NODE_REST)
    labels = reading.value
    if not source.is_live or labels.problem:
        return labels  # a snapshot gets no new Nodes, and without the right to list, every Node would look new
    is_rested = source.clock() - reading.at > labels.seconds * _NEW_NODE_REST
    if is_rested and any(name not in labels.of for name in nodes):
        source.forget("labels")
        return await node_labels(source)
    return labels


async def _read(source: Source) -> Labels:
    began = source.clock()
    try:
        return Labels(await _listed(source), seconds=source.clock() - began)
    except PermissionDeniedError as error:
        return Labels(problem=f"Grouping by label is off, because it needs the labels of Nodes: {error.message}")
    except InvalidArgumentError as error:
        if not is_not_watched(error):
            raise
        return Labels()  # the server watches no Nodes


async def _listed(source: Source) -> dict[str, dict[str, str]]:
    labels: dict[str, dict[str, str]] = {}
    token = ""
    while True:
        # Nodes are the candidates for items of the kind Pod.
        page = await source.client.list_candidates(kind="Pod", include_labels=True, page_size=_PAGE, page_token=token)
        labels |= {node.candidate.name: dict(node.labels) for node in page.candidates}
        token = page.next_page_token
        if not token:
            return labels
