"""Repeated --cluster, misspelled kinds, options before the verb, and clients after fork()."""

import gzip
import json

import pytest

from berth import SyncClient
from testkit.pods import node_json, pod_json
from tests.unit.cli.asking import QUICKSTART, berth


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


def test_a_dump_without_claims_is_not_a_missing_claim():
    pod = pod_json("p", volumes=[{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}])
    said = berth("why", "p", "-n", "ns", "--cluster", "-", text=json.dumps(node_json()) + json.dumps(pod)).stdout
    assert "add `pvc,pv`" in said
    assert "It would fit with" not in said


TWO_NODES = b"kind: Node\nmetadata: {name: a}\n---\nkind: Node\nmetadata: {name: b}\n"


@pytest.mark.parametrize(
    "data", [gzip.compress(TWO_NODES, mtime=0), TWO_NODES.replace(b"\n", b"\r")], ids=["gzip", "cr"]
)
def test_no_object_is_lost(data):
    assert berth("get", "nodes", "-o", "name", "--cluster", "-", text=data).stdout == "node/a\nnode/b\n"


@pytest.mark.parametrize("data", [b"#" * 999, gzip.compress(b"#" * 999, mtime=0)], ids=["plain", "gzip"])
def test_the_size_is_limited(data, monkeypatch):
    monkeypatch.setattr("berth_server.kube.memory.documents.MAX_BYTES", 100)
    assert "stdin: is larger than the limit" in berth("get", "nodes", "--cluster", "-", text=data).stderr


def test_the_demo_is_a_copy_of_the_quickstart():
    """After a change, run `cp examples/quickstart.yaml client/berth/cli/demo.yaml`."""
    assert (QUICKSTART.parents[1] / "client/berth/cli/demo.yaml").read_text() == QUICKSTART.read_text()
