"""Explains why the candidates of a pool reject an item.

A diagnosis counts the rejections by reason. But "7 InsufficientCapacity" does not say whether one cpu is missing or
fifty. So each reason also gets a *nearest miss*: the best rejected candidate, with what the item needs and what is free
there.

The status message contains only reasons and counts. So its length does not depend on users' data, and it reveals
nothing about other tenants. Names and amounts are in separate fields. The exception is a mistake in the item's own
request, whose text is cut to a fixed length.

A row is a candidate's index in the pool, and a code is the number of a rejection reason.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from berth.amounts import needed, shortage
from berth_server.api.results import Diagnosis, ReasonCount
from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE, NO_ROW, Codes, NearestRejectedRow
from berth_server.framework.kind import Kind
from berth_server.kinds.pod.preemption import preemption_caveats
from berth_server.objects.candidate import Candidate, Lack
from berth_server.objects.clock import SECOND
from berth_server.placement.cycle.result_builders import candidate_at, code_of_reason, plugin_and_reason, rejection_at
from berth_server.state.view import Rows, View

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
    mistake = _first_mistake_in_request(cycle, reasons, kind) or kind.messages.dead_end(cycle.item, cycle.view)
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
    pin = cycle.profile.pin_of(cycle.item, cycle.view) if summary.reasons else None
    reasons = []
    for counted in summary.reasons:
        code = code_of_reason(cycle, counted.plugin, counted.reason)
        rejected_rows = rows[codes == code]
        if pin and pin.because and all(counted.plugin != plugin.NAME for plugin in cycle.profile.reservers):
            # It is beside the point what another candidate lacks.
            rejected_rows = rejected_rows[rejected_rows == cycle.view.columns.row_of_name.get(pin.candidate, NO_ROW)]
        described = with_nearest_miss(kind, cycle, rejected_rows, code, now) if len(rejected_rows) else counted
        reasons.append(replace(described, count=counted.count))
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


def with_nearest_miss(kind: Kind, cycle: Cycle, rows: Rows, code: int, now: int | None) -> ReasonCount:
    """Describe the rows that were rejected with `code`, and their nearest miss.

    With `now`, in wall microseconds, the text also says how old a stale heartbeat is, or how many rows come as close.
    """
    plugin, reason = plugin_and_reason(cycle, code)

    accepts_no_item = reason in kind.messages.unavailable
    if now is not None and accepts_no_item:
        silent = _longest_silent_candidate(cycle.view, rows)
        if silent is not None:
            return ReasonCount(plugin, reason, len(rows), _heartbeat_text(silent, now), silent.ref)

    # The kind may know what to blame for this reason. Otherwise the plugin names the row that comes closest.
    nearest = kind.messages.culprit(cycle.item, cycle.view, rows, reason) or cycle.nearest(rows, code)
    if nearest is None:
        # The kind for Pods describes each cause in its own words elsewhere. For a Run, quote the filter's detail
        # instead, as in "workspace w is bound to p1".
        quotes_filter = now is not None and not kind.advice.describes_causes and plugin not in cycle.profile.custom
        detail = rejection_at(cycle, int(rows[0]), code).detail if quotes_filter else ""
        return ReasonCount(plugin, reason, len(rows), detail)

    text = nearest.note or _shortages_text(kind, cycle.view, nearest)
    if now is not None and nearest.lacks:
        equally_close = _count_equally_close(cycle, rows, nearest.lacks)
        if equally_close > 1:
            text += f" on {equally_close} {kind.messages.candidates}"

    # The nearest miss has no row if no candidate comes closer than the others.
    candidate = None if nearest.row == NO_ROW else candidate_at(cycle, nearest.row)
    return ReasonCount(plugin, reason, len(rows), text, candidate, nearest.lacks, nearest.missing_kind)


def _longest_silent_candidate(view: View, rows: Rows) -> Candidate | None:
    """If the rows are unavailable because of stale heartbeats, return the candidate with the oldest heartbeat."""
    looked_up = [view.candidate_named(view.columns.names[row]) for row in rows]
    candidates = [candidate for candidate in looked_up if candidate is not None]
    # All rows are unavailable for the same reason, so the first one tells.
    if not _has_stale_heartbeat(view, rows[0], candidates[0]):
        return None
    # `stamp` is the time of the last heartbeat. A candidate without any counts as the oldest.
    return min(candidates, key=lambda candidate: candidate.stamp or 0)


def _has_stale_heartbeat(view: View, row: int, candidate: Candidate) -> bool:
    """Whether a candidate is unavailable because its heartbeat is stale, and not because of the object itself."""
    if candidate.bad_heartbeat_codes is None:
        return False  # this candidate sends no heartbeats
    stale_code, _clock_skew_code = candidate.bad_heartbeat_codes
    current_code = view.columns.availability[row]
    # `unavailable` is the code that the object has by itself, before the age of its heartbeat is considered.
    return bool(current_code == stale_code and current_code != candidate.unavailable)


def _heartbeat_text(candidate: Candidate, now: int) -> str:
    last_heartbeat = candidate.stamp
    if last_heartbeat is None:
        return "no heartbeat yet"
    age_seconds = max(now - last_heartbeat, 0) // SECOND
    return f"oldest {age_seconds} s"


def _shortages_text(kind: Kind, view: View, nearest: NearestRejectedRow) -> str:
    """Say for each lacking resource how much the item needs, and how much is free on the nearest row."""
    clauses = []
    for lack in nearest.lacks:
        amounts = shortage(kind.name, lack.resource, lack.needs, lack.free)
        clauses.append(amounts + _kept_remark(kind, view, nearest.row, lack))
    return "; ".join(clauses)


def _kept_remark(kind: Kind, view: View, row: int, lack: Lack) -> str:
    """Return a remark on how much of the lacking resource is kept there for nominated items, or "" if none is."""
    resource_index = view.columns.resources.get(lack.resource)
    if view.nominated is None or resource_index is None:
        return ""
    kept_amount = view.nominated.item(resource_index, row)
    # A job's slot comes and goes with each step, which would rewrite the status each time.
    if not kept_amount or any(nominee.job_slot for kept_row, nominee in view.nominees if kept_row == row):
        return ""
    return f" ({needed(kind.name, lack.resource, kept_amount)} held for nominated {kind.messages.items})"


def _count_equally_close(cycle: Cycle, rows: Rows, lacks: Sequence[Lack]) -> int:
    """Count the rows that would fit the item if they gained the amounts that the nearest row lacks."""
    # Of a lacking resource, a row must have as much free as the nearest row. Of any other, the full request.
    least_free = dict(cycle.item.requests)
    for lack in lacks:
        least_free[lack.resource] = lack.free

    free = cycle.view.free()
    close_rows = rows
    for resource, amount in least_free.items():
        resource_index = cycle.view.columns.resources.get(resource)
        if resource_index is not None:
            has_enough = free[resource_index, close_rows] >= amount
            close_rows = close_rows[has_enough]
    return len(close_rows)
