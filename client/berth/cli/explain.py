"""`berth explain`: the output of `berth why`, followed by each plugin's result for each candidate."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from berth.cli import inputs, options, ui_extra
from berth.cli.item_text import paragraph
from berth.cli.matrices import left_out, matrices
from berth.cli.one_item import OneItem
from berth.cli.printing import print_data, print_lines, to_json_dict
from berth.cli.session import Session
from berth.cli.table import Table

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import inspection_service_pb2 as inspection_pb

_EXAMPLES = """\b
Examples:
  berth explain train-7 -n team-a              show filter results and scores
  berth explain -f pod.yaml -o wide            include plugins that had no effect
  berth explain pod/web-1 --html > web-1.html  write an HTML report
"""


@click.command(epilog=_EXAMPLES)
@options.optional_item
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@click.option(
    "--limit",
    type=click.IntRange(1, 1000),
    default=20,
    show_default=True,
    metavar="N",
    help="Maximum number of candidates to show.",
)
@click.option("--html", is_flag=True, help="Print one self-contained HTML page.")
@options.profile_option
@options.output("table", "wide", "json", "yaml", default="table")
@options.exit_code_option
@options.pass_read_session
def explain(
    session: Session,
    item: tuple[str, str] | None,
    files: tuple[str, ...],
    kinds_file: str,
    limit: int,
    profile: str,
    output_format: str,
    *,
    html: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show each plugin's result for each candidate (Node or Runtime Pod), best candidate first.

    For the manifest of a workload, the answer is about one of its Pods, not about all replicas.
    """
    if html and output_format != "table":
        raise click.UsageError("--html cannot be used with -o")
    asked = OneItem.of(session, item, files, kinds_file)
    # The HTML report needs optional libraries, so its modules are loaded only for --html.
    report, reader = (
        (ui_extra.import_ui_module("report"), ui_extra.import_ui_module("item_answer")) if html else (None, None)
    )
    page = ""  # with --html, `call` renders the report here, and `show` prints it
    _, name = item or ("", "")  # a manifest has no name on the command line

    async def call(client: "Client") -> "inspection_pb.ExplainResponse":
        if report is None or reader is None:
            return await client.explain(asked.item, matrix_rows=limit, profile=profile)
        nonlocal page
        item_answer = await reader.read(client, asked.session, asked.item, profile, limit)
        kind = "Pod" if asked.item.HasField("pod") else "Run"
        title = f"{kind} {session.settings.namespace}/{name}" if item else "Manifest"
        page = report.page(title, item_answer)
        answer: inspection_pb.ExplainResponse = item_answer.answer
        return answer

    def show(answer: "inspection_pb.ExplainResponse") -> None:
        if html:
            click.echo(page.encode())
        elif output_format in ("json", "yaml"):
            print_data(to_json_dict(answer), output_format)
        else:
            lines = paragraph(answer, name=name, namespace=session.settings.namespace)
            print_lines([*lines, *_tables(answer, wide=output_format == "wide")])
        has_candidates = answer.plan.diagnosis.considered > 0
        if has_candidates and not answer.HasField("matrix"):
            click.echo("The plugin results are hidden: you need the right to list candidates.", err=True)

    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


def _tables(answer: "inspection_pb.ExplainResponse", *, wide: bool) -> Iterator[str]:
    """Yield the tables of filter results, raw scores and weighted scores, each below an empty line and a title."""
    matrix = answer.matrix
    for table in matrices(matrix, answer.plan.pool.kind, wide=wide):
        # `neutral` names the plugins that had no effect, and so have no column.
        yield from ("", f"{table.title} ({table.neutral})" if table.neutral else table.title)
        if table.columns:
            rows = [[name, *(cell.text for cell in cells)] for name, cells in table.rows()]
            yield from Table(["CANDIDATE", *table.columns], rows).lines()
    if matrix.left_out:
        yield from ("", left_out(matrix))
