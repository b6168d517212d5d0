"""Queries for `berth-server doctor`: the API server's version and clock, this process's rights, and objects.

It changes nothing: a SelfSubjectAccessReview uses the verb `create`, but is not stored.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import Any, Final

import msgspec

from berth_server.api.ports import NotFoundError
from berth_server.kube.client.api_errors import UnavailableError, read_failure
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.exchange import Response
from berth_server.kube.election.election import LeaseRecord
from berth_server.kube.election.lease import LEASES, LeaseClient
from berth_server.objects.followed import Api
from berth_server.objects.timestamps import micros

_SECONDS: Final = 5.0
_PAGE: Final = 500
_SELF_REVIEWS: Final = Api(
    "SelfSubjectAccessReview", "authorization.k8s.io", plural="selfsubjectaccessreviews", namespaced=False
)


@dataclass(frozen=True, slots=True)
class NeededRight:
    """An RBAC permission that a process needs: a verb on a resource. An empty `namespace` or `name` means all."""

    verb: str
    api: Api
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    fallback: str = ""
    """A verb that the process uses if `verb` is forbidden."""

    @property
    def resource(self) -> str:
        """The resource name as RBAC rules spell it, such as `runs/status`."""
        return f"{self.api.plural}/{self.subresource}" if self.subresource else self.api.plural


class Checkup:
    """Queries the API server. Every method raises a KubeError if the request fails or the response is invalid."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def version(self) -> tuple[str, int | None]:
        """Return the API server's version, and its wall clock in microseconds or None if it sends no Date header."""
        answer = await self._get("/version")
        stamp = None if answer.date is None else parsedate_to_datetime(answer.date)
        return str(_decoded(answer).get("gitVersion")), None if stamp is None else micros(stamp.isoformat())

    async def cluster_uid(self) -> str:
        """Return the UID of the namespace kube-system, which identifies the cluster."""
        return str(_decoded(await self._get("/api/v1/namespaces/kube-system"))["metadata"]["uid"])

    async def may(self, right: NeededRight) -> bool:
        """Whether this process has that right."""
        attributes = {"verb": right.verb, "group": right.api.group, "resource": right.api.plural}
        attributes |= {"subresource": right.subresource, "namespace": right.namespace, "name": right.name}
        body = {
            "apiVersion": f"{_SELF_REVIEWS.group}/{_SELF_REVIEWS.version}",
            "kind": _SELF_REVIEWS.name,
            "spec": {"resourceAttributes": attributes},
        }
        answer = await self._connection.request(
            "POST", _SELF_REVIEWS.path(), body=msgspec.json.encode(body), seconds=_SECONDS, fenced=False
        )
        return _decoded(_success(answer))["status"].get("allowed") is True

    async def leases(self, name: str, namespace: str) -> dict[str, LeaseRecord] | None:
        """Return the Leases with that name, by namespace, or None if this process may not read them.

        It searches all namespaces if it may list Leases, and otherwise only `namespace`. It checks the right first,
        because denied requests raise alarms in audit logs.
        """
        if await self.may(NeededRight("list", LEASES, name=name)):
            page = _decoded(await self._get(LEASES.path(), fieldSelector=f"metadata.name={name}"))
            namespaces = [lease["metadata"]["namespace"] for lease in page.get("items") or ()]
        elif await self.may(NeededRight("get", LEASES, namespace=namespace, name=name)):
            namespaces = [namespace]
        else:
            return None
        records = {space: await LeaseClient(self._connection, space, name).read(_SECONDS) for space in namespaces}
        return {space: record for space, record in records.items() if record is not None}

    async def objects(self, api: Api, **params: str) -> AsyncIterator[dict[str, Any]]:
        """Yield the objects of a resource in all namespaces, a page at a time. One that is not served has none."""
        params["limit"] = str(_PAGE)
        while True:
            try:
                page = _decoded(await self._get(api.path(), **params))
            except NotFoundError:
                return
            for listed in page.get("items") or ():
                yield listed
            params["continue"] = page.get("metadata", {}).get("continue")
            if not params["continue"]:
                return

    async def _get(self, path: str, **params: str) -> Response:
        return _success(await self._connection.request("GET", path, params=params or None, seconds=_SECONDS))


def _success(answer: Response) -> Response:
    if answer.code not in {200, 201}:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    return answer


def _decoded(answer: Response) -> dict[str, Any]:
    try:
        return msgspec.json.decode(answer.body, type=dict[str, Any])
    except (msgspec.DecodeError, RecursionError) as error:
        raise UnavailableError(f"the response is not from an API server: {error}") from None
