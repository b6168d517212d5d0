"""What an undecodable object may hold is not given out, and the rest of the cluster is scheduled as usual."""

from contextlib import suppress
from copy import deepcopy

import pytest

from berth_server.api.ports import NotFoundError
from testkit.builders import run, runtime_pod
from testkit.groups import group_objects
from testkit.harness import Harness
from testkit.objects.devices import allocated, device_claim, device_class, device_slice, taint_rule, uses
from testkit.pods import condition_of, node_json, node_of, pod_json

RESULT = ("status", "allocation", "devices", "results", 0)
STAMP = ("metadata", "creationTimestamp")


def spoiled(thing, path):
    """Return the object with a value at `path` that is of the wrong type for any field."""
    thing = parent = deepcopy(thing)
    for step in path[:-1]:
        parent = parent[step]
    parent[path[-1]] = 0.5
    return thing


async def show(harness, thing):
    """Store an object, and deliver it by a list. The harness's own watch refuses undecodable objects."""
    metadata = thing["metadata"]
    with suppress(NotFoundError):  # the list shows only the new version, with the same UID
        await harness.delete(thing["kind"], metadata["name"], metadata.get("namespace", ""))
    harness.put(thing)
    await harness.relist(thing["kind"])


@pytest.fixture
async def harness():
    started = await group_objects.stage(node_json(cpu="4"), device_class(), device_slice("n1", 2))
    yield started
    await started.service.stop()


async def bound_of(harness, *pods):
    for pod in pods:
        harness.put(pod)
    for _ in range(4):
        await harness.advance(5)
        await harness.drive()
        await harness.rest()
    return [pod["metadata"]["name"] for pod in pods if node_of(harness, pod["metadata"]["name"])]


def device_users(harness):
    for name in "ab":
        harness.put(device_claim(name))
    return [pod_json(name, resourceClaims=uses(name)) for name in "ab"]


@pytest.mark.parametrize("was_pending", [False, True], ids=["new", "its last good version is pending"])
@pytest.mark.parametrize(
    ("path", "want"),
    [
        pytest.param(STAMP, ["a"], id="its metadata"),
        pytest.param(("status", "phase"), ["a"], id="its phase"),
        pytest.param(("spec", "containers", 0, "volumeMounts"), ["a"], id="a field of a container"),
        pytest.param(("spec", "containers", 0), [], id="a container"),
        pytest.param(("status",), [], id="its status, which has the amounts of a resize"),
    ],
)
async def test_a_pod_keeps_its_capacity(harness, path, want, was_pending):
    if was_pending:
        await show(harness, pod_json("odd", cpu="3", scheduler="other"))
    await show(harness, spoiled(pod_json("odd", cpu="3", on="n1", scheduler="other"), path))
    assert await bound_of(harness, pod_json("a"), pod_json("b")) == want
    assert "Pod ns/odd: " in str(harness.log.lines)

    await harness.delete("Pod", "odd")
    await harness.relist("Pod")
    assert await bound_of(harness) == []
    assert node_of(harness, "a") == node_of(harness, "b") == "n1"


@pytest.mark.parametrize("was_unallocated", [False, True], ids=["new", "its last good version is unallocated"])
@pytest.mark.parametrize(
    ("path", "want"),
    [
        pytest.param(STAMP, ["a"], id="its metadata"),
        pytest.param(("spec", "devices"), ["a"], id="its requests"),
        pytest.param(("status", "reservedFor"), ["a"], id="its consumers"),
        pytest.param((*RESULT, "consumedCapacity"), ["a"], id="its share"),
        pytest.param((*RESULT, "device"), [], id="the name of its device"),
        pytest.param(("status", "allocation"), [], id="its allocation"),
    ],
)
async def test_a_claim_keeps_its_devices(harness, path, want, was_unallocated):
    if was_unallocated:
        await show(harness, device_claim("odd"))
    await show(harness, spoiled(allocated(device_claim("odd"), "n1"), path))
    own = pod_json("own", resourceClaims=uses("odd"))
    assert await bound_of(harness, own, *device_users(harness), pod_json("plain")) == [*want, "plain"]
    cause = "resourceclaim cannot be decoded" if want else "resourceclaims, because one cannot be decoded"
    assert cause in condition_of(harness, "own")["message"]

    await show(harness, device_claim("odd", 3))
    await bound_of(harness)
    assert node_of(harness, "a") == node_of(harness, "b") == "n1"


async def test_a_repaired_claim_wakes_its_pod(harness):
    await show(harness, spoiled(device_claim("odd"), STAMP))
    assert await bound_of(harness, pod_json("own", resourceClaims=uses("odd"))) == []
    await show(harness, device_claim("odd"))
    await bound_of(harness)
    assert node_of(harness, "own") == "n1"


@pytest.mark.parametrize(
    ("path", "want"),
    [pytest.param(STAMP, ["a"], id="its metadata"), pytest.param(("spec", "taint"), [], id="its taint")],
)
async def test_a_taint_rule_keeps_its_devices(harness, path, want):
    await show(harness, spoiled(taint_rule(device="d0"), path))
    assert await bound_of(harness, *device_users(harness)) == want


async def test_a_run_keeps_its_slot():
    pod = runtime_pod("p1")
    harness = await Harness(pod).start()
    await show(harness, spoiled(run("odd", on=pod), ("status", "attempt")))
    assert dict(harness.service.state.occupancy.ledger.use("ns/p1"))["runs"] == 1
