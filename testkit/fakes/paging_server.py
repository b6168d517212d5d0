"""Stands in for a `Connection` to an API server that serves one list in pages."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from berth_server.kube.client.errors import TooLargeError
from berth_server.kube.client.exchange import Response


class PagingServer:
    """Takes only the memory of the body for an answer, so that a test can measure what its caller needs."""

    def __init__(self, objects: Iterable[Mapping[str, Any]]) -> None:
        self._items = [msgspec.Raw(json.dumps(each)) for each in objects]
        self.asked = 0
        self.largest = 0
        """The bytes of the largest page that had more than one object, and was read to its end."""

    async def request(
        self, _method: str, _path: str, *, params: Mapping[str, str], max_bytes: float, **_: Any
    ) -> Response:
        """See Connection."""
        self.asked += 1
        start = int(params.get("continue", 0))
        end = start + int(params["limit"])
        items = self._items[start:end]
        if sum(map(len, items)) > max_bytes:
            raise TooLargeError("too large")

        metadata = {"resourceVersion": "7", "continue": str(end) if end < len(self._items) else ""}
        body = msgspec.json.encode({"metadata": metadata, "items": items})
        self.largest = max(self.largest, len(body) if len(items) > 1 else 0)
        return Response(200, body)
