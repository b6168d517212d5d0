"""`berth explain`: the output of `berth why`, followed by each plugin's result for each candidate."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from berth.cli import inputs, options, ui_extra
from berth.cli.item_text import paragraph
from berth.cli.matrices import left_out, matrices
from berth.cli.one_item import OneItem
from berth.cli.printing import fields_of, print_data, print_lines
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
@inputs.workload_options
@options.namespaced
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
@options.reads
def explain(
    session: Session,
    item: tuple[str, str] | None,
    files: tuple[str, ...],
    kinds: str,
    limit: int,
    profile: str,
    form: str,
    *,
    html: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show each plugin's result for each candidate (Node or Runtime Pod), best candidate first.

    For the manifest of a workload, the answer is about one of its Pods, not about all replicas.
    """
    if html and form != "table":
        raise click.UsageError("--html cannot be used with -o")
    asked = OneItem.of(session, item, files, kinds)
    # The HTML report needs optional libraries, so its modules are loaded only for --html.
    report, reader = (ui_extra.load("report"), ui_extra.load("item_answer")) if html else (None, None)
    page = ""

    async def call(client: "Client") -> "inspection_pb.ExplainResponse":
        if report is None or reader is None:
            return await client.explain(asked.item, matrix_rows=limit, profile=profile)
        nonlocal page
        reading = await reader.read(client, asked.session, asked.item, profile, limit)
        kind = "Pod" if asked.item.HasField("pod") else "Run"
        page = report.page(f"{kind} {session.settings.namespace}/{item[1]}" if item else "Manifest", reading)
        answer: inspection_pb.ExplainResponse = reading.answer
        return answer

    def show(answer: "inspection_pb.ExplainResponse") -> None:
        if html:
            click.echo(page.encode())
        elif form in ("json", "yaml"):
            print_data(fields_of(answer), form)
        else:
            lines = paragraph(answer, name=item[1] if item else "", namespace=session.settings.namespace)
            print_lines([*lines, *_tables(answer, wide=form == "wide")])
        if not answer.HasField("matrix") and answer.plan.diagnosis.considered:
            click.echo("The plugin results are hidden: you need the right to list candidates.", err=True)

    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


def _tables(answer: "inspection_pb.ExplainResponse", *, wide: bool) -> Iterator[str]:
    matrix = answer.matrix
    for table in matrices(matrix, answer.plan.pool.kind, wide=wide):
        yield from ("", f"{table.title} ({table.neutral})" if table.neutral else table.title)
        if table.columns:
            rows = [[name, *(cell.text for cell in cells)] for name, cells in table.rows()]
            yield from Table(["CANDIDATE", *table.columns], rows).lines()
    if matrix.left_out:
        yield from ("", left_out(matrix))
