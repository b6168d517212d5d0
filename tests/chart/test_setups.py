"""Each file of "Choose a set-up" grants only the writes that the page promises, and the notes warn of shared Nodes."""

import os

import pytest
import yaml

from testkit.chart.rendering import CHART
from testkit.chart.setups import FILES

BIND, EVICT, ASSIGN = ("pods/binding", "create"), ("pods", "delete"), ("runs/status", "patch")
SETUPS = {
    "only-ask": (set(), ""),
    "all-pods": ({BIND, EVICT}, ""),
    "second-scheduler": ({BIND}, "Dedicate Nodes"),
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
    assert ("WARNING: on Nodes that they share" in notes) == bool(want_remedy)
    assert want_remedy in notes


@pytest.mark.parametrize(
    ("setting", "want_warning"),
    [
        ("rescuePolicy.enabled=false", True),
        ("rescuePolicy=null", True),
        ("rescuePolicy.enabled=true", False),
        ("kinds.run.mode=auto", False),
        ("kinds.run.mode=off", False),
        ("role=reader", False),
        ("config.rescueScheduled=false", False),
        ("extraArgs={--rescue-scheduled,off}", False),
        ("extraEnv[0].name=BERTH_RESCUE_SCHEDULED,extraEnv[0].value=off", False),
        ("config.rescueScheduled=false,extraArgs={--rescue-scheduled=on}", True),
    ],
)
def test_the_notes_warn_of_rescues_without_the_policy(chart, setting, want_warning):
    flags = ["--dry-run=client", "--kubeconfig", os.devnull, "--set=kinds.run.mode=schedule", f"--set={setting}"]
    assert ("no policy protects rescued Runs" in chart.run(["install", "berth", str(CHART), *flags])) == want_warning
