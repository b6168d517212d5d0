"""Volume binding on a real API server, with the real volume controller and a small provisioner."""

import asyncio
import json
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import berth
from berth.errors import UnavailableError
from berth_server.app.serve import GRACE_SECONDS
from berth_server.config.file import Config, GroupsConfig, PodsConfig
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.item import PLACED_BY
from berth_server.placement.binding import pre_bind
from testkit.cluster.api import admin
from testkit.cluster.berth import serving
from testkit.cluster.controllers import VOLUMES, controlling
from testkit.cluster.gangs import create_group
from testkit.cluster.gates import scheduling_flags
from testkit.cluster.processes import running
from testkit.cluster.realistic.objects import Objects, eventually
from testkit.cluster.replicas import start
from testkit.groups.group_objects import member_pod
from testkit.objects.volumes import CLAIM, SELECTED_NODE, VOLUME, mounts, provisioned, waiting_claim
from testkit.pods import OURS, class_json, node_json, pod_json

pytestmark = pytest.mark.cluster

CONFIG = Config(pods=PodsConfig("schedule", (OURS,)), groups=GroupsConfig("v1beta1", "off"))
WORLDS = {
    path.stem: world
    for path in sorted((Path(__file__).parents[1] / "vectors" / "claims").glob("volume-*.json"))
    if (world := json.loads(path.read_text()))["feasible"] and "caution" not in world
}
DIFFERENT = {"volume-capacity-not-summed", "volume-gang-capacity", "volume-gang-static-short"}
"""Berth writes nothing in these: it adds up the claims in the first two, and the gang of the third does not fit."""


@pytest.fixture(scope="module")
def cluster(binaries, tmp_path_factory):
    folder = tmp_path_factory.mktemp("volumes")
    flags = scheduling_flags("StorageObjectInUseProtection")
    with running(binaries, folder, folder / "none", flags=flags) as cluster:
        yield cluster


@pytest.fixture
async def objects(cluster):
    async with admin(cluster) as api:
        objects = Objects(api)
        await objects.discover("scheduling.k8s.io/v1beta1")
        yield objects
        await clear(objects)


async def clear(objects):
    kinds = "StatefulSet", "Pod", "PodGroup", CLAIM, VOLUME, "Node", "CSINode", "CSIStorageCapacity"
    for each in await objects.listed(*kinds, "CSIDriver", "StorageClass"):
        if each["metadata"].get("finalizers"):
            await objects.patch(each, {"metadata": {"finalizers": None}})
        await objects.delete(each)


def new(thing, namespace="default"):
    """Remove the metadata that the API server sets."""
    unset = dict.fromkeys(("uid", "resourceVersion", "creationTimestamp", "generation", "finalizers"))
    moved = {"namespace": namespace} if thing["metadata"].get("namespace") else {}
    return merge_patch(thing, {"metadata": unset | moved})


async def load(objects, world):
    """Create a recorded world in the namespace `default`, for Berth."""
    uids = {}
    for each in sorted(world["objects"], key=lambda each: each["kind"] != CLAIM):
        if each["kind"] == "Namespace":
            continue
        text = json.dumps(new(each)).replace('"namespace": "lab"', '"namespace": "default"')
        for old, uid in uids.items():
            text = text.replace(old, uid)
        made = json.loads(text.replace('"default-scheduler"', f'"{OURS}"'))
        await objects.create(made)
        if each["kind"] in (CLAIM, VOLUME):
            await objects.patch(made, {"status": made["status"]}, "/status")
            uids[each["metadata"]["uid"]] = (await objects.get(made))["metadata"]["uid"]
    return uids


def essence(thing):
    """Return the fields that a scheduler writes on a volume or a claim."""
    reference = dict(thing.get("spec", {}).get("claimRef") or {})
    assert not reference.get("uid") or reference.pop("resourceVersion", "1").isdigit()
    return thing.get("metadata", {}).get("annotations") or {}, reference


async def test_the_writes_are_those_of_kube_scheduler(cluster, objects):
    """No controller runs, so each Pod stays in PreBind."""
    for name, world in WORLDS.items():
        if name not in DIFFERENT:
            await check_writes(cluster, objects, name, world)
            await clear(objects)


async def check_writes(cluster, objects, name, world):
    uids = await load(objects, world)
    want = {
        (each["kind"], each["metadata"]["name"]): each for each in world["objects"] if each["kind"] in (CLAIM, VOLUME)
    }
    for write in world["writes"]:
        if kind := {"persistentvolumes": VOLUME, "persistentvolumeclaims": CLAIM}.get(write["resource"]):
            want[kind, write["name"]] = merge_patch(want[kind, write["name"]], write["change"])
    text = json.dumps([essence(want[key]) for key in sorted(want)], sort_keys=True).replace('"lab"', '"default"')
    for old, uid in uids.items():
        text = text.replace(old, uid)
    async with serving(cluster.kubeconfig(), config=CONFIG) as berth:

        async def all_wait():
            # The status says what a Pod waits for even before the writes, so ask which of them are left.
            held = list(berth.service.reservations)
            next_steps = berth.service.scheduler.binding.pre_binder._plugins.next_steps
            return held and all(" to be " in each.waiting_for and not next_steps(each).writes for each in held)

        await eventually(f"the writes of {name}", all_wait)
    found = sorted(await objects.listed(CLAIM, VOLUME), key=lambda each: (each["kind"], each["metadata"]["name"]))
    assert [list(essence(each)) for each in found] == json.loads(text), name


@asynccontextmanager
async def provisioning(objects, besides):
    """Provision every claim that has a selected Node, except those that are named in `besides`."""

    async def run():
        done = set()
        while True:
            for claim in await objects.listed(CLAIM):
                name = claim["metadata"]["name"]
                if name not in done | besides and (volume := provisioned(claim)):
                    await objects.create(new(volume))
                    done.add(name)
            await asyncio.sleep(0.1)

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(run())
        yield
        task.cancel()


async def bound(objects, count):
    found = {each["metadata"]["name"]: each["spec"].get("nodeName") for each in await objects.listed("Pod")}
    return found if sum(map(bool, found.values())) == count else None


async def test_a_stateful_set_starts(cluster, objects):
    """Each Pod has a claim from a template, and an ephemeral volume."""
    claim = {"spec": waiting_claim("data", storage_class="dynamic")["spec"]}
    ephemeral = [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": claim}}]
    labels = {"app": "db"}
    spec = {
        "replicas": 3,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod_json(volumes=ephemeral)["spec"]},
        "volumeClaimTemplates": [claim | {"metadata": {"name": "data"}}],
    }
    metadata = {"name": "db", "namespace": "default"}
    for each in (node_json("n1"), node_json("n2"), class_json("dynamic")):
        await objects.create(new(each))
    await objects.create({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec})
    with controlling(cluster, "statefulset", *VOLUMES):
        async with serving(cluster.kubeconfig(), config=CONFIG), provisioning(objects, set()):
            nodes = await eventually("three bound Pods", lambda: bound(objects, 3))
    selected = {
        each["metadata"]["name"]: each["metadata"]["annotations"][SELECTED_NODE] for each in await objects.listed(CLAIM)
    }
    assert selected == {name: node for pod, node in nodes.items() for name in (f"data-{pod}", f"{pod}-tmp")}


async def test_a_gang_with_a_volume_that_never_comes_has_no_member_bound(cluster, objects, monkeypatch):
    monkeypatch.setattr(pre_bind, "TIMEOUT_SECONDS", 3.0)
    for each in (node_json(cpu="4"), class_json("dynamic")):
        await objects.create(new(each))
    async with admin(cluster) as api:
        await create_group(api, "default", "g", 3, "")
    for name in "abc":
        await objects.create(new(waiting_claim(name, storage_class="dynamic")))
        await objects.create(new(member_pod(name, volumes=mounts(name))))

    async def timed_out():
        pods, claims = await objects.listed("Pod"), await objects.listed(CLAIM)
        assert not any("nodeName" in each["spec"] for each in pods)
        messages = [each.get("message", "") for pod in pods for each in pod["status"].get("conditions", ())]
        others_are_bound = sum("volumeName" in each["spec"] for each in claims) == 2
        return others_are_bound and any("timed out" in each and "default/c to be" in each for each in messages)

    stuck = {"c"}
    with controlling(cluster, *VOLUMES):
        async with serving(cluster.kubeconfig(), config=CONFIG), provisioning(objects, stuck):
            await eventually("the time-out of the gang", timed_out)
            stuck.clear()
            await eventually("the whole gang", lambda: bound(objects, 3))


async def test_a_bind_that_waits_for_a_volume_ends_when_its_leader_is_deposed(cluster, objects, tmp_path):
    """Its caller must reach the successor within its term, and so cannot wait for the grace of a shutdown."""
    pod = pod_json("mine", labels={PLACED_BY: "me"}, volumes=mounts("data"))
    for each in (node_json(), class_json("dynamic"), waiting_claim("data", storage_class="dynamic"), pod):
        await objects.create(new(each))
    uid = (await objects.listed("Pod"))[0]["metadata"]["uid"]
    config = tmp_path / "berth.json"
    kinds = {"run": {"mode": "off"}, "pod": {"mode": "schedule", "schedulerNames": [OURS]}}
    config.write_text(json.dumps({"kinds": kinds}))
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"namespace": "default", "name": "l"}}

    async def is_provisioning():
        return essence((await objects.listed(CLAIM))[0])[0].get(SELECTED_NODE)

    leader = await start(cluster, "--config", str(config), "--lease-namespace", "default", "--lease-name", "l")
    try:
        await leader.until_serving()
        await leader.until("leading")
        async with berth.Client(leader.process.listen[0], deadline=GRACE_SECONDS - 1) as client:
            client.waits_for_leader = False
            plan = await client.plan(berth.pod("mine", namespace="default", uid=uid))
            binding = asyncio.create_task(client.bind(plan.reserved))
            await eventually("the claim's Node", is_provisioning)
            await objects.discover(lease["apiVersion"])
            await objects.patch(lease, {"spec": {"holderIdentity": "successor"}})
            with pytest.raises(UnavailableError):
                await binding
        assert await leader.exit_code() == 1
    finally:
        await leader.close()
