"""Formats the results as a Markdown table and as a bar chart."""

from collections.abc import Sequence
from dataclasses import dataclass
from html import escape
from typing import Final

from benchmarks.peers.case import Case
from benchmarks.peers.timing import Result

HEADER: Final = (
    "| case | Pods/s | rate ratio | CPU ms/Pod | CPU ratio | peak MiB | Events/Pod |\n|---|---|---|---|---|---|---|"
)
_STYLE: Final = (
    "text{font:13px system-ui,sans-serif;fill:#1f2328}.ours{fill:#0969da}.theirs{fill:#afb8c1}"
    "@media(prefers-color-scheme:dark){text{fill:#e6edf3}.ours{fill:#4493f8}.theirs{fill:#6e7681}}"
)
_LEFT, _BARS, _ROW = 350, 400, 38


@dataclass(frozen=True, slots=True)
class Row:
    """The medians of a case. Each ratio is the median of the rounds' ratios, because the machine's speed drifts."""

    case: Case
    ours: Result
    theirs: Result
    rate_ratio: float
    cpu_ratio: float


def line(row: Row) -> str:
    """Return the table's line for a case. A cell with two figures has Berth's first."""
    case, both = row.case, (row.ours, row.theirs)
    cells = (
        case.title,
        " / ".join(f"{1 / each.rate:.1f} s" if case.times_start_up else f"{each.rate:,.0f}" for each in both),
        f"{row.rate_ratio:.2f}",
        " / ".join(f"{each.cpu * 1000:,.1f}" for each in both),
        f"{row.cpu_ratio:.2f}",
        " / ".join(f"{each.memory / 2**20:.0f}" for each in both),
        " / ".join(f"{each.events:.2f}" for each in both),
    )
    return f"| {' | '.join(cells)} |"


def chart(rows: Sequence[Row]) -> str:
    """Return an SVG chart with two bars for each case."""
    most = max(each.rate for row in rows for each in (row.ours, row.theirs))
    parts = [
        f'<text x="{_LEFT - 10}" y="17" text-anchor="end" font-weight="600">Pods bound per second</text>',
        _bar(_LEFT, 6, 13, "ours", "Berth"),
        _bar(_LEFT + 80, 6, 13, "theirs", "kube-scheduler"),
    ]
    for number, row in enumerate(rows, 1):
        top, ours, theirs = number * _ROW, row.ours.rate, row.theirs.rate
        parts += [
            f'<text x="{_LEFT - 10}" y="{top + 18}" text-anchor="end">{escape(row.case.title)}</text>',
            _bar(_LEFT, top, _BARS * ours / most, "ours", f"{ours:,.0f}"),
            _bar(_LEFT, top + 15, _BARS * theirs / most, "theirs", f"{theirs:,.0f}"),
        ]
    size = f"0 0 {_LEFT + _BARS + 50} {(len(rows) + 1) * _ROW}"
    opening = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="{size}"><style>{_STYLE}</style>'
    return "\n".join([opening, *parts, "</svg>\n"])


def _bar(x: float, y: float, width: float, style: str, label: str) -> str:
    bar = f'<rect x="{x}" y="{y}" width="{width:.0f}" height="13" rx="2" class="{style}"/>'
    return f'{bar}<text x="{x + width + 5:.0f}" y="{y + 11}">{label}</text>'
