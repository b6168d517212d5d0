"""`berth plan`: chooses a Node or Runtime Pod for each Pod or Run, and reserves capacity on it.

With --dry-run, the command reserves nothing and also accepts manifests.

The input decides which call is made:

- Simulate, for --strict and for manifests that the other calls cannot answer in full, such as several replicas.
- ReserveGroup for a group, or PlanGroup for its dry run.
- PlanBatch, for single Pods and Runs.
"""

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli import inputs, options
from berth.cli.failures import CliError, ServerError
from berth.cli.lookup import with_uid
from berth.cli.manifests import name_of, needs_simulation, single_items, subjects_of, tree_of
from berth.cli.printing import fields_of, print_data, print_lines
from berth.cli.session import Session

if TYPE_CHECKING:
    from collections.abc import Sequence

    from berth.application import Application
    from berth.cli.groups import Named
    from berth.cli.simulation_report import SimulationReport
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb
    from berth.v1.group_service_pb2 import PlanGroupRequest

_EXAMPLES = """\b
Examples:
  berth plan train-7 -n team-a --hold 60s        choose a candidate and reserve it
  berth plan train-7 -n team-a --dry-run         only show where it would go
  berth plan -f runs.yaml --dry-run --exit-code  check that all fit together
  berth plan group/training --dry-run            show where each member would go
"""
_FORMS: Final = ("text", "json", "yaml", "name")


@click.command(epilog=_EXAMPLES)
@click.argument("items", type=options.item_or_group, nargs=-1, metavar="[[run/|pod/|group/]NAME]...")
@inputs.workload_options
@options.namespaced
@click.option(
    "--dry-run", is_flag=True, help="Reserve nothing; plan each Run or Pod as if the earlier ones were placed."
)
@click.option("--hold", type=options.seconds, metavar="TIME", help="How long the reservation lasts.  [default: 30s]")
@options.owner_token_option
@options.profile_option
@options.output(*_FORMS, default="text")
@options.exit_code_option
@options.reads
def plan(
    session: Session,
    items: tuple[tuple[str, str], ...],
    files: tuple[str, ...],
    kinds: str,
    hold: float | None,
    owner_token: str,
    profile: str,
    form: str,
    *,
    dry_run: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Choose where Runs, Pods or a whole group go, and reserve the capacity."""
    _check_input(items, files, dry_run=dry_run, strict=strict)
    if not dry_run:
        session = _with_server(session)
    requested = [session.item(*item) for item in items]
    application = inputs.application_of(session, files, kinds)
    if files:
        requested = single_items(application) or []
    group = _named_group(items)
    data: dict[str, Any] = {}
    if files and (strict or needs_simulation(application)):
        data, verdict = _simulated(session, application, requested, profile, form)
    elif group is not None and not dry_run:
        from berth.cli import groups  # noqa: PLC0415 - imports gRPC

        session = session.about(*subjects_of(group))
        verdict = groups.reserve(
            session, group, hold=hold, owner_token=owner_token, profile=profile, form=form, must_fit=False
        )
    elif tree := group or tree_of(requested):
        verdict = _dry_run_of_tree(session.about(*subjects_of(*(items or requested))), tree, application, profile, form)
    else:
        request = partial(_request, dry_run=dry_run, hold=hold, owner_token=owner_token, profile=profile)
        session = session.about(*subjects_of(*requested))
        verdict = _planned(session, [request(item) for item in requested], application, form, exit_code=exit_code)
    inputs.finish(verdict, data, application, exit_code=exit_code, strict=strict)


def _check_input(items: tuple[tuple[str, str], ...], files: tuple[str, ...], *, dry_run: bool, strict: bool) -> None:
    if bool(items) == bool(files):
        raise click.UsageError("name items, or give manifests with -f")
    if files and not dry_run:
        raise click.UsageError("-f: a manifest is for --dry-run only; to reserve capacity, create the object first")
    if strict and not files:
        raise click.UsageError("--strict needs manifests: give them with -f")


def _named_group(items: tuple[tuple[str, str], ...]) -> tuple[str, str] | None:
    group = next(filter(options.is_group, items), None)
    if group is not None and len(items) > 1:
        raise click.UsageError("a group is planned by itself: leave out the other names")
    return group


def _planned(
    session: Session, plans: "list[placement_pb.PlanRequest]", application: "Application", form: str, *, exit_code: bool
) -> "pb.Verdict":
    """Plan single items in one batch, print the results, and return the verdict on all."""
    from berth.cli.verdicts import first_negative, verdict_of, verdict_of_item  # noqa: PLC0415 - imports gRPC

    async def ask(client: "Client") -> "tuple[list[placement_pb.PlanBatchResult], list[pb.Verdict]]":
        for request in plans:
            if not request.dry_run:
                request.item.CopyFrom(await with_uid(client, request.item))
        results = list((await client.plan_batch(plans)).results)
        if not exit_code:
            return results, [verdict_of(result.response) for result in results]  # spare the evaluation of groups
        return results, [
            await verdict_of_item(client, request.item, result.response, request.read.profile)
            for request, result in zip(plans, results, strict=True)
        ]

    results, verdicts = session.call(ask)
    if len(results) == 1 and results[0].HasField("failure"):
        raise session.failure(ServerError(results[0].failure.reason, results[0].failure.message))
    names = [name_of(request.item, number) for number, request in enumerate(plans, 1)]
    _show(session, names, results, form)
    if failed := sum(result.HasField("failure") for result in results):
        raise CliError(f"{failed} of {len(results)} could not be planned")
    inputs.warn_of_invalid_fields(application, verdicts)
    for name, verdict in zip(names, verdicts, strict=True):
        inputs.warn_of_refusal(name, verdict)
    return first_negative(verdicts)


def _dry_run_of_tree(
    session: Session, tree: "Named | PlanGroupRequest", application: "Application", profile: str, form: str
) -> "pb.Verdict":
    """Print where the members would go, and return the verdict."""
    from berth.cli import groups  # noqa: PLC0415 - imports gRPC
    from berth.cli.verdicts import verdict_of  # noqa: PLC0415 - imports gRPC

    answer = session.call(lambda client: groups.planned(client, session, tree, profile))
    groups.show_plan(answer, tree, form)
    verdict = verdict_of(answer)
    inputs.warn_of_invalid_fields(application, [verdict])
    inputs.warn_of_refusal(f"group/{answer.root.name}", verdict)
    return verdict


def _simulated(
    session: Session, application: "Application", asked: "list[pb.Item]", profile: str, form: str
) -> "tuple[dict[str, Any], pb.Verdict]":
    """Print the simulation of all replicas. In JSON, `results` has the plan of one Pod of each manifest in `asked`."""
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC

    plans = [_request(item, dry_run=True, hold=None, owner_token="", profile=profile) for item in asked]

    async def ask(client: "Client") -> "tuple[SimulationReport, Sequence[placement_pb.PlanBatchResult]]":
        report = await Scenario(session, application).ask(client, profile)
        has_plans = plans and form != "text" and not tree_of(asked)
        return report, (await client.plan_batch(plans)).results if has_plans else []

    report, results = session.about(*subjects_of(*(entry.manifest for entry in application.entries))).call(ask)
    data = {"results": [fields_of(result) for result in results], "simulation": report.data()}
    if form in ("json", "yaml"):
        print_data(data, form)
    elif form == "text":
        print_lines(report.lines())
    return data, report.verdict


def _request(
    item: "pb.Item", *, dry_run: bool, hold: float | None, owner_token: str, profile: str
) -> "placement_pb.PlanRequest":
    from berth.v1 import placement_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    request = messages.PlanRequest(item=item, dry_run=dry_run, owner_token=owner_token)
    request.read.profile = profile
    if hold is not None:
        request.hold.FromNanoseconds(round(hold * 10**9))
    return request


def _show(session: Session, names: list[str], results: "list[placement_pb.PlanBatchResult]", form: str) -> None:
    if form in ("json", "yaml"):
        print_data({"results": [fields_of(result) for result in results]}, form)
        return
    for name, result in zip(names, results, strict=True):
        if result.WhichOneof("result") == "failure":
            click.echo(f"{name}: ", err=True, nl=False)
            session.failure(ServerError(result.failure.reason, result.failure.message)).show()
        elif form == "text":
            click.echo(f"{name}: {_outcome_text(result.response)}")
        elif reserved := _reservation(result.response):
            click.echo(f"reservation/{reserved}")


def _reservation(answer: "placement_pb.PlanResponse") -> str:
    """Return the id of the reservation in a response, or an empty string if nothing is reserved."""
    kind = answer.WhichOneof("result") or ""
    return str(getattr(answer, kind).id) if kind in ("reserved", "already_reserved") else ""


def _outcome_text(answer: "placement_pb.PlanResponse") -> str:
    from berth import outcomes  # noqa: PLC0415 - imports protobuf

    match outcomes.outcome(answer):
        case outcomes.Reserved(reservation):
            return f"reserved on {reservation.candidate.name}, id {reservation.id}"
        case outcomes.AlreadyReserved(reservation):
            return f"already reserved on {reservation.candidate.name}, id {reservation.id}"
        case outcomes.Fits(candidate, reservation, group):
            notes = [f"a member of group {group}"] if group else []
            notes += [f"reserved by {reservation.owner}"] if reservation is not None else []
            return f"fits on {candidate.name}" + (f" ({', '.join(notes)})" if notes else "")
        case outcomes.Unschedulable():
            return f"does not fit: {answer.diagnosis.message}"
        case outcomes.AlreadyAssigned(candidate):
            return f"already on {candidate.name}"
        case outcomes.Ineligible(why, detail, _):
            return f"not eligible: {why}{f', {detail}' if detail else ''}"
        case outcomes.Invalid(violations):
            return "invalid: " + "; ".join(violation.message for violation in violations)
        case _:
            return "an outcome that this version does not know"


def _with_server(session: Session) -> Session:
    """Return a session that can reserve. Raises UsageError."""
    session = session.without_fallback()
    if session.cluster:
        raise click.UsageError("--cluster is read-only: add --dry-run, or reserve on a Berth server with --server")
    return session
