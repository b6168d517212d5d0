"""An update predicts whether a rollout completes under the real controllers and kube-scheduler.

Each case has a namespace and three Nodes of its own, with 4 cpu each.
"""

import asyncio

import pytest

from berth import whatif
from berth.v1 import simulation_pb2 as pb
from berth_server.rpc.codec.simulation import simulate_question
from testkit.cluster.api import admin
from testkit.cluster.controllers import WORKLOADS, controlling
from testkit.cluster.gates import admission_flags
from testkit.cluster.kube_scheduler import scheduling
from testkit.cluster.kubelet import fake_kubelet
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.fakes.clock import no_pause
from testkit.pods import stage

pytestmark = [pytest.mark.cluster, pytest.mark.slow, pytest.mark.timeout(600)]

LABELS = {"app": "w"}
TERM = {"labelSelector": {"matchLabels": LABELS}, "topologyKey": "kubernetes.io/hostname"}
APART = {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}
SURGE_ONLY = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
CONTAINER = {
    "name": "c",
    "image": "i:1",
    "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
    "readinessProbe": {"httpGet": {"port": 80}},
    "volumeMounts": [{"name": "v", "mountPath": "/v", "readOnly": False}],
}


def case(kind, before, after, *, image="i:2", pod=None, ports=(), **spec):
    """`before` and `after` are the cpu of a Pod."""
    return kind, before, after, image, pod or {}, list(ports), spec


CASES = {
    "apart": case("Deployment", 1, 1, pod=APART),
    "apart-unchanged": case("Deployment", 0.5, 0.5, image="i:1", pod=APART),
    "apart-one-unavailable": case("Deployment", 3, 3, pod=APART, strategy={"rollingUpdate": {"maxUnavailable": 1}}),
    "apart-recreate": case("Deployment", 3, 4, pod=APART, strategy={"type": "Recreate"}),
    "apart-spare-node": case("Deployment", 3, 3, pod=APART, replicas=2),
    "full": case("Deployment", 3, 3),
    "full-smaller": case("Deployment", 3, 1),
    "stateful": case("StatefulSet", 3, 4, pod=APART),
    "stateful-too-large": case("StatefulSet", 3, 5),
    "stateful-two-on-a-node": case("StatefulSet", 2, 3, replicas=4),
    "daemons": case("DaemonSet", 3, 4),
    "daemons-too-large": case("DaemonSet", 3, 5),
    "daemons-surge": case("DaemonSet", 2, 2, updateStrategy=SURGE_ONLY),
    "daemons-surge-full": case("DaemonSet", 3, 3, updateStrategy=SURGE_ONLY),
    "daemons-surge-port": case(
        "DaemonSet", 1, 1, ports=[{"containerPort": 80, "hostPort": 80}], updateStrategy=SURGE_ONLY
    ),
}
QUIET_SECONDS = 12
"""Longer than kube-scheduler's longest backoff."""


def manifests(name):
    """Return the release that runs, and the new one."""
    kind, before, after, image, pod, ports, spec = CASES[name]
    for cpu, tag in ((before, CONTAINER["image"]), (after, image)):
        container = CONTAINER | {"image": tag, "ports": ports, "resources": {"requests": {"cpu": cpu}}}
        volumes = [{"name": "v", "configMap": {"name": "v"}}]
        pod_spec = {"containers": [container], "nodeSelector": {"case": name}, "volumes": volumes, **pod}
        template = {"metadata": {"labels": LABELS}, "spec": pod_spec}
        whole = {"selector": {"matchLabels": LABELS}, "template": template} | (
            {} if kind == "DaemonSet" else {"replicas": 3}
        )
        yield {
            "apiVersion": "apps/v1",
            "kind": kind,
            "metadata": {"name": "w", "namespace": name},
            "spec": whole | spec,
        }


async def test_predicted_rollouts(binaries, tmp_path_factory):
    folder, releases = tmp_path_factory.mktemp("rollouts"), {name: list(manifests(name)) for name in CASES}
    with (
        running(binaries, folder, folder / "none", flags=admission_flags()) as cluster,
        controlling(cluster, *WORKLOADS),
        scheduling(binaries.scheduler, cluster, folder),
    ):
        async with admin(cluster) as api, fake_kubelet(cluster) as kubelet:
            objects = Objects(api)
            await objects.discover()
            for name, (old, _) in releases.items():
                for number in range(3):
                    await kubelet.add_node(f"{name}-{number}", {"cpu": "4"}, labels={"case": name})
                await objects.create({"kind": "Namespace", "metadata": {"name": name}})
                await objects.create(old)

            async def all_run():
                await asyncio.sleep(0.5)
                return all((await _completed(objects)).values())

            await eventually("the first release", all_run)
            things = await objects.listed("Node", "Namespace", "Pod", "ReplicaSet", "StatefulSet")
            for _, new in releases.values():
                await objects.patch(new, {"spec": new["spec"]})
            await _quiet(objects)
            real = await _completed(objects)
    harness, predicted = await stage(*things), {}
    for name, (_, new) in releases.items():
        request = pb.SimulateRequest(steps=[whatif.step(new)], update=True)
        (result,) = (
            await harness.inspector.simulate(await simulate_question(request, no_pause(), deadline=None))
        ).results
        predicted[name] = result.rollout.completes
    await harness.service.stop()
    assert predicted == real, [name for name in real if predicted[name] != real[name]]
    assert len({(CASES[name][0], completes) for name, completes in real.items()}) == 6


async def _quiet(objects):
    """Wait until no Pod changes any more."""
    before = None
    while (now := [pod["metadata"]["resourceVersion"] for pod in await objects.listed("Pod")]) != before:
        before = now
        await asyncio.sleep(QUIET_SECONDS)


async def _completed(objects):
    """Return for each case whether `kubectl rollout status` would end."""
    completed = {}
    for workload in await objects.listed("Deployment", "StatefulSet", "DaemonSet"):
        status = workload["status"]
        if workload["kind"] == "DaemonSet":
            wanted, counts = 3, ("updatedNumberScheduled", "numberAvailable")
        else:
            wanted, counts = workload["spec"]["replicas"], ("replicas", "updatedReplicas", "availableReplicas")
        is_seen = status.get("observedGeneration") == workload["metadata"]["generation"]
        completed[workload["metadata"]["namespace"]] = is_seen and all(status.get(key) == wanted for key in counts)
    return completed
