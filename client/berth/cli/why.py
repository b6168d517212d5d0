"""`berth why`: prints the server's explanation of a pending item or group."""

import click

from berth.cli import options
from berth.cli.failures import UNSCHEDULABLE
from berth.cli.manifests import one_item_or_tree, subjects_of
from berth.cli.printing import print_data, print_lines
from berth.cli.session import Session

_EXAMPLES = """\b
Examples:
  berth why train-7 -n team-a                a Run
  berth why pod/web-1                        a Pod
  berth why pod/web-1 --cluster kubernetes   without a server
  berth why group/training                   a PodGroup or a CompositePodGroup
  berth why -f run.yaml --exit-code          a manifest; exit with 3 if nothing fits
"""


@click.command(epilog=_EXAMPLES)
@click.argument("item", type=options.item_or_group, metavar="[[run/|pod/|group/]NAME]", required=False)
@options.file_option
@options.namespaced
@options.profile_option
@options.output("text", "json", "yaml", default="text")
@options.exit_code_option
@options.reads
def why(
    session: Session, item: tuple[str, str] | None, filename: str | None, profile: str, form: str, *, exit_code: bool
) -> None:
    """Show why a Run, Pod or group is pending, what would help, and its position in the queue.

    Berth does not preempt, so the answer assumes that nothing is evicted.
    """
    named = item if item is not None and filename is None and options.is_group(item) else None
    asked = named or one_item_or_tree(session, item, filename)
    from berth.cli.explanation import explained  # noqa: PLC0415 - imports gRPC

    answer = session.about(*subjects_of(asked)).call(lambda client: explained(client, session, asked, profile))
    if form == "text":
        print_lines(answer.lines)
    else:
        print_data(answer.data, form)
    if exit_code and answer.blocked:
        raise click.exceptions.Exit(UNSCHEDULABLE)
