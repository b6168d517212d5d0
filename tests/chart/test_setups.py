"""Each file of "Choose a set-up" grants only the promised writes, has the right notes, and combines with additions."""

import json
import os
import re
from dataclasses import replace

import pytest
import yaml

from berth_server.config.file import RoutingConfig
from berth_server.kinds.pod.eligibility import Ownership
from testkit.chart.rendering import CHART, RefusedError
from testkit.chart.server_settings import understood
from testkit.chart.setups import FILES
from testkit.chart.values import config_of
from testkit.groups.group_objects import stage
from testkit.groups.steering import GPU, SERVICE, WEB, added, arrive
from testkit.paths import ROOT
from testkit.pods import pod_json

BIND, EVICT, ASSIGN = ("pods/binding", "create"), ("pods", "delete"), ("runs/status", "patch")
SETUPS = {
    "only-ask": (set(), ""),
    "all-pods": ({BIND, EVICT}, ""),
    "second-scheduler": ({BIND}, ""),
    "extender": ({BIND}, "bind through the extender"),
    "replace-kube-scheduler": ({BIND, EVICT, ASSIGN}, ""),
    "kruntimes": ({ASSIGN}, ""),
}


@pytest.mark.parametrize("name", FILES | SETUPS)
def test_rights_and_warning(chart, name):
    want_writes, want_remedy = SETUPS[name]
    rights = chart.render(yaml.safe_load(FILES[name].read_text())).rights("ClusterRole", "berth")
    writes = {(resource, verb) for _, resource, verb in rights if verb not in ("get", "list", "watch")}
    assert writes & {BIND, EVICT, ASSIGN} == want_writes
    assert any(resource.startswith("pods") for resource, _ in writes) == (BIND in want_writes)

    flags = ["--dry-run=client", "--kubeconfig", os.devnull, "--values", str(FILES[name])]
    notes = chart.run(["install", "berth", str(CHART), *flags]).split("\nNOTES:\n")[1]
    assert "WARNING" not in notes
    assert want_remedy in notes


TRAINING = ROOT / "examples/helm/training.yaml"
SEPARATE_DRIVER = ROOT / "examples/helm/separate-driver.yaml"


def test_every_file_of_values_is_a_setup_or_a_known_addition():
    additions = {file.stem for file in TRAINING.parent.iterdir()} - FILES.keys()
    assert additions == {"training", "separate-driver", "reader-sidecar"}


@pytest.mark.parametrize("name", ["kruntimes", "all-pods", "second-scheduler"])
def test_a_setup_combines_with_the_separate_driver(chart, name):
    rendered = chart.render(flags=[f"--values={FILES[name]}", f"--values={SEPARATE_DRIVER}"])
    (container,) = rendered.named("Deployment", "berth-driver")["spec"]["template"]["spec"]["containers"]
    assert "--four-calls" in container["args"]


@pytest.mark.parametrize("order", [list, reversed], ids=["set-up first", "set-up last"])
@pytest.mark.parametrize("name", FILES)
async def test_a_setup_combines_with_the_values_for_training(chart, tmp_path, name, order):
    files = list(order([FILES[name], TRAINING]))
    _settings, config = understood(chart.render(flags=[f"--values={file}" for file in files]), tmp_path)
    assert (config.queue.max_reservations, config.warnings) == (1, ())
    assert how_it_places(config_of(*files)) == how_it_places(config)

    want_writes, _remedy = SETUPS[name]
    assert (config.pods.mode == "schedule") == (BIND in want_writes)
    if BIND in want_writes:
        want_nodes = ["bbb", "bcd"] if name == "second-scheduler" else ["aaa", "abc"]
        for scheduler in config.pods.scheduler_names:
            assert [await nodes_of_replicas(config, scheduler, gpus) for gpus in "10"] == want_nodes


def how_it_places(config):
    """Return what `config_of` must read as Helm renders it. An imported plugin's path names its file."""
    profiles = [(each.name, each.scheduler_names, [one.arguments for one in each.plugins]) for each in config.profiles]
    preemption = replace(config.preemption, enabled=bool(config.preemption.enabled))
    return profiles, replace(config.pods, routing=RoutingConfig()), preemption, config.queue, config.share_by


async def nodes_of_replicas(config, scheduler, gpus):
    """Place three Pods of a Service. All Nodes but `a` are dedicated to Berth."""
    nodes = [added(name, offers={GPU: "8"}, labels={} if name == "a" else {"dedicated": "berth"}) for name in "abcd"]
    pods = [pod_json(name, scheduler=scheduler, labels=WEB) for name in "xyz"]
    for pod in pods:
        pod["spec"]["containers"][0]["resources"]["requests"][GPU] = gpus
    harness = await stage(*nodes, SERVICE, claims=Ownership(frozenset([scheduler])), config=config)
    placed = await arrive(harness, *pods)
    return "".join(sorted(placed.values()))


def test_helm_refuses_to_pack_an_invalid_name(chart):
    with pytest.raises(RefusedError, match='pack: "gpu" is not the full name'):
        chart.render({"kinds": {"pod": {"pack": ["cpu", "nvidia.com/mig-1g.5gb", "gpu"]}}})


@pytest.mark.parametrize(
    ("setting", "want_policy", "want_switch"),
    [
        pytest.param("kinds.run.mode=schedule", True, True, id="Runs"),
        pytest.param(
            "kinds.run.mode=schedule,kinds.pod.mode=schedule,acceptSharedNodes=true", True, True, id="Runs and Pods"
        ),
        pytest.param("kinds.run.mode=auto", True, False, id="kruntimes may come later"),
        pytest.param("kinds.run.mode=schedule,rescuePolicy.enabled=false", False, True, id="turned off"),
        pytest.param("kinds.run.mode=off", False, False, id="only Pods"),
        pytest.param("kinds.run.mode=schedule,role=reader", False, False, id="a reader"),
    ],
)
def test_the_policy_and_the_notes_follow_who_places_runs(chart, setting, want_policy, want_switch):
    flags = ["--dry-run=client", "--kubeconfig", os.devnull, f"--set={setting}"]
    manifests, notes = chart.run(["install", "berth", str(CHART), *flags]).split("\nNOTES:\n")
    assert ("\nkind: ValidatingAdmissionPolicy\n" in manifests) == want_policy
    assert ("scale deployment kruntimes-scheduler" in notes) == want_switch
    assert ("policy for rescued Runs" in notes) == (want_switch and not want_policy)


@pytest.mark.parametrize(("given", "want"), [({}, True), ({"pauseFailingPods": False}, False)], ids=["default", "off"])
def test_failing_pods_are_paused_unless_turned_off(chart, tmp_path, given, want):
    _, config = understood(chart.render({"kinds": {"run": given}}), tmp_path)
    assert config.pause_failing_pods == want


@pytest.mark.parametrize(
    ("setting", "want_kinds"),
    [
        pytest.param("kinds.pod.mode=read", ["Pod"], id="Pods"),
        pytest.param("kinds.pod.mode=off", ["Run"], id="only Runs"),
        pytest.param("rbac.viewer=false", [], id="no account that may ask"),
    ],
)
def test_the_notes_score_what_the_server_handles(chart, setting, want_kinds):
    flags = ["--dry-run=client", "--kubeconfig", os.devnull, f"--set={setting}"]
    notes = chart.run(["install", "berth", str(CHART), *flags]).split("\nNOTES:\n")[1]
    requests = map(json.loads, re.findall(r"-d '([^']+)'", notes))
    assert [request["item"]["manifest"]["kind"] for request in requests] == want_kinds
