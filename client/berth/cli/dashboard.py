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
from berth.cli import columns, watch
from berth.cli.table import Table, printable
from berth.cli.terminal import coloured

if TYPE_CHECKING:
    from berth.v1 import history_pb2 as history_pb
    from berth.v1 import inspection_service_pb2 as pb

_BAR: Final = 20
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
    scope = f"namespace {frame.namespace}" if frame.namespace else "all namespaces"
    lines = [f"Berth {frame.info.version}, {scope}, generation {frame.info.generation}"]
    brake = [f"Placement is paused: {frame.info.brake}"] if frame.info.brake else []
    lines += [coloured(printable(note), "yellow") for note in (*brake, *frame.notes)]
    now = datetime.now(UTC)
    all_tables = (
        Table(["POOL", "READY", "RESOURCE", "USED", "CAPACITY", "LOAD"], list(_pools(frame.candidates))),
        _waiting(frame.pending),
        columns.table_of(watch.COLUMNS, frame.decisions, now, wide=False, namespaces=not frame.namespace),
    )
    tables = [list(table.lines()) for table in all_tables if table.rows]
    max_lines = max(map(len, tables), default=0)
    while height and max_lines > _MIN_TABLE_LINES and len(lines) + _height_of(tables, max_lines) > height:
        max_lines -= 1
    for table in tables:
        head, *rows = table
        if len(table) > max_lines:
            kept = max_lines - 2  # the header and "... and 5 more" take a line each
            rows = [*rows[:kept], f"... and {len(rows) - kept} more"]
        lines += ["", coloured(head, "cyan"), *rows]
    return lines[:height]


def _height_of(tables: Sequence[Sequence[str]], max_lines: int) -> int:
    """Count the lines of the tables, if each is cut to `max_lines` and has an empty line above it."""
    return sum(1 + min(len(table), max_lines) for table in tables)


def _pools(candidates: "Sequence[pb.CandidateSummary]") -> Iterator[list[str]]:
    """Yield a row for each resource of each pool. Unavailable candidates count toward neither capacity nor use."""
    pools: defaultdict[str, list[pb.CandidateSummary]] = defaultdict(list)
    for candidate in candidates:
        is_node = candidate.kind == "Pod"  # `kind` is that of the items which the candidate takes
        pools["nodes" if is_node else f"{candidate.namespace}/{candidate.runtime}"].append(candidate)
    for name, members in sorted(pools.items()):
        ready = [member for member in members if member.available]
        kind = members[0].kind
        used = Counter[str]()
        capacity = Counter[str]()
        for candidate in ready:
            for resource, use in candidate.resources.items():
                used[resource] += use.used
                capacity[resource] += use.capacity
        pool = [name, f"{len(ready)}/{len(members)}"]
        offered = +capacity  # without the resources whose capacity is 0
        for resource, total in sorted(offered.items()):
            amounts = [rounded(kind, resource, value) for value in (used[resource], total)]
            yield [*pool, resource, *amounts, _bar(used[resource] / total)]
        if not offered:
            yield [*pool, "", "", "", ""]


def _bar(share: float) -> str:
    """Format a share as `[#####...............]  25%`."""
    filled = "#" * min(round(share * _BAR), _BAR)
    return f"[{filled.ljust(_BAR, '.')}] {share:4.0%}"


def _waiting(pending: "Sequence[pb.PendingItem]") -> Table:
    """Build a table with a row for each reason: how many items wait for it, and the first of these items."""
    kind_and_name = columns.NAMES["pending"]
    by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for item in pending:
        reason = item.reasons[0] if item.reasons else "PendingEvaluation"
        by_reason[reason].append(kind_and_name(item))
    commonest_first = sorted(by_reason, key=lambda reason: (-len(by_reason[reason]), reason))
    rows = [[str(len(by_reason[reason])), reason, by_reason[reason][0]] for reason in commonest_first]
    return Table(["WAITING", "REASON", "FIRST"], rows)
