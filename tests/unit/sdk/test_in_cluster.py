"""The errors of `Client.in_cluster`. The scenario of `make node` connects from a real Pod."""

import pytest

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
