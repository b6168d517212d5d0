"""The errors of `Client.in_cluster`. The scenario of `make node` connects from a real Pod."""

import asyncio
import ssl

import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import berth
from berth import in_cluster
from testkit.builders import runtime_pod
from testkit.cli import Terminal
from testkit.rpc.served_harness import served


@pytest.mark.parametrize("client", [berth.Client, berth.SyncClient])
def test_outside_a_pod_the_error_asks_for_an_address(client, monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(berth.BerthError, match="give the client Berth's address"):
        client.in_cluster("berth-system")


@pytest.mark.parametrize(
    ("status", "want"),
    [
        pytest.param(403, "the chart value askers", id="forbidden"),
        pytest.param(404, "check Berth's namespace", id="missing"),
        pytest.param(503, "answers 503", id="unavailable"),
        pytest.param(200, "the keys address and ca.crt", id="empty"),
    ],
)
def test_an_unreadable_config_map_is_named(status, want, monkeypatch):
    monkeypatch.setattr(in_cluster, "_get", lambda *_: (status, b"{}"))
    with pytest.raises(berth.BerthError, match=f"ConfigMap berth-system/berth-connection: .*{want}"):
        berth.Client.in_cluster("berth-system")


@pytest.mark.parametrize("trusted", ["the root", "the intermediate", "another CA"])
async def test_the_api_server_is_verified_as_client_go_does(trusted, tmp_path, monkeypatch):
    root = trustme.CA()
    authorities = {"the root": root, "the intermediate": root.create_child_ca(), "another CA": trustme.CA()}
    authorities[trusted].cert_pem.write_to_path(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("token")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authorities["the intermediate"].issue_cert("127.0.0.1").configure_cert(tls)

    async def config_map(_request):
        return web.json_response({"data": {"address": "berth:1", "ca.crt": root.cert_pem.bytes().decode()}})

    server = RawTestServer(config_map)
    await server.start_server(ssl=tls)
    monkeypatch.setattr(in_cluster, "ACCOUNT_FOLDER", tmp_path)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.port))
    try:
        found, _ = await asyncio.to_thread(in_cluster.find_target, "in-cluster://system", 10)
    except berth.BerthError as error:
        found = str(error)
    finally:
        await server.close()
    assert ("certificate verify failed" if trusted == "another CA" else "berth:1") in found


@pytest.mark.costly
@pytest.mark.parametrize(("target", "want"), [("system", ("system", "berth")), ("system/other", ("system", "other"))])
async def test_the_command_line_connects_by_an_in_cluster_address(target, want, monkeypatch):
    async with served(runtime_pod()) as (_, server):
        servers = {want: (str(server.addresses[0]), None)}
        monkeypatch.setattr(in_cluster, "find_server", lambda namespace, name, _: servers[namespace, name])
        result = await Terminal(f"in-cluster://{target}")("get", "runtimepods", "-o", "name")
    assert result.stdout == "candidate/p1\n"


@pytest.mark.parametrize(("target", "want"), [("", "write in-cluster://NAMESPACE"), ("system", "needs a Pod")])
async def test_the_command_line_says_what_an_in_cluster_address_needs(target, want):
    result = await Terminal(f"in-cluster://{target}")("get", "runs")
    assert (result.exit_code, want in result.stderr) == (1, True)
