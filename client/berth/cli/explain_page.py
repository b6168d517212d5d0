"""Renders an Explain response as one HTML file, without scripts or external resources.

Names and messages come from objects that users write, so they are HTML-escaped.
"""

import re
from collections.abc import Iterable
from html import escape
from typing import TYPE_CHECKING, Final

from berth.cli.matrices import PASSES, Cell, Matrix, left_out, matrices

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb

_HEAD: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<style>
:root { color-scheme: light dark }
body { font: 15px/1.45 system-ui, sans-serif; margin: 2rem auto; max-width: 80rem; padding: 0 1rem }
h1 { font-size: 1.5rem; margin-bottom: 0 }
h2 { font-size: 1.1rem; margin: 1.8rem 0 .4rem }
pre { background: #8882; border-radius: 6px; padding: .8rem 1rem; white-space: pre-wrap }
section { overflow-x: auto }
table { border-spacing: 3px; font-size: .85rem; font-variant-numeric: tabular-nums }
th, td { border-radius: 4px; padding: .35rem .6rem }
thead th { font-weight: 500; vertical-align: bottom }
tr > :first-child { text-align: left; white-space: nowrap }
small { display: block; font-weight: 400; opacity: .8 }
mark { background: #1a7f37; border-radius: 1em; color: white; font-size: .75rem; padding: .1em .6em }
.passes { background: #2da44e26; text-align: center }
.rejects { background: #e5534b44; font-weight: 600 }
.score { background: linear-gradient(90deg, #4493f866 var(--share), #8881 0); min-width: 5rem; text-align: right }
</style>"""
_LEGEND: Final = (
    "Raw scores are in each plugin's own unit; their bars show the score normalized to 0-100."
    " A weighted score is the normalized score times the plugin's weight."
    " The highest total wins, and the name breaks ties."
)


def page(answer: "inspection_pb.ExplainResponse", paragraph: Iterable[str]) -> str:
    """Return the HTML page: the reason, the output of `berth why`, and the tables of every plugin's results."""
    reason, text = (
        escape(answer.reason),
        escape("\n".join(line for line in paragraph if not line.endswith(answer.message))),
    )
    parts = [
        _HEAD,
        f"<title>{reason} - berth explain</title>",
        f"<h1>{reason}</h1>",
        f"<p>{escape(answer.message)}</p>",
        f"<pre>{text}</pre>",
        *(_section(each, answer.plan.fits.candidate.name) for each in matrices(answer.matrix, wide=True)),
        f"<p><small>{_LEGEND}</small></p>" if answer.plan.diagnosis.feasible else "",
        f"<p><small>As of {answer.now.ToDatetime():%Y-%m-%d %H:%M:%S} UTC. {left_out(answer.matrix)}</small></p>",
        "</html>",
    ]
    return "\n".join(parts)


def _section(matrix: Matrix, chosen: str) -> str:
    head = "".join(f'<th scope="col">{_breakable(name)}</th>' for name in ("Candidate", *matrix.columns))
    lines = [f"<section><h2>{matrix.title}</h2><table><thead><tr>{head}</tr></thead><tbody>"]
    for name, cells in matrix.rows():
        mark = " <mark>chosen</mark>" if name == chosen else ""
        lines.append(f'<tr><th scope="row">{escape(name)}{mark}</th>{"".join(map(_cell, cells))}</tr>')
    return "\n".join([*lines, "</tbody></table></section>"])


def _cell(cell: Cell) -> str:
    content = escape(cell.text) + (f"<small>{escape(cell.detail)}</small>" if cell.detail else "")
    if cell.share is not None:
        return f'<td class="score" style="--share: {cell.share:.0%}">{content}</td>'
    return f'<td class="{"passes" if cell.text == PASSES else "rejects"}">{content}</td>'


def _breakable(name: str) -> str:
    """Insert line-break hints into a CamelCase name, so that ten plugin columns fit side by side."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "<wbr>", escape(name))
