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
from berth.cli.manifests import name_of, needs_simulation, single_items, subjects_of, tree_in_manifests
from berth.cli.printing import print_data, print_lines, to_json_dict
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
_FORMATS: Final = ("text", "json", "yaml", "name")


@click.command(epilog=_EXAMPLES)
@click.argument("items", type=options.item_or_group, nargs=-1, metavar="[[run/|pod/|group/]NAME]...")
@inputs.manifest_options  # -f, --kinds and --strict
@options.namespace_option
@click.option(
    "--dry-run", is_flag=True, help="Reserve nothing; plan each Run or Pod as if the earlier ones were placed."
)
@click.option("--hold", type=options.seconds, metavar="TIME", help="How long the reservation lasts.  [default: 30s]")
@options.owner_token_option
@options.profile_option
@options.output(*_FORMATS, default="text")
@options.exit_code_option
@options.pass_read_session
def plan(
    session: Session,
    items: tuple[tuple[str, str], ...],
    files: tuple[str, ...],
    kinds_file: str,
    hold: float | None,
    owner_token: str,
    profile: str,
    output_format: str,
    *,
    dry_run: bool,
    exit_code: bool,
    strict: bool,
) -> None:
    """Choose where Runs, Pods or a whole group go, and reserve the capacity."""
    _check_input(items, files, dry_run=dry_run, strict=strict)
    if not dry_run:
        session = _with_server(session)
    requested = [session.item_ref(kind, name) for kind, name in items]
    application = inputs.read_manifests(session, files, kinds_file)
    if files:
        requested = single_items(application) or []  # None if only a simulation can answer
    group = _named_group(items)
    data: dict[str, Any] = {}  # the answer as JSON, in which --strict looks for caveats
    # In each branch, the scope tells `--cluster kubernetes` what it must read.
    if files and (strict or needs_simulation(application)):
        data, verdict = _simulated(session, application, requested, profile, output_format)
    elif group is not None and not dry_run:
        from berth.cli import groups  # noqa: PLC0415 - imports gRPC

        session = session.with_scope(*subjects_of(group))
        verdict = groups.reserve(
            session,
            group,
            hold=hold,
            owner_token=owner_token,
            profile=profile,
            output_format=output_format,
            must_fit=False,
        )
    elif tree := group or tree_in_manifests(requested):  # the dry run of a named group, or of a group in the manifests
        session = session.with_scope(*subjects_of(*(items or requested)))
        verdict = _dry_run_of_tree(session, tree, application, profile, output_format)
    else:
        request = partial(_request, dry_run=dry_run, hold=hold, owner_token=owner_token, profile=profile)
        session = session.with_scope(*subjects_of(*requested))
        verdict = _planned(
            session, [request(item) for item in requested], application, output_format, exit_code=exit_code
        )
    inputs.exit_if_flags_ask(verdict, data, application, exit_code=exit_code, strict=strict)


def _check_input(items: tuple[tuple[str, str], ...], files: tuple[str, ...], *, dry_run: bool, strict: bool) -> None:
    if bool(items) == bool(files):  # both, or neither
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
    session: Session,
    plans: "list[placement_pb.PlanRequest]",
    application: "Application",
    output_format: str,
    *,
    exit_code: bool,
) -> "pb.Verdict":
    """Plan single items in one batch, print the results, and return the verdict on all."""
    from berth.cli.verdicts import first_negative, verdict_of, verdict_of_item  # noqa: PLC0415 - imports gRPC

    async def ask(client: "Client") -> "tuple[list[placement_pb.PlanBatchResult], list[pb.Verdict]]":
        for request in plans:
            if not request.dry_run:
                request.item.CopyFrom(await with_uid(client, request.item))
        results = list((await client.plan_batch(plans)).results)
        # The verdict on a member of a group takes a plan of the whole group, which only --exit-code needs.
        if not exit_code:
            return results, [verdict_of(result.response) for result in results]
        return results, [
            await verdict_of_item(client, request.item, result.response, request.read.profile)
            for request, result in zip(plans, results, strict=True)
        ]

    results, verdicts = session.call(ask)
    if len(results) == 1 and results[0].HasField("failure"):
        raise session.reworded(ServerError(results[0].failure.reason, results[0].failure.message))
    names = [name_of(request.item, number) for number, request in enumerate(plans, 1)]
    _show(session, names, results, output_format)
    if failed := sum(result.HasField("failure") for result in results):
        raise CliError(f"{failed} of {len(results)} could not be planned")
    inputs.warn_of_invalid_fields(application, verdicts)
    for name, verdict in zip(names, verdicts, strict=True):
        inputs.warn_of_refusal(name, verdict)
    return first_negative(verdicts)


def _dry_run_of_tree(
    session: Session, tree: "Named | PlanGroupRequest", application: "Application", profile: str, output_format: str
) -> "pb.Verdict":
    """Print where the members would go, and return the verdict."""
    from berth.cli import groups  # noqa: PLC0415 - imports gRPC
    from berth.cli.verdicts import verdict_of  # noqa: PLC0415 - imports gRPC

    answer = session.call(lambda client: groups.plan_dry_run(client, session, tree, profile))
    groups.show_plan(answer, tree, output_format)
    verdict = verdict_of(answer)
    inputs.warn_of_invalid_fields(application, [verdict])
    inputs.warn_of_refusal(f"group/{answer.root.name}", verdict)
    return verdict


def _simulated(
    session: Session, application: "Application", asked: "list[pb.Item]", profile: str, output_format: str
) -> "tuple[dict[str, Any], pb.Verdict]":
    """Print the simulation of all replicas. In JSON, `results` has the plan of one Pod of each manifest in `asked`."""
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC

    plans = [_request(item, dry_run=True, hold=None, owner_token="", profile=profile) for item in asked]

    async def ask(client: "Client") -> "tuple[SimulationReport, Sequence[placement_pb.PlanBatchResult]]":
        report = await Scenario(session, application).ask(client, profile)
        # The text does not show the plans, and PlanBatch cannot plan a tree of groups.
        if not plans or output_format == "text" or tree_in_manifests(asked):
            return report, []
        return report, (await client.plan_batch(plans)).results

    report, results = session.with_scope(*subjects_of(*(entry.manifest for entry in application.entries))).call(ask)
    data = {"results": [to_json_dict(result) for result in results], "simulation": report.data()}
    if output_format in ("json", "yaml"):
        print_data(data, output_format)
    elif output_format == "text":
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


def _show(
    session: Session, names: list[str], results: "list[placement_pb.PlanBatchResult]", output_format: str
) -> None:
    if output_format in ("json", "yaml"):
        print_data({"results": [to_json_dict(result) for result in results]}, output_format)
        return
    for name, result in zip(names, results, strict=True):
        if result.WhichOneof("result") == "failure":
            click.echo(f"{name}: ", err=True, nl=False)
            session.reworded(ServerError(result.failure.reason, result.failure.message)).show()
        elif output_format == "text":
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
    session = session.requiring_server()
    if session.cluster:
        raise click.UsageError("--cluster is read-only: add --dry-run, or reserve on a Berth server with --server")
    return session
