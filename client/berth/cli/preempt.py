"""`berth preempt --dry-run`: shows which Pods would be evicted so that a Pod, Run or group fits.

This module parses the command line. `previews` makes the calls, and `preemption_text` words the answer.
"""

from typing import TYPE_CHECKING

import click

from berth.cli import inputs, options
from berth.cli.lookup import first_kind
from berth.cli.manifests import needs_simulation, single_items, subjects_of, tree_of
from berth.cli.printing import print_data, print_lines
from berth.cli.session import Session
from berth.cli.table import printable

if TYPE_CHECKING:
    from berth.application import Application
    from berth.cli.previews import Preview
    from berth.client import Client

_EXAMPLES = """\b
Examples:
  berth preempt pod/web-1 --dry-run                 a Pending Pod of any scheduler
  berth preempt group/training --dry-run -o json    a PodGroup or CompositePodGroup
  berth preempt -f job.yaml --dry-run               before you submit it
  berth preempt pod/web-1 --dry-run --cluster kubernetes     without a server
"""


@click.command(epilog=_EXAMPLES)
@options.one_subject("[[run/|pod/|group/]NAME]", groups=True)
@inputs.workload_options
@options.namespaced
@click.option("--dry-run", is_flag=True, help="Required. This command never evicts.")
@options.profile_option
@options.output("text", "json", "yaml", "name", default="text")
@click.option("--exit-code", is_flag=True, help="Exit with 3 if it would not fit even with preemption.")
@options.reads
def preempt(
    session: Session,
    item: tuple[str, str] | None,
    files: tuple[str, ...],
    kinds: str,
    profile: str,
    form: str,
    *,
    dry_run: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Show which Pods of lower priority would be evicted so that a Pod, Run or group fits.

    The answer lists the victims, the PodDisruptionBudgets that would be broken, and the resulting placement.
    """
    if (item is None) == (not files):
        raise click.UsageError("name one Pod, Run or group, or give manifests with -f")
    if not dry_run:
        raise click.UsageError("add --dry-run: this command only previews; a server with preemption.enabled evicts")
    application = inputs.application_of(session, files, kinds)
    answer = _of_files(session, application, profile) if item is None else _of_name(session, *item, profile)
    if form == "text":
        print_lines(answer.lines)
    elif form == "name":
        print_lines(printable("{namespace}/{name}".format(**victim)) for victim in answer.data["victims"])
    else:
        print_data(answer.data, form)
    inputs.finish(answer.verdict, answer.data, application, exit_code=exit_code, strict=strict)


def _of_name(session: Session, kind: str, name: str, profile: str) -> "Preview":
    """Preview the preemption for an object of the cluster. A bare name means the Run, or else the Pod."""
    from berth.cli.previews import previewed  # noqa: PLC0415 - imports gRPC

    if kind != options.ANY_KIND:
        asked = (kind, name) if options.is_group((kind, name)) else session.item(kind, name)
        return session.about(*subjects_of(asked)).call(lambda client: previewed(client, session, asked, profile))

    async def ask(client: "Client") -> "Preview":
        return await first_kind(
            client,
            session,
            name,
            ("Run", "Pod"),
            lambda kind: previewed(client, session, session.item(kind, name), profile),
        )

    return session.call(ask)


def _of_files(session: Session, application: "Application", profile: str) -> "Preview":
    """Preview one Pod, Run or tree. Simulate anything larger, so that each replica sees the earlier evictions."""
    from berth.cli.previews import previewed, simulated  # noqa: PLC0415 - imports gRPC
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC
    from berth.errors import InvalidArgumentError  # noqa: PLC0415 - imports gRPC

    items = single_items(application) if len(application.workloads) == 1 else None

    async def ask(client: "Client") -> "Preview":
        if not items or needs_simulation(application):
            return simulated(await Scenario(session, application, preempt=True).ask(client, profile))
        try:
            answer = await previewed(client, session, tree_of(items) or items[0], profile)
        except InvalidArgumentError as error:
            raise inputs.located(application, error) from None
        inputs.warn_of_invalid_fields(application, [answer.verdict])
        return answer

    return session.about(*subjects_of(*(entry.manifest for entry in application.entries))).call(ask)
