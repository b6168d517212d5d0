"""`berth why`: prints the server's explanation of a pending item or group, or of everything that is pending.

This module parses the command line and prints. `why_objects` explains the objects of the cluster, and `why_manifests`
explains the manifests of -f.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from berth.cli.arguments import inputs, options
from berth.cli.connection.session import Session
from berth.cli.output.printing import print_data, print_lines
from berth.cli.why import subjects
from berth.cli.why.why_objects import ObjectExplainer

if TYPE_CHECKING:
    from berth.cli.failures import CliError

_EXAMPLES = """\b
Examples:
  berth why -A                               all that is Pending or not ready, by cause
  berth why train-7 -n team-a                a Run, Pod, group or workload with this name
  berth why deployment/web                   a workload, and its Pods that are not ready
  berth why pod web-1 web-2                  several Pods, as in kubectl
  berth why pod/web-1 --cluster kubernetes   without a server
  berth why group/training                   a PodGroup or a CompositePodGroup
  berth why -f run.yaml --exit-code          manifests; exit with 3 unless all fit
"""


@click.command(epilog=_EXAMPLES)
@click.argument("item", nargs=-1, callback=subjects.parse, metavar="[[KIND/]NAME... | KIND NAME...]")
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@options.all_namespaces
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Without a name: select by labels.")
@options.profile_option
@options.output("text", "json", "yaml", default="text")
@options.exit_code_option
@options.pass_read_session
def why(
    session: Session,
    item: Sequence[tuple[str, str]],
    files: tuple[str, ...],
    kinds_file: str,
    selector: str,
    profile: str,
    output_format: str,
    *,
    everywhere: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show why a Run, Pod or group is pending, what would help, and its position in the queue.

    Without a name, group all Pending Pods and Runs of any scheduler by cause. KIND is run, pod, group, or any kind
    that owns Pods, such as deployment, job or rayjob. If evictions would help, the answer names the victims.
    """
    # `item` has a kind and a name for each argument.
    names_only_workloads = all(map(subjects.is_workload, item))
    if (everywhere or selector) and (files or not names_only_workloads):
        raise click.UsageError("-A and -l cannot be used with -f or the name of one Run, Pod or group")
    if files and item:
        raise click.UsageError("name one item, or give its manifest with -f")

    application = inputs.read_manifests(session, files, kinds_file)
    errors: list[CliError] = []
    if files:
        from berth.cli.why.why_manifests import explain_manifests  # noqa: PLC0415 - imports gRPC

        explanation = explain_manifests(session, application, profile)
    else:
        namespace = "" if everywhere else session.settings.namespace
        explainer = ObjectExplainer(session, namespace, selector, profile, needs_verdict=exit_code)
        explanation, errors = explainer.explain(item)

    if output_format == "text":
        print_lines(explanation.lines)
    else:
        print_data(explanation.data, output_format)
    for error in errors:
        session.reworded(error).show()

    if errors:
        raise click.exceptions.Exit(max(error.exit_code for error in errors))
    inputs.exit_if_flags_ask(explanation.verdict, explanation.data, application, exit_code=exit_code, strict=strict)
