"""Repeated --cluster, misspelled kinds, options before the verb, and clients after fork()."""

import gzip
import json
import os
import subprocess
import sys

import pytest

from berth import SyncClient
from testkit.cli import Cluster, berth
from testkit.paths import QUICKSTART
from testkit.pods import node_json, pod_json


def test_files_are_merged_also_before_the_verb(tmp_path):
    (tmp_path / "a").write_text(json.dumps(node_json()))
    (tmp_path / "b").write_text(json.dumps(pod_json("p", cpu="3")))
    result = berth("--cluster", str(tmp_path / "a"), "--namespace=ns", "why", "p", "--cluster", str(tmp_path / "b"))
    assert "n1 is the largest, with 2 cpu" in result.stdout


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


USER = pod_json("p", volumes=[{"name": "d", "persistentVolumeClaim": {"claimName": "data"}}])
BOUND = {
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "data", "namespace": "ns", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
    "spec": {"volumeName": "v"},
    "status": {"phase": "Bound"},
}


@pytest.mark.parametrize("command", ["why p", "why -A", "simulate pod/p", "filter pod/p", "plan --dry-run pod/p"])
@pytest.mark.parametrize(
    ("objects", "want"),
    [
        pytest.param([node_json(), USER], "contains no claims, but the cluster may: add `pvc,pv`", id="claims"),
        pytest.param([node_json(), USER, BOUND], "contains no PersistentVolumes, but", id="volumes"),
        pytest.param([pod_json("p")], "contains no Nodes, but the cluster may: add `nodes`", id="nodes"),
    ],
)
@pytest.mark.slow
def test_a_lacking_kind_is_not_a_missing_object(command, objects, want):
    said = berth(*command.split(), "-n", "ns", "--cluster", "-", text="".join(map(json.dumps, objects))).output
    assert want in said
    assert "would fit" not in said


@pytest.mark.parametrize(
    "claims",
    [{"kind": "PersistentVolumeClaimList", "items": []}, {**BOUND, "metadata": {"name": "other"}}],
    ids=["empty-list", "another-claim"],
)
def test_a_claim_that_is_really_missing(claims):
    text = "".join(map(json.dumps, [node_json(), USER, claims]))
    said = berth("why", "p", "-n", "ns", "--cluster", "-", text=text).output
    assert "its claim data does not exist" in said
    assert "dump" not in said


def test_other_lacking_kinds(tmp_path):
    cluster, pod = Cluster(tmp_path, node_json()), pod_json("p", priorityClassName="high")
    assert "the dump contains no Pods, but" in cluster.ask("why", "pod/p").stderr
    assert "contains no PriorityClasses, but" in cluster.ask("simulate", "-f", "-", text=json.dumps(pod)).stderr


TWO_NODES = b"kind: Node\nmetadata: {name: a}\n---\nkind: Node\nmetadata: {name: b}\n"


@pytest.mark.parametrize(
    "data", [gzip.compress(TWO_NODES, mtime=0), TWO_NODES.replace(b"\n", b"\r")], ids=["gzip", "cr"]
)
def test_no_object_is_lost(data):
    assert berth("get", "nodes", "-o", "name", "--cluster", "-", text=data).stdout == "node/a\nnode/b\n"


@pytest.mark.parametrize("data", [b"#" * 999, gzip.compress(b"#" * 999, mtime=0)], ids=["plain", "gzip"])
@pytest.mark.parametrize("command", ["get nodes --cluster -", "simulate -f -", "replay -", "workload lint -"])
def test_the_size_is_limited(data, command, monkeypatch):
    monkeypatch.setattr("berth.manifests.sources.CLUSTER_LIMIT", 100)
    monkeypatch.setattr("berth.manifests.limits.MANIFEST_LIMIT", 100)
    assert "is larger than the limit" in berth(*command.split(), text=data).output


@pytest.mark.one_in(3)
@pytest.mark.parametrize("levels", [30, 31, 499])
@pytest.mark.parametrize("verb", ["simulate", "why", "explain"])
def test_a_manifest_too_deep_to_send_is_an_error(verb, levels):
    text = "kind: Pod\nmetadata: {name: p}\nspec: {containers: [{name: a}]}\nx: "
    text += "{a: " * (levels - 1) + "1" + "}" * (levels - 1)
    result = berth(verb, "-f", "-", "--cluster", str(QUICKSTART), text=text)
    assert (result.exit_code, "deeper than the limit of 30 levels" in result.stderr) == (levels > 30, levels > 30)


@pytest.mark.parametrize("on_stdin", [False, True], ids=["file", "stdin"])
def test_a_compressed_dump(tmp_path, on_stdin):
    path = tmp_path / "dump.json"
    berth("dump", str(path), "--cluster", "-", "--no-redact", text=TWO_NODES)
    path.write_bytes(data := gzip.compress(path.read_bytes()))
    source = "-" if on_stdin else str(path)
    assert berth("get", "nodes", "-o", "name", "--cluster", source, text=data).stdout == "node/a\nnode/b\n"
    assert berth("replay", source, text=data).exit_code == 0
    merged = berth("get", "nodes", "--cluster", source, "--cluster", str(QUICKSTART), text=data)
    assert "only manifests can be merged" in merged.stderr


def test_the_demo_is_a_copy_of_the_quickstart():
    """After a change, run `cp examples/quickstart.yaml client/berth/cli/demo.yaml`."""
    assert (QUICKSTART.parents[1] / "client/berth/cli/demo.yaml").read_text() == QUICKSTART.read_text()


def test_the_program_turns_off_the_log_of_grpc_before_it_is_imported():
    program = "import os, sys; from berth.cli import main; main(['--version'], standalone_mode=False); "
    program += "print(os.environ['GRPC_VERBOSITY'], 'grpc' in sys.modules)"
    variables = {name: value for name, value in os.environ.items() if name != "GRPC_VERBOSITY"}
    said = subprocess.check_output([sys.executable, "-c", program], env=variables, text=True)  # noqa: S603
    assert said.endswith("NONE False\n")


@pytest.mark.costly
def test_an_answer_from_files_imports_nothing_that_only_a_deployed_server_needs():
    """Imports take most of the time of a question about a small file."""
    program = "import sys; from berth.cli import main; main(sys.argv[1:], standalone_mode=False); print(*sys.modules)"
    words = "get", "nodes", "--cluster", str(QUICKSTART)
    loaded = set(subprocess.check_output([sys.executable, "-c", program, *words], text=True).split())  # noqa: S603
    own = {f"berth_server.{name}" for name in ("auth.authorizing", "kube.election.elector", "app.demo")}
    assert not loaded & {"aiohttp", "structlog", "prometheus_client", *own}


@pytest.mark.slow
def test_neither_a_server_nor_a_snapshot_loads_kubernetes_asyncio():
    program = "import sys, berth_server.app.serve, berth_server.app.embedded.kubernetes; print(*sys.modules)"
    assert "kubernetes_asyncio" not in subprocess.check_output([sys.executable, "-c", program], text=True)  # noqa: S603
