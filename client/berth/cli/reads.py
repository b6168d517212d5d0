"""`berth filter` shows the candidates that a Pod or Run fits on; `berth score` ranks them.

The two verbs show the two phases of a scheduling cycle, and reserve nothing. `OneItem` finds the item and sets the exit
code for both.
"""

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli import inputs, options
from berth.cli.item_text import caveat, reasons_of
from berth.cli.one_item import OneItem
from berth.cli.printing import print_data, print_lines, to_json_dict
from berth.cli.session import Session
from berth.cli.table import Table

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb

PAGE: Final = 1000
_FILTER_EXAMPLES: Final = """\b
Examples:
  berth filter train-7 -n team-a
  berth filter train-7 --all-plugins    show all rejections, not only the first
  berth filter -f run.yaml -o name      list the candidates that fit
"""
_SCORE_EXAMPLES: Final = """\b
Examples:
  berth score train-7 -n team-a
  berth score pod/web-1 node-3 node-4   compare two Nodes
  berth score -f run.yaml --exit-code   exit with 3 if nothing fits
"""


@click.command("filter", epilog=_FILTER_EXAMPLES)
@options.optional_item
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@click.option("--all-plugins", is_flag=True, help="Run every filter on every candidate.")
@options.profile_option
@options.output("table", "json", "yaml", "name", default="table")
@options.exit_code_option
@options.pass_read_session
def filter_(
    session: Session,
    item: tuple[str, str] | None,
    files: tuple[str, ...],
    kinds_file: str,
    profile: str,
    output_format: str,
    *,
    all_plugins: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show whether a Run or Pod fits on each Runtime Pod or Node, and if not, why. Changes nothing.

    For the manifest of a workload, the answer is about one of its Pods, not about all replicas.
    """
    asked = OneItem.of(session, item, files, kinds_file)

    def show(answer: "placement_pb.FilterResponse") -> None:
        if output_format in ("json", "yaml"):
            print_data(to_json_dict(answer), output_format)
            return
        if output_format == "name":
            print_lines(row.candidate.name for row in answer.rows if row.feasible)
        else:
            rows = [line for row in answer.rows for line in _verdicts(row)]
            _print(Table(("CANDIDATE", "VERDICT", "PLUGIN", "DETAIL"), rows), answer.diagnosis)
        _print_caveats(answer.diagnosis)

    call = partial(_all_verdicts, asked=asked.item, profile=profile, all_plugins=all_plugins)
    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


async def _all_verdicts(
    client: "Client", asked: "pb.Item", profile: str, *, all_plugins: bool
) -> "placement_pb.FilterResponse":
    """Call Filter, and return one response with the rows of all pages."""
    answer = await client.filter(asked, all_plugins=all_plugins, profile=profile, page_size=PAGE)
    while token := answer.next_page_token:
        page = await client.filter(asked, all_plugins=all_plugins, profile=profile, page_size=PAGE, page_token=token)
        answer.rows.extend(page.rows)
        answer.next_page_token = page.next_page_token
    return answer


def _verdicts(row: "placement_pb.FilterRow") -> Iterator[tuple[str, str, str, str]]:
    """Yield the table rows of one candidate: `fits`, or a row for each rejection."""
    if row.feasible:
        yield row.candidate.name, "fits", "", ""
    for rejection in row.rejections:
        yield row.candidate.name, rejection.reason, rejection.plugin, rejection.detail


@click.command(epilog=_SCORE_EXAMPLES)
@click.argument("words", nargs=-1, metavar="[[run/|pod/]NAME] [CANDIDATE]...")
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@click.option("--limit", type=click.IntRange(1, 1000), default=10, show_default=True, help="Maximum number of rows.")
@options.profile_option
@options.output("table", "wide", "json", "yaml", "name", default="table")
@options.exit_code_option
@options.pass_read_session
def score(
    session: Session,
    words: tuple[str, ...],
    files: tuple[str, ...],
    kinds_file: str,
    limit: int,
    profile: str,
    output_format: str,
    *,
    exit_code: bool,
    strict: bool,
) -> None:
    """Rank the Runtime Pods or Nodes that a Run or Pod fits on, with each plugin's score.

    If you name candidates, only those are ranked. Berth would choose the first row. -o wide adds the raw scores.
    For the manifest of a workload, the answer is about one of its Pods, not about all replicas. Changes nothing.
    """
    # The first word names the item, unless -f gives the item. All other words name candidates.
    item = None
    candidates = words
    if not files and words:
        item = options.any_item(words[0])
        candidates = words[1:]
    asked = OneItem.of(session, item, files, kinds_file)

    async def call(client: "Client") -> "placement_pb.ScoreResponse":
        return await client.score(asked.item, limit=limit, candidates=candidates, profile=profile)

    def show(answer: "placement_pb.ScoreResponse") -> None:
        if output_format in ("json", "yaml"):
            print_data(to_json_dict(answer), output_format)
            return
        if output_format == "name":
            print_lines(row.candidate.name for row in answer.rows if not row.HasField("rejection"))
        else:
            _print(ranking(answer.rows, raw=output_format == "wide"), answer.diagnosis)
            for name in answer.unknown_candidates:
                click.echo(f"{name}: no such candidate for this item", err=True)
        _print_caveats(answer.diagnosis)

    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


def ranking(rows: Any, *, raw: bool = False) -> Table:
    """Build a table with each plugin's weighted score for each candidate. `raw` adds the raw scores."""
    plugins = list(dict.fromkeys(result.plugin for row in rows for result in row.scores))

    def cell(row: "pb.ScoredCandidate", plugin: str) -> str:
        of_plugin = next((result for result in row.scores if result.plugin == plugin), None)
        if of_plugin is None:
            return ""
        return f"{of_plugin.weighted} ({of_plugin.raw})" if raw else str(of_plugin.weighted)

    def verdict(row: "pb.ScoredCandidate") -> str:
        if not row.HasField("rejection"):
            # `steered` names a waiting gang that wants this capacity, so that the candidate ranks after the others.
            return f"used last: {row.steered}" if row.steered else ""
        detail = f": {row.rejection.detail}" if row.rejection.detail else ""
        return f"{row.rejection.reason}{detail}"

    lines = [
        [
            row.candidate.name,
            "" if row.HasField("rejection") else str(row.total),
            *(cell(row, plugin) for plugin in plugins),
            verdict(row),
        ]
        for row in rows
    ]
    head = ["CANDIDATE", "TOTAL", *plugins]
    # The VERDICT column is shown only if some candidate is rejected or used last.
    if not any(line[-1] for line in lines):
        return Table(head, [line[:-1] for line in lines])
    return Table([*head, "VERDICT"], lines)


def _print(table: Table, diagnosis: "pb.Diagnosis") -> None:
    if table.rows:
        print_lines(table.lines())
    if not diagnosis.feasible:
        click.echo(f"No candidate fits: {diagnosis.considered} considered")
        print_lines(reasons_of(diagnosis))


def _print_caveats(diagnosis: "pb.Diagnosis") -> None:
    """Print the caveats on standard error, so that standard output stays easy to parse."""
    for text in diagnosis.caveats:
        click.echo(caveat(text), err=True)
