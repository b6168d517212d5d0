"""`berth filter` shows the candidates that a Pod or Run fits on; `berth score` ranks them.

The two verbs show the two phases of a scheduling cycle, and reserve nothing. `OneItem` finds the item and sets the exit
code for both.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from berth.cli.arguments import inputs, options
from berth.cli.connection.session import Session
from berth.cli.explain.one_item import OneItem
from berth.cli.output.printing import print_data, print_line, print_lines, to_json_dict
from berth.cli.output.table import Table
from berth.cli.wording.item_text import caveat, rejection_lines

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb

_PAGE_SIZE: Final = 1000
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

    call = partial(_filter_all_pages, profile=profile, all_plugins=all_plugins)
    show = partial(_print_filter_response, output_format=output_format)
    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


async def _filter_all_pages(
    client: "Client", item: "pb.Item", profile: str, *, all_plugins: bool
) -> "placement_pb.FilterResponse":
    """Call Filter, and return one response with the rows of all pages."""
    filter_page = partial(client.filter, item, all_plugins=all_plugins, profile=profile, page_size=_PAGE_SIZE)
    answer = await filter_page()
    while answer.next_page_token:
        page = await filter_page(page_token=answer.next_page_token)
        answer.rows.extend(page.rows)
        answer.next_page_token = page.next_page_token
    return answer


def _print_filter_response(answer: "placement_pb.FilterResponse", output_format: str) -> None:
    if output_format in ("json", "yaml"):
        print_data(to_json_dict(answer), output_format)
        return
    if output_format == "name":
        print_lines(row.candidate.name for row in answer.rows if row.feasible)
    else:
        table_rows = [table_row for row in answer.rows for table_row in _table_rows_of(row)]
        _print_table_and_diagnosis(Table(("CANDIDATE", "VERDICT", "PLUGIN", "DETAIL"), table_rows), answer.diagnosis)
    _print_caveats(answer.diagnosis)


def _table_rows_of(row: "placement_pb.FilterRow") -> Iterator[tuple[str, str, str, str]]:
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

    If you name candidates, only those are ranked. Berth would choose the first row, unless a line below the table
    names another. -o wide adds what was measured. For the manifest of a workload, the answer is about one of its Pods,
    not about all replicas. Changes nothing.
    """
    # The first word names the item, unless -f gives the item. All other words name candidates.
    item = None
    candidates = words
    if not files and words:
        item = options.any_item(words[0])
        candidates = words[1:]
    asked = OneItem.of(session, item, files, kinds_file)

    async def call(client: "Client", item_to_score: "pb.Item") -> "placement_pb.ScoreResponse":
        return await client.score(item_to_score, limit=limit, candidates=candidates, profile=profile, details=True)

    show = partial(_print_score_response, output_format=output_format)
    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


def _print_score_response(answer: "placement_pb.ScoreResponse", output_format: str) -> None:
    if output_format in ("json", "yaml"):
        print_data(to_json_dict(answer), output_format)
        return
    if output_format == "name":
        print_lines(row.candidate.name for row in answer.rows if not row.HasField("rejection"))
    else:
        _print_table_and_diagnosis(ranking(answer.rows, raw=output_format == "wide"), answer.diagnosis)
        for name in answer.unknown_candidates:
            print_line(f"{name}: no such candidate for this item", err=True)
    if answer.chosen_because:
        print_line(f"Berth would choose {answer.chosen.name}: {answer.chosen_because}.", err=output_format == "name")
    _print_caveats(answer.diagnosis)


def ranking(rows: "Sequence[pb.ScoredCandidate]", *, raw: bool = False) -> Table:
    """Build a table with each plugin's weighted score for each candidate. `raw` adds the raw scores."""
    plugin_names = [result.plugin for row in rows for result in row.scores]
    plugins = list(dict.fromkeys(plugin_names))
    has_verdict_column = any(_verdict_cell(row) for row in rows)

    headers = ["CANDIDATE", "TOTAL", *plugins]
    if has_verdict_column:
        headers.append("VERDICT")

    table_rows = []
    for row in rows:
        total = "" if row.HasField("rejection") else str(row.total)
        cells = [row.candidate.name, total]
        cells += [_score_cell(row, plugin, raw=raw) for plugin in plugins]
        if has_verdict_column:
            cells.append(_verdict_cell(row))
        table_rows.append(cells)
    return Table(headers, table_rows)


def _score_cell(row: "pb.ScoredCandidate", plugin: str, *, raw: bool) -> str:
    for result in row.scores:
        if result.plugin == plugin:
            measured = f"{result.raw}: {result.detail}" if result.detail else result.raw
            return f"{result.weighted} ({measured})" if raw else str(result.weighted)
    return ""


def _verdict_cell(row: "pb.ScoredCandidate") -> str:
    """Say why a candidate is rejected or used last. For any other candidate, return an empty string."""
    if row.HasField("rejection"):
        rejection = row.rejection
        return f"{rejection.reason}: {rejection.detail}" if rejection.detail else rejection.reason
    # `steered` names a waiting gang that wants this capacity, so that the candidate ranks after the others.
    if row.steered:
        return f"used last: {row.steered}"
    return ""


def _print_table_and_diagnosis(table: Table, diagnosis: "pb.Diagnosis") -> None:
    if table.rows:
        print_lines(table.lines())
    if not diagnosis.feasible:
        print_line(f"No candidate fits: {diagnosis.considered} considered")
        print_lines(rejection_lines(diagnosis))


def _print_caveats(diagnosis: "pb.Diagnosis") -> None:
    """Print the caveats on standard error, so that standard output stays easy to parse."""
    for text in diagnosis.caveats:
        print_line(caveat(text), err=True)
