"""`berth why`: prints the server's explanation of a pending item or group, or of everything that is pending."""

from typing import TYPE_CHECKING

import click

from berth.cli import inputs, options, subjects
from berth.cli.manifests import needs_simulation, single_items, subjects_of, tree_of
from berth.cli.printing import print_data, print_lines
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.application import Application
    from berth.cli.explanation import Explanation
    from berth.client import Client

_EXAMPLES = """\b
Examples:
  berth why -A                               everything that is Pending, by cause
  berth why train-7 -n team-a                a Run, Pod or group with this name
  berth why deployment/web                   the Pending Pods of a workload
  berth why pod/web-1 --cluster kubernetes   without a server
  berth why group/training                   a PodGroup or a CompositePodGroup
  berth why -f run.yaml --exit-code          manifests; exit with 3 unless all fit
"""


@click.command(epilog=_EXAMPLES)
@click.argument("item", type=subjects.subject, metavar="[[KIND/]NAME]", required=False)
@inputs.workload_options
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
    files: tuple[str, ...],
    kinds: str,
    selector: str,
    profile: str,
    form: str,
    *,
    everywhere: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show why a Run, Pod or group is pending, what would help, and its position in the queue.

    Without a name, group all Pending Pods and Runs of any scheduler by cause. KIND is run, pod, group, or a workload
    such as deployment, statefulset or job. If evictions would help, the answer names the victims.
    """
    is_overview = not files and (item is None or subjects.is_workload(item))
    if (everywhere or selector) and not is_overview:
        raise click.UsageError("-A and -l cannot be used with -f or the name of one Run, Pod or group")
    if files and item is not None:
        raise click.UsageError("name one item, or give its manifest with -f")
    application = inputs.application_of(session, files, kinds)
    if files:
        answer = _of_files(session, application, profile)
    elif item is None or is_overview:
        answer = _overview(session, "" if everywhere else session.settings.namespace, selector, item, profile)
    else:
        answer = _one(session, item, profile)
    if form == "text":
        print_lines(answer.lines)
    else:
        print_data(answer.data, form)
    inputs.finish(answer.verdict, answer.data, application, exit_code=exit_code, strict=strict)


def _overview(
    session: Session, namespace: str, selector: str, workload: tuple[str, str] | None, profile: str
) -> "Explanation":
    from berth.cli.explanation import explained_pending  # noqa: PLC0415 - imports gRPC

    session = session.about("Pod") if workload else session
    return session.call(
        lambda client: explained_pending(client, session, namespace, selector, "/".join(workload or ()), profile)
    )


def _one(session: Session, item: tuple[str, str], profile: str) -> "Explanation":
    from berth.cli.explanation import explained, explained_name  # noqa: PLC0415 - imports gRPC

    if item[0] == subjects.ANY_KIND:
        return session.call(lambda client: explained_name(client, session, item[1], profile))
    asked = item if options.is_group(item) else session.item(*item)
    return session.about(*subjects_of(asked)).call(lambda client: explained(client, session, asked, profile))


def _of_files(session: Session, application: "Application", profile: str) -> "Explanation":
    """Explain one Pod, Run or tree in full. Simulate anything larger, and keep the JSON fields of its first Pod."""
    from berth.cli.explanation import Explanation, explained  # noqa: PLC0415 - imports gRPC
    from berth.cli.previews import add_previews  # noqa: PLC0415 - imports gRPC
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC
    from berth.errors import InvalidArgumentError  # noqa: PLC0415 - imports gRPC
    from berth.v1.resources_pb2 import VERDICT_CODE_REFUSED  # noqa: PLC0415 - imports protobuf

    found = single_items(application) if len(application.workloads) == 1 else None
    single = (tree_of(found) or found[0]) if found else None

    async def ask(client: "Client") -> Explanation:
        first = None
        if single is not None and not needs_simulation(application):
            try:
                first = await explained(client, session, single, profile)
            except InvalidArgumentError as error:
                raise inputs.located(application, error) from None
            # An explanation is about the scheduler. A refusal by the API server is shown as a simulation shows it.
            if first.verdict.code != VERDICT_CODE_REFUSED:
                inputs.warn_of_invalid_fields(application, [first.verdict])
                return first
        report = await Scenario(session, application).ask(client, profile)
        if not report.answer.fits:
            add_previews(report, await Scenario(session, application, preempt=True, warns=False).ask(client, profile))
        if first is None and single is not None:
            first = await explained(client, session, single, profile)
        data = report.data()
        of_first = {} if first is None else first.data | {"verdict": data["verdict"]}
        return Explanation(report.lines(remedies=True), data | of_first, report.verdict)

    return session.about(*subjects_of(*(each.manifest for each in application.entries))).call(ask)
