"""What a kubectl user types, and what an empty answer may claim."""

import json
from dataclasses import replace

import pytest

from berth_server.config.file import Config
from testkit.cli import Cluster, berth
from testkit.pods import node_json, pod_json

TAINT = {"key": "gpu", "value": "yes", "effect": "NoSchedule"}


def namespace(name):
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "uid": f"uid-{name}"}}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    tainted = node_json("n2", taints=[TAINT])
    pods = (pod_json("small"), pod_json("huge", cpu="999"))
    namespaces = map(namespace, ("kube-system", "ns", "empty"))
    return Cluster(tmp_path_factory.mktemp("habits"), node_json("n1"), tainted, *pods, *namespaces)


SAME = {
    "why-kind-name": ("why pod huge", "why pod/huge"),
    "why-short-kind": ("why po huge", "why pod/huge"),
    "why-several": ("why pods huge small", "why pod/huge small"),
    "explain-kind-name": ("explain pod huge", "explain pod/huge"),
    "explain-bare": ("explain huge", "explain pod/huge"),
    "filter-bare": ("filter small", "filter pod/small"),
    "score-bare": ("score small n1", "score pod/small n1"),
    "preempt-bare": ("preempt huge --dry-run --no-exit-code", "preempt pod huge --dry-run"),
    "describe-kind-name": ("describe nodes n1 n2", "describe node/n1 no/n2"),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("typed", "spelled_out"), SAME.values(), ids=SAME)
def test_both_spellings_get_one_answer(cluster, typed, spelled_out):
    got, want = cluster.ask(*typed.split()), cluster.ask(*spelled_out.split())
    assert (got.exit_code, got.stdout) == (0, want.stdout)
    assert got.stdout


def test_several_names_have_one_verdict(cluster):
    result = cluster.ask("why", "small", "huge", "-o", "json", "--exit-code")
    data = json.loads(result.stdout)
    codes = [answer["verdict"]["code"] for answer in (*data["items"], data)]
    assert (result.exit_code, codes) == (3, ["VERDICT_CODE_FITS", *["VERDICT_CODE_UNSCHEDULABLE"] * 2])


def test_an_unknown_name_does_not_hide_the_others(cluster):
    result = cluster.ask("why", "pod", "gone", "small")
    assert (result.exit_code, result.stdout) == (1, cluster.ask("why", "small").stdout)
    assert "gone" in result.stderr


@pytest.mark.parametrize("line", ["why gone", "explain pod/gone", "describe pod gone", "plan pod/gone --dry-run"])
def test_no_error_is_from_a_server_without_one(cluster, line):
    result = cluster.ask(*line.split())
    assert (result.exit_code, result.stderr[:7]) == (1, "error: ")


@pytest.mark.parametrize("line", ["get nodes", "describe node n2"])
def test_nodes_show_their_taints(cluster, line):
    assert "gpu=yes:NoSchedule" in cluster.ask(*line.split()).stdout


EMPTY = {
    "empty-namespace": ("-n empty", ["There are no Pods or Runs in namespace empty."], 0),
    "mistyped-namespace": (
        "-n emtpy",  # codespell:ignore
        ["There are no Pods or Runs in namespace emtpy.", "", "There is no namespace emtpy."],  # codespell:ignore
        4,
    ),
    "no-match": ("-A -l app=none", ["There are no Pods or Runs with these labels."], 0),
}


@pytest.mark.parametrize(("flags", "want", "want_code"), EMPTY.values(), ids=EMPTY)
def test_nothing_selected_is_no_all_clear(cluster, flags, want, want_code):
    result = berth("why", *flags.split(), "--strict", "--cluster", str(cluster.path))
    assert (result.stdout.splitlines(), result.exit_code) == (want, want_code)


def test_files_without_pods_say_so(tmp_path):
    said = Cluster(tmp_path, namespace("ns")).ask("why", "-A").stdout
    assert [kind for kind in ("Pods", "Nodes") if f"contains no {kind}" in said] == ["Pods", "Nodes"]


@pytest.mark.parametrize("line", ["why -A", "get pending -A", "top -A", "why huge"])
def test_a_server_that_does_not_watch_pods_says_so(cluster, monkeypatch, line):
    only_runs = replace(Config(), pods=replace(Config().pods, mode="off"))
    monkeypatch.setattr("berth_server.app.embedded.server.read_config", lambda *_, **__: only_runs)
    assert "does not watch" in cluster.ask(*line.split()).output


@pytest.mark.parametrize(
    ("typed", "want"), [("wyh", "'why'"), ("simulte", "'simulate'"), ("GET", "'get'")]
)  # codespell:ignore
def test_a_mistyped_verb_gets_a_suggestion(typed, want):
    result = berth(typed)
    assert result.exit_code == 2
    assert f"Did you mean {want}" in result.stderr


@pytest.mark.parametrize("verb", [(), ("why",)], ids=["all", "why"])
def test_the_plugin_s_help_says_kubectl_berth(verb):
    lines = berth(*verb, "--help", program="kubectl-berth").stdout.splitlines()
    assert lines[0].startswith("Usage: kubectl berth ")
    assert any(line.strip().startswith("kubectl berth why -A") for line in lines)
    assert "kubectl berth why" not in berth(*verb, "--help").stdout
