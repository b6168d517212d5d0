"""The decisions page: the latest placement decisions, newest first."""

from dataclasses import dataclass, field
from typing import Final

from berth.cli import watch
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source
from berth.v1 import history_pb2 as pb

_SHOWN: Final = 200
_MAX_NAMESPACES: Final = 16


# The functions that format the cells of `berth watch decisions`, by the header of the column.
_CELLS: Final = {column.head: column.cell for column in watch.COLUMNS}


@dataclass(slots=True)
class _Row:
    """The latest of `count` consecutive decisions with the same result about one item."""

    decision: pb.Decision
    count: int = 1


@dataclass(slots=True)
class _Feed:
    """The decisions of one namespace.

    `since` is the id from which the next read resumes. `has_gap` is true if the server has reported missed decisions.
    """

    since: str = ""
    has_gap: bool = False
    rows: list[_Row] = field(default_factory=list)
    """Newest first."""

    def add(self, decision: pb.Decision) -> None:
        """Add a decision. A repeat replaces the item's last row, so that retries do not bury other decisions."""
        row = _Row(decision)
        last = next((row for row in self.rows if row.decision.key == decision.key), None)
        if last is not None and _result(last.decision) == _result(decision):
            self.rows.remove(last)
            row.count += last.count
        self.rows = [row, *self.rows[: _SHOWN - 1]]


def _result(decision: pb.Decision) -> tuple[str, ...]:
    """Return what the page shows of a decision. Two decisions with equal results count as a repeat."""
    now = decision.decided_at.ToDatetime()
    return decision.kind, _CELLS["OUTCOME"](decision, now), _CELLS["DETAIL"](decision, now)


class Decisions:
    """Keeps the latest decisions of each namespace that was shown, so that a refresh transfers only the new ones."""

    def __init__(self) -> None:
        self._feeds: dict[str, _Feed] = {}

    async def show(self, source: Source, query: Query) -> Page:
        """Show the decisions of a `namespace`."""
        namespace = query["namespace"]
        reading = await source.read(("decisions", namespace), lambda: self._read(source, namespace))
        return Page("decisions.html", "Decisions", {"feed": reading.value, "cells": _CELLS}, reading)

    async def _read(self, source: Source, namespace: str) -> _Feed:
        # Inserting the feed again moves it to the end, so the first feed is the least recently shown.
        feed = self._feeds.pop(namespace, _Feed())
        self._feeds[namespace] = feed
        if len(self._feeds) > _MAX_NAMESPACES:
            del self._feeds[next(iter(self._feeds))]
        events = source.client.watch_decisions(since_id=feed.since, namespace=namespace, once=True)
        async for event in source.session.with_timeout(events):
            if event.type == pb.WATCH_EVENT_TYPE_GAP:
                feed.rows.clear()
                feed.has_gap = True
            feed.since = event.resume_id
            for decision in event.decisions:
                feed.add(decision)
        # Once the page is full, the missed decisions are too old to be shown anyway.
        if len(feed.rows) >= _SHOWN:
            feed.has_gap = False
        return feed
