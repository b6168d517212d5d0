"""The table of steering: where a Pod goes while a gang waits, and whether the gang starts afterwards.

A change to steering must show here what it does to all other cases. docs/reference/queue.md has the rule.
"""

from itertools import product

import pytest

from berth_server.kube.memory.edits import merge_patch
from testkit.groups.group_objects import RACK
from testkit.groups.steering import (
    GPU,
    PODS,
    PREFERENCES,
    SERVICE,
    WEB,
    added,
    arrive,
    busy,
    checked,
    empty,
    gang,
    waiting,
)
from testkit.pods import pod_json

ADAPTER = "vpc.amazonaws.com/efa"
TYPE = "node.kubernetes.io/instance-type"
BOTH = {GPU: "1", ADAPTER: "1"}
TRUNK = {"vpc.amazonaws.com/has-trunk-attached": "true"}
IMAGE = {"status": {"images": [{"names": ["main:1"], "sizeBytes": 900_000_000}]}}

PRIORITIES = {"lower": -1, "equal": 0, "higher": 1}
WISHES = {"none": ["none"], "default": ["service", "image"], "stated": ["apart", "spread", "rack"]}
DEVICES = {
    # what a member requests, and what the Node reports at first
    "present": {"cpu": ({}, {}), "devices": (BOTH, BOTH)},
    "late": {"late_gpu": ({GPU: "1"}, {}), "late_both": (BOTH, {}), "late_adapter": (BOTH, {GPU: "1"})},
}
STARTS, WAITS = True, False

RULE = [
    # the Pod's priority, the gang's Node, the Pod's wish, the devices; where the Pod goes, and what the gang does
    ("lower equal", "new", "none default stated", "present late", "old", STARTS),
    ("lower equal", "freed", "none default", "present", "old", STARTS),
    ("lower equal", "freed", "stated", "present", "wanted", WAITS),
    ("higher", "new", "none", "present late", "old", STARTS),
    ("higher", "new", "default stated", "present late", "wanted", WAITS),
    ("higher", "freed", "none", "present", "old", STARTS),
    ("higher", "freed", "default stated", "present", "wanted", WAITS),
    ("lower equal higher", "freed", "none default stated", "late", "wanted", WAITS),
]


def rows():
    for priority, node, wishes, devices in product(PRIORITIES, ("new", "freed"), WISHES, DEVICES):
        case = {priority, node, wishes, devices}
        (want,) = (line[4:] for line in RULE if case <= set(" ".join(line[:4]).split()))
        for wish, (name, amounts) in product(WISHES[wishes], DEVICES[devices].items()):
            yield pytest.param(PRIORITIES[priority], node, wish, amounts, want, id=f"{priority}-{node}-{wish}-{name}")


def gang_with(devices, **more):
    group, *members = gang(**more)
    for member in members:
        member["spec"]["containers"][0]["resources"]["requests"] |= devices
    return [group, *members]


def replica(name="web", wish="none", **more):
    return pod_json(name, cpu="500m", labels=WEB, **PREFERENCES.get(wish, {}), **more)


async def has_started(harness):
    return "g0" in PODS.placed(await checked(harness, seconds=15))


@pytest.mark.one_in(7)
@pytest.mark.parametrize(("priority", "node", "wish", "devices", "want"), list(rows()))
async def test_the_rule(priority, node, wish, devices, want):
    """The gang needs the Nodes `wanted` and `last`. Every score prefers `wanted`, but the Pod fits on `old` too."""
    asked, reported = devices
    wanted = added("wanted", age=0 if node == "new" else 600, offers=reported, labels={RACK: "a", GPU: "true"})
    wanted = merge_patch(wanted, IMAGE if wish == "image" else {})
    things = [*busy("old"), replica("first", on="old"), *gang_with(asked, size=2)]
    things += [added("last", age=600, offers=asked), pod_json("long", cpu="4", on="last")]
    things += [SERVICE] if wish == "service" else []
    if node == "new":
        harness = await waiting(*things)
        await arrive(harness, wanted)
    else:
        harness = await waiting(*things, wanted, pod_json("short", cpu="4", on="wanted"))
        await harness.delete("Pod", "short")

    placed = await arrive(await checked(harness), replica(wish=wish, priority=priority))
    await harness.set_status("Node", "wanted", "", allocatable=asked)
    await harness.delete("Pod", "long")
    assert (placed["web"], await has_started(harness)) == want


def in_pool(name, pool, **more):
    return gang(name, nodeSelector={"pool": pool}, **more)


def typed(name, **more):
    return added(name, age=600, cpu="0", labels={TYPE: "t"}, **more)


QUEUED = [*busy("fixed", 8, 8, pool="fixed"), *(each for name in "abcd" for each in in_pool(name, "fixed", size=2))]
EQUIPPED = typed("equipped", offers=BOTH)
GROWTH = {
    # other objects, the late devices, the new Nodes' labels, the small Pods' priority; what the gang does
    "small-pods": ([], {}, {}, 0, STARTS),
    "services": ([], {}, {}, 100, STARTS),
    "gangs-queue-elsewhere": (QUEUED, {}, {}, 0, STARTS),
    "gangs-wait-for-other-pools": ([*in_pool("a", "a"), *in_pool("b", "b")], {}, {}, 0, STARTS),
    "label-of-aws": ([], {GPU: "1"}, {"k8s.amazonaws.com/accelerator": "l4"}, 0, STARTS),
    "label-of-scaleway": ([], {GPU: "1"}, {"k8s.scw.cloud/gpu": "true"}, 0, STARTS),
    "label-of-tencent": ([], {GPU: "1"}, {"nvidia-device-enable": "enable"}, 0, STARTS),
    "label-for-the-adapter": ([], BOTH, TRUNK, 0, WAITS),
    "label-for-the-only-device": ([], {ADAPTER: "1"}, TRUNK, 0, STARTS),
    "plain-label": ([], {GPU: "1"}, {"gpu": "true"}, 0, STARTS),
    "label-for-one-of-two": ([], BOTH, {GPU: "true"}, 0, STARTS),
    "no-evidence": ([], BOTH, {}, 0, WAITS),
    "type": ([EQUIPPED], BOTH, {TYPE: "t"}, 0, STARTS),
    "type-for-one-of-two": ([typed("equipped", offers={GPU: "1"})], BOTH, {TYPE: "t"}, 0, STARTS),
    "type-with-a-broken-node": ([EQUIPPED, typed("broken", offers={GPU: "0"})], {GPU: "1"}, {TYPE: "t"}, 0, STARTS),
    "type-of-all-nodes": ([EQUIPPED, typed("plain")], BOTH, {TYPE: "t"}, 0, WAITS),
}


@pytest.mark.parametrize(("others", "devices", "labels", "priority", "want"), GROWTH.values(), ids=GROWTH)
async def test_a_small_pod_follows_each_new_node(others, devices, labels, priority, want):
    harness = await waiting(*busy("old"), *others, *gang_with(devices))
    for number in range(3):
        node = added(f"new{number}", age=9 - number, labels=labels)
        placed = await arrive(harness, node, replica(f"web{number}", priority=priority))
    for number in range(3):
        await harness.set_status("Node", f"new{number}", "", allocatable=devices)
    want_nodes = ["old"] * 3 if want is STARTS else ["new0", "new1", "new2"]
    assert ([placed[f"web{number}"] for number in range(3)], await has_started(harness)) == (want_nodes, want)


def beside_new_nodes(*devices, **node):
    return [empty("a"), added("b", **node), added("c", **node), *gang_with(dict.fromkeys(devices, "1"))]


def without_adapters(accelerator, adapter):
    return beside_new_nodes(accelerator, adapter, offers={adapter: "0"})


FREE = [empty(name, pool=name) for name in "abc"]
JOB = pod_json("job", on="a")
WITH_ADAPTERS = [added(name, offers={ADAPTER: "1"}, labels={TYPE: "t"}) for name in "abc"]
UNEQUAL_GANGS = [*in_pool("g", "b", priority=9), *in_pool("h", "c", priority=-9)]
SPREADING = {
    # the cluster, the replicas' wish and priority; their Nodes
    "too-large-gang-stated": ([*FREE, *gang(size=8)], "apart", 0, "abc"),
    "too-large-gang-default": ([*FREE, *gang(size=8)], "service", 0, "aaa"),
    "gang-needs-all-higher": ([*FREE, JOB, *gang()], "service", 1000, "abc"),
    "gang-needs-all-equal": ([*FREE, JOB, *gang()], "service", 0, "aaa"),
    "gang-needs-one-pool": ([*FREE, *in_pool("g", "a")], "service", 0, "bbc"),
    "between-two-gangs": ([*FREE, *UNEQUAL_GANGS], "service", 0, "aac"),
    "new-nodes-without-gpus": ([empty("a"), added("b"), added("c"), *gang_with({GPU: "1"})], "apart", 0, "abc"),
    "new-nodes-with-only-adapters": ([*WITH_ADAPTERS, *gang_with(BOTH)], "service", 0, "abc"),
    "zero-rdma-adapters": (without_adapters(GPU, "rdma/hca"), "apart", 0, "abc"),
    "zero-adapters-of-intel": (without_adapters(GPU, "intel.com/sriov_netdevice"), "apart", 0, "abc"),
    "zero-adapters-of-nvidia": (without_adapters(GPU, "nvidia.com/hostdev"), "apart", 0, "abc"),
    "zero-adapters-for-mig": (without_adapters("nvidia.com/mig-1g.10gb", ADAPTER), "apart", 0, "abc"),
    "zero-adapters-for-a-renamed-gpu": (without_adapters("nvidia.com/a100", ADAPTER), "apart", 0, "abc"),
    "zero-adapters-for-neuron": (without_adapters("aws.amazon.com/neuron", ADAPTER), "apart", 0, "abc"),
    "zero-adapters-for-an-unknown-device": (without_adapters("hygon.com/dcu", "rdma/hca"), "apart", 0, "abc"),
    "zero-adapters-for-a-named-model": (without_adapters("nvidia.com/tesla-t4", ADAPTER), "apart", 0, "abc"),
    "label-of-the-adapters-vendor": (beside_new_nodes(*BOTH, labels=TRUNK), "apart", 0, "abc"),
    "only-the-adapter-is-late": (beside_new_nodes(*BOTH, offers={GPU: "1", ADAPTER: "0"}), "apart", 0, "aaa"),
}


@pytest.mark.parametrize(("things", "wish", "priority", "want_nodes"), SPREADING.values(), ids=SPREADING)
async def test_three_replicas_beside_a_gang_that_cannot_start(things, wish, priority, want_nodes):
    harness = await waiting(SERVICE, *things)
    for number in range(3):
        placed = await arrive(await checked(harness), replica(f"web{number}", wish, priority=priority))
    nodes = "".join(sorted(placed[f"web{number}"] for number in range(3)))
    assert (nodes, await has_started(harness)) == (want_nodes, WAITS)


@pytest.mark.parametrize("key", [None, "", RACK], ids=["pod", "gang", "gang_in_one_rack"])
@pytest.mark.parametrize("size", [3, 4], ids=["small", "as_large"])
async def test_later_work_with_a_default_wish_leaves_a_freed_node(key, size):
    """If the old Node is large enough for a member, it may be in the gang's plan too."""
    old = [added("old", age=600, cpu=str(size), labels={RACK: "b"}), replica("first", on="old")]
    harness = await waiting(SERVICE, *old, empty("freed", **{RACK: "a"}), *busy("last", 4, 4), *gang(size=2))
    later = [replica("h0")] if key is None else gang("h", 2, "500m", key, labels=WEB)
    placed = await arrive(harness, *later)
    await harness.delete("Pod", "on-last")
    assert (placed["h0"], await has_started(harness)) == ("old", STARTS)
