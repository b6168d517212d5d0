"""`berth reserve`, `berth release` and `berth bind`. They take names, and look up the UIDs.

The API takes an item and a candidate together with their UIDs, which `lookup` finds from the names. For `group/NAME`,
each verb hands over to `groups`.
"""

from typing import TYPE_CHECKING, Final

import click

from berth.cli.arguments import options
from berth.cli.arguments.lookup import candidate_for, with_uid
from berth.cli.connection.session import Session
from berth.cli.output.printing import print_data, print_line, to_json_dict
from berth.commands import command

if TYPE_CHECKING:
    from berth.client import Client
    from berth.v1 import placement_service_pb2 as placement_pb

_RESERVE_EXAMPLES = """\b
Examples:
  berth reserve train-7 gpu-2 -n team-a --hold 60s
  berth reserve train-7 gpu-2 -n team-a -o name
  berth reserve group/training
"""
_RELEASE_EXAMPLES = """\b
Examples:
  berth release 7d2a4e5e-2f5c-4a0e-9b53-1f4f5f0f8a11
  berth release group/training
"""
_BIND_EXAMPLES = """\b
Examples:
  berth bind train-7 gpu-2 -n team-a                     bind a Run to a Runtime Pod
  berth bind group/training                              bind all members of a group
  berth bind --reservation 7d2a4e5e-2f5c-4a0e-9b53-1f4f5f0f8a11
"""
_FORMATS: Final = ("text", "json", "yaml", "name")


# click joins the two metavars in the usage line: `[run/|pod/]NAME CANDIDATE | group/NAME`. A group arrives in `item`.
@click.command(epilog=_RESERVE_EXAMPLES)
@click.argument("item", type=options.item_or_group, metavar="[run/|pod/]NAME")
@click.argument("candidate", metavar="CANDIDATE | group/NAME", default="")
@options.namespace_option
@click.option("--hold", type=options.seconds, metavar="TIME", help="How long the reservation lasts.  [default: 30s]")
@options.owner_token_option
@options.profile_option
@options.output(*_FORMATS, default="text")
@options.pass_session
def reserve(
    session: Session,
    item: tuple[str, str],
    candidate: str,
    hold: float | None,
    owner_token: str,
    profile: str,
    output_format: str,
) -> None:
    """Reserve capacity for a Run or Pod on the named Runtime Pod or Node.

    For a group, Berth chooses where each member goes. Repeat the command to extend the reservation.
    """
    needs_candidate = not options.is_group(item)
    if needs_candidate != bool(candidate):
        raise click.UsageError("name an item and a candidate, or a group alone")
    if options.is_group(item):
        from berth.cli.place import groups  # noqa: PLC0415 - imports gRPC

        groups.reserve(
            session,
            item,
            hold=hold,
            owner_token=owner_token,
            profile=profile,
            output_format=output_format,
            must_fit=True,
        )
        return

    async def reserve_by_names(client: "Client") -> "placement_pb.ReserveResponse":
        item_ref = await with_uid(client, session.item_ref(*item))
        candidate_ref = await candidate_for(client, item_ref, candidate)
        return await client.reserve(item_ref, candidate_ref, hold=hold, owner_token=owner_token, profile=profile)

    answer = session.call(reserve_by_names)
    reservation = answer.reservation
    if output_format in ("json", "yaml"):
        print_data(to_json_dict(answer), output_format)
    elif output_format == "name":
        print_line(f"reservation/{reservation.id}")
    else:
        print_line(f"{_format_item(item)}: reserved on {reservation.candidate.name}, id {reservation.id}")


@click.command(epilog=_RELEASE_EXAMPLES)
@click.argument("reservation", metavar="ID | group/NAME")
@options.namespace_option
@options.owner_token_option
@options.pass_session
def release(session: Session, reservation: str, owner_token: str) -> None:
    """Release a reservation, or all reservations of a group. Succeeds even if there is nothing to release."""
    group = options.group_name(reservation)
    if group:
        from berth.cli.place import groups  # noqa: PLC0415 - imports gRPC

        groups.release(session, group, owner_token=owner_token)
        return

    reservation_id = _parse_reservation_id(reservation, session)
    was_released = session.call(lambda client: client.release(reservation_id, owner_token=owner_token))
    outcome = "released" if was_released else "there was nothing to release"
    print_line(f"reservation/{reservation_id}: {outcome}")


# As in `reserve`, the two metavars form one phrase, so a bracket opens in the first and closes in the second.
@click.command(epilog=_BIND_EXAMPLES)
@click.argument("item", type=options.item_or_group, metavar="[[run/|pod/]NAME", required=False)
@click.argument("candidate", metavar="CANDIDATE | group/NAME]", required=False)
@click.option("--reservation", metavar="ID", help="Bind the Run or Pod that has this reservation.")
@options.namespace_option
@options.owner_token_option
@options.output("text", "json", "yaml", default="text")
@options.pass_session
def bind(
    session: Session,
    item: tuple[str, str] | None,
    candidate: str | None,
    reservation: str | None,
    owner_token: str,
    output_format: str,
) -> None:
    """Assign a Run to a Runtime Pod, or a Pod to a Node.

    With --reservation, it binds what was reserved. With group/NAME, it binds all members of the group.

    Berth checks the placement again before writing. The command returns once the outcome is known, and is safe to
    repeat.
    """
    if item is not None and options.is_group(item):
        if candidate is not None or reservation is not None:
            raise click.UsageError("name the group alone: the server chooses its candidates")
        from berth.cli.place import groups  # noqa: PLC0415 - imports gRPC

        groups.bind(session, item, owner_token=owner_token, output_format=output_format)
    elif item is not None and candidate is not None and reservation is None:
        answer = session.call(lambda client: _bind_by_names(client, session, item, candidate, owner_token))
        _print_bind(answer, _format_item(item), output_format)
    elif item is None and candidate is None and reservation is not None:
        reservation_id = reservation.removeprefix("reservation/")
        answer = session.call(lambda client: _bind_by_id(client, reservation_id, owner_token))
        _print_bind(answer, f"reservation/{reservation_id}", output_format)
    else:
        raise click.UsageError("name an item and a candidate, or a --reservation")


async def _bind_by_names(
    client: "Client", session: Session, item: tuple[str, str], candidate: str, owner_token: str
) -> "placement_pb.BindResponse":
    item_ref = await with_uid(client, session.item_ref(*item))
    candidate_ref = await candidate_for(client, item_ref, candidate)
    return await client.bind((item_ref, candidate_ref), owner_token=owner_token)


async def _bind_by_id(client: "Client", reservation_id: str, owner_token: str) -> "placement_pb.BindResponse":
    from berth.errors import NotFoundError  # noqa: PLC0415 - imports gRPC
    from berth.v1 import placement_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    try:
        return await client.bind(reservation_id, owner_token=owner_token)
    except NotFoundError as error:
        if error.cause != "Bound":
            raise
        # The reservation has ended with an earlier bind, and the server no longer knows its candidate.
        return messages.BindResponse(outcome=messages.BIND_OUTCOME_ALREADY_BOUND)


def _print_bind(answer: "placement_pb.BindResponse", subject: str, output_format: str) -> None:
    from berth.v1 import placement_service_pb2 as messages  # noqa: PLC0415 - imports protobuf

    if output_format != "text":
        print_data(to_json_dict(answer), output_format)
        return
    words = {messages.BIND_OUTCOME_BOUND: "bound", messages.BIND_OUTCOME_ALREADY_BOUND: "already bound"}
    outcome = words.get(answer.outcome, f"unknown outcome {answer.outcome} of the bind")
    place = f" to {answer.candidate.name}" if answer.candidate.name else ""
    print_line(f"{subject}: {outcome}{place}")


def _format_item(item: tuple[str, str]) -> str:
    kind, name = item
    return f"{kind}/{name}".lower()


def _parse_reservation_id(value: str, session: Session) -> str:
    """Return the ID in `ID` or `reservation/ID`. Raises UsageError for a name such as `pod/web-1`."""
    reservation_id = value.removeprefix("reservation/")
    # No ID has a slash. The server would take such a name for the ID of a reservation that has ended.
    if "/" in reservation_id:
        listing_command = command("berth get reservations -n {}", session.settings.namespace)
        raise click.UsageError(f"{value!r} is not a reservation ID; find the ID with `{listing_command}`")
    return reservation_id
