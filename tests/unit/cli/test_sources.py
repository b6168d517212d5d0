"""Repeated --cluster, misspelled kinds, options before the verb, and clients after fork()."""

import json

import pytest

from berth import SyncClient
from testkit.pods import node_json, pod_json
from tests.unit.cli.asking import berth


def test_files_are_merged_also_before_the_verb(tmp_path):
    (tmp_path / "a").write_text(json.dumps(node_json()))
    (tmp_path / "b").write_text(json.dumps(pod_json("p", cpu="3")))
    result = berth("--cluster", str(tmp_path / "a"), "--namespace=ns", "why", "p", "--cluster", str(tmp_path / "b"))
    assert "cpu: needs 3, free 2 (n1)" in result.stdout


@pytest.mark.parametrize("kind", ["node", "NODE", "Nodes"])
def test_a_misspelled_kind_is_an_error(kind):
    result = berth("get", "nodes", "--cluster", "-", text=json.dumps(node_json() | {"kind": kind}))
    assert "kind must be written Node" in result.stderr


def test_version():
    assert berth("--version").stdout.startswith("berth, version ")


def test_a_client_raises_in_another_process(monkeypatch, tmp_path):
    with SyncClient(f"unix://{tmp_path}/s") as client, monkeypatch.context() as patch:
        patch.setattr("os.getpid", lambda: -1)
        with pytest.raises(RuntimeError, match="before fork"):
            client.server_info()
