"""A fake API server that serves only 10,000 Runtime Pods, each with a heartbeat every 5 s.

`python -m benchmarks.processes.canned CERTIFICATE KEY` serves HTTPS on a free loopback port and prints the port.
Like a real API server, it writes each event separately.
"""

import asyncio
import json
import ssl
import sys
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

import uvloop
from aiohttp import web

from benchmarks.support.worlds import MANAGED_FIELDS, Json, pods
from berth_server.objects.timestamps import format_time

PODS: Final = 10_000
PERIOD_SECONDS: Final = 5.0
_EVENTS_A_TURN: Final = 4
_STAMP, _VERSION = "STAMP", "VERSION"


def _as_served(pod: Json, stamp: str, version: str) -> Json:
    """Return a Pod of about 4 KiB, with the fields that a real one has and Berth ignores."""
    metadata = {**pod["metadata"], "resourceVersion": version, "managedFields": MANAGED_FIELDS}
    container = {
        "name": "runtimed",
        "image": "registry.example.com/kruntimes/runtimed:1.0.0",
        "env": [{"name": f"SETTING_{number}", "value": "x" * 40} for number in range(12)],
        "volumeMounts": [{"name": "work", "mountPath": "/work"}, {"name": "token", "mountPath": "/token"}],
    }
    spec = {**pod["spec"], "containers": [container], "tolerations": [{"operator": "Exists"}]}
    ready, runtimed = pod["status"]["conditions"]
    conditions = [ready, {**runtimed, "lastProbeTime": stamp}]
    return {**pod, "metadata": metadata, "spec": spec, "status": {**pod["status"], "conditions": conditions}}


class Canned:
    """Pre-encoded Pods, split where each event inserts its resource version and timestamp."""

    def __init__(self) -> None:
        self._pieces = [
            json.dumps(_as_served(pod, _STAMP, _VERSION)).encode().replace(_STAMP.encode(), _VERSION.encode())
            for pod in pods(PODS)
        ]
        self._split = [piece.split(_VERSION.encode()) for piece in self._pieces]
        self._version = PODS

    def listed(self, start: int, limit: int) -> bytes:
        """Return a page of the list."""
        rest = str(start + limit) if start + limit < PODS else ""
        metadata = json.dumps({"resourceVersion": str(self._version), "continue": rest}).encode()
        items = b",".join(self._filled(number, number + 1) for number in range(start, min(start + limit, PODS)))
        return b'{"metadata":' + metadata + b',"items":[' + items + b"]}"

    def events(self) -> Iterator[bytes]:
        """Yield heartbeat events forever, cycling through the Pods."""
        while True:
            for number in range(PODS):
                self._version += 1
                yield b'{"type":"MODIFIED","object":' + self._filled(number, self._version) + b"}\n"

    def _filled(self, number: int, version: int) -> bytes:
        before, between, after = self._split[number]
        stamp = format_time(datetime.now(UTC).replace(microsecond=0)).encode()  # an API server keeps whole seconds
        return before + str(version).encode() + between + stamp + after


async def answer(request: web.Request) -> web.StreamResponse:
    """Answer a list or a watch of any kind."""
    canned, are_pods = request.app[CANNED], request.path.endswith("/pods")
    if "watch" not in request.query:
        start, limit = int(request.query.get("continue") or 0), int(request.query["limit"])
        body = canned.listed(start, limit) if are_pods else b'{"metadata":{"resourceVersion":"1"},"items":[]}'
        return web.Response(body=body, content_type="application/json")
    response = web.StreamResponse(headers={"Content-Type": "application/json"})
    await response.prepare(request)
    with suppress(ConnectionError):
        await (_beat(canned, response) if are_pods else asyncio.Event().wait())
    return response


async def _beat(canned: Canned, response: web.StreamResponse) -> None:
    clock = asyncio.get_running_loop().time
    due = clock()
    for number, event in enumerate(canned.events()):
        if number % _EVENTS_A_TURN == 0:
            due += _EVENTS_A_TURN * PERIOD_SECONDS / PODS
            await asyncio.sleep(max(due - clock(), 0.0))
        await response.write(event)


CANNED: Final = web.AppKey("canned", Canned)


async def serve(certificate: str, key: str) -> None:
    """Serve until killed."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    app = web.Application()
    app[CANNED] = Canned()
    app.router.add_get("/{path:.*}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context)
    await site.start()
    print(runner.addresses[0][1], flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1], sys.argv[2]))
