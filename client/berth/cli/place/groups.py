"""Implements `plan`, `reserve`, `bind` and `release` for groups.

Each verb acts on the whole tree that contains the named group. This module imports gRPC, so verbs import it only when
they are about to call a server.
"""

from collections.abc import Sequence

from google.protobuf.message import Message

from berth.cli.arguments.group_lookup import Named, look_up
from berth.cli.arguments.options import ANY_GROUP
from berth.cli.connection.session import Session
from berth.cli.failures import CliError, ServerError
from berth.cli.output.printing import print_data, print_line, print_lines, to_json_dict
from berth.cli.wording import group_text
from berth.client import Client
from berth.errors import BerthError
from berth.v1 import group_service_pb2 as pb
from berth.v1 import placement_service_pb2 as placement_pb
from berth.v1.resources_pb2 import Verdict


def show_plan(plan: pb.PlanGroupResponse, what: Named | pb.PlanGroupRequest, output_format: str) -> None:
    """Print where the members would go."""
    if isinstance(what, tuple):
        title = _title(what)
    else:  # a group from manifests takes its kind and name from the plan
        kind = plan.root.kind or ANY_GROUP
        title = _title((kind, plan.root.name))

    lines = [f"{title}: {group_text.verdict(plan)}"]
    if plan.root.placed:
        lines += group_text.members_table(plan).lines()
    lines += group_text.caveats(plan)
    _print_answer(plan, lines, output_format)


def reserve(
    session: Session,
    named: Named,
    *,
    hold: float | None,
    owner_token: str,
    profile: str,
    output_format: str,
    must_fit: bool,
) -> Verdict:
    """Reserve capacity for the tree, and return the verdict. With `must_fit`, raise CliError if it does not fit."""

    async def ask(client: Client) -> pb.ReserveGroupResponse:
        group = await look_up(client, session, named)
        return await client.reserve_group(group, hold=hold, owner_token=owner_token, profile=profile)

    answer = session.call(ask)
    if must_fit:
        _raise_if_blocked(named, answer.plan)

    if output_format == "name" and answer.held:
        print_line(_title(named))
    _print_answer(answer, [f"{_title(named)}: {_describe_reservation(answer)}"], output_format)
    return answer.plan.verdict


def _raise_if_blocked(named: Named, plan: pb.PlanGroupResponse) -> None:
    if group_text.is_blocked(plan):
        raise CliError(f"{_title(named)}: {group_text.verdict(plan)}")


def _describe_reservation(answer: pb.ReserveGroupResponse) -> str:
    reserved_count = answer.held
    if reserved_count == 0:
        return group_text.verdict(answer.plan)
    action = "renewed the hold" if answer.renewed else "reserved capacity"
    return f"{action} for {group_text.counted(reserved_count)}{group_text.where(answer.plan.root)}"


def bind(session: Session, named: Named, *, owner_token: str, output_format: str) -> None:
    """Bind the tree, reserving it first if necessary. Raises CliError unless every reserved member is bound."""
    answer = session.call(lambda client: _reserve_and_bind(client, session, named, owner_token))

    was_bound_before = all(member.bound.outcome == placement_pb.BIND_OUTCOME_ALREADY_BOUND for member in answer.members)
    state = "already bound" if was_bound_before else "bound"
    bound_count = len(answer.members) - answer.failed
    _print_answer(answer, [f"{_title(named)}: {group_text.counted(bound_count)} {state}"], output_format)

    if answer.failed:
        failures = [member.failure for member in answer.members if member.HasField("failure")]
        first = failures[0]
        summary = f"{answer.failed} of {group_text.counted(len(answer.members))} not bound"
        raise ServerError(first.reason, f"{summary}; bind the group again. First error: {first.message}")


def release(session: Session, named: Named, *, owner_token: str) -> None:
    """Release the reservations of the tree."""

    async def ask(client: Client) -> int:
        return await client.release_group(await look_up(client, session, named), owner_token=owner_token)

    count = session.call(ask)
    outcome = f"released {group_text.counted(count)}" if count else "there was nothing to release"
    print_line(f"{_title(named)}: {outcome}")


async def _reserve_and_bind(client: Client, session: Session, named: Named, owner_token: str) -> pb.BindGroupResponse:
    """Reserve the tree, and bind it. If an earlier bind is still in progress, go straight to BindGroup."""
    group = await look_up(client, session, named)
    try:
        reservation = await client.reserve_group(group, owner_token=owner_token)
    except BerthError as error:
        if error.reason != "BIND_IN_PROGRESS":
            raise
    else:
        _raise_if_blocked(named, reservation.plan)
    return await client.bind_group(group, owner_token=owner_token)


def _print_answer(answer: Message, lines: Sequence[str], output_format: str) -> None:
    """Print `lines` as text, or `answer` as JSON or YAML. For `-o name`, print nothing."""
    if output_format == "text":
        print_lines(lines)
    elif output_format != "name":
        print_data(to_json_dict(answer), output_format)


def _title(named: Named) -> str:
    """Format `kind/name`, or only the kind if the name is empty."""
    kind, name = named
    return f"{kind.lower()}/{name}".rstrip("/")
