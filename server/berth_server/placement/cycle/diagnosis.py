"""Counts a pool's rejections by reason, and builds the status message of a pending item.

The message contains only reasons and counts. So its length does not depend on users' data, and it reveals nothing about
other tenants. Names and amounts are in separate fields. The exception is a mistake in the item's own request, whose
text is cut to a fixed length.

A row is the index of a candidate in the item's pool, and a code is the number of a rejection reason. A nearest miss
says how close the best rejected candidate comes to fitting.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from berth_server.api.results import Diagnosis, ReasonCount
from berth_server.framework.contracts import Codes
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.kinds.pod.preemption import preemption_caveats
from berth_server.placement.cycle.nearest_miss import with_nearest_miss
from berth_server.state.view import Rows

EMPTY_DIAGNOSIS = Diagnosis(considered=0, feasible=0, reasons=(), message="")
_MAX_ERROR = 600
"""The most characters of a mistake in the item's own request that the message quotes."""


def diagnose(cycle: Cycle, codes: Codes, summary: Diagnosis, kind: Kind, now: int | None = None) -> Diagnosis:
    """Add the nearest misses and the item's unevaluated constraints to the `summary` of the whole pool's `codes`.

    If `now` (wall microseconds) is given, a nearest miss also says how many candidates come equally close, or how old a
    stale heartbeat is.
    """
    caveats = tuple(kind.eligibility.caveats(cycle.item, cycle.view, cycle.profile))
    if cycle.item.admitted is not None:  # the item comes from a manifest, whose admission was only predicted
        caveats += cycle.item.admitted.caveats
    if not summary.feasible and cycle.profile.preempts:
        reasons = [counted.reason for counted in summary.reasons]
        caveats += preemption_caveats(cycle.item, cycle.view, reasons)
    misses = _nearest_misses(cycle, np.arange(len(codes)), codes, summary, kind, now)
    return replace(summary, reasons=misses, caveats=caveats)


def diagnose_rows(cycle: Cycle, rows: Rows, codes: Codes, kind: Kind) -> Diagnosis:
    """Count the rejections of `rows`, with their nearest misses. `codes` has one entry for each row."""
    summary = summarize(cycle, np.bincount(codes).tolist(), kind)
    return replace(summary, reasons=_nearest_misses(cycle, rows, codes, summary, kind, None))


def summarize(cycle: Cycle, counts: Sequence[int], kind: Kind) -> Diagnosis:
    """Return a diagnosis without nearest misses. `counts[code]` is the number of rows with that code."""
    # `profile.reasons` has the (plugin, reason) of each code. It begins with code 1, because 0 means feasible.
    reasons = [ReasonCount(*cycle.profile.reasons[code - 1], counts[code]) for code in _ranked(counts)]
    diagnosis = _diagnosis(sum(counts), reasons, kind)
    if not diagnosis.message:
        return diagnosis  # a candidate is feasible
    # Some reasons stand for a mistake in the item's own request. Quote the first such mistake.
    for counted in reasons:
        if counted.reason in kind.messages.errors and (error := _error(cycle, counted)):
            return replace(diagnosis, message=f"{diagnosis.message}; {error[:_MAX_ERROR]}")
    return diagnosis


def invalid_spec_diagnosis(reason: str, detail: str) -> Diagnosis:
    """Return the diagnosis of an item whose spec cannot be evaluated."""
    counted = ReasonCount(plugin="", reason=reason, count=0, nearest_miss=detail)
    return Diagnosis(considered=0, feasible=0, reasons=(counted,), message=reason)


def _nearest_misses(
    cycle: Cycle, rows: Rows, codes: Codes, summary: Diagnosis, kind: Kind, now: int | None
) -> tuple[ReasonCount, ...]:
    ranked = (_code_of(cycle, counted) for counted in summary.reasons)
    return tuple(with_nearest_miss(kind, cycle, rows[codes == code], code, now) for code in ranked)


def _error(cycle: Cycle, counted: ReasonCount) -> str:
    """Return the text of the mistake in the item's request that has caused these rejections, or ""."""
    code = _code_of(cycle, counted)
    rows = np.flatnonzero(cycle.filter() == code)
    nearest = cycle.nearest(rows, code) if len(rows) else None
    return "" if nearest is None else nearest.error


def _code_of(cycle: Cycle, counted: ReasonCount) -> int:
    """Return the code of a reason. Codes begin at 1."""
    return cycle.profile.reasons.index((counted.plugin, counted.reason)) + 1


def _ranked(counts: Sequence[int]) -> list[int]:
    """Return the rejection codes that occur: the most frequent first, then in the order of the filters."""
    return sorted((code for code, count in enumerate(counts) if code and count), key=lambda code: -counts[code])


def _diagnosis(considered: int, reasons: Sequence[ReasonCount], kind: Kind) -> Diagnosis:
    """Build a diagnosis with a message like `0/12 runtime pods: 7 InsufficientCapacity, 5 StaleHeartbeat`."""
    if feasible := considered - sum(reason.count for reason in reasons):
        return Diagnosis(considered, feasible, tuple(reasons), "")
    words = kind.messages
    listed = ", ".join(f"{reason.count} {words.phrases.get(reason.reason, reason.reason)}" for reason in reasons)
    causes = listed or words.none  # an empty pool has no rejections, and the kind has a word for that
    return Diagnosis(considered, 0, tuple(reasons), f"0/{considered} {words.candidates}: {causes}")
