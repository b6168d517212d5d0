"""Serves a validating admission webhook on loopback, and builds the configuration that makes an API server call it."""

import base64
import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web

from testkit.cluster.api import JSON
from testkit.cluster.processes import Cluster

CONFIGURATIONS: Final = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"


@asynccontextmanager
async def reviewing(
    cluster: Cluster, review: Callable[[JSON], Awaitable[JSON]], host: str = "127.0.0.1"
) -> AsyncIterator[JSON]:
    """Serve a webhook, and yield its `clientConfig`. `review` gets an AdmissionRequest and returns the response.

    The webhook borrows the API server's certificate, so `host` is the name of the loopback address in that.
    """

    async def admit(call: web.Request) -> web.Response:
        body = json.loads((await call.read()).decode(errors="replace"))  # a claim's parameters need not be UTF-8
        request = body.pop("request")
        return web.json_response(body | {"response": {"uid": request["uid"]} | await review(request)})

    app = web.Application()
    app.router.add_post("/", admit)
    runner = web.AppRunner(app, handler_cancellation=True)
    await runner.setup()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(cluster.certificate, cluster.certificate.with_suffix(".key"))
    try:
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        _, port = runner.addresses[0]
        authority = base64.b64encode(cluster.certificate.read_bytes()).decode()
        yield {"url": f"https://{host}:{port}/", "caBundle": authority}
    finally:
        await runner.cleanup()


def configuration(name: str, client_config: JSON, resources: Sequence[str], condition: str) -> JSON:
    """Return a configuration for the requests about `resources` that meet a CEL `condition`.

    It takes effect some time after it is created.
    """
    webhook = {
        "name": f"{name}.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "NoneOnDryRun",
        "clientConfig": client_config,
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": list(resources)}],
        "matchConditions": [{"name": "chosen", "expression": condition}],
    }
    return {"kind": "ValidatingWebhookConfiguration", "metadata": {"name": name}, "webhooks": [webhook]}
