"""What a bound Pod's status says about its resources reaches every part that counts them."""

import asyncio
import json

import pytest

from testkit.builders import metadata
from testkit.calls.replays import check_replay, dump_of
from testkit.cli import Cluster, berth
from testkit.pods import node_json, node_of, pod_json, stage

RUNNING = {"running": {"startedAt": "2026-01-01T00:00:00Z"}}


def totals(cpu):
    return {"allocatedResources": {"cpu": cpu}, "resources": {"requests": {"cpu": cpu}}}


def extra(cpu):
    entry = {"containerName": "", "requests": {"cpu": cpu}, "limits": {"cpu": cpu}}
    return {"extraNodeAllocatableResources": [entry]}


def container(cpu, name="main", state=RUNNING):
    return {"containerStatuses": [{"name": name, "state": state} | totals(cpu)]}


def resize(reason):
    return {"conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}]}


def holder(status, cpu="1500m"):
    """Build a running Pod with 500m of overhead."""
    return pod_json("holder", on="n1", cpu=cpu, overhead={"cpu": "500m"}, status=status)


NODE = node_json(cpu="4")
# The holder's request, a status with which it counts as 3 cpu, and one with which it counts as 2.
STATUSES = pytest.mark.parametrize(
    ("cpu", "large", "small"),
    [
        pytest.param("1500m", totals("3"), totals("2"), id="totals, which include the overhead"),
        pytest.param("1500m", container("2500m"), container("1500m"), id="containers only, as before 1.36"),
        pytest.param("1", extra("1500m"), extra("500m"), id="extra resources"),
        pytest.param("1", extra("500m") | totals("3"), extra("500m") | totals("2"), id="totals with extra resources"),
        pytest.param("2500m", totals("2") | resize("Deferred"), totals("2") | resize("Infeasible"), id="infeasible"),
        pytest.param("1500m", container("1", "old"), container("1", "old", {"terminated": {}}), id="removed container"),
    ],
)


@STATUSES
async def test_a_status_that_shrinks_wakes_a_waiting_pod(tmp_path, cpu, large, small):
    """Only the status changes, long before the sweep. Replay restores the use of each moment."""
    harness = await stage(NODE, holder(large, cpu), pod_json(cpu="2"))
    await harness.drive()
    await harness.advance(10)
    await harness.drive()
    assert node_of(harness, "a") == ""

    await harness.set_status("Pod", "holder", **small)
    harness.pump()
    await harness.drive()

    assert node_of(harness, "a") == "n1"
    assert harness.service.state.occupancy.ledger.use("node/n1")["cpu"] == 4000
    await check_replay(harness, tmp_path)


@STATUSES
async def test_a_status_that_grows_takes_capacity_also_in_a_dump(tmp_path, cpu, large, small):
    harness = await stage(NODE, holder(small, cpu))
    await harness.set_status("Pod", "holder", **large)
    harness.pump()

    dump = await dump_of(harness, tmp_path)
    listed = await asyncio.to_thread(berth, "get", "nodes", "-o", "json", "--cluster", str(dump))

    (node,) = json.loads(listed.stdout)["candidates"]
    assert node["resources"]["cpu"]["used"] == "3000"


@pytest.mark.one_in(3)
@STATUSES
def test_a_preview_has_a_victim_only_if_the_preemptor_does_not_fit(tmp_path, cpu, large, small):
    def victims(status):
        cluster = Cluster(tmp_path, NODE, holder(status, cpu), pod_json(cpu="2", priority=1))
        preview = json.loads(cluster.ask("preempt", "--dry-run", "pod/a", "-o", "json").stdout)
        return [victim["name"] for victim in preview.get("victims", ())]

    assert (victims(large), victims(small)) == (["holder"], [])


@pytest.mark.one_in(3)
@STATUSES
def test_a_quota_without_a_status_counts_the_same(tmp_path, cpu, large, small):
    """The Node has space in both cases."""
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata("q", "ns", "q", 1)}
    quota["spec"] = {"hard": {"requests.cpu": "4"}}

    def simulate(status):
        cluster = Cluster(tmp_path, node_json(cpu="8"), quota, holder(status, cpu))
        return cluster.ask("simulate", "-f", "-", text=json.dumps(pod_json(cpu="2")))

    assert "requests.cpu: needs 2, 1 of 4 free" in simulate(large).stdout
    assert simulate(small).exit_code == 0


async def test_extra_resources_count_from_the_binding_on():
    """kube-scheduler writes them first, and they stay behind if its binding then fails."""
    harness = await stage(NODE, pod_json(status=extra("4")))
    assert dict(harness.service.state.items["ns/a"].requests)["cpu"] == 1000

    await harness.drive()

    assert harness.service.state.occupancy.ledger.use("node/n1")["cpu"] == 5000
