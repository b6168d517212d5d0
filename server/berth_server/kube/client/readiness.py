"""Tells whether the API server is still starting.

An API server serves requests before it has read its roles and keys, and denies them all in those seconds. A denial
would end a caller's hold, so Berth checks whether the API server has finished starting before it trusts a denial.
"""

from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from berth_server.kube.client.connection import Connection

_SECONDS: Final = 3.0
_CHECKS_OF_A_START: Final = (b"[-]informer-sync", b"[-]poststarthook/")
"""How /readyz lists the checks that fail during a start. Other checks, such as etcd, do not affect denials."""


class Start(Enum):
    """What /readyz says about the start of the API server."""

    FINISHED = auto()
    IN_PROGRESS = auto()
    FORBIDDEN = auto()
    """/readyz was denied, which the default roles never do. So the roles are not read yet, or they were removed."""


async def read_start_state(connection: Connection) -> Start:
    """Ask the API server whether it has finished starting. Raises a KubeError if it does not answer."""
    answer = await connection.request("GET", "/readyz", accept="*/*", seconds=_SECONDS)
    if answer.code == HTTPStatus.FORBIDDEN:
        return Start.FORBIDDEN
    return Start.IN_PROGRESS if any(check in answer.body for check in _CHECKS_OF_A_START) else Start.FINISHED
