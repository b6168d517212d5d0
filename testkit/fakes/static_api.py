"""An API server on loopback that only lists Nodes and Pods, for tests of a kubeconfig that need no real cluster."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Final
from urllib.parse import urlsplit

from testkit.pods import node_json, pod_json

CAUSE: Final = "insufficient cpu, even on an empty Node"
"""What `why -A` reports about this cluster."""
_LISTS: Final = {
    "/api/v1/nodes": [node_json(cpu="4")],
    "/api/v1/pods": [pod_json("large", cpu="64", scheduler="default-scheduler")],
}


class StaticApi(ThreadingHTTPServer):
    """`authorizations` has the Authorization headers that it has received."""

    request_queue_size = 128  # a snapshot opens a connection for each resource at once

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.authorizations: set[str] = set()


class _Handler(BaseHTTPRequestHandler):
    server: StaticApi

    def do_GET(self) -> None:
        self.server.authorizations.add(self.headers.get("Authorization", ""))
        items = _LISTS.get(urlsplit(self.path).path, [])
        # One body serves as a list, as /version, and as a discovery document without resources.
        body = json.dumps({"metadata": {"resourceVersion": "1"}, "items": items, "minor": "38"}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_) -> None:
        pass


@contextmanager
def static_api() -> Iterator[StaticApi]:
    with StaticApi() as server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
