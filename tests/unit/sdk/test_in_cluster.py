"""The errors of `Client.in_cluster`. The scenario of `make node` connects from a real Pod."""

import pytest

import berth
from berth import in_cluster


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
