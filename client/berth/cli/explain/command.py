"""`berth explain`: the output of `berth why`, followed by each plugin's result for each candidate."""

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

import click

from berth.cli import ui_extra
from berth.cli.arguments import inputs, options
from berth.cli.connection.session import Session
from berth.cli.explain.matrices import left_out, matrices
from berth.cli.explain.one_item import OneItem
from berth.cli.output.printing import print_data, print_lines, to_json_dict
from berth.cli.output.table import Table
from berth.cli.wording.item_text import paragraph

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import inspection_service_pb2 as inspection_pb
    from berth.v1.resources_pb2 import Item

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
    _, name = item or ("", "")  # a manifest has no name on the command line

    if html:
        printer = _HtmlPrinter(asked, name, profile, limit)
        asked.ask(printer.call, printer.show, profile, exit_code=exit_code, strict=strict)
        return

    async def call(client: "Client", subject: "Item") -> "inspection_pb.ExplainResponse":
        return await client.explain(subject, matrix_rows=limit, profile=profile)

    show = partial(_print_response, name=name, namespace=session.settings.namespace, output_format=output_format)
    asked.ask(call, show, profile, exit_code=exit_code, strict=strict)


def _print_response(answer: "inspection_pb.ExplainResponse", name: str, namespace: str, output_format: str) -> None:
    if output_format in ("json", "yaml"):
        print_data(to_json_dict(answer), output_format)
    else:
        print_lines(paragraph(answer, name=name, namespace=namespace))
        print_lines(_tables(answer, wide=output_format == "wide"))
    _note_hidden_results(answer)


class _HtmlPrinter:
    """Makes the calls for the HTML report and renders the page in `call`. Prints the page in `show`."""

    def __init__(self, asked: OneItem, name: str, profile: str, limit: int) -> None:
        self._asked = asked
        self._name = name
        self._profile = profile
        self._limit = limit
        self._page = ""
        # These modules need optional libraries, so they are loaded only for --html.
        self._report_module = ui_extra.import_ui_module("report")
        self._item_answer_module = ui_extra.import_ui_module("item_answer")

    async def call(self, client: "Client", item: "Item") -> "inspection_pb.ExplainResponse":
        asked = self._asked
        item_answer = await self._item_answer_module.read(client, asked.session, item, self._profile, self._limit)
        self._page = self._report_module.page(self._title(item), item_answer)
        answer: inspection_pb.ExplainResponse = item_answer.answer
        return answer

    def show(self, answer: "inspection_pb.ExplainResponse") -> None:
        click.echo(self._page.encode())
        _note_hidden_results(answer)

    def _title(self, item: "Item") -> str:
        if not self._name:
            return "Manifest"
        kind = "Pod" if item.HasField("pod") else "Run"
        return f"{kind} {self._asked.session.settings.namespace}/{self._name}"


def _note_hidden_results(answer: "inspection_pb.ExplainResponse") -> None:
    has_candidates = answer.plan.diagnosis.considered > 0
    if has_candidates and not answer.HasField("matrix"):
        click.echo("The plugin results are hidden: you need the right to list candidates.", err=True)


def _tables(answer: "inspection_pb.ExplainResponse", *, wide: bool) -> Iterator[str]:
    """Yield the tables of filter results, raw scores and weighted scores, each below an empty line and a title."""
    for matrix in matrices(answer.matrix, answer.plan.pool.kind, wide=wide):
        yield ""
        # `neutral` names the plugins that had no effect, and so have no column.
        yield f"{matrix.title} ({matrix.neutral})" if matrix.neutral else matrix.title
        if matrix.columns:
            rows = []
            for candidate, cells in matrix.rows():
                texts = [cell.text for cell in cells]
                rows.append([candidate, *texts])
            yield from Table(["CANDIDATE", *matrix.columns], rows).lines()
    if answer.matrix.left_out:
        yield ""
        yield left_out(answer.matrix)
