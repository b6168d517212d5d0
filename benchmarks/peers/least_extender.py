"""An extender that decides nothing: it accepts every Node, and sends each binding.

The rate of kube-scheduler with it shows what the protocol itself costs. Its arguments are a kubeconfig and a port.
"""

import sys
from pathlib import Path

import msgspec
import uvloop
from aiohttp import web

from benchmarks.real_cluster.least_scheduler import session_for


async def _application(kubeconfig: Path) -> web.Application:
    session = session_for(kubeconfig)

    async def accept_all(request: web.Request) -> web.Response:
        asked = msgspec.json.decode(await request.read(), type=dict[str, msgspec.Raw])
        return web.json_response(body=msgspec.json.encode({"NodeNames": asked["NodeNames"]}))

    async def bind(request: web.Request) -> web.Response:
        asked = await request.json()
        path = f"/api/v1/namespaces/{asked['PodNamespace']}/pods/{asked['PodName']}/binding"
        binding = {"metadata": {"name": asked["PodName"]}, "target": {"kind": "Node", "name": asked["Node"]}}
        async with session.post(path, json=binding, raise_for_status=True) as response:
            await response.read()
        return web.json_response({})

    application = web.Application()
    application.add_routes([web.post("/filter", accept_all), web.post("/bind", bind)])
    return application


if __name__ == "__main__":
    web.run_app(_application(Path(sys.argv[1])), host="127.0.0.1", port=int(sys.argv[2]), loop=uvloop.new_event_loop())
