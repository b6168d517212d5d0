"""Finds the group that a name on the command line means. This module imports gRPC."""

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from berth.cli.arguments.options import ANY_GROUP
from berth.cli.connection.session import Session
from berth.cli.failures import ServerError
from berth.client import Client
from berth.errors import BerthError
from berth.items import composite_pod_group, pod_group
from berth.v1 import group_service_pb2 as pb
from berth.v1.inspection_service_pb2 import GroupSummary

T = TypeVar("T")
Named = tuple[str, str]
"""A kind and name from the command line. `group/NAME` means a PodGroup if one exists, else a CompositePodGroup."""
REQUEST_BUILDERS: Final[dict[str, Callable[..., pb.PlanGroupRequest]]] = {
    "PodGroup": pod_group,
    "CompositePodGroup": composite_pod_group,
}


async def plan_dry_run(
    client: Client, session: Session, what: Named | pb.PlanGroupRequest, profile: str
) -> pb.PlanGroupResponse:
    """Plan a tree as a dry run. This needs no permission to list groups. Raises ServerError UNKNOWN_ITEM."""
    if not isinstance(what, tuple):
        return await client.plan_group(what, profile=profile)
    return await by_name(session, what, lambda group: client.plan_group(group, profile=profile))


async def by_name(session: Session, what: Named, ask: Callable[[pb.PlanGroupRequest], Awaitable[T]]) -> T:
    """Ask about each kind of group that the name can mean, until one exists. Raises ServerError UNKNOWN_ITEM."""
    _, name = what
    for kind in _possible_kinds(what):
        try:
            return await ask(REQUEST_BUILDERS[kind](name, namespace=session.settings.namespace))
        except BerthError as error:
            if error.reason != "UNKNOWN_ITEM":
                raise
    raise _unknown_group_error(session, what)


async def look_up(client: Client, session: Session, named: Named) -> GroupSummary:
    """Return the group as it is now, with its uid. Raises ServerError UNKNOWN_ITEM."""
    _, name = named
    page = await client.list_groups(namespace=session.settings.namespace, names=[name])
    for kind in _possible_kinds(named):
        for summary in page.groups:
            if summary.kind == kind:
                return summary
    raise _unknown_group_error(session, named)


def _possible_kinds(named: Named) -> list[str]:
    """Return the kinds of group that a name can mean, in the order in which they are tried."""
    given_kind, _ = named
    if given_kind == ANY_GROUP:
        return list(REQUEST_BUILDERS)
    return [given_kind] if given_kind in REQUEST_BUILDERS else []


def _unknown_group_error(session: Session, named: Named) -> ServerError:
    kind, name = named
    return ServerError("UNKNOWN_ITEM", f"there is no {kind} {session.settings.namespace}/{name}")
