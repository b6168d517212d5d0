"""The example in go/example, and the connection of the Go package."""

import asyncio
import subprocess
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from berth_server.api.ports import FencedError, ThrottledError
from berth_server.auth import rights
from berth_server.objects.access import User
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import build_server
from testkit.e2e import go
from testkit.e2e.process import serving
from testkit.fakes.reviewer import FakeReviewer, access_control
from testkit.pods import node_json, node_of, pod_json
from testkit.rpc.rig import ANY_PORT
from testkit.rpc.tls import TlsFolder
from testkit.victims.preempting import Preempting

pytestmark = [pytest.mark.programs, pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def program(tmp_path_factory) -> Path:
    return go.build("./example", tmp_path_factory.mktemp("go"))


def test_an_idle_client_keeps_its_connection(tmp_path: Path) -> None:
    """It pings every 10 s. A server with gRPC's default policy closes the connection at the fourth ping."""
    holder = go.build("./internal/holder", tmp_path)
    with serving("--driver", "off") as (_, address):
        output = subprocess.check_output([holder, "-server", address, "-idle", "45s"], text=True)  # noqa: S603 - ours
    assert output == "connections: 1\n"


def test_the_example_places_runs(program: Path) -> None:
    with serving("--driver", "off") as (_, address):
        flags = ["-server", address, "-namespace", "web"]
        command = [str(program), *flags, "render-news", "resize-images", "no-such-run"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - ours
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == [
        "render-news: bound to nodejs-4",
        "resize-images: waits: 0/0 runtime pods: NoRuntimePods",
        "no-such-run: refused: UNKNOWN_ITEM",
    ]


async def test_it_holds_a_pod_with_tls_and_a_token_through_faults(program: Path, tmp_path: Path) -> None:
    """It has the rights of examples/controller-rbac.yaml."""
    files = TlsFolder(tmp_path)
    files.write()
    files.put("servers.crt", files.servers.cert_pem.bytes())
    (token := tmp_path / "token").write_text("secret\n")
    granted = [right.within("ns") for right in (rights.READ, rights.RESERVE, rights.BIND, rights.ITEMS)]
    reviewer = FakeReviewer({"secret": User("me")}, {("me", right) for right in (*granted, rights.CANDIDATES)})
    h = await Preempting(node_json(), pod_json("model")).start()
    h.store.failures = [ThrottledError("busy", retry_after=1), FencedError("the Lease is late")]
    h.service.renew_batch = AsyncMock(wraps=h.service.renew_batch)
    secured = {"certificates": files.certificates(mutual=False), "access": access_control(reviewer, h.clock, h.log)}
    server = build_server(
        [ANY_PORT], h.service, h.inspector, h.metrics, deadlines=CallDeadlines(clock=h.clock), **secured
    )
    await server.start()
    flags = [
        "-server",
        str(server.addresses[0]),
        "-ca",
        tmp_path / "servers.crt",
        "-token-file",
        token,
        "-namespace",
        "ns",
    ]
    try:
        command = [program, *flags, "-prepare", "3s", "pod/model"]
        done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    finally:
        await server.stop(0)
    assert (done.stdout, node_of(h, "model")) == ("pod/model: bound to n1\n", "n1")
    [notice] = done.stderr.splitlines()
    assert "may no longer be the leader" in notice
    h.service.renew_batch.assert_awaited()
