"""An admission webhook that gives a bind an unknown outcome, and then makes the invalidating write conflict.

Berth reads a single Run or Pod only after a conflict, so this shows that its role needs the verb `get`.
"""

import base64
import ssl
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from aiohttp import web

from testkit.cluster.api import JSON, Api
from testkit.cluster.processes import Cluster
from testkit.node.commands import until_prints

_CONFIGURATIONS: Final = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
_PORT: Final = 8443
_KINDS: Final = {"runs": "Run", "pods": "Pod"}


@asynccontextmanager
async def interrupting(cluster: Cluster, api: Api, name: str) -> AsyncIterator[None]:
    """Interrupt the first bind of the Run, and of the Pod, that has this name."""
    writes: Counter[str] = Counter()

    async def admit(call: web.Request) -> web.Response:
        review = await call.json()
        request = review.pop("request")
        resource = request["resource"]["resource"]
        response = {"uid": request["uid"], "allowed": True, "warnings": ["reviewed"]}
        if resource in _KINDS:
            writes[resource] += 1
        if writes[resource] == 1:
            response |= {"allowed": False, "status": {"code": 500, "message": "interrupted by the test"}}
        elif writes[resource] == 2:
            change = {"metadata": {"annotations": {"example.com/changed": "true"}}}
            await api.patch(_KINDS[resource], request["namespace"], name, change, status=False)
        return web.json_response(review | {"response": response})

    app = web.Application()
    app.router.add_post("/", admit)
    runner = web.AppRunner(app)
    await runner.setup()
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(cluster.certificate, cluster.certificate.with_suffix(".key"))
    await web.TCPSite(runner, "127.0.0.1", _PORT, ssl_context=tls).start()
    await api.send("POST", _CONFIGURATIONS, _configuration(cluster, name))
    try:
        # A configuration takes effect some time after it is created.
        await until_prints(f"kubectl create configmap {name} --dry-run=server", "reviewed")
        yield
    finally:
        await api.send("DELETE", f"{_CONFIGURATIONS}/{name}")
        await runner.cleanup()


def _configuration(cluster: Cluster, name: str) -> JSON:
    resources = ["runs/status", "pods/binding", "pods/status", "configmaps"]
    authority = base64.b64encode(cluster.certificate.read_bytes()).decode()
    webhook = {
        "name": "interrupt.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "NoneOnDryRun",
        "clientConfig": {"url": f"https://localhost:{_PORT}/", "caBundle": authority},
        "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources}],
        "matchConditions": [{"name": "name", "expression": f"has(request.name) && request.name == '{name}'"}],
    }
    return {"metadata": {"name": name}, "webhooks": [webhook]}
