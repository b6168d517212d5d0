"""`berth plan`: chooses a Node or Runtime Pod for each Pod or Run, and reserves capacity on it.

With --dry-run, the command reserves nothing and also accepts manifests.
"""

from typing import TYPE_CHECKING, Final

import click

from berth.cli import options
from berth.cli.failures import UNSCHEDULABLE, CliError, ServerError
from berth.cli.item_text import violation
from berth.cli.lookup import with_uid
from berth.cli.manifests import items_of, subjects_of, tree_of
from berth.cli.printing import fields_of, print_data
from berth.cli.session import Session

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb
    from berth.v1 import resources_pb2 as pb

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
@options.file_option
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
    filename: str | None,
    hold: float | None,
    owner_token: str,
    profile: str,
    form: str,
    *,
    dry_run: bool,
    exit_code: bool,
) -> None:
    """Choose where Runs, Pods or a whole group go, and reserve the capacity."""
    if bool(items) == (filename is not None):
        raise click.UsageError("name items, or give manifests with -f")
    if filename is not None and not dry_run:
        raise click.UsageError("-f: a manifest is for --dry-run only; to reserve capacity, create the object first")
    if not dry_run and (session := session.without_fallback()).cluster:
        raise click.UsageError("--cluster is read-only: add --dry-run, or reserve on a Berth server with --server")
    asked = [session.item(*each) for each in items] if filename is None else items_of(session, filename)
    named = next(filter(options.is_group, items), None)
    if named is not None and len(items) > 1:
        raise click.UsageError("a group is planned by itself: leave out the other names")
    session = session.about(*subjects_of(*(items or asked)))
    if tree := named or tree_of(asked):
        from berth.cli import groups  # noqa: PLC0415 - imports gRPC

        if named is None or dry_run:
            fits = groups.dry_run(session, tree, profile=profile, form=form)
        else:
            fits = groups.reserve(
                session, named, hold=hold, owner_token=owner_token, profile=profile, form=form, must_fit=False
            )
        raise click.exceptions.Exit(UNSCHEDULABLE if exit_code and not fits else 0)
    names = [_name(each, number) for number, each in enumerate(asked, 1)]

    async def ask(client: "Client") -> "list[placement_pb.PlanBatchResult]":
        named = asked if dry_run else [await with_uid(client, each) for each in asked]
        plans = [_request(each, dry_run=dry_run, hold=hold, owner_token=owner_token, profile=profile) for each in named]
        return list((await client.plan_batch(plans)).results)

    results = session.call(ask)
    if len(results) == 1 and results[0].HasField("failure"):
        raise ServerError(results[0].failure.reason, results[0].failure.message)
    _show(names, results, form)
    failed = [each for each in results if each.WhichOneof("result") == "failure"]
    if failed:
        raise CliError(f"{len(failed)} of {len(results)} could not be planned")
    if exit_code and any(each.response.WhichOneof("result") == "unschedulable" for each in results):
        raise click.exceptions.Exit(UNSCHEDULABLE)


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
