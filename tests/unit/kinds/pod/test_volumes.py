"""Volume filters: claim states, attach limits, CSI migration and inline disks. The vectors are kube-scheduler's."""

import json
import re
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from berth_server.api.ports import Listing
from berth_server.api.requests import ExistingItem, PlanRequest
from berth_server.app.dump_records import RECORDS
from berth_server.inspection.replay.encoding import Encoder, decode
from berth_server.inspection.replay.old_values import migrate
from berth_server.kinds.pod.caveats import blocking_caveats, caveats
from berth_server.kinds.pod.model.objects import Node
from berth_server.kube.memory.edits import merge_patch
from berth_server.objects.followed import Absence
from testkit.builders import metadata
from testkit.cli import berth
from testkit.objects.decoded import reasons, state_of, uses
from testkit.pods import claim_json, class_json, condition_of, node_json, node_of, pod_json, stage, storage_json

VECTORS = sorted((Path(__file__).parents[3] / "vectors" / "claims").glob("volume-*.json"))
EBS, EBS_PLUGIN, EBS_ZONE = "ebs.csi.aws.com", "kubernetes.io/aws-ebs", "topology.ebs.csi.aws.com/zone"
ZONE, BETA_ZONE = "topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"
UNBOUND = "VolumeBinding (1 unbound claim)"
SUMMED = {"volume-capacity-not-summed": []}
"""kube-scheduler does not add up the claims of a Pod."""
DATA = uses("data")
EPHEMERAL = [{"name": "tmp", "ephemeral": {}}]


def volume(name="v", labels=None, **spec):
    meta = metadata(name, "", f"volume/{name}", 1, labels=labels)
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": meta, "spec": spec}


def csi(name="v", driver="disk"):
    return volume(name, csi={"driver": driver, "volumeHandle": name})


def claim(volume_name="v", name="data", **meta):
    return merge_patch(claim_json(name, volume_name), {"metadata": meta})


def csi_node(driver="disk", count=1, migrated=""):
    found = storage_json("CSINode", "n1", spec={"drivers": [{"name": driver, "allocatable": {"count": count}}]})
    return merge_patch(found, {"metadata": {"annotations": {"storage.alpha.kubernetes.io/migrated-plugins": migrated}}})


def attachment(name="old", node="n1", driver="disk"):
    spec = {"attacher": driver, "nodeName": node, "source": {"persistentVolumeName": name}}
    return storage_json("VolumeAttachment", "va", spec=spec)


def demands(driver="disk", *, value=True):
    return storage_json("CSIDriver", driver, spec={"preventPodSchedulingIfMissing": value})


def inline(source, **fields):
    return [{"name": "disk", source: fields}]


def other(volumes):
    return pod_json("other", on="n1", cpu="0", volumes=volumes)


def subject(harness, name="a"):
    return next(each for each in harness.service.state.items.values() if each.name == name)


async def verdict(volumes, things, node=None, forbidden=()):
    """Return the reason for which the Node rejects the Pod, and the caveats."""
    harness = await stage(node or node_json(), pod_json(volumes=volumes), *things)
    for kind in forbidden:
        harness.service.ingest.replace(Listing(kind, 0, (), absent=Absence.FORBIDDEN))
    state, item = harness.service.state, subject(harness)
    return reasons(state, item)["n1"], *caveats(item, state.view(item))


@pytest.mark.one_in(3)
@pytest.mark.parametrize("path", VECTORS, ids=lambda path: path.stem)
async def test_the_feasible_nodes_and_the_message_are_those_of_kube_scheduler(path):
    world = json.loads(path.read_text())
    namespace, name = world["pod"].split("/")
    harness = await stage(*world["objects"])
    found = reasons(harness.service.state, subject(harness, name))
    assert sorted(node for node, reason in found.items() if not reason) == SUMMED.get(path.stem, world["feasible"])
    answer = await harness.service.plan(PlanRequest(ExistingItem("Pod", namespace, name, ""), "test", dry_run=True))
    assert not answer.diagnosis.caveats
    if not world["feasible"]:
        message = world["message"].partition(": ")[2].removesuffix(" not found").rstrip(".")
        for words in re.split(r"(?:^|, )\d ", message):
            assert words in answer.diagnosis.message or words in answer.diagnosis.reasons[0].nearest_miss
    elif "members" not in world and world["node"] and path.stem not in SUMMED:
        assert answer.result.candidate.name == world["node"]


OWNER = {"uid": pod_json()["metadata"]["uid"], "controller": True}
BETA_CLASS = {"volume.beta.kubernetes.io/storage-class": "now"}
STATES = {
    "bound": (DATA, [claim(), volume()], ("",)),
    "not completed": (DATA, [claim(annotations=None), volume(), class_json()], ("ClaimUnbound",)),
    "volume missing": (DATA, [claim()], ("VolumeNotFound",)),
    "first consumer": (DATA, [claim(""), class_json()], ("",)),
    "immediate": (DATA, [claim(""), class_json(mode="Immediate")], ("ClaimUnbound",)),
    "the beta annotation wins": (
        DATA,
        [claim("", annotations=BETA_CLASS), class_json(), class_json("now", "Immediate")],
        ("ClaimUnbound",),
    ),
    "missing before unbound": (uses("data", "gone"), [claim("")], ("ClaimNotFound",)),
    "ephemeral, owned": (EPHEMERAL, [claim(name="a-tmp", ownerReferences=[OWNER]), volume()], ("",)),
    "ephemeral, of an earlier Pod": (
        EPHEMERAL,
        [claim(name="a-tmp", ownerReferences=[OWNER | {"uid": "earlier"}]), volume()],
        ("ClaimNotOwned",),
    ),
    "ephemeral, not the controller": (
        EPHEMERAL,
        [claim(name="a-tmp", ownerReferences=[OWNER | {"controller": False}]), volume()],
        ("ClaimNotOwned",),
    ),
}


@pytest.mark.parametrize(("volumes", "things", "want"), STATES.values(), ids=STATES)
async def test_claim_states(volumes, things, want):
    assert await verdict(volumes, things) == want


FULL, MISSING = "TooManyVolumes", "DriverNotInstalled"
BOUND = [claim(), csi()]
IN_TREE = [claim(), volume(awsElasticBlockStore={"volumeID": "aws://z1/vol-1"})]
VOL_1, VOL_2 = (inline("awsElasticBlockStore", volumeID=each) for each in ("vol-1", "vol-2"))
LIMITS = {
    "an attachment": (DATA, [*BOUND, csi_node(), csi("old"), attachment()], FULL),
    "an attachment elsewhere": (DATA, [*BOUND, csi_node(), csi("old"), attachment(node="n2")], ""),
    "an attachment of another driver": (DATA, [*BOUND, csi_node(), csi("old", "x"), attachment(driver="x")], ""),
    "an attachment without its volume": (DATA, [*BOUND, csi_node(), attachment()], ""),
    "its own attachment counts too": (DATA, [*BOUND, csi_node(), attachment("v")], FULL),
    "a Pod and its attachment count once": (
        DATA,
        [*BOUND, csi_node(count=2), csi("old"), claim("old", "old"), other(uses("old")), attachment()],
        "",
    ),
    "a neighbour's unbound claim": (DATA, [*BOUND, csi_node(), class_json(), claim("", "b"), other(uses("b"))], FULL),
    "a nominated Pod": (
        DATA,
        [
            *BOUND,
            csi_node(),
            csi("b"),
            claim("b", "b"),
            pod_json("b", volumes=uses("b"), status={"nominatedNodeName": "n1"}),
        ],
        FULL,
    ),
    "an in-tree volume": (DATA, [*IN_TREE, csi_node(EBS), other(VOL_2)], FULL),
    "the same in-tree volume": (DATA, [*IN_TREE, csi_node(EBS), other(VOL_1)], ""),
    "an in-tree provisioner": (DATA, [claim(""), class_json(provisioner=EBS_PLUGIN), csi_node(EBS, 0)], FULL),
    "an inline GCE disk": (inline("gcePersistentDisk", pdName="d"), [csi_node("pd.csi.storage.gke.io", 0)], FULL),
    "an inline Azure disk": (inline("azureDisk", diskURI="d"), [csi_node("disk.csi.azure.com", 0)], FULL),
    "an inline Cinder disk": (inline("cinder", volumeID="d"), [csi_node("cinder.csi.openstack.org", 0)], FULL),
    "an inline Portworx disk": (inline("portworxVolume", volumeID="d"), [csi_node("pxd.portworx.com", 0)], FULL),
    "the driver is installed": (DATA, [*BOUND, demands(), csi_node()], ""),
    "another driver is installed": (DATA, [*BOUND, demands(), csi_node("x")], MISSING),
    "no CSINode": (DATA, [*BOUND, demands()], MISSING),
    "the driver does not demand it": (DATA, [*BOUND, demands(value=False)], ""),
    "in-tree, driver missing": (DATA, [*IN_TREE, demands(EBS), csi_node("x")], MISSING),
    "in-tree, no CSINode": (DATA, [*IN_TREE, demands(EBS)], ""),
}


@pytest.mark.parametrize(("volumes", "things", "want"), LIMITS.values(), ids=LIMITS)
async def test_attach_limits_and_drivers(volumes, things, want):
    assert (await verdict(volumes, things))[0] == want


@pytest.mark.one_in(3)
@pytest.mark.parametrize("redact", [False, True], ids=["plain", "redacted"])
@pytest.mark.parametrize(("volumes", "things", "want"), LIMITS.values(), ids=LIMITS)
async def test_the_records_of_a_dump_give_the_same_answer(volumes, things, want, redact):
    harness = await stage(node_json(), pod_json(volumes=volumes), *things)
    encoder, state = Encoder(RECORDS, redact=redact), state_of(msgspec.convert(node_json(), Node))
    for each in harness.service.state.related.values():
        state.put_related(decode(encoder.encode(each), RECORDS))
    for each in harness.service.state.items.values():
        spec = decode(encoder.encode(each.spec), RECORDS)
        state.put_item(replace(each, spec=spec, effects=spec.effects))
    assert reasons(state, state.items[subject(harness).uid])["n1"] == want


@pytest.mark.parametrize(
    ("stored", "want"),
    [("v", (FULL,)), ("", ("", UNBOUND)), ("gone", ("", UNBOUND))],
    ids=["bound", "unbound", "no volume"],
)
async def test_the_values_of_format_1_keep_their_meaning(stored, want):
    harness = await stage(node_json(), pod_json(volumes=DATA), *BOUND, csi_node())
    state, item = harness.service.state, subject(harness)
    old = {("Pod", "PersistentVolumeClaim", "ns", "data"): stored, ("Pod", "CSINode", "", "n1"): {"disk": 0}}
    records = [
        Encoder(RECORDS, redact=False).encode(replace(state.related[key], value=value)) for key, value in old.items()
    ]
    migrate({"related": records})
    for record in records:
        state.put_related(decode(record, RECORDS))
    assert (reasons(state, item)["n1"], *caveats(item, state.view(item))) == want


async def test_a_deleted_attachment_frees_its_slot():
    harness = await stage(node_json(), pod_json(volumes=DATA), *BOUND, csi_node(), csi("old"), attachment())
    await harness.drive()
    assert "exceed max volume count" in condition_of(harness, "a")["message"]
    await harness.delete("VolumeAttachment", "va", "")
    await harness.drive()
    await harness.advance(10)
    await harness.drive()
    assert node_of(harness, "a") == "n1"


def within(key, part="matchExpressions"):
    return {"required": {"nodeSelectorTerms": [{part: [{"key": key, "operator": "In", "values": ["z1"]}]}]}}


ELSEWHERE = "VolumeNodeAffinity"
ZONES = {
    "the beta key": ({"nodeAffinity": within(BETA_ZONE)}, EBS_PLUGIN, {EBS_ZONE: "z1"}, ""),
    "the stable key": ({"nodeAffinity": within(ZONE)}, f"x,{EBS_PLUGIN}", {EBS_ZONE: "z1"}, ""),
    "only the driver's key counts": ({"nodeAffinity": within(ZONE)}, EBS_PLUGIN, {ZONE: "z1"}, ELSEWHERE),
    "not migrated": ({"nodeAffinity": within(BETA_ZONE)}, "", {EBS_ZONE: "z1"}, ELSEWHERE),
    "not migrated, own key": ({"nodeAffinity": within(ZONE)}, "", {ZONE: "z1"}, ""),
    "a label becomes affinity": ({"labels": {ZONE: "z1__z2"}}, EBS_PLUGIN, {EBS_ZONE: "z3"}, ELSEWHERE),
    "one zone of the label": ({"labels": {ZONE: "z1__z2"}}, EBS_PLUGIN, {EBS_ZONE: "z2"}, ""),
    "matchFields is ignored": ({"nodeAffinity": within("metadata.name", "matchFields")}, "", {}, ""),
}


@pytest.mark.parametrize(("spec", "migrated", "labels", "want"), ZONES.values(), ids=ZONES)
async def test_the_zone_of_an_in_tree_volume(spec, migrated, labels, want):
    things = [claim(), volume(awsElasticBlockStore={"volumeID": "vol-1"}, **spec), csi_node(EBS, migrated=migrated)]
    assert await verdict(DATA, things, node_json(labels=labels)) == (want,)


RBD = {"monitors": ["a", "b"], "image": "i"}
READS = {"readOnly": True}
DISKS = {
    "GCE": ("gcePersistentDisk", {"pdName": "d"}, {"pdName": "d"} | READS, True),
    "GCE, both read": ("gcePersistentDisk", {"pdName": "d"} | READS, {"pdName": "d"} | READS, False),
    "GCE, another disk": ("gcePersistentDisk", {"pdName": "d"}, {"pdName": "e"}, False),
    "EBS, both read": ("awsElasticBlockStore", {"volumeID": "d"} | READS, {"volumeID": "d"} | READS, True),
    "iSCSI, any LUN": ("iscsi", {"iqn": "d", "lun": 0}, {"iqn": "d", "lun": 1}, True),
    "RBD, the default pool": ("rbd", RBD, RBD | {"monitors": ["b"], "pool": "rbd"}, True),
    "RBD, other monitors": ("rbd", RBD, RBD | {"monitors": ["c"]}, False),
    "RBD, another pool": ("rbd", RBD, RBD | {"pool": "p"}, False),
    "Azure": ("azureDisk", {"diskURI": "d"}, {"diskURI": "d"}, False),
}


@pytest.mark.parametrize(("source", "mine", "theirs", "conflicts"), DISKS.values(), ids=DISKS)
async def test_inline_disks(source, mine, theirs, conflicts):
    want = "DiskConflict" if conflicts else ""
    assert await verdict(inline(source, **mine), [other(inline(source, **theirs))]) == (want,)


async def test_an_unbound_claim_is_a_caveat_if_its_class_cannot_be_listed():
    assert await verdict(DATA, [claim("")], forbidden=["StorageClass"]) == (
        "",
        "VolumeBinding (cannot list storageclasses)",
    )


async def test_an_older_cluster_role_keeps_binding_pods_with_csi_volumes():
    harness = await stage(node_json(), pod_json(volumes=DATA), *BOUND)
    for kind in ("StorageClass", "CSIDriver", "VolumeAttachment", "DeviceClass"):
        harness.service.ingest.replace(Listing(kind, 0, (), absent=Absence.FORBIDDEN))
    item = subject(harness)
    view = harness.service.state.view(item)
    assert caveats(item, view) == ("NodeVolumeLimits (cannot list csidrivers or volumeattachments)",)
    assert blocking_caveats(item, view) == ()
    await harness.drive()
    assert node_of(harness, "a") == "n1"


def test_a_claim_from_a_manifest_is_not_refused_for_being_unbound(tmp_path):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    (tmp_path / "app").write_text(
        json.dumps(merge_patch(claim(""), {"spec": spec})) + json.dumps(pod_json(volumes=DATA))
    )
    said = berth("simulate", "-f", str(tmp_path / "app"), "--cluster", "-", text=json.dumps(node_json()))
    assert UNBOUND in said.stdout
    assert "ClaimUnbound" not in said.stdout
