"""Queueing hints: for each rejection reason, the one change that resolves it must wake the Pod."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import pytest

from berth_server.kinds.pod.plugins import PLUGINS
from berth_server.kube.memory.edits import merge_patch
from testkit.builders import Json, ago
from testkit.harness import Harness
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, from_template, selectors, uses
from testkit.objects.volumes import STATIC, capacity_report, complete, free_volume, reporting_driver, waiting_claim
from testkit.pods import claim_json, class_json, named, node_json, node_of, pod_json, stage

HOST: Final = "kubernetes.io/hostname"
DB: Final = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": HOST}
OF_TEAM: Final = DB | {"namespaceSelector": {"matchLabels": {"team": "x"}}}
SPREAD: Final = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
APART: Final = SPREAD | {"labelSelector": {"matchLabels": {"app": "web"}}}
PORT: Final = [{"name": "main", "image": "main:1", "ports": [{"hostPort": 80}]}]
TAINTS: Final = [{"key": "a", "effect": "NoSchedule"}]
CLAIM: Final = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
DISK: Final = [{"name": "disk", "iscsi": {"iqn": "disk"}}]
OWNER: Final = {"uid": named("waits").uid, "controller": True}


def required(side: str, term: Json) -> Json:
    return {side: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def thing(kind: str, name: str, *, group: str = "v1", labels: Mapping[str, str] | None = None, **spec: Any) -> Json:
    """Build an object without a namespace."""
    metadata = {"name": name, "uid": f"{kind}/{name}", "labels": dict(labels or {})}
    return {"apiVersion": group, "kind": kind, "metadata": metadata, "spec": spec}


def volume(**spec: Any) -> Json:
    """Build the volume of the claim `data`."""
    return thing("PersistentVolume", "v1", **spec)


async def claim_recreated(harness: Harness) -> None:
    await harness.delete("PersistentVolumeClaim", "data")
    harness.put(claim_json("data", "v1"))


def zoned(zone: str) -> Json:
    """Build the node affinity of a volume."""
    expressions = [{"key": "zone", "operator": "In", "values": [zone]}]
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": expressions}]}}


def csi_node(count: int) -> Json:
    """Build a CSINode that allows `count` volumes."""
    drivers = [{"name": "disk", "allocatable": {"count": count}}]
    return thing("CSINode", "n1", group="storage.k8s.io/v1", drivers=drivers)


def node_with(**allocatable: str) -> Json:
    """Build a Node with these allocatable resources."""
    return node_json() | {"status": {"allocatable": allocatable}}


def change_node(change: Json) -> Callable[[Harness], Awaitable[None]]:
    """Change the Node."""
    return lambda harness: harness.change("Node", "n1", change, "")


def room(**allocatable: str) -> Callable[[Harness], Awaitable[None]]:
    """Change the Node's allocatable resources."""
    return lambda harness: harness.set_status("Node", "n1", "", allocatable=allocatable)


def labels(**values: str | None) -> Callable[[Harness], Awaitable[None]]:
    """Change the labels of the Node."""
    return change_node({"metadata": {"labels": values}})


def gone(name: str = "there") -> Callable[[Harness], Awaitable[None]]:
    """Delete a Pod that is on the Node."""
    return lambda harness: harness.delete("Pod", name)


def made(*things: Json) -> Callable[[Harness], Awaitable[None]]:

    async def cure(harness: Harness) -> None:
        for each in things:
            harness.put(each)

    return cure


def changed(kind: str, name: str, change: Json, namespace: str = "") -> Callable[[Harness], Awaitable[None]]:
    return lambda harness: harness.change(kind, name, change, namespace)


def waits_for(harness: Harness, name: str) -> Sequence[str]:
    """Return the reasons for which a Pod waits."""
    return next(row.reasons for row in harness.service.queue.rows() if row.entry.uid == named(name).uid)


WEB: Final = pod_json("there", on="n1", labels={"app": "web"})
EMPTY_ZONE: Final = node_json("n2", labels={"zone": "b"}, unschedulable=True)
ZONED: Final = node_json(labels={"zone": "a"})


def completed_after(new: Json) -> Callable[[Harness], Awaitable[None]]:
    """Create an object, and act as the volume controller once the Pod has chosen a volume."""

    async def cure(harness: Harness) -> None:
        harness.put(new)
        for _ in range(2):
            await harness.drive()
            await harness.rest()
        await complete(harness.api)
        harness.pump()
        await harness.rest()

    return cure


CASES: Final = [
    ("InvalidNode", [node_json(taints={})], {}, change_node({"spec": {"taints": None}})),
    ("NodeUnschedulable", [node_json(unschedulable=True)], {}, change_node({"spec": {"unschedulable": None}})),
    ("UntoleratedTaint", [node_json(taints=TAINTS)], {}, change_node({"spec": {"taints": None}})),
    ("NodeAffinity", [node_json()], {"nodeSelector": {"disk": "ssd"}}, labels(disk="ssd")),
    ("NodeAffinity", [node_json()], {"nodeSelector": {"disk": "ssd"}}, made(node_json("n2", labels={"disk": "ssd"}))),
    (
        "MissingFeature",
        [node_json()],
        {"podNetwork": "Isolated"},
        lambda harness: harness.set_status("Node", "n1", "", declaredFeatures=["NetworkIsolatedPods"]),
    ),
    ("PortsTaken", [node_json(), pod_json("there", on="n1", containers=PORT)], {"containers": PORT}, gone()),
    ("TooManyPods", [node_json(pods="1"), pod_json("there", on="n1")], {}, gone()),
    ("InsufficientCPU", [node_json(), pod_json("there", on="n1", cpu="2")], {}, gone()),
    ("InsufficientCPU", [node_with(pods="9", memory="1Gi")], {}, room(cpu="2")),
    ("InsufficientMemory", [node_with(pods="9", cpu="2")], {"overhead": {"memory": "1Mi"}}, room(memory="1Gi")),
    (
        "InsufficientEphemeralStorage",
        [node_json()],
        {"overhead": {"ephemeral-storage": "1Mi"}},
        room(**{"ephemeral-storage": "1Gi"}),
    ),
    ("InsufficientResource", [node_json()], {"overhead": {"a/b": "1"}}, room(**{"a/b": "1"})),
    (
        "TooManyVolumes",
        [node_json(), claim_json("data", "v1"), volume(csi={"driver": "disk", "volumeHandle": "1"}), csi_node(0)],
        {"volumes": CLAIM},
        changed("CSINode", "n1", csi_node(1)),
    ),
    ("ClaimNotFound", [node_json(), volume()], {"volumes": CLAIM}, made(claim_json("data", "v1"))),
    (
        "ClaimUnbound",
        [node_json(), volume(), claim_json("data"), class_json(mode="Immediate")],
        {"volumes": CLAIM},
        changed("PersistentVolumeClaim", "data", {"spec": {"volumeName": "v1"}}, "ns"),
    ),
    ("VolumeNotFound", [node_json(), claim_json("data", "v1")], {"volumes": CLAIM}, made(volume())),
    (
        "ClaimNotOwned",
        [node_json(), volume(), claim_json("waits-tmp", "v1")],
        {"volumes": [{"name": "tmp", "ephemeral": {}}]},
        changed("PersistentVolumeClaim", "waits-tmp", {"metadata": {"ownerReferences": [OWNER]}}, "ns"),
    ),
    ("DiskConflict", [node_json(), pod_json("there", on="n1", volumes=DISK)], {"volumes": DISK}, gone()),
    (
        "DriverNotInstalled",
        [
            node_json(),
            claim_json("data", "v1"),
            volume(csi={"driver": "disk", "volumeHandle": "1"}),
            thing("CSIDriver", "disk", group="storage.k8s.io/v1", preventPodSchedulingIfMissing=True),
        ],
        {"volumes": CLAIM},
        made(csi_node(1)),
    ),
    (
        "NoVolumeToBind",
        [node_json(), class_json(provisioner=STATIC), waiting_claim("data")],
        {"volumes": CLAIM},
        completed_after(free_volume("v1")),
    ),
    (
        "InsufficientStorage",
        [node_json(), class_json(), reporting_driver(), waiting_claim("data")],
        {"volumes": CLAIM},
        completed_after(capacity_report("r", "1Gi")),
    ),
    (
        "ClaimLost",
        [node_json(), volume(), claim_json("data", "v1") | {"status": {"phase": "Lost"}}],
        {"volumes": CLAIM},
        lambda harness: harness.set_status("PersistentVolumeClaim", "data", phase="Bound"),
    ),
    (
        "ClaimDeleting",
        [node_json(), volume(), merge_patch(claim_json("data", "v1"), {"metadata": {"deletionTimestamp": ago(1)}})],
        {"volumes": CLAIM},
        claim_recreated,
    ),
    (
        "ClaimInUse",
        [
            node_json(),
            volume(),
            merge_patch(claim_json("data", "v1"), {"spec": {"accessModes": ["ReadWriteOncePod"]}}),
            pod_json("user", on="n1", volumes=CLAIM),
        ],
        {"volumes": CLAIM},
        lambda harness: harness.delete("Pod", "user"),
    ),
    (
        "VolumeNodeAffinity",
        [ZONED, claim_json("data", "v1"), volume(nodeAffinity=zoned("b"))],
        {"volumes": CLAIM},
        labels(zone="b"),
    ),
    (
        "VolumeZone",
        [
            node_json(labels={"topology.kubernetes.io/zone": "a"}),
            claim_json("data", "v1"),
            thing("PersistentVolume", "v1", labels={"topology.kubernetes.io/zone": "b"}),
        ],
        {"volumes": CLAIM},
        changed("PersistentVolume", "v1", {"metadata": {"labels": {"topology.kubernetes.io/zone": "a"}}}),
    ),
    ("MissingTopologyLabel", [node_json()], {"topologySpreadConstraints": [SPREAD]}, labels(zone="a")),
    # An empty selector counts all Pods of the namespace.
    ("TopologySpread", [ZONED, EMPTY_ZONE, WEB], {"topologySpreadConstraints": [SPREAD]}, gone()),
    (
        "TopologySpread",
        [ZONED, EMPTY_ZONE, WEB],
        {"topologySpreadConstraints": [APART]},
        gone(),
    ),
    (
        "TopologySpread",
        [ZONED, EMPTY_ZONE, WEB],
        {"topologySpreadConstraints": [APART]},
        lambda harness: harness.delete("Node", "n2", ""),
    ),
    (
        "PodAffinity",
        [node_json()],
        {"affinity": required("podAffinity", DB)},
        made(pod_json("there", on="n1", labels={"app": "db"})),
    ),
    (
        "PodAffinity",
        [node_json(), thing("Namespace", "other"), pod_json("there", on="n1", labels={"app": "db"}, namespace="other")],
        {"affinity": required("podAffinity", OF_TEAM)},
        changed("Namespace", "other", {"metadata": {"labels": {"team": "x"}}}),
    ),
    (
        "PodAntiAffinity",
        [node_json(), pod_json("there", on="n1", labels={"app": "db"})],
        {"affinity": required("podAntiAffinity", DB)},
        lambda harness: harness.label("Pod", "there", app="web"),
    ),
    (
        "ExistingPodAntiAffinity",
        [
            node_json(),
            pod_json(
                "there",
                on="n1",
                affinity=required("podAntiAffinity", DB | {"labelSelector": {"matchLabels": {"app": "web"}}}),
            ),
        ],
        {},
        gone(),
    ),
]


def device_case(reason: str, wrong: Json | None, right: Json, **spec: Any) -> Any:
    """Build a case in which the object `right` is missing, or replaces the object `wrong`."""
    usable = {each["kind"]: each for each in (node_json(), device_class(), device_slice("n1"), device_claim("c"))}

    async def cure(harness: Harness) -> None:
        if wrong is not None:
            await harness.delete(wrong["kind"], wrong["metadata"]["name"], wrong["metadata"]["namespace"])
        harness.put(right)
        for _ in range(2):  # PreBind writes the claim
            await harness.drive()
            await harness.rest()

    there = [each for each in (usable | {right["kind"]: wrong}).values() if each is not None]
    return reason, there, spec or {"resourceClaims": uses("c")}, cure


def with_metadata(thing: Json, **fields: Any) -> Json:
    return merge_patch(thing, {"metadata": fields})


FREE: Final = device_claim("c")
MADE: Final = {"resourceClaimStatuses": [{"name": "t", "resourceClaimName": "c"}]}
UNMATCHABLE: Final = merge_patch(
    device_claim("c", 15), {"spec": {"devices": {"constraints": [{"distinctAttribute": "x/id"}]}}}
)
RING: Final = [{"name": f"d{n}", "attributes": {"x/id": {"ints": [n, (n + 1) % 29]}}} for n in range(29)]
"""Neighbours share a value, so at most 14 devices are distinct. Counting cannot tell."""
CASES += [
    device_case("ResourceClaimNotFound", None, FREE),
    device_case("ResourceClaimDeleting", with_metadata(FREE, deletionTimestamp=ago(1)), FREE),
    device_case(
        "ResourceClaimNotOwned",
        FREE,
        with_metadata(FREE, ownerReferences=[OWNER]),
        resourceClaims=from_template("t"),
        status=MADE,
    ),
    device_case("ResourceClaimInUse", allocated(FREE, "n1", users=[pod_json(f"p{n}") for n in range(256)]), FREE),
    device_case("DeviceClassNotFound", None, device_class()),
    device_case("InvalidDeviceRequest", device_class(selectors=selectors("1")), device_class()),
    device_case("ResourceClaimUnavailable", allocated(FREE, "n2", users=[pod_json("other")]), FREE),
    device_case("InsufficientDevices", None, device_slice("n1")),
    device_case("InvalidDevicePool", device_slice("n1", 2, name="twin"), device_slice("n1")),
    device_case("DeviceSelectorLimit", device_class(selectors=selectors("1 in lists.range(999999)")), device_class()),
    device_case("DeviceSearchLimit", UNMATCHABLE, FREE),
]
CASES[-1][1][2] = merge_patch(device_slice("n1"), {"spec": {"devices": RING}})


@pytest.mark.one_in(5)
@pytest.mark.parametrize(("reason", "there", "spec", "cure"), CASES, ids=[case[0] for case in CASES])
async def test_the_cure_wakes_the_pod(
    reason: str, there: list[Json], spec: Json, cure: Callable[[Harness], Awaitable[None]]
) -> None:
    """The Pod waits with the given reason, and is bound after that change alone."""
    harness = await stage(*there, pod_json("waits", labels={"app": "web"}, **spec))
    await harness.drive()
    await harness.advance(60)
    assert node_of(harness, "waits") == ""
    assert reason in waits_for(harness, "waits")

    await cure(harness)
    harness.pump()
    await harness.drive()

    assert node_of(harness, "waits")


def test_every_reason_has_a_case() -> None:
    """Each new filter reason needs a case here. OtherNode is exempt: a Pod with a nodeName is never queued.

    `test_standing.py` has the cases of ReservedForWaiting, and `test_profiles.py` that of AddedNodeAffinity.
    `test_kind.py` has that of ResourceClaimUndecodable.
    """
    known = {reason for plugin in PLUGINS for reason in getattr(plugin, "REASONS", ())}
    elsewhere = {"OtherNode", "ReservedForWaiting", "AddedNodeAffinity", "ResourceClaimUndecodable"}
    assert {case[0] for case in CASES} == known - elsewhere
