"""The decisions page: the latest placement decisions, newest first."""

from collections import deque
from dataclasses import dataclass, field
from typing import Final

from berth.cli import watch
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source
from berth.v1 import history_pb2 as pb

_SHOWN: Final = 200
_MAX_NAMESPACES: Final = 16


@dataclass(slots=True)
class _Feed:
    since: str = ""
    has_gap: bool = False
    decisions: deque[pb.Decision] = field(default_factory=lambda: deque(maxlen=_SHOWN))


class Decisions:
    """Keeps the latest decisions of each namespace that was shown, so that a refresh transfers only the new ones."""

    def __init__(self) -> None:
        self._feeds: dict[str, _Feed] = {}

    async def show(self, source: Source, query: Query) -> Page:
        """Show the decisions of a `namespace`."""
        namespace = query["namespace"]
        reading = await source.read(("decisions", namespace), lambda: self._read(source, namespace))
        cells = {each.head: each.cell for each in watch.COLUMNS}
        return Page("decisions.html", "Decisions", {"feed": reading.value, "cells": cells}, reading)

    async def _read(self, source: Source, namespace: str) -> _Feed:
        feed = self._feeds[namespace] = self._feeds.pop(namespace, _Feed())
        if len(self._feeds) > _MAX_NAMESPACES:
            del self._feeds[next(iter(self._feeds))]
        events = source.client.watch_decisions(since_id=feed.since, namespace=namespace, once=True)
        async for event in source.session.in_time(events):
            if event.type == pb.WATCH_EVENT_TYPE_GAP:
                feed.decisions.clear()
                feed.has_gap = True
            feed.since = event.resume_id
            feed.decisions.extendleft(event.decisions)
        feed.has_gap &= len(feed.decisions) < _SHOWN
        return feed
