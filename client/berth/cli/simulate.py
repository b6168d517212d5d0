"""`berth simulate`: tests placements on a copy of the cluster, with optional changes.

This module parses the command line. `scenario` builds the request, and `simulation_text` formats the response.
"""

import re
from typing import Any, Literal

import click

from berth.cli import candidate_specs as specs
from berth.cli import options
from berth.cli.failures import UNSCHEDULABLE
from berth.cli.printing import fields_of, print_data, print_lines
from berth.cli.session import Session

_EXAMPLES = """\b
Examples:
  berth simulate -f job.yaml --exit-code         exit with 3 if it does not fit
  berth simulate -f run.yaml --count max         count how many copies fit
  berth simulate train-7 --add pods=2:gpu=8      add two Runtime Pods with 8 GPUs
  berth simulate -f web.yaml --add node/n1=3 --cordon node/n2 --without group/old
"""


def _count(value: str) -> int | Literal["max"]:
    if not re.fullmatch(r"max|[1-9][0-9]{0,8}", value):
        raise click.BadParameter(f"{value!r}: write a positive number, or max")
    return "max" if value == "max" else int(value)


@click.command(epilog=_EXAMPLES)
@click.argument("names", type=options.item_or_group, nargs=-1, metavar="[[run/|pod/|group/]NAME]...")
@click.option(
    "-f", "--filename", "files", multiple=True, metavar="FILE|-", help="Manifests to place after any named objects."
)
@options.namespaced
@click.option("--count", type=_count, metavar="N|max", help="Place this many new copies of each Run, Pod or group.")
@click.option(
    "--add",
    type=specs.added,
    multiple=True,
    metavar="WHAT=N[:CAPACITY]",
    help="Add N Runtime Pods (pods=N), N Nodes (nodes=N), or N copies of node/NAME or candidate/NAME."
    " CAPACITY sets their resources, as in gpu=8,runs=4.",
)
@click.option(
    "--resize",
    type=specs.resized,
    multiple=True,
    metavar="WHAT:CAPACITY",
    help="Set the resources of a Node or Runtime Pod, as in candidate/gpu-1:gpu=8,runs=4.",
)
@click.option(
    "--cordon", type=specs.candidate, multiple=True, metavar="WHAT", help="Cordon node/NAME or candidate/NAME."
)
@click.option(
    "--without",
    type=specs.removed,
    multiple=True,
    metavar="KIND/NAME",
    help="Remove a run, pod, group, node or candidate.",
)
@options.profile_option
@options.output("text", "wide", "json", "yaml", default="text")
@click.option("--exit-code", is_flag=True, help="Exit with 3 unless everything fits.")
@options.reads
def simulate(session: Session, profile: str, form: str, *, exit_code: bool, **given: Any) -> None:
    """Place Runs, Pods and groups one after another on a copy of the cluster."""
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC
    from berth.cli.simulation_text import lines  # noqa: PLC0415 - imports protobuf

    answer = Scenario(session, **given).run(profile)
    if form in ("json", "yaml"):
        print_data(fields_of(answer), form)
    else:
        print_lines(line for result in answer.results for line in lines(result, wide=form == "wide"))
    if exit_code and not answer.fits:
        raise click.exceptions.Exit(UNSCHEDULABLE)
