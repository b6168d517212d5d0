"""Which cluster an API server belongs to, and its version and clock. Every function may raise a KubeError."""

from email.utils import parsedate_to_datetime
from typing import Any, Final

import msgspec

from berth_server.kube.client.api_errors import UnavailableError, read_failure
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.exchange import Response
from berth_server.objects.repair import decode_served
from berth_server.objects.timestamps import micros

_SECONDS: Final = 5.0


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


def decode_json_response(answer: Response) -> dict[str, Any]:
    """Return the body of a successful response."""
    if answer.code not in {200, 201}:
        raise read_failure(answer.code, answer.body, answer.retry_after)
    try:
        return decode_served(msgspec.json.Decoder(dict[str, Any]), answer.body)
    except (msgspec.DecodeError, RecursionError) as error:
        raise UnavailableError(f"the response is not from an API server: {error}") from None
