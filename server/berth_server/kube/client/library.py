"""A client of kubernetes-asyncio that sends its requests through Berth's `Connection`, for infrequent calls.

The library's own transport reads a kubeconfig differently, and would have other rules for TLS, proxies and renewals.
Loading the library is slow and takes much memory, so nothing that `serve` or the CLI loads may import this module.
"""

from types import SimpleNamespace
from typing import Any, Final

import msgspec
from kubernetes_asyncio.client import ApiClient, Configuration
from kubernetes_asyncio.client.rest import RESTResponse
from typing_extensions import override

from berth_server.kube.client.connection import JSON_TYPE, Connection, decode_json_response

_SECONDS: Final = 30.0


class LibraryClient(ApiClient):
    """Open it with `async with`. Its calls raise a KubeError, and need no leadership."""

    def __init__(self, connection: Connection) -> None:
        configuration = Configuration()
        configuration.host = ""  # the connection adds it
        configuration.client_side_validation = False  # the API server may be newer than the models
        super().__init__(configuration)
        self.connection = connection

    @override
    async def request(self, method: str, url: str, *_: Any, **given: Any) -> RESTResponse:
        body = given["body"]
        answer = await self.connection.request(
            method,
            url,
            params=dict(given["query_params"] or ()),
            body=None if body is None else msgspec.json.encode(body),
            content_type=given["headers"].get("Content-Type", JSON_TYPE),
            seconds=_SECONDS,
            fenced=False,  # no check for leadership
        )
        # Raise unless the answer is a successful JSON object. The library would turn a proxy's page into an empty
        # model.
        content = decode_json_response(answer)
        # This stands in for aiohttp's response, from which the library reads only these attributes.
        head: Any = SimpleNamespace(status=answer.code, reason="", headers={})
        # Encode the content anew, because decoding has repaired invalid UTF-8, which the library would reject.
        return RESTResponse(head, msgspec.json.encode(content))
