"""Runs kube-scheduler as a reference: which Nodes it finds feasible, why it rejects the others, and where it binds.

An HTTP extender records the feasible Nodes. For a Pod whose name begins with `look` it rejects them all, so that the
Pod's message counts every Node and nothing is bound. Other Pods pass. kube-scheduler needs its own cluster, because it
schedules every Pod that names no scheduler.
"""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any, Final

import yaml
from aiohttp import web

from testkit.cluster.processes import Cluster, Process
from testkit.programs.ports import free_port

LOOK: Final = "look"
RECORDED: Final = "sent away by the test"
"""The reason with which the extender rejects Nodes."""


class Extender:
    """The extender's HTTP handler. `feasible`: the Node names of each Pod's last attempt, by (namespace, name)."""

    def __init__(self) -> None:
        self.feasible: dict[tuple[str, str], set[str]] = {}
        self.turn: tuple[str, str] | None = None
        """If set, the (namespace, name) of the only Pod that may be bound."""

    async def filter(self, request: web.Request) -> web.Response:
        """Answer ExtenderArgs with an ExtenderFilterResult."""
        asked = await request.json()
        metadata, names = asked["Pod"]["metadata"], asked["NodeNames"]
        self.feasible[metadata["namespace"], metadata["name"]] = set(names)
        if metadata["name"].startswith(LOOK) or self.turn not in (None, (metadata["namespace"], metadata["name"])):
            return web.json_response({"NodeNames": [], "FailedNodes": dict.fromkeys(names, RECORDED)})
        return web.json_response({"NodeNames": names})


@asynccontextmanager
async def extended(binary: Path, cluster: Cluster, folder: Path) -> AsyncIterator[Extender]:
    """Run kube-scheduler with an extender of the test."""
    extender = Extender()
    app = web.Application(client_max_size=2**24)
    app.router.add_post("/filter", extender.filter)
    runner = web.AppRunner(app)
    await runner.setup()
    port = free_port()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    url = f"http://127.0.0.1:{port}"
    try:
        with scheduling(binary, cluster, folder, {"urlPrefix": url, "filterVerb": "filter", "nodeCacheCapable": True}):
            yield extender
    finally:
        await runner.cleanup()


@contextmanager
def scheduling(
    binary: Path,
    cluster: Cluster,
    folder: Path,
    *extenders: dict[str, Any],
    flags: tuple[str, ...] = (),
    **settings: Any,
) -> Iterator[None]:
    """Run kube-scheduler: its default profile on all Nodes, without preemption, and with no limit to its requests.

    `settings` replace fields of its configuration.
    """
    config = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": False},
        "clientConnection": {"kubeconfig": str(cluster.kubeconfig()), "qps": 5000, "burst": 10000},
        "percentageOfNodesToScore": 100,
        "profiles": [
            {
                "schedulerName": "default-scheduler",
                "plugins": {"postFilter": {"disabled": [{"name": "DefaultPreemption"}]}},
            }
        ],
        "extenders": list(extenders),
        **settings,
    }
    path = folder / "kube-scheduler.yaml"
    path.write_text(yaml.safe_dump(config))
    process = Process([str(binary), f"--config={path}", "--secure-port=0", *flags], folder / "kube-scheduler.log")
    process.start()
    try:
        yield
    finally:
        process.kill()
