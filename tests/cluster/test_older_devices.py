"""Devices on clusters that serve resource.k8s.io in another version, or have a feature gate off by default."""

import asyncio

import pytest

from berth_server.api.requests import ExistingItem, FilterRequest
from berth_server.config.file import Config, PodsConfig
from testkit.cli import berth
from testkit.cluster.berth import serving
from testkit.cluster.realistic.objects import eventually
from testkit.objects.devices import device_claim, device_class, device_slice, in_v1beta1, taint_rule, uses
from testkit.pods import node_json, pod_json

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

CONFIG = Config(pods=PodsConfig("schedule", ("berth",), allocate_devices=True), run_mode="off")
PODS = "/api/v1/namespaces/ns/pods"
PLURALS = {"DeviceClass": "deviceclasses"}


def create(cluster, *objects):
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "ns"}})
    for thing in (node_json(), *objects):
        meta = {key: value for key, value in thing["metadata"].items() if key in ("name", "labels")}
        root = "/api/v1" if thing["apiVersion"] == "v1" else f"/apis/{thing['apiVersion']}"
        scope = "/namespaces/ns" if thing["metadata"].get("namespace") else ""
        plural = PLURALS.get(thing["kind"], f"{thing['kind'].lower()}s")
        cluster.call("POST", f"{root}{scope}/{plural}", thing | {"metadata": meta})
    cluster.call("PUT", "/api/v1/nodes/n1", cluster.call("GET", "/api/v1/nodes/n1") | {"spec": {}})  # no longer tainted


async def condition(cluster, name="a"):
    async def probe():
        return cluster.call("GET", f"{PODS}/{name}")["status"].get("conditions")

    return (await eventually("a condition", probe))[0]


async def test_on_1_35_an_alpha_taint_rule_counts_and_an_implicit_resource_gets_no_claim(bare_cluster_of):
    gates = "--feature-gates=DRADeviceTaints=true,DRADeviceTaintRules=true"
    cluster = bare_cluster_of(
        "1.38", flags=("--emulated-version=1.35", "--runtime-config=resource.k8s.io/v1alpha3=true", gates)
    )
    limits = {"deviceclass.resource.kubernetes.io/gpu": 1}
    pods = [
        pod_json("a", resourceClaims=uses("c")),
        pod_json("b", containers=[{"name": "main", "image": "i", "resources": {"limits": limits}}]),
    ]
    rule = taint_rule(device="d0") | {"apiVersion": "resource.k8s.io/v1alpha3"}
    create(cluster, device_class(), device_slice("n1", 2), rule, device_claim("c", 2), *pods)
    async with serving(cluster.kubeconfig(), config=CONFIG) as server:
        assert "cannot allocate all claims" in (await condition(cluster, "a"))["message"]
        assert (await condition(cluster, "b"))["reason"] == "Unschedulable"
        (caveat,) = (await server.service.filter(FilterRequest(ExistingItem("Pod", "ns", "b")))).diagnosis.caveats
    assert "Kubernetes 1.35" in caveat
    assert len(cluster.call("GET", "/apis/resource.k8s.io/v1/resourceclaims")["items"]) == 1


async def test_claims_in_v1beta1_are_read_but_not_allocated(bare_cluster_of):
    """This is how Kubernetes 1.32 and 1.33 serve them."""
    cluster = bare_cluster_of("1.34", flags=("--runtime-config=resource.k8s.io/v1=false,resource.k8s.io/v1beta1=true",))
    devices = map(in_v1beta1, (device_class(), device_slice("n1"), device_claim("c"), device_claim("many", 2)))
    theirs = [pod_json(name, scheduler="default-scheduler", resourceClaims=uses(name)) for name in ("c", "many")]
    create(cluster, *devices, pod_json("a", resourceClaims=uses("c")), *theirs)
    async with serving(cluster.kubeconfig(), config=CONFIG) as server:
        assert "serves resourceclaims as v1beta1" in (await condition(cluster))["message"]
        diagnosis = (await server.service.filter(FilterRequest(ExistingItem("Pod", "ns", "c")))).diagnosis
    assert (diagnosis.feasible, diagnosis.caveats) == (1, ())

    words = ("why", "pod/many", "-n", "ns", "--cluster", "kubernetes")
    said = await asyncio.to_thread(berth, *words, KUBECONFIG=str(cluster.kubeconfig()))
    assert "needs 2 devices of class gpu, 1 free" in said.output
