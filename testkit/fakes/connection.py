"""A connection to an API server that records each request and responds with scripted status codes."""

import json
from typing import Any

from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.client.exchange import Response


class FakeConnection:
    """Records requests and responds with `codes`, then with 201. Code 0 simulates a lost connection."""

    def __init__(self) -> None:
        self.sent: list[tuple[str, str, dict[str, Any]]] = []
        self.codes: list[int] = []

    async def request(self, method: str, path: str, *, body: bytes, **_: Any) -> Response:
        """See Connection."""
        self.sent.append((method, path, json.loads(body)))
        code = self.codes.pop(0) if self.codes else 201
        if not code:
            raise UnavailableError("lost")
        return Response(code, b"{}")
