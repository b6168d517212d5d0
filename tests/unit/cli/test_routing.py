"""With routing, a template that names no scheduler gets the answers of one that names Berth."""

import json

import pytest
import yaml

from testkit.cli import berth
from testkit.cluster.routing import KUBE_SCHEDULER, UNROUTED_GANG
from testkit.paths import ROOT
from testkit.pods import node_json, pod_json

pytestmark = pytest.mark.costly

CONFIG = yaml.safe_load((ROOT / "examples/helm/second-scheduler.yaml").read_text())["config"] | {
    "kinds": {"pod": {"mode": "schedule", "runtimePods": True, "allocateDevices": True, "routing": {"enabled": True}}},
    "preemption": {"enabled": True},
}
"""Its profile keeps Berth's Pods on the Node `small`, so an answer shows whose Pod it is about."""
NODES = [node_json("small", cpu="3", labels={"dedicated": "berth"}), node_json("large", cpu="64")]


def deployment(cpu, **spec):
    container = {"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu}}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **spec}}
    body = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": body}


@pytest.fixture
def ask(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def call(line, manifest=None, pods=(), **config):
        for name, content in (("new", manifest), ("cluster", [*NODES, *pods]), ("config", CONFIG | config)):
            (tmp_path / f"{name}.json").write_text(json.dumps(content))
        return berth(*line.split(), "--cluster", "cluster.json", "--config", "config.json", "--exit-code")

    return call


@pytest.mark.parametrize("verb", ["why", "simulate", "simulate --update"])
@pytest.mark.parametrize("manifest", [deployment("4"), UNROUTED_GANG], ids=["Deployment", "gang"])
def test_the_answer_is_that_for_berths_template(ask, verb, manifest):
    named = json.loads(json.dumps(manifest))
    named["spec"]["template"]["spec"]["schedulerName"] = "berth"
    got, want = ask(f"{verb} -f new.json", manifest), ask(f"{verb} -f new.json", named)
    assert (got.exit_code, got.stdout) == (3, want.stdout)


@pytest.mark.parametrize(
    ("namespace", "spec"),
    [
        pytest.param("kube-system", {}, id="kube-system"),
        pytest.param("default", {"priorityClassName": "system-node-critical"}, id="system-critical"),
        pytest.param("default", {"nodeName": "large"}, id="names a Node"),
        pytest.param("default", {"schedulerName": "third"}, id="a third scheduler"),
    ],
)
def test_what_is_not_routed(ask, namespace, spec):
    assert ask(f"simulate -f new.json -n {namespace}", deployment("4", **spec)).exit_code == 0


def test_an_older_pod_keeps_its_scheduler_and_its_copies_are_routed(ask):
    old = pod_json("old", cpu="1", scheduler=KUBE_SCHEDULER, namespace="default")
    assert KUBE_SCHEDULER in ask("why pod/old", pods=[old]).stdout
    assert "3 more fit" in ask("simulate pod/old --count max", pods=[old]).stdout


@pytest.mark.parametrize(("evicts", "want_code"), [(True, 0), (False, 3)])
def test_the_gate_preempts_if_the_server_does(ask, evicts, want_code):
    low = pod_json("low", cpu="3", on="small", scheduler=KUBE_SCHEDULER, priority=-1)
    result = ask("simulate --update -f new.json", deployment("3"), [low], preemption={"enabled": evicts})
    assert result.exit_code == want_code, result.output


def test_routing_without_scheduling_is_refused(ask):
    result = ask("why -A", kinds={"pod": {"routing": {"enabled": True}}})
    assert "config.json: kinds.pod.routing: routed Pods would stay Pending" in result.output
