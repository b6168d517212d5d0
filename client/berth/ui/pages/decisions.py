"""The decisions page: the latest placement decisions, newest first."""

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Final

from berth.cli import watch
from berth.ui.pages.page import Page, Query
from berth.ui.source import Source
from berth.v1 import history_pb2 as pb

_MAX_ROWS: Final = 200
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
        new_row = _Row(decision)
        previous_row = self._latest_row_of_item(decision)
        if previous_row is not None and _shown_result(previous_row.decision) == _shown_result(decision):
            self.rows.remove(previous_row)
            new_row.count += previous_row.count
        self.rows = [new_row, *self.rows[: _MAX_ROWS - 1]]

    def _latest_row_of_item(self, decision: pb.Decision) -> _Row | None:
        for row in self.rows:
            if row.decision.key == decision.key:
                return row
        return None


def _shown_result(decision: pb.Decision) -> tuple[str, ...]:
    """Return what the page shows of a decision. Two decisions with equal results count as a repeat."""
    now = decision.decided_at.ToDatetime()
    return decision.kind, _CELLS["OUTCOME"](decision, now), _CELLS["DETAIL"](decision, now)


class Decisions:
    """Keeps the latest decisions of each namespace that was shown, so that a refresh transfers only the new ones."""

    def __init__(self) -> None:
        self._feeds: OrderedDict[str, _Feed] = OrderedDict()

    async def show(self, source: Source, query: Query) -> Page:
        """Show the decisions of a `namespace`."""
        namespace = query["namespace"]
        reading = await source.read(("decisions", namespace), lambda: self._update_feed(source, namespace))
        return Page("decisions.html", "Decisions", {"feed": reading.value, "cells": _CELLS}, reading)

    async def _update_feed(self, source: Source, namespace: str) -> _Feed:
        feed = self._feed_of(namespace)
        events = source.client.watch_decisions(since_id=feed.since, namespace=namespace, once=True)
        async for event in source.session.with_timeout(events):
            if event.type == pb.WATCH_EVENT_TYPE_GAP:
                feed.rows.clear()
                feed.has_gap = True
            feed.since = event.resume_id
            for decision in event.decisions:
                feed.add(decision)

        # Once the page is full, the missed decisions are too old to be shown anyway.
        if len(feed.rows) >= _MAX_ROWS:
            feed.has_gap = False
        return feed

    def _feed_of(self, namespace: str) -> _Feed:
        """Return the namespace's feed. If there are too many feeds, drop the one that was shown least recently."""
        feed = self._feeds.setdefault(namespace, _Feed())
        self._feeds.move_to_end(namespace)
        if len(self._feeds) > _MAX_NAMESPACES:
            self._feeds.popitem(last=False)
        return feed
