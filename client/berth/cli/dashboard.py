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
    # Lower the limit on the lines of a table until the screen fits. Each table also takes an empty line, and keeps at
    # least its header, one row and "... and 5 more".
    max_lines = max(map(len, tables), default=0)
    while height and max_lines > 3 and len(lines) + sum(1 + min(len(table), max_lines) for table in tables) > height:
        max_lines -= 1
    for head, *rows in tables:
        shown = rows if len(rows) < max_lines else [*rows[: max_lines - 2], f"... and {len(rows) - max_lines + 2} more"]
        lines += ["", coloured(head, "cyan"), *shown]
    return lines[:height]


def _pools(candidates: "Sequence[pb.CandidateSummary]") -> Iterator[list[str]]:
    """Yield a row for each resource of each pool. Unavailable candidates count toward neither capacity nor use."""
    pools: defaultdict[str, list[pb.CandidateSummary]] = defaultdict(list)
    for candidate in candidates:
        pools["nodes" if candidate.kind == "Pod" else f"{candidate.namespace}/{candidate.runtime}"].append(candidate)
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
    return f"[{'#' * min(round(share * _BAR), _BAR):.<{_BAR}}] {share:4.0%}"


def _waiting(pending: "Sequence[pb.PendingItem]") -> Table:
    """Build a table with a row for each reason: how many items wait for it, and the first of these items."""
    by_reason: defaultdict[str, list[str]] = defaultdict(list)
    for item in pending:
        by_reason[item.reasons[0] if item.reasons else "PendingEvaluation"].append(columns.NAMES["pending"](item))
    ranked = sorted(by_reason.items(), key=lambda entry: (-len(entry[1]), entry[0]))
    return Table(["WAITING", "REASON", "FIRST"], [[str(len(names)), reason, names[0]] for reason, names in ranked])
