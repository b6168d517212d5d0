"""The Pod of the gate's dry run is the Pod that the real controller creates."""

import json
import re

import pytest

from berth.application.helm_objects import TriedObject
from berth_server.inspection.gate.pods import PodChecks
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.dry_run import DryRunClient
from testkit.cluster.controllers import controlling
from testkit.cluster.realistic.objects import eventually
from testkit.cluster.terminal import Terminal

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]

CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
UNPREDICTABLE_LABELS = ("job-name", "controller-uid", "controller-revision-hash", "pod-template-hash")


def workload(kind, name, **spec):
    labels = {"app": name}
    pod = {
        "containers": [{"name": "main", "image": "app:1", "env": [{"name": "A", "value": "1"}]}],
        "volumes": [{"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": CLAIM}}}],
        "restartPolicy": "Never" if "Job" in kind else "Always",
    }
    metadata = {"labels": labels, "annotations": {"a": "b"}, "finalizers": ["example.com/keep"]}
    spec["template"] = {"metadata": metadata, "spec": pod}
    api = {"Job": "batch/v1", "CronJob": "batch/v1", "ReplicationController": "v1"}.get(kind, "apps/v1")
    if api == "apps/v1":
        spec["selector"] = {"matchLabels": labels}
    if kind == "CronJob":
        spec = {"schedule": "@yearly", "jobTemplate": {"spec": spec}}
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, "spec": spec}


KINDS = ("Deployment", "ReplicaSet", "ReplicationController", "DaemonSet", "StatefulSet", "Job", "CronJob")
WORKLOADS = [
    *(workload(kind, kind.lower()) for kind in KINDS),
    workload("Job", "indexed", completionMode="Indexed", completions=1),
    workload(
        "StatefulSet",
        "db",
        serviceName="db",
        ordinals={"start": 3},
        volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": CLAIM}],
    ),
]


class RecordingClient(DryRunClient):
    """Keeps the first Pod that was sent, and the last that came back."""

    sent = None

    async def create(self, path, manifest):
        response = await super().create(path, manifest)
        self.sent = self.sent or manifest
        self.returned = json.loads(response.body)
        return response


def comparable(pod):
    """Leave out hashes, random names, and what the API server sets when it stores the Pod."""
    metadata = pod["metadata"]
    for label in metadata["labels"]:
        if label.endswith(UNPREDICTABLE_LABELS):
            metadata["labels"][label] = ""
    for field in ("name", "uid", "resourceVersion", "creationTimestamp", "managedFields"):
        metadata.pop(field, None)
    metadata["generateName"] = re.sub(r"-\w{5,}-", "-", metadata["generateName"])
    metadata["ownerReferences"][0].pop("blockOwnerDeletion", None)
    return metadata, json.loads(re.sub(r"kube-api-access-\w+", "token", json.dumps(pod["spec"])))


async def test_each_kind_field_by_field(bare_cluster, tmp_path):
    terminal = Terminal(bare_cluster, tmp_path)
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
    (tmp_path / "node.json").write_text(json.dumps(node))
    (tmp_path / "all.json").write_text("\n".join(map(json.dumps, WORKLOADS)))
    await terminal.output("""
        kubectl create -f node.json -f all.json
        kubectl patch node n1 -p '{"spec": {"taints": null}}'
        kubectl create job cronjob-12345 --from cronjob/cronjob
    """)
    stored = json.loads(await terminal.output("kubectl get -f all.json -o json"))["items"]
    real_pods = {}

    async def has_all_pods():
        listed = json.loads(await terminal.output("kubectl get pods -o json"))["items"]
        real_pods.update({pod["metadata"]["labels"]["app"]: pod for pod in listed})
        return len(real_pods) == len(WORKLOADS)

    with controlling(bare_cluster, *(kind.lower() for kind in KINDS)):
        await eventually("a Pod of each workload", has_all_pods)

    source = Source(terminal.environment["KUBECONFIG"], "", like_kubectl=True)
    async with Connection(source, "test", may_write=lambda _: False) as connection:
        for body in stored:
            client = RecordingClient(connection, "helm")
            suspended = body | {"spec": body["spec"] | {"suspend": True}}  # so that the same template gets new Pods
            await PodChecks(client, [TriedObject(body, live=suspended)], "default").run()
            real_pod = real_pods[body["metadata"]["name"]]
            if body["kind"] == "StatefulSet":
                assert client.sent["metadata"]["name"] == real_pod["metadata"]["name"]
            assert comparable(client.returned) == comparable(real_pod)
