"""Lays out one screen of `berth top`. It calls no server and prints nothing.

A screen has a title, any notes, and three tables: the use of each pool, the waiting items by reason, and the latest
decisions. `top` fetches the data.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from berth.amounts import rounded
from berth.cli import watch
from berth.cli.get import columns
from berth.cli.output.table import Table
from berth.cli.output.terminal import coloured

if TYPE_CHECKING:
    from berth.v1 import history_pb2 as history_pb
    from berth.v1 import inspection_service_pb2 as pb

_BAR_WIDTH: Final = 20
"""The width of a load bar, in characters."""
_MIN_TABLE_LINES: Final = 3
"""A table keeps at least its header, one row and "... and 5 more"."""


@dataclass(slots=True)
class Frame:
    """The data for one screen. An empty `namespace` means all namespaces. `decisions` has the newest first."""

    info: "pb.GetServerInfoResponse"
    namespace: str
    candidates: "list[pb.CandidateSummary]" = field(default_factory=list)
    pending: "list[pb.PendingItem]" = field(default_factory=list)
    decisions: "list[history_pb.Decision]" = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def lines_of(frame: Frame, height: int | None = None) -> list[str]:
    """Return the screen. If it is taller than `height`, the longest tables lose rows first."""
    lines = _title_and_notes(frame)
    tables = [list(table.lines()) for table in _build_tables(frame) if table.rows]

    lines_per_table = max((len(table) for table in tables), default=0)
    if height:
        free_lines = height - len(lines)
        while lines_per_table > _MIN_TABLE_LINES and _height_of(tables, lines_per_table) > free_lines:
            lines_per_table -= 1

    for table in tables:
        head, *rows = _cut_table(table, lines_per_table)
        lines += ["", coloured(head, "cyan"), *rows]
    return lines[:height]


def _title_and_notes(frame: Frame) -> list[str]:
    scope = f"namespace {frame.namespace}" if frame.namespace else "all namespaces"
    title = f"Berth {frame.info.version}, {scope}, generation {frame.info.generation}"
    notes = list(frame.notes)
    if frame.info.brake:
        notes.insert(0, f"Placement is paused: {frame.info.brake}")
    return [title, *(coloured(note, "yellow") for note in notes)]


def _build_tables(frame: Frame) -> list[Table]:
    now = datetime.now(UTC)
    return [
        _table_of_pools(frame.candidates),
        _table_of_waiting_items(frame.pending),
        columns.table_of(watch.COLUMNS, frame.decisions, now, wide=False, namespaces=not frame.namespace),
    ]


def _height_of(tables: Sequence[Sequence[str]], max_lines: int) -> int:
    """Count the lines of the tables, if each is cut to `max_lines` and has an empty line above it."""
    return sum(1 + min(len(table), max_lines) for table in tables)


def _cut_table(table: list[str], max_lines: int) -> list[str]:
    """Return at most `max_lines` lines of a table. If rows are cut, the last line counts them."""
    if len(table) <= max_lines:
        return table
    kept_lines = table[: max_lines - 1]
    return [*kept_lines, f"... and {len(table) - len(kept_lines)} more"]


def _table_of_pools(candidates: "Sequence[pb.CandidateSummary]") -> Table:
    candidates_by_pool: defaultdict[str, list[pb.CandidateSummary]] = defaultdict(list)
    for candidate in candidates:
        is_node = candidate.kind == "Pod"  # `kind` is that of the items which the candidate takes
        pool_name = "nodes" if is_node else f"{candidate.namespace}/{candidate.runtime}"
        candidates_by_pool[pool_name].append(candidate)

    rows: list[list[str]] = []
    for pool_name in sorted(candidates_by_pool):
        rows += _rows_of_pool(pool_name, candidates_by_pool[pool_name])
    return Table(["POOL", "READY", "RESOURCE", "USED", "CAPACITY", "LOAD"], rows)


def _rows_of_pool(pool_name: str, candidates: "Sequence[pb.CandidateSummary]") -> Iterator[list[str]]:
    """Yield a row for each resource of a pool. It counts as `berth get runtimes` does."""
    available = [candidate for candidate in candidates if candidate.available]
    used = Counter[str]()
    capacity = Counter[str]()
    for candidate in available:
        for resource, use in candidate.resources.items():
            used[resource] += use.used
            is_node = candidate.kind == "Pod"
            capacity[resource] += use.capacity if is_node else use.used + columns.free(candidate, resource)

    ready_count = sum(not candidate.state for candidate in available)
    ready_cell = f"{ready_count}/{len(candidates)}"
    offered_resources = sorted(resource for resource in capacity if capacity[resource] > 0)
    if not offered_resources:
        yield [pool_name, ready_cell, "", "", "", ""]

    item_kind = candidates[0].kind
    for resource in offered_resources:
        used_cell = rounded(item_kind, resource, used[resource])
        capacity_cell = rounded(item_kind, resource, capacity[resource])
        load_cell = _load_bar(used[resource] / capacity[resource])
        yield [pool_name, ready_cell, resource, used_cell, capacity_cell, load_cell]


def _load_bar(share: float) -> str:
    """Format a share as `[#####...............]  25%`."""
    filled = "#" * min(round(share * _BAR_WIDTH), _BAR_WIDTH)
    return f"[{filled.ljust(_BAR_WIDTH, '.')}] {share:4.0%}"


def _table_of_waiting_items(pending: "Sequence[pb.PendingItem]") -> Table:
    """Build a table with a row for each reason: how many items wait for it, and the first of these items."""
    kind_and_name = columns.NAMES["pending"]
    names_by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for item in pending:
        reason = item.reasons[0] if item.reasons else "PendingEvaluation"
        names_by_reason[reason].append(kind_and_name(item))

    commonest_first = sorted(names_by_reason, key=lambda reason: (-len(names_by_reason[reason]), reason))
    rows = []
    for reason in commonest_first:
        names = names_by_reason[reason]
        rows.append([str(len(names)), reason, names[0]])
    return Table(["WAITING", "REASON", "FIRST"], rows)
