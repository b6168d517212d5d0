"""Asks an API server about itself, such as whether it serves a resource.

By default, every authenticated user may use API discovery. Most failures raise a KubeError, but some are an answer: a
404 for an API means that it is not served, and `absence` returns None if it cannot find out. A `Followed` describes a
resource that Berth watches, with the API version that Berth *declares* for it and the older ones that it can read.
"""

import re
from dataclasses import replace
from email.utils import parsedate_to_datetime
from enum import Enum, auto
from http import HTTPStatus
from typing import Final, TypeVar

import msgspec

from berth_server.api.ports import KubeError, NotFoundError, RefusedError
from berth_server.kube.client.connection import Connection, decode_json_response
from berth_server.kube.client.errors import UnavailableError, read_failure
from berth_server.objects.followed import Absence, Api, Followed, OlderApi
from berth_server.objects.timestamps import micros

_T = TypeVar("_T")

_SECONDS: Final = 5.0

_READY_SECONDS: Final = 3.0
_CHECKS_OF_A_START: Final = (b"[-]informer-sync", b"[-]poststarthook/")
"""How /readyz lists the checks that fail during a start. Other checks, such as etcd, do not affect denials."""


class _Resource(msgspec.Struct):
    name: str


class _ResourceList(msgspec.Struct):
    resources: list[_Resource] | None = None


class _GroupVersion(msgspec.Struct):
    version: str


class _Group(msgspec.Struct):
    versions: list[_GroupVersion] | None = None


class _Release(msgspec.Struct, rename="camel"):
    minor: str = ""
    emulation_minor: str = ""


async def serves(connection: Connection, api: Api) -> bool:
    """Whether the API server serves the resource in that version. Raises a KubeError."""
    listed = await _get(connection, api.root, _ResourceList, "a list of resources")
    if listed is None:
        return False
    return any(resource.name == api.plural for resource in listed.resources or ())


async def older_api(connection: Connection, followed: Followed) -> OlderApi | None:
    """Return how an older cluster serves a resource. Raises a KubeError.

    The result is the API version to read and the cluster's minor version, such as `v1beta1` and 33. It is None if the
    cluster serves the resource as `followed` declares it, does not serve it, or refuses to list the versions.
    """
    # Most resources that Berth watches have only one API version.
    if not followed.older_versions:
        return None
    version = await _find_served_version(connection, followed)
    if version is None:
        return None

    minor = await minor_version(connection)
    # Before the release `complete_since`, some features of the resource are off even in the declared version.
    is_as_declared = version == followed.api.version and minor >= followed.complete_since
    return None if is_as_declared else OlderApi(version, minor)


async def _find_served_version(connection: Connection, followed: Followed) -> str | None:
    """Return the best API version in which the resource is served, or None if discovery shows none."""
    api = followed.api
    try:
        group = await _get(connection, f"/apis/{api.group}", _Group, "an API group") or _Group()
    except RefusedError:
        return None  # a cluster may restrict discovery, and the declared version may work all the same

    versions = [entry.version for entry in group.versions or ()]
    for version in _in_order_of_preference(versions, followed):
        if await serves(connection, replace(api, version=version)):
            return version
    return None


def _in_order_of_preference(versions: list[str], followed: Followed) -> list[str]:
    """Put the declared version first, then the other versions that Berth can read, then the rest.

    Within each part the API server's order stays, which has the newest version first.
    """
    declared = [version for version in versions if version == followed.api.version]
    others = [version for version in versions if version != followed.api.version]
    readable = [version for version in others if followed.reads(version)]
    unreadable = [version for version in others if not followed.reads(version)]
    return declared + readable + unreadable


async def absence(connection: Connection, followed: Followed, api: Api, error: KubeError) -> Absence | None:
    """Return why a resource counts as empty after its list at `api` failed with `error`, or None to retry.

    A 403 does not show whether the API exists, because RBAC also denies requests for missing APIs. So this function
    asks API discovery.
    """
    is_forbidden = isinstance(error, RefusedError) and error.code == 403
    is_not_found = isinstance(error, NotFoundError)

    # An add-on is an API that a cluster may lack.
    if followed.addon and (is_forbidden or is_not_found):
        try:
            is_served = await serves(connection, api)
        except KubeError:
            return None
        if not is_served:
            return Absence.NOT_SERVED

    # An optional resource is one that Berth can work without.
    if followed.optional and is_forbidden:
        return Absence.FORBIDDEN
    return None


async def minor_version(connection: Connection) -> int:
    """Return the minor version of Kubernetes as which the API server behaves. Raises a KubeError."""
    release = await _get(connection, "/version", _Release, "a version") or _Release()
    digits = re.match(r"[0-9]{1,4}", release.emulation_minor or release.minor)  # some vendors append a plus sign
    if digits is None:
        raise UnavailableError("/version has no minor version")
    return int(digits[0])


async def version_and_clock(connection: Connection) -> tuple[str, int | None]:
    """Return the API server's version, and its wall clock in microseconds or None if it sends no Date header."""
    answer = await connection.request("GET", "/version", seconds=_SECONDS)
    version = str(decode_json_response(answer).get("gitVersion"))
    if answer.date is None:
        return version, None
    return version, micros(parsedate_to_datetime(answer.date).isoformat())


async def cluster_uid(connection: Connection) -> str:
    """Return the UID of the namespace kube-system, which identifies the cluster."""
    answer = await connection.request("GET", "/api/v1/namespaces/kube-system", seconds=_SECONDS)
    return str(decode_json_response(answer)["metadata"]["uid"])


class Start(Enum):
    """What /readyz says about the start of the API server."""

    FINISHED = auto()
    IN_PROGRESS = auto()
    FORBIDDEN = auto()
    """/readyz was denied, which the default roles never do. So the roles are not read yet, or they were removed."""


async def read_start_state(connection: Connection) -> Start:
    """Ask the API server whether it has finished starting. Raises a KubeError if it does not answer.

    An API server serves requests before it has read its roles and keys, and denies them all in those seconds. A denial
    would end a caller's hold, so Berth checks whether the API server has finished starting before it trusts a denial.
    """
    answer = await connection.request("GET", "/readyz", accept="*/*", seconds=_READY_SECONDS)
    if answer.code == HTTPStatus.FORBIDDEN:
        return Start.FORBIDDEN
    return Start.IN_PROGRESS if any(check in answer.body for check in _CHECKS_OF_A_START) else Start.FINISHED


async def _get(connection: Connection, path: str, struct: type[_T], what: str) -> _T | None:
    """Return the document at `path` as `struct`, or None for a 404. `what` names the document in an error."""
    answer = await connection.request("GET", path)
    if answer.code == 404:
        return None
    if answer.code != 200:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    try:
        return msgspec.json.decode(answer.body, type=struct)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UnavailableError(f"{path} is not {what}: {error}") from None
