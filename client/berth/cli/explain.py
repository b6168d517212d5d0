"""`berth explain`: the output of `berth why`, followed by each plugin's result for each candidate."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from berth.cli import options, ui_extra
from berth.cli.failures import UNSCHEDULABLE
from berth.cli.item_text import paragraph
from berth.cli.manifests import one_item, subjects_of
from berth.cli.matrices import left_out, matrices
from berth.cli.printing import fields_of, print_data, print_lines
from berth.cli.session import Session
from berth.cli.table import Table

if TYPE_CHECKING:
    from berth.v1 import inspection_service_pb2 as inspection_pb

_EXAMPLES = """\b
Examples:
  berth explain train-7 -n team-a              show filter results and scores
  berth explain -f pod.yaml -o wide            include plugins that had no effect
  berth explain pod/web-1 --html > web-1.html  write an HTML report
"""


@click.command(epilog=_EXAMPLES)
@options.optional_item
@options.file_option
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
    filename: str | None,
    limit: int,
    profile: str,
    form: str,
    *,
    html: bool,
    exit_code: bool,
) -> None:
    """Show each plugin's result for each candidate (Node or Runtime Pod), best candidate first."""
    if html and form != "table":
        raise click.UsageError("--html cannot be used with -o")
    asked = one_item(session, item, filename)
    session = session.about(*subjects_of(asked))
    if html:
        report, reader = ui_extra.load("report"), ui_extra.load("item_answer")
        found = session.call(lambda client: reader.read(client, session, asked, profile, limit))
        title = f"{item[0]} {session.settings.namespace}/{item[1]}" if item else "Manifest"
        click.echo(report.page(title, found).encode())
        answer = found.answer
    else:
        answer = session.call(lambda client: session.explain(client, asked, matrix_rows=limit, profile=profile))
        if form in ("json", "yaml"):
            print_data(fields_of(answer), form)
        else:
            print_lines([*paragraph(answer), *_tables(answer.matrix, wide=form == "wide")])
    if not answer.HasField("matrix") and answer.plan.diagnosis.considered:
        click.echo("The plugin results are hidden: you need the right to list candidates.", err=True)
    if exit_code and answer.plan.HasField("unschedulable"):
        raise click.exceptions.Exit(UNSCHEDULABLE)


def _tables(matrix: "inspection_pb.Matrix", *, wide: bool) -> Iterator[str]:
    for each in matrices(matrix, wide=wide):
        yield from ("", f"{each.title} ({each.neutral})" if each.neutral else each.title)
        if each.columns:
            rows = [[name, *(cell.text for cell in cells)] for name, cells in each.rows()]
            yield from Table(["CANDIDATE", *each.columns], rows).lines()
    if matrix.left_out:
        yield from ("", left_out(matrix))
