"""API discovery: whether an API server serves a resource. Every authenticated user may ask."""

import msgspec

from berth_server.api.ports import KubeError, NotFoundError, RefusedError
from berth_server.kube.client.api_errors import UnavailableError, read_failure
from berth_server.kube.client.connection import Connection
from berth_server.objects.followed import Absence, Api, Followed


class _Resource(msgspec.Struct):
    name: str


class _ResourceList(msgspec.Struct):
    resources: list[_Resource] | None = None


async def serves(connection: Connection, api: Api) -> bool:
    """Whether the API server serves the resource in that version. Raises a KubeError."""
    answer = await connection.request("GET", api.root)
    if answer.code == 404:
        return False
    if answer.code != 200:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    try:
        listed = msgspec.json.decode(answer.body, type=_ResourceList)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UnavailableError(f"{api.root} is not a list of resources: {error}") from None
    return any(each.name == api.plural for each in listed.resources or ())


async def absence(connection: Connection, followed: Followed, error: KubeError) -> Absence | None:
    """Return why a resource counts as empty after its list failed with `error`, or None to retry the list.

    A 403 does not show whether the API exists, because RBAC also denies requests for missing APIs. So this function
    asks API discovery.
    """
    forbidden = isinstance(error, RefusedError) and error.code == 403
    if followed.addon and (forbidden or isinstance(error, NotFoundError)):
        try:
            if not await serves(connection, followed.api):
                return Absence.NOT_SERVED
        except KubeError:
            return None
    return Absence.FORBIDDEN if forbidden and followed.optional else None
