"""The Runs of examples/gateway.py. tests/cluster/test_gateway.py runs the whole service."""

import runpy

import pytest

import berth
from testkit.paths import ROOT


@pytest.fixture
def gateway(monkeypatch):
    for name in ("NAMESPACE", "CA_FILE", "TOKEN_FILE", "BERTH_SERVER"):
        monkeypatch.setenv(name, "unused")
    monkeypatch.setattr(berth, "tls_credentials", lambda *_, **__: None)
    return runpy.run_path(str(ROOT / "examples/gateway.py"))


@pytest.mark.costly
def test_the_users_words_are_only_the_input_of_the_program(gateway, monkeypatch, capsys):
    spec = gateway["new_run"](["-c", "exit(1)"])["spec"]
    for variable in spec["env"]:
        monkeypatch.setenv(variable["name"], variable["value"])
    exec(spec["source"]["inline"], {})  # noqa: S102 - the example's own program
    assert capsys.readouterr().out == "Received: -c exit(1)\n"
    assert spec["mode"] == {"task": {}}
    assert spec["ttlSecondsAfterFinished"] > 0


@pytest.mark.costly
@pytest.mark.parametrize(
    ("status", "want"),
    [
        pytest.param({}, False, id="new"),
        pytest.param({"phase": "Pending", "conditions": [{"type": "Scheduled"}]}, False, id="waiting"),
        pytest.param({"phase": "Running", "assignedPod": "p"}, True, id="running"),
        pytest.param({"phase": "Pending", "attempt": 2}, True, id="retried"),
        pytest.param({"phase": "Pending", "conditions": [{"type": "TakenBack"}]}, True, id="taken back"),
    ],
)
def test_a_run_that_had_a_pod_counts_as_bound(gateway, status, want):
    assert gateway["was_bound"]({"status": status}) == want
