"""`why` calls a group scheduled only once it is bound, and explains it by the rules of its own scheduler."""

import asyncio
import json
import re

import pytest

from berth.application.values import put
from testkit.cli import Cluster, Terminal
from testkit.groups import calls
from testkit.groups.group_objects import RACK, member_pod, pod_group, stage
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, selectors, uses
from testkit.objects.volumes import SELECTED_NODE, capacity_report, mounts, reporting_driver, waiting_claim
from testkit.pods import class_json, node_json, pod_json
from testkit.rpc.served_harness import connected

pytestmark = pytest.mark.costly
KUBE = "default-scheduler"
VIEWS = ("why group/g", "why pod/a", "describe group/g", "get groups -o wide", "plan group/g --dry-run")


def gang_with_a_disk(claim):
    return [node_json(), class_json(), claim, pod_group(), member_pod("a"), member_pod("b", volumes=mounts("disk"))]


async def test_every_view_names_the_member_that_holds_a_reserved_gang_back():
    harness = await stage(*gang_with_a_disk(waiting_claim("disk")))
    await calls.reserve(harness)
    async with connected(harness) as client:
        berth = Terminal(client.target)
        held = await berth("why", "group/g", "--exit-code")
        assert (held.exit_code, "reserved, with 2 members not bound yet" in held.stdout) == (0, True)

        for what_if in ("simulate group/g", "preempt group/g --dry-run"):
            assert "already reserved" in (await berth(*what_if.split())).output, what_if

        binding = asyncio.create_task(calls.bind(harness))
        await harness.rest()
        for view in VIEWS:
            said = (await berth(*view.split())).output
            assert re.search(r"pod/b waits for .*PersistentVolumeClaim ns/disk", said), view
            assert not any(words in said for words in ("is scheduled", "already scheduled", "2 scheduled")), view
        result = await berth("why", "group/g", "--exit-code", "-o", "json")
        binding.cancel()
    members = json.loads(result.stdout)["root"]["members"]
    assert [(member["scheduled"], member["reserved"]) for member in members] == [(True, True)] * 2
    assert result.exit_code == 3


@pytest.mark.parametrize("subject", ["group/g", "pod/a"])
def test_the_claim_shows_that_member_without_a_server(tmp_path, subject):
    claim = waiting_claim("disk")
    claim["metadata"]["annotations"] = {"volume.kubernetes.io/selected-node": "n1"}
    said = Cluster(tmp_path, *gang_with_a_disk(claim)).ask("why", subject).stdout
    assert "pod/b waits, as provisioner disk has not created the volume of claim disk" in said


def cluster_of(folder, scheduler, things):
    pods = [
        thing | {"spec": thing["spec"] | {"schedulerName": scheduler}} for thing in things if thing["kind"] == "Pod"
    ]
    others = [thing for thing in things if thing["kind"] != "Pod"]
    nodes = [node_json("n1", cpu="3", labels={RACK: "r"}), node_json("n2", cpu="1", labels={RACK: "r"})]
    return Cluster(folder, *nodes, *pods, *others)


HELD = {
    "succeeded": ([pod_group(), member_pod("b", on="n1", phase="Succeeded")], "has 1 of 2 members"),
    "gated": ([pod_group(minimum=1), member_pod("b", gates=["wait"])], "pod/b has a scheduling gate"),
    "priority": ([pod_group(priority=0), member_pod("b", priority=5)], "pod/b has 5"),
    "policy": ([pod_group(preemptionPolicy="Never"), member_pod("b")], "another preemptionPolicy"),
}


@pytest.mark.parametrize("subject", ["pod/a", "group/g", "-A"])
@pytest.mark.parametrize(("things", "want"), HELD.values(), ids=HELD)
def test_a_group_that_kube_scheduler_does_not_try(tmp_path, things, want, subject):
    theirs = cluster_of(tmp_path, KUBE, [member_pod("a"), *things]).ask("why", subject, "--exit-code")
    assert want in theirs.stdout
    assert (theirs.exit_code, "fits" in theirs.stdout) == (3, False)
    assert want not in cluster_of(tmp_path, "berth", [member_pod("a"), *things]).ask("why", subject).stdout


SPREAD = {"topologyKey": RACK, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
NO_NUMBER = {"weight": 1, "preference": {"matchExpressions": [{"key": "k", "operator": "Gt", "values": ["x"]}]}}
PREFERS = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [NO_NUMBER]}}
SHARING = [member_pod(name, volumes=mounts("disk")) for name in "ab"]
ALONE = [pod_group(minimum=1), member_pod("a")]
CAVEATS = {
    "plain-pod": ([pod_json("a")], ""),
    "plain-gang": ([pod_group(), member_pod("a"), member_pod("b")], ""),
    "empty-selector": ([pod_json("a", topologySpreadConstraints=[SPREAD])], "empty labelSelector"),
    "no-number": ([pod_json("a", affinity=PREFERS)], "Gt or Lt"),
    "order": ([pod_group(), member_pod("a"), member_pod("b", cpu="3")], "one order"),
    "rival": ([*ALONE, pod_group("h", minimum=1), member_pod("b", "h")], "orders groups"),
    "bound-rival": ([*ALONE, pod_group("h", minimum=1), member_pod("b", "h", on="n1")], ""),
    "lower-rival": ([*ALONE, pod_group("h", minimum=1, priority=-1), member_pod("b", "h", priority=-1)], ""),
    "terminating": ([pod_group(), member_pod("a"), member_pod("b", on="n1", terminating=True)], "counts terminating"),
    "domain": ([pod_group(minimum=1, key=RACK), member_pod("a", topologySpreadConstraints=[SPREAD])], "the domain"),
    "shared-claim": ([pod_group(), class_json(), waiting_claim("disk"), *SHARING], "on one Node"),
}


@pytest.mark.parametrize(("things", "want"), CAVEATS.values(), ids=CAVEATS)
def test_a_rule_that_may_differ_is_a_caveat(tmp_path, things, want):
    theirs = cluster_of(tmp_path, KUBE, things).ask("why", "pod/a", "--strict")
    assert want in theirs.stdout
    assert theirs.exit_code == (4 if want else 0)
    assert "kube-scheduler" not in cluster_of(tmp_path, "berth", things).ask("why", "pod/a").stdout


def with_devices(*claims, **more):
    names = [claim["metadata"]["name"] for claim in claims]
    return [*DEVICES, *claims, pod_json("a", resourceClaims=uses(*names), **more)]


DEVICES = [device_class(), device_slice("n1", attributes={"version": {"version": "1.0.0"}})]
BY_VERSION = selectors("device.attributes['gpu.example.com'].version == '1.0.0'")
USERS = [member_pod(name, resourceClaims=uses("c")) for name in "ab"]
STORAGE = [class_json(), reporting_driver(), capacity_report("all", "3Gi"), pod_json("a", volumes=mounts("disk"))]
BEING_MADE = put(waiting_claim("other", "2Gi"), ("metadata", "annotations"), {SELECTED_NODE: "n1"})
CLAIMS = {
    "plain-device": (with_devices(device_claim("c")), ""),
    "too-few-devices": (with_devices(device_claim("c", 2)), ""),
    "preemptor": (with_devices(device_claim("c", 2), priority=5), "DRAPreemption"),
    "no-timestamp": (with_devices(allocated(device_claim("c"), "n1")), "allocationTimestamp"),
    "admin": (with_devices(device_claim("c"), device_claim("d", adminAccess=True)), "without adminAccess"),
    "version": (with_devices(device_claim("c", selectors=BY_VERSION)), "a version with a string"),
    "costly": (with_devices(device_claim("c", selectors=selectors("1 in lists.range(999999)"))), "too costly for"),
    "shared-device": ([*DEVICES, device_claim("c"), pod_group(), *USERS], "tries no other devices"),
    "too-little-storage": ([*STORAGE, waiting_claim("disk", "4Gi")], ""),
    "storage-being-made": ([*STORAGE, waiting_claim("disk", "2Gi"), BEING_MADE], "does not subtract"),
}


@pytest.mark.parametrize(("things", "want"), CLAIMS.values(), ids=CLAIMS)
def test_the_caveats_of_devices_and_storage(tmp_path, things, want):
    said = cluster_of(tmp_path, KUBE, things).ask("why", "pod/a").stdout
    assert (want or "pod/a is Pending") in said
    assert ("kube-scheduler (" in said) == bool(want), said
    assert "kube-scheduler (" not in cluster_of(tmp_path, "berth", things).ask("why", "pod/a").stdout


def test_kube_scheduler_ignores_a_nomination_of_berth(tmp_path):
    nominee = pod_json("b", cpu="2", priority=5, status={"nominatedNodeName": "n1"})
    said = Cluster(tmp_path, node_json(), nominee, pod_json("a", scheduler=KUBE)).ask("why", "pod/a").stdout
    assert "ignores the nominations of other schedulers" in said
