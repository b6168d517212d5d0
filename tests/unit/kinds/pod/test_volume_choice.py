"""The choice of volumes: against a plain loop on random clusters, its messages, its dump records, and templates."""

import json
from random import Random

import pytest

from berth_server.app.dump_records import RECORDS
from berth_server.inspection.replay.encoding import Encoder, decode
from berth_server.kube.memory.edits import merge_patch
from berth_server.state.cluster import ClusterState
from testkit.cli import berth
from testkit.objects.decoded import cycle_of, reasons
from testkit.objects.volumes import (
    HOSTNAME,
    SELECTED_NODE,
    STATIC,
    VOLUME,
    capacity_report,
    free_volume,
    mounts,
    reporting_driver,
    waiting_claim,
)
from testkit.pods import class_json, node_json, pod_json, stage, storage_json

NODES = ["n1", "n2", "n3"]
LOCAL, DYNAMIC = class_json(provisioner=STATIC), [class_json(), reporting_driver()]


def labelled(thing, **labels):
    return merge_patch(thing, {"metadata": {"labels": labels}})


def choices(state):
    """Return for each feasible Node the volumes that the claims of the Pod get."""
    cycle = cycle_of(state, state.items["ns/a"])
    rows = [row for row, code in enumerate(cycle.filter()) if not code]
    return {NODES[row]: {each.claim[1]: each.value.volume for each in cycle.reserve(row)} for row in rows}


def plain_choices(volumes, claims):
    found = {}
    for node in NODES:
        taken = {}
        for name, (size, fast) in sorted(claims.items(), key=lambda each: each[1][0]):
            fitting = [
                (offer, volume)
                for volume, (offer, is_fast, on) in volumes.items()
                if offer >= size and is_fast >= fast and node in (on or NODES) and volume not in taken.values()
            ]
            taken[name] = min(fitting)[1] if fitting else None
        found |= {node: taken} if all(taken.values()) else {}
    return found


@pytest.mark.one_in(3)
@pytest.mark.parametrize("seed", range(15))
async def test_the_choice_is_that_of_a_plain_loop_while_volumes_come_and_go(seed):
    """A copy of the state that went through a redacted dump must agree too."""
    rng, volumes = Random(seed), {}
    claims = {name: (rng.randint(1, 3), rng.random() < 0.3) for name in "xyz"[: 1 + seed % 3]}
    made = [
        waiting_claim(name, f"{size}Gi", selector={"matchLabels": {"fast": "True"} if fast else {}})
        for name, (size, fast) in claims.items()
    ]
    harness = await stage(*map(node_json, NODES), LOCAL, *made, pod_json(volumes=mounts(*claims)))
    state = harness.service.state
    for number in range(20):
        if volumes and rng.random() < 0.35:
            del volumes[name := rng.choice(sorted(volumes))]
            await harness.change(VOLUME, name, {"spec": {"claimRef": {"name": "other"}}}, "")
        else:
            size, fast, on = volumes[f"v{number}"] = (
                rng.randint(1, 4),
                rng.random() < 0.5,
                rng.sample(NODES, rng.randrange(3)),
            )
            harness.put(labelled(free_volume(f"v{number}", f"{size}Gi", on), fast=str(fast)))
        harness.pump()
        assert choices(state) == plain_choices(volumes, claims)
    assert choices(restored(state)) == choices(state)


def restored(state):
    encoder, copy = Encoder(RECORDS, redact=True), ClusterState()
    for each in state.related.values():
        copy.put_related(decode(encoder.encode(each), RECORDS))
    for each in state.candidates.values():
        copy.put_candidate(each, monotonic=0, wall=0)
    for holder, assumed in state.assumed.by_claimant.items():
        copy.assume(holder, decode(encoder.encode(assumed), RECORDS))
    copy.put_item(state.items["ns/a"])
    return copy


def selecting(name, size, node):
    return merge_patch(waiting_claim(name, size), {"metadata": {"annotations": {SELECTED_NODE: node}}})


SHORT = "InsufficientStorage"
CAPACITIES = {
    "both fit": ([capacity_report("r", "5Gi")], ""),
    "each fits alone": ([capacity_report("r", "4Gi")], SHORT),
    "one in each report": ([capacity_report("r", "3Gi"), capacity_report("s", "3Gi", "n1")], ""),
    "only the largest volume is stated": ([capacity_report("r", None, maximumVolumeSize="3Gi")], ""),
    "one is above the largest volume": ([capacity_report("r", "9Gi", maximumVolumeSize="2Gi")], SHORT),
    "another Node's report": ([capacity_report("r", "9Gi", "n2")], SHORT),
    "another class": ([capacity_report("r", "9Gi", storage_class="other")], SHORT),
    "a claim is being provisioned": ([capacity_report("r", "5Gi"), selecting("z", "1Gi", "n2")], SHORT),
    "on another Node": ([capacity_report("r", "5Gi", "n1"), selecting("z", "1Gi", "n2")], ""),
    "a free volume takes one claim": ([capacity_report("r", "3Gi"), free_volume("v", "2Gi")], ""),
}


@pytest.mark.parametrize(("things", "want"), CAPACITIES.values(), ids=CAPACITIES)
async def test_capacity_for_claims_of_two_and_three_gibibytes(things, want):
    claims = waiting_claim("x", "2Gi"), waiting_claim("y", "3Gi")
    harness = await stage(*map(node_json, NODES), *DYNAMIC, *things, *claims, pod_json(volumes=mounts("x", "y")))
    for state in (harness.service.state, restored(harness.service.state)):
        assert reasons(state, state.items["ns/a"])["n1"] == want


def ask(tmp_path, cluster, *arguments, manifest=None):
    if manifest is not None:
        (tmp_path / "app").write_text(json.dumps(manifest))
        arguments = (*arguments, "-f", str(tmp_path / "app"))
    text = "".join(map(json.dumps, (*(node_json(name, cpu="9") for name in NODES), *cluster)))
    return berth(*arguments, "-n", "ns", "--cluster", "-", text=text).stdout


ELSEWHERE = {"allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": ["z"]}]}]}
CULPRITS = {
    "no volume": ([LOCAL], "no free volume for claim x (2Gi of class standard), and no provisioner"),
    "topology": ([class_json() | ELSEWHERE], "outside the allowedTopologies for claim x (2Gi of class standard)"),
    "capacity": (
        [*DYNAMIC, capacity_report("r", "1Gi", "n2")],
        "claim x (2Gi of class standard) exceeds the free storage of 1Gi. n2 comes nearest",
    ),
    "immediate": (
        [class_json(mode="Immediate")],
        "claim x has the StorageClass standard, whose binding mode is Immediate",
    ),
    "no class": ([class_json("other")], "claim x has the StorageClass standard, which does not exist"),
}


@pytest.mark.parametrize(("things", "want"), CULPRITS.values(), ids=CULPRITS)
def test_why_names_the_claim_and_its_class(tmp_path, things, want):
    said = ask(tmp_path, [*things, waiting_claim("x", "2Gi"), pod_json(volumes=mounts("x"))], "why", "pod/a")
    assert want in " ".join(said.split())


TEMPLATE = {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
DEFAULT = {"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}
EPHEMERAL = [{"name": "data", "ephemeral": {"volumeClaimTemplate": TEMPLATE}}]
ONE_SLOT = [
    storage_json("CSINode", name, spec={"drivers": [{"name": "disk", "allocatable": {"count": 1}}]}) for name in NODES
]
FOR_THREE = {
    "volumes": [merge_patch(LOCAL, DEFAULT), *(free_volume(f"v{number}", on=["n2"]) for number in range(3))],
    "capacity": [merge_patch(class_json(), DEFAULT), reporting_driver(), capacity_report("r", "3Gi", "n2")],
    "attach limits": [merge_patch(class_json(), DEFAULT), *ONE_SLOT],
}


def workload(kind, replicas):
    template = {
        "metadata": {"labels": {"a": "b"}},
        "spec": pod_json(volumes=EPHEMERAL if kind == "Deployment" else [])["spec"],
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    spec |= {"volumeClaimTemplates": [TEMPLATE | {"metadata": {"name": "data"}}]} if kind == "StatefulSet" else {}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "db"}, "spec": spec}


@pytest.mark.one_in(3)
@pytest.mark.parametrize("kind", ["StatefulSet", "Deployment"])
@pytest.mark.parametrize("things", FOR_THREE.values(), ids=FOR_THREE)
def test_a_simulation_counts_the_claims_of_templates(tmp_path, things, kind):
    said = ask(tmp_path, things, "simulate", manifest=workload(kind, 4))
    assert "3 of 4 fit" in said
    assert "Not evaluated" not in said


@pytest.mark.one_in(3)
@pytest.mark.parametrize("key", [HOSTNAME, "topology.topolvm.io/node", "openebs.io/nodename", "zone"])
@pytest.mark.parametrize("supply", ["volume", "capacity"])
def test_an_added_node_has_storage_capacity_of_its_own_and_no_local_volume(tmp_path, key, supply):
    node = labelled(node_json("m"), **{HOSTNAME: "m", key: "m"})
    if supply == "volume":
        things = [merge_patch(LOCAL, DEFAULT), free_volume("v", on=["m"], key=key)]
    else:
        report = capacity_report("r", "1Gi") | {"nodeTopology": {"matchLabels": {key: "m"}}}
        things = [merge_patch(class_json(), DEFAULT), reporting_driver(), report]
    changes = ["--add", "node/m=2", "--cordon", "node/m"]
    said = ask(tmp_path, [node, *things], "simulate", *changes, manifest=workload("StatefulSet", 4))
    assert f"{1 if key == 'zone' else 2 if supply == 'capacity' else 0} of 4 fit" in said


def test_the_nearest_node_is_one_that_fits_the_most_claims(tmp_path):
    claims = [waiting_claim("x", "1Gi"), waiting_claim("y", "2Gi"), pod_json(volumes=mounts("x", "y"))]
    said = ask(tmp_path, [*DYNAMIC, capacity_report("r", "2Gi", "n2"), *claims], "why", "pod/a")
    assert "claim y (2Gi of class standard) exceeds the free storage of 1Gi.\n  n2 comes nearest" in said


def test_why_evaluates_the_template_of_a_manifest(tmp_path):
    said = ask(tmp_path, FOR_THREE["volumes"], "why", manifest=pod_json(volumes=EPHEMERAL))
    assert "would go to n2" in said
    assert "Not evaluated" not in said


def test_a_drained_pod_gets_a_new_ephemeral_volume(tmp_path):
    owner = {
        "ownerReferences": [{"uid": "ns/a", "controller": True}],
        "annotations": {"pv.kubernetes.io/bind-completed": ""},
    }
    claim = merge_patch(waiting_claim("a-data", volumeName="old"), {"metadata": owner})
    old = free_volume("old", on=["n1"], claimRef={"namespace": "ns", "name": "a-data"})
    things = [*FOR_THREE["volumes"], claim, old, pod_json(on="n1", volumes=EPHEMERAL)]
    assert "on n2" in ask(tmp_path, things, "simulate", "--drain", "node/n1")
