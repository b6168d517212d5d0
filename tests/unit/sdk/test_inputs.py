"""What the SDK takes as a manifest or a name, and the clients that answer from files."""

import json
import re
import subprocess
import sys
import threading

import pytest
import yaml
from kubernetes_asyncio import client as k8s

import berth
from berth.embedded import EmbeddedError
from berth.items import to_item
from berth.manifests.models import as_json, field_name
from testkit.pods import node_json, pod_json

LABELS = {"my_app": "x"}
TEMPLATE = k8s.V1PodTemplateSpec(
    metadata=k8s.V1ObjectMeta(labels=LABELS),
    spec=k8s.V1PodSpec(
        node_selector={"disk_type": "ssd"},
        containers=[
            k8s.V1Container(
                name="c",
                resources=k8s.V1ResourceRequirements(requests={"cpu": "1"}),
                ports=[k8s.V1ContainerPort(container_port=80, host_ip="10.0.0.1")],
            )
        ],
    ),
)
SPEC = k8s.V1DeploymentSpec(replicas=3, selector=k8s.V1LabelSelector(match_labels=LABELS), template=TEMPLATE)
MODEL = k8s.V1Deployment(api_version="apps/v1", kind="Deployment", metadata=k8s.V1ObjectMeta(name="web"), spec=SPEC)
STAMPED = """
kind: Pod
metadata: {name: p, creationTimestamp: 2026-01-01T01:00:00+01:00, labels: {day: 2026-01-02}}
spec: {containers: [{name: c}]}
"""


@pytest.fixture(scope="module")
def dump(tmp_path_factory):
    path = tmp_path_factory.mktemp("sdk") / "dump.json"
    path.write_text(json.dumps(node_json(labels={"disk_type": "ssd"})) + json.dumps(pod_json("big", cpu="3")))
    return path


@pytest.fixture(scope="module")
def client(dump):
    with berth.SyncOfflineClient(dump) as opened:
        yield opened


@pytest.mark.parametrize(
    ("given", "placed"),
    [
        pytest.param(MODEL, 2, id="model"),
        pytest.param(MODEL.to_dict(), 2, id="to-dict"),
        pytest.param(k8s.V1Deployment(spec=SPEC), 2, id="no-kind"),
        pytest.param([k8s.V1Service(metadata=k8s.V1ObjectMeta(name="s")), MODEL], 2, id="list"),
        pytest.param((MODEL.to_dict(),), 2, id="tuple"),
        pytest.param(yaml.safe_load(STAMPED), 1, id="timestamps"),
        pytest.param(yaml.safe_load_all(f"---\n---{STAMPED}"), 1, id="documents"),
    ],
)
def test_manifests(client, given, placed):
    assert [each.items_placed for each in client.simulate(given).results] == [placed]


def test_both_forms_of_a_model_give_the_manifest():
    assert as_json(MODEL.to_dict()) == as_json(MODEL)
    assert as_json(MODEL)["spec"]["selector"] == {"matchLabels": LABELS}
    want = {"name": "p", "creationTimestamp": "2026-01-01T00:00:00Z", "labels": {"day": "2026-01-02"}}
    assert as_json(yaml.safe_load(STAMPED))["metadata"] == want


def test_every_field_of_the_models_keeps_its_name_and_its_keys():
    kinds = "Deployment CronJob StatefulSet DaemonSet Pod Service PersistentVolume StorageClass LimitRange RuntimeClass"
    pending, seen = [f"V1{each}" for each in kinds.split()], set()
    while pending:
        if (name := pending.pop()) not in seen:
            seen.add(name)
            model = getattr(k8s, name)
            for attribute, key in model.attribute_map.items():
                pending += re.findall(r"\w*V1\w+", kind := model.openapi_types[attribute])
                assert field_name(attribute) == key
                if kind.startswith("dict"):
                    assert as_json({"api_version": "v1", attribute: LABELS})[key] == LABELS, key


@pytest.mark.parametrize(
    ("text", "want"),
    [
        ("a", berth.run("a")),
        ("ns/a", berth.run("a", namespace="ns")),
        ("pod/a", berth.pod("a")),
        ("pod/ns/a", berth.pod("a", namespace="ns")),
    ],
)
def test_names(text, want):
    assert to_item(text) == want


def test_a_stored_model():
    stored = k8s.V1Pod(metadata=k8s.V1ObjectMeta(name="p", uid="u", resource_version="7"))
    assert berth.ref(stored) == berth.pod("p", uid="u", min_resource_version="7")


def test_a_list_where_one_item_is_needed(client):
    with pytest.raises(TypeError, match="must be a mapping or a Kubernetes model, not list"):
        client.explain([MODEL])


async def test_offline(dump):
    async with berth.OfflineClient(dump) as client:
        assert (await client.explain("pod/ns/big")).plan.diagnosis.reasons[0].reason == "InsufficientCPU"


def test_an_unreadable_file_leaves_no_thread(tmp_path):
    before = set(threading.enumerate())
    with pytest.raises(EmbeddedError, match="No such file"), berth.SyncOfflineClient(tmp_path / "none"):
        pass
    assert set(threading.enumerate()) <= before


FORKING = """
import os, signal, sys, berth
with berth.SyncClient(sys.argv[1]) as client:
    client.server_info()
    if not (child := os.fork()):
        signal.alarm(60)
        try:
            client.server_info()
        except RuntimeError as error:
            print(error, flush=True)
        client.close()
        os._exit(0)
    print(os.waitpid(child, 0)[1], len(client.list_pods().pods))
"""


@pytest.mark.slow
def test_a_forked_child_gets_an_error_and_the_parent_continues(client):
    command = [sys.executable, "-c", FORKING, client.target]
    done = subprocess.run(command, capture_output=True, text=True, check=True)  # noqa: S603
    error, parent = done.stdout.splitlines()
    assert (error.startswith("the client was opened before fork()"), parent) == (True, "0 1")
