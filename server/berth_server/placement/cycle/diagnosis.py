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
from berth_server.framework.contracts import FEASIBLE, Codes
from berth_server.framework.cycle import Cycle
from berth_server.framework.kind import Kind
from berth_server.kinds.pod.preemption import preemption_caveats
from berth_server.placement.cycle.nearest_miss import with_nearest_miss
from berth_server.placement.cycle.rows import code_of_reason, plugin_and_reason
from berth_server.state.view import Rows

EMPTY_DIAGNOSIS = Diagnosis(considered=0, feasible=0, reasons=(), message="")
_MAX_MISTAKE_LENGTH = 600
"""The most characters of a mistake in the item's own request that the message quotes."""


def diagnose(cycle: Cycle, codes: Codes, summary: Diagnosis, kind: Kind, now: int | None = None) -> Diagnosis:
    """Add the nearest misses and the item's unevaluated constraints to the `summary` of the whole pool's `codes`.

    If `now` (wall microseconds) is given, a nearest miss also says how many candidates come equally close, or how old a
    stale heartbeat is.
    """
    caveats = _caveats(cycle, summary, kind)
    all_rows = np.arange(len(codes))
    reasons = _with_nearest_misses(cycle, all_rows, codes, summary, kind, now)
    return replace(summary, reasons=reasons, caveats=caveats)


def diagnose_rows(cycle: Cycle, rows: Rows, codes: Codes, kind: Kind) -> Diagnosis:
    """Count the rejections of `rows`, with their nearest misses. `codes` has one entry for each row."""
    summary = summarize(cycle, np.bincount(codes).tolist(), kind)
    return replace(summary, reasons=_with_nearest_misses(cycle, rows, codes, summary, kind, now=None))


def summarize(cycle: Cycle, counts: Sequence[int], kind: Kind) -> Diagnosis:
    """Return a diagnosis without nearest misses. `counts[code]` is the number of rows with that code."""
    reasons = _count_reasons(cycle, counts)
    considered = sum(counts)
    feasible = considered - sum(counted.count for counted in reasons)
    if feasible:
        return Diagnosis(considered, feasible, reasons, message="")

    message = _status_message(considered, reasons, kind)
    mistake = _first_mistake_in_request(cycle, reasons, kind)
    if mistake:
        message += f"; {mistake[:_MAX_MISTAKE_LENGTH]}"
    return Diagnosis(considered, feasible, reasons, message)


def invalid_spec_diagnosis(reason: str, detail: str) -> Diagnosis:
    """Return the diagnosis of an item whose spec cannot be evaluated."""
    counted = ReasonCount(plugin="", reason=reason, count=0, nearest_miss=detail)
    return Diagnosis(considered=0, feasible=0, reasons=(counted,), message=reason)


def _caveats(cycle: Cycle, summary: Diagnosis, kind: Kind) -> tuple[str, ...]:
    """Describe what Berth has not evaluated for the item."""
    caveats = tuple(kind.eligibility.caveats(cycle.item, cycle.view, cycle.profile))
    if cycle.item.admitted is not None:  # the item comes from a manifest, whose admission was only predicted
        caveats += cycle.item.admitted.caveats
    if not summary.feasible and cycle.profile.preempts:
        reasons = [counted.reason for counted in summary.reasons]
        caveats += preemption_caveats(cycle.item, cycle.view, reasons)
    return caveats


def _with_nearest_misses(
    cycle: Cycle, rows: Rows, codes: Codes, summary: Diagnosis, kind: Kind, now: int | None
) -> tuple[ReasonCount, ...]:
    """Return the reasons of the summary, each with its nearest miss. `codes` has one entry for each of the `rows`."""
    reasons = []
    for counted in summary.reasons:
        code = code_of_reason(cycle, counted.plugin, counted.reason)
        rejected_rows = rows[codes == code]
        reasons.append(with_nearest_miss(kind, cycle, rejected_rows, code, now))
    return tuple(reasons)


def _count_reasons(cycle: Cycle, counts: Sequence[int]) -> tuple[ReasonCount, ...]:
    """Return the reasons that occur: the most frequent first, then in the order of the filters."""
    reasons = []
    for code, count in enumerate(counts):
        if code != FEASIBLE and count:
            plugin, reason = plugin_and_reason(cycle, code)
            reasons.append(ReasonCount(plugin, reason, count))
    reasons.sort(key=lambda counted: -counted.count)
    return tuple(reasons)


def _status_message(considered: int, reasons: Sequence[ReasonCount], kind: Kind) -> str:
    """Return a message like `0/12 runtime pods: 7 InsufficientCapacity, 5 StaleHeartbeat`."""
    messages = kind.messages
    clauses = []
    for counted in reasons:
        phrase = messages.phrases.get(counted.reason, counted.reason)
        clauses.append(f"{counted.count} {phrase}")
    # An empty pool has no rejections, and the kind has a word for that.
    causes = ", ".join(clauses) if clauses else messages.none
    return f"0/{considered} {messages.candidates}: {causes}"


def _first_mistake_in_request(cycle: Cycle, reasons: Sequence[ReasonCount], kind: Kind) -> str | None:
    """Return the text of the first mistake in the item's own request that has caused rejections, if there is one."""
    reasons_for_mistakes = kind.messages.errors
    for counted in reasons:
        if counted.reason not in reasons_for_mistakes:
            continue
        code = code_of_reason(cycle, counted.plugin, counted.reason)
        rejected_rows = np.flatnonzero(cycle.filter() == code)
        if len(rejected_rows) == 0:
            continue
        nearest = cycle.nearest(rejected_rows, code)
        if nearest is not None and nearest.error:
            return nearest.error
    return None
