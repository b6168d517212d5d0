"""`berth why`: prints the server's explanation of a pending item or group, or of everything that is pending."""

from typing import TYPE_CHECKING

import click

from berth.cli import options, subjects
from berth.cli.failures import UNSCHEDULABLE
from berth.cli.manifests import one_item_or_tree, subjects_of
from berth.cli.printing import print_data, print_lines
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.cli.explanation import Explanation

_EXAMPLES = """\b
Examples:
  berth why -A                               everything that is Pending, by cause
  berth why train-7 -n team-a                a Run, Pod or group with this name
  berth why deployment/web                   the Pending Pods of a workload
  berth why pod/web-1 --cluster kubernetes   without a server
  berth why group/training                   a PodGroup or a CompositePodGroup
  berth why -f run.yaml --exit-code          a manifest; exit with 3 if nothing fits
"""


@click.command(epilog=_EXAMPLES)
@click.argument("item", type=subjects.subject, metavar="[[KIND/]NAME]", required=False)
@options.file_option
@options.namespaced
@options.all_namespaces
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Without a name: select by labels.")
@options.profile_option
@options.output("text", "json", "yaml", default="text")
@options.exit_code_option
@options.reads
def why(
    session: Session,
    item: tuple[str, str] | None,
    filename: str | None,
    selector: str,
    profile: str,
    form: str,
    *,
    everywhere: bool,
    exit_code: bool,
) -> None:
    """Show why a Run, Pod or group is pending, what would help, and its position in the queue.

    Without a name, group all Pending Pods and Runs of any scheduler by cause. KIND is run, pod, group, or a workload
    such as deployment, statefulset or job.

    Berth does not preempt, so the answer assumes that nothing is evicted.
    """
    is_overview = filename is None and (item is None or subjects.is_workload(item))
    if (everywhere or selector) and not is_overview:
        raise click.UsageError("-A and -l cannot be used with -f or the name of one Run, Pod or group")
    if is_overview:
        answer = _overview(session, "" if everywhere else session.settings.namespace, selector, item, profile)
    else:
        answer = _one(session, item, filename, profile)
    if form == "text":
        print_lines(answer.lines)
    else:
        print_data(answer.data, form)
    if exit_code and answer.blocked:
        raise click.exceptions.Exit(UNSCHEDULABLE)


def _overview(
    session: Session, namespace: str, selector: str, workload: tuple[str, str] | None, profile: str
) -> "Explanation":
    from berth.cli.explanation import explained_pending  # noqa: PLC0415 - imports gRPC

    session = session.about("Pod") if workload else session
    return session.call(
        lambda client: explained_pending(client, namespace, selector, "/".join(workload or ()), profile)
    )


def _one(session: Session, item: tuple[str, str] | None, filename: str | None, profile: str) -> "Explanation":
    from berth.cli.explanation import explained, explained_name  # noqa: PLC0415 - imports gRPC

    if item is not None and filename is None and item[0] == subjects.ANY_KIND:
        return session.call(lambda client: explained_name(client, session, item[1], profile))
    named = item if item is not None and filename is None and options.is_group(item) else None
    asked = named or one_item_or_tree(session, item, filename)
    return session.about(*subjects_of(asked)).call(lambda client: explained(client, session, asked, profile))
