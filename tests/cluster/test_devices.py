"""Device allocation on a real API server: the recorded writes, opaque parameters, and the controller manager."""

import json
import re

import pytest

from berth_server.config.file import Config, GroupsConfig, PodsConfig
from berth_server.kube.client.connection import MERGE_PATCH
from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.controllers import DEVICES, controlling
from testkit.cluster.gates import scheduling_flags, workload_flags
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import eventually
from testkit.cluster.recorded import Replayer
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.objects.devices import (
    CLAIM,
    DRIVER,
    FINALIZER,
    RECORDED,
    allocated,
    claim_template,
    device_claim,
    device_class,
    device_slice,
    from_template,
    given_twice,
    labelled,
    recorded,
    results_of,
    uses,
)
from testkit.pods import node_json, pod_json

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

CONFIG = Config(
    pods=PodsConfig("schedule", ("berth", "default-scheduler"), allocate_devices=True),
    groups=GroupsConfig("v1beta1"),
    run_mode="off",
)
NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns"}}
UNPROTECT = b'{"metadata":{"finalizers":null}}'
BETTER = {
    "dra-allocated-unstamped": {"pod": "n3"},
    "dra-group-first-decides": {"m0": "n2", "m1": "n3"},
}
"""The worlds in which Berth binds Pods that kube-scheduler leaves pending."""


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("devices")
    flags = scheduling_flags("PodGroupProtection")
    with running(binaries, folder, folder / "none", flags=flags) as started:
        yield started


@pytest.fixture
async def objects(cluster):
    async with admin(cluster) as api:
        replayer = await Replayer.of(api)
        yield replayer
        await replayer.empty()


def expected_claims(world):
    """Apply kube-scheduler's writes to the world's claims."""
    claims = {each["metadata"]["name"]: each for each in world["objects"] if each["kind"] == CLAIM}
    for write in world["writes"]:
        if write["resource"].startswith("resourceclaims") and "change" in write:
            claim = claims.setdefault(write["name"], {"metadata": {"name": write["name"]}})
            for part, change in write["change"].items():
                claim[part] = claim.get(part, {}) | change if isinstance(change, dict) else change
    return claims.values()


def comparable(claims):
    """Return what two schedulers must agree on. Times, UIDs, share IDs and generated names differ."""
    found = {}
    for claim in claims:
        status = claim.get("status") or {}
        allocation = json.loads(json.dumps(status.get("allocation")))
        if allocation:
            allocation["allocationTimestamp"] = "allocationTimestamp" in allocation
            for each in allocation["devices"].get("results", ()):
                each["shareID"] = "shareID" in each
        consumers = sorted((each["resource"], each["name"]) for each in status.get("reservedFor") or ())
        name = claim["metadata"]["name"].partition("-resources-")[0]
        found[name] = claim["spec"], allocation, consumers, claim["metadata"].get("finalizers")
    return found


async def nodes_of(objects, names):
    pods = await objects.listed("Pod")
    return {e["metadata"]["name"]: e["spec"].get("nodeName") for e in pods if e["metadata"]["name"] in names}


async def bound(objects, *names):
    async def probe():
        found = await nodes_of(objects, names)
        return all(found.values()) and found

    return await eventually(f"the binding of {names}", probe)


@pytest.mark.slow
@pytest.mark.parametrize("path", RECORDED, ids=lambda path: path.stem)
async def test_the_writes_are_equivalent_to_the_recorded_ones(cluster, objects, path):
    world = recorded(path)
    members = world.get("members") or {world["pod"]: world}
    nodes = BETTER.get(path.stem) or {name.partition("/")[2]: each.get("node") for name, each in members.items()}
    await objects.load(world["objects"])

    async def has_settled():
        pods = [each for each in await objects.listed("Pod") if each["metadata"]["name"] in nodes]
        return all(
            each["spec"].get("nodeName") or (not nodes[each["metadata"]["name"]] and each["status"].get("conditions"))
            for each in pods
        )

    async with serving(cluster.kubeconfig(), config=CONFIG):
        await eventually("a verdict on each Pod", has_settled)
        claims = await objects.listed(CLAIM)
    assert await nodes_of(objects, nodes) == nodes
    assert not given_twice(claims)
    if path.stem == "dra-conditions-timeout":
        # Berth waits for 600 s. Until then, it has made all writes but the rollback.
        world["writes"] = [each for each in world["writes"] if each["verb"] == "update"]
    if path.stem not in (*BETTER, "dra-group-and-own"):
        assert comparable(claims) == comparable(expected_claims(world))
    for write in world["writes"]:
        if status := write.get("change", {}).get("status", {}).get("extendedResourceClaimStatus"):
            (pod,), (claim,) = await objects.listed("Pod"), claims
            assert pod["status"]["extendedResourceClaimStatus"] == status | {
                "resourceClaimName": claim["metadata"]["name"]
            }


@pytest.mark.parametrize("parameters", ['{"b": 1, "a": 2}', '{"limit":"<5"}'], ids=["spaces", "less than"])
@pytest.mark.parametrize("has_allocation", [False, True], ids=["unallocated", "allocated by another scheduler"])
async def test_opaque_parameters_keep_their_bytes(cluster, objects, parameters, has_allocation):
    """The API server compares them as bytes, and a merge patch would re-encode them."""
    claim, config = device_claim("c"), {"opaque": {"driver": DRIVER, "parameters": "RAW"}}
    claim["spec"]["devices"]["config"] = [config]
    if has_allocation:
        claim = allocated(claim, "n1")
        claim["status"]["allocation"]["devices"]["config"] = [config | {"source": "FromClaim"}]
    pods = [pod_json(name, resourceClaims=uses("c")) for name in "ab"]
    await objects.load([NAMESPACE, node_json(), device_class(), device_slice("n1"), claim, *pods], RAW=parameters)
    async with serving(cluster.kubeconfig(), config=CONFIG):
        assert await bound(objects, "a", "b") == {"a": "n1", "b": "n1"}
    (stored,) = await objects.listed(CLAIM)
    assert stored["metadata"]["finalizers"] == [FINALIZER]
    assert sorted(each["name"] for each in stored["status"]["reservedFor"]) == ["a", "b"]
    assert stored["status"]["allocation"]["devices"]["config"][0]["opaque"]["parameters"] == json.loads(parameters)


async def test_claims_with_json_that_only_go_accepts(cluster, objects):
    """Such claims are in the first list, and arrive by the watch. Each is allocated once, and keeps its parameters."""
    deep = b"[" * 2000 + b"1" + b"]" * 2000
    odd = {"byte": b'"\xff"', "surrogate": rb'"\ud800"', "deep": deep}
    path = "/apis/resource.k8s.io/v1/namespaces/ns/resourceclaims"

    async def create(connection, prefix):
        for name, value in odd.items():
            claim = device_claim(prefix + name)
            claim["metadata"] = {"name": prefix + name}
            claim["spec"]["devices"]["config"] = [{"opaque": {"driver": DRIVER, "parameters": {"x": "ODD"}}}]
            body = json.dumps(claim).encode().replace(b'"ODD"', value)
            assert (await connection.request("POST", path, body=body, fenced=False)).code == 201
        await objects.load([pod_json(prefix + name, cpu="0", resourceClaims=uses(prefix + name)) for name in odd])

    await objects.load([NAMESPACE, node_json(), device_class(), device_slice("n1", 6)])
    async with admin(cluster) as api:
        try:
            await create(api.connection, "listed-")
            async with serving(cluster.kubeconfig(), config=CONFIG):
                await create(api.connection, "watched-")
                await bound(objects, *(prefix + name for prefix in ("listed-", "watched-") for name in odd))
            served = (await api.connection.request("GET", path)).body
        finally:
            # The fixture cleans up with a parser that rejects these claims.
            for name in (prefix + name for prefix in ("listed-", "watched-") for name in odd):
                await api.connection.request("DELETE", f"{path}/{name}", fenced=False)
                await api.connection.request("PATCH", f"{path}/{name}", body=UNPROTECT, content_type=MERGE_PATCH)
    assert sorted(re.findall(rb'"device":"d(.)"', served)) == [b"0", b"1", b"2", b"3", b"4", b"5"]
    assert served.count(deep) == 4, "in the spec and in the allocation of two claims"


@pytest.mark.slow
async def test_a_gang_with_a_group_claim_from_a_template_is_bound(cluster, objects):
    """The emptiest Node is in rack a, but only rack b holds the gang. Each member also has a claim of its own."""
    nodes = [node_json(f"n{n}", cpu=cpu, labels={RACK: rack}) for n, cpu, rack in ("12a", "21b", "31b", "41b")]
    fabric = [device_slice(rack, where=labelled(RACK, rack), attributes={"nic": {"bool": True}}) for rack in "ab"]
    cards = [device_slice(f"n{number}", 3, attributes={"nic": {"bool": False}}) for number in range(1, 5)]
    templates = [
        claim_template(name, selectors=[{"cel": {"expression": f"{sign}device.attributes['{DRIVER}'].nic"}}])
        for name, sign in (("nic", ""), ("card", "!"))
    ]
    entries = from_template("nic") + from_template("card")
    gang = [pod_group("g", 3, resourceClaims=entries[:1]), *(member_pod(n, resourceClaims=entries) for n in "xyz")]
    with controlling(cluster, *DEVICES, flags=workload_flags()[1:]):
        async with serving(cluster.kubeconfig(), config=CONFIG):
            await objects.load([NAMESPACE, *nodes, device_class(), *fabric, *cards, *templates, *gang])
            assert sorted((await bound(objects, *"xyz")).values()) == ["n2", "n3", "n4"]
    claims = await objects.listed(CLAIM)
    found = [(results_of(e)[0]["pool"], *(user["resource"] for user in e["status"]["reservedFor"])) for e in claims]
    assert sorted(found) == [("b", "podgroups"), ("n2", "pods"), ("n3", "pods"), ("n4", "pods")]
