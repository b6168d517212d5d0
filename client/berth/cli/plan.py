"""`berth plan`: chooses a Node or Runtime Pod for each Pod or Run, and reserves capacity on it.

With --dry-run, the command reserves nothing and also accepts manifests.
"""

from typing import TYPE_CHECKING, Any, Final

import click

from berth.cli import inputs, options
from berth.cli.failures import UNSCHEDULABLE, CliError, ServerError
from berth.cli.item_text import violation
from berth.cli.lookup import with_uid
from berth.cli.manifests import needs_simulation, single_items, subjects_of, tree_of
from berth.cli.printing import fields_of, print_data, print_lines
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.application import Application
    from berth.cli.groups import Named
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb
    from berth.v1.group_service_pb2 import PlanGroupRequest, PlanGroupResponse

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
    if bool(items) == bool(files):
        raise click.UsageError("name items, or give manifests with -f")
    if files and not dry_run:
        raise click.UsageError("-f: a manifest is for --dry-run only; to reserve capacity, create the object first")
    if not dry_run and (session := session.without_fallback()).cluster:
        raise click.UsageError("--cluster is read-only: add --dry-run, or reserve on a Berth server with --server")
    if strict and not files:
        raise click.UsageError("--strict needs manifests: give them with -f")
    asked = [session.item(*each) for each in items]
    application = inputs.application_of(session, files, kinds) if files else None
    if application is not None:
        asked = single_items(application) or []
        if strict or needs_simulation(application):
            data, fits = _simulated(session, application, asked, profile, form)
            inputs.finish(data, blocked=not fits, exit_code=exit_code, strict=strict, warned=bool(application.warnings))
            return
    named = next(filter(options.is_group, items), None)
    if named is not None and len(items) > 1:
        raise click.UsageError("a group is planned by itself: leave out the other names")
    session = session.about(*subjects_of(*(items or asked)))
    if tree := named or tree_of(asked):
        from berth.cli import groups  # noqa: PLC0415 - imports gRPC

        if named is None or dry_run:
            fits = _dry_run_of_tree(session, tree, application, profile, form)
        else:
            fits = groups.reserve(
                session, named, hold=hold, owner_token=owner_token, profile=profile, form=form, must_fit=False
            )
        raise click.exceptions.Exit(UNSCHEDULABLE if exit_code and not fits else 0)
    names = [_name(each, number) for number, each in enumerate(asked, 1)]

    async def ask(client: "Client") -> "tuple[list[placement_pb.PlanBatchResult], bool]":
        named = asked if dry_run else [await with_uid(client, each) for each in asked]
        plans = [_request(each, dry_run=dry_run, hold=hold, owner_token=owner_token, profile=profile) for each in named]
        results = list((await client.plan_batch(plans)).results)
        fits = all(each.response.HasField("fits") for each in results)
        return results, fits and await _is_refused(client, session, application, profile)

    results, is_refused = session.call(ask)
    if len(results) == 1 and results[0].HasField("failure"):
        raise ServerError(results[0].failure.reason, results[0].failure.message)
    _show(names, results, form)
    failed = [each for each in results if each.WhichOneof("result") == "failure"]
    if failed:
        raise CliError(f"{len(failed)} of {len(results)} could not be planned")
    texts = [_outcome_text(each.response) for each in results]
    is_invalid = application is not None and inputs.warn_of_invalid_fields(application, texts)
    if exit_code and (is_invalid or is_refused or any(each.response.HasField("unschedulable") for each in results)):
        raise click.exceptions.Exit(UNSCHEDULABLE)


async def _is_refused(client: "Client", session: Session, application: "Application | None", profile: str) -> bool:
    if application is None:
        return False
    from berth.cli.refusals import warn_of_refusals  # noqa: PLC0415 - imports yaml

    return await warn_of_refusals(client, session, application, profile)


def _dry_run_of_tree(
    session: Session, tree: "Named | PlanGroupRequest", application: "Application | None", profile: str, form: str
) -> bool:
    """Print where the members would go, and return whether the tree fits and would be admitted."""
    from berth.cli import group_text, groups  # noqa: PLC0415 - imports gRPC

    async def ask(client: "Client") -> "tuple[PlanGroupResponse, bool]":
        answer = await groups.planned(client, session, tree, profile)
        return answer, not (group_text.is_blocked(answer) or await _is_refused(client, session, application, profile))

    answer, fits = session.call(ask)
    groups.show_plan(answer, tree, form)
    return fits


def _simulated(
    session: Session, application: "Application", asked: "list[pb.Item]", profile: str, form: str
) -> tuple[dict[str, Any], bool]:
    """Print the simulation of all replicas. In JSON, `results` has the plan of one Pod of each manifest in `asked`."""
    from berth.cli.scenario import Scenario  # noqa: PLC0415 - imports gRPC

    plans = [_request(each, dry_run=True, hold=None, owner_token="", profile=profile) for each in asked]

    async def ask(client: "Client") -> tuple[list[str], dict[str, Any], bool]:
        verdict = await Scenario(session, application).ask(client, profile)
        results = (await client.plan_batch(plans)).results if plans and form != "text" and not tree_of(asked) else []
        data = {"results": [fields_of(each) for each in results], "simulation": verdict.data()}
        return verdict.lines(), data, verdict.answer.fits

    lines, data, fits = session.about(*subjects_of(*(each.manifest for each in application.entries))).call(ask)
    if form in ("json", "yaml"):
        print_data(data, form)
    elif form == "text":
        print_lines(lines)
    return data, fits


def _request(
    item: "pb.Item", *, dry_run: bool, hold: float | None, owner_token: str, profile: str
) -> "placement_pb.PlanRequest":
    from berth.v1 import placement_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    request = messages.PlanRequest(item=item, dry_run=dry_run, owner_token=owner_token)
    request.read.profile = profile
    if hold is not None:
        request.hold.FromNanoseconds(round(hold * 10**9))
    return request


def _name(item: "pb.Item", number: int) -> str:
    kind = item.WhichOneof("item") or ""
    if kind != "manifest":
        return f"{kind}/{getattr(item, kind).name}"
    content = item.manifest.fields
    metadata = content["metadata"].struct_value.fields if "metadata" in content else {}
    name = metadata["name"].string_value if "name" in metadata else ""
    of = content["kind"].string_value.lower() if "kind" in content else "object"
    return f"{of}/{name or f'#{number}'}"


def _show(names: list[str], results: "list[placement_pb.PlanBatchResult]", form: str) -> None:
    if form in ("json", "yaml"):
        print_data({"results": [fields_of(each) for each in results]}, form)
        return
    for name, result in zip(names, results, strict=True):
        if result.WhichOneof("result") == "failure":
            click.echo(f"{name}: Error from server ({result.failure.reason}): {result.failure.message}", err=True)
        elif form == "text":
            click.echo(f"{name}: {_outcome_text(result.response)}")
        elif reserved := _reservation(result.response):
            click.echo(f"reservation/{reserved}")


def _reservation(answer: "placement_pb.PlanResponse") -> str:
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
            return "invalid: " + "; ".join(map(violation, violations))
        case _:
            return "an outcome that this version does not know"
