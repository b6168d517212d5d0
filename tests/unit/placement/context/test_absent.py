"""Resources that are not served or may not be listed: they count as empty, and affected answers say so."""

import asyncio
from dataclasses import replace

import pytest

from berth_server.api import results
from berth_server.api.errors import PlacementError
from berth_server.api.ports import Listing
from berth_server.api.requests import BindGroupRequest, BindRequest, GroupRef, PlanRequest, ReserveGroupRequest
from berth_server.objects.followed import Absence
from testkit.builders import metadata, run, runtime_pod
from testkit.calls.listing import listed
from testkit.groups.group_objects import pod_group
from testkit.groups.group_objects import stage as stage_groups
from testkit.harness import Harness
from testkit.pods import claim_json, condition_of, named, node_json, node_of, pod_json, stage

CLAIMED = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
VOLUME = {
    "apiVersion": "v1",
    "kind": "PersistentVolume",
    "metadata": metadata("pv", "", "pv", 1),
    "spec": {"csi": {"driver": "disk", "volumeHandle": "h"}},
}
STORAGE = (claim_json("data", "pv"), VOLUME)
NO_NAMESPACES = "InterPodAffinity (cannot list namespaces)"
SCORES_ONLY = "InterPodAffinity (cannot list namespaces; affects scores only)"


def avoids(namespaces, *, app="web", required=True):
    term = {
        "topologyKey": "kubernetes.io/hostname",
        "labelSelector": {"matchLabels": {"app": app}},
        "namespaceSelector": {"matchLabels": namespaces},
    }
    if required:
        return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}
    preferred = [{"weight": 1, "podAffinityTerm": term}]
    return {"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}}


def neighbour(**spec):
    return (pod_json("other", on="n1", cpu="0", **spec),)


def make_absent(harness, kind, why=Absence.FORBIDDEN):
    harness.service.ingest.replace(Listing(kind, 0, (), absent=why))


@pytest.mark.parametrize(
    ("forbidden", "spec", "others", "want"),
    [
        pytest.param(
            "PersistentVolumeClaim", CLAIMED, STORAGE, "VolumeBinding (cannot list persistentvolumeclaims)", id="claims"
        ),
        pytest.param(
            "PersistentVolume", CLAIMED, STORAGE, "VolumeBinding (cannot list persistentvolumes)", id="volumes"
        ),
        pytest.param("CSINode", CLAIMED, STORAGE, "NodeVolumeLimits (cannot list csinodes)", id="attach limits"),
        pytest.param("Namespace", avoids({"team": "a"}), (), NO_NAMESPACES, id="own term"),
        pytest.param("Namespace", {}, neighbour(**avoids({"team": "a"})), NO_NAMESPACES, id="a neighbour's term"),
    ],
)
async def test_an_affected_pod_waits_until_the_right_is_granted(forbidden, spec, others, want):
    harness = await stage(node_json(), pod_json(labels={"app": "web"}, **spec), *others)
    make_absent(harness, forbidden)
    answer = await harness.service.plan(PlanRequest(named("a"), "test", dry_run=True))
    assert isinstance(answer.result, results.Fits)
    assert answer.diagnosis.caveats == (want,)
    await harness.drive()
    assert node_of(harness, "a") == ""
    assert want in condition_of(harness, "a")["message"]
    await harness.relist(forbidden)
    await harness.advance(10)
    await harness.drive()
    assert node_of(harness, "a") == "n1"


@pytest.mark.parametrize(
    ("spec", "others", "want"),
    [
        pytest.param({}, (), (), id="plain"),
        pytest.param(avoids({}), (), (), id="every namespace"),
        pytest.param({}, neighbour(**avoids({"team": "a"}, app="db")), (), id="a term for other Pods"),
        pytest.param(avoids({"team": "a"}, required=False), (), (SCORES_ONLY,), id="own preferred term"),
        pytest.param(
            {}, neighbour(**avoids({"team": "a"}, required=False)), (SCORES_ONLY,), id="a neighbour's preferred term"
        ),
    ],
)
async def test_other_pods_are_bound(spec, others, want):
    harness = await stage(node_json(), pod_json(labels={"app": "web"}, **spec), *others)
    for kind, followed in harness.kinds.followed.items():
        if followed.optional:
            make_absent(harness, kind)
    answer = await harness.service.plan(PlanRequest(named("a"), "test", dry_run=True))
    assert tuple(answer.diagnosis.caveats) == (*want, "PodTopologySpread (cannot list services; affects scores only)")
    await harness.drive()
    assert node_of(harness, "a") == "n1"


async def test_server_info_names_what_is_absent():
    harness = await stage(run("a"))
    make_absent(harness, "Run", Absence.NOT_SERVED)
    make_absent(harness, "CSINode")
    info = await harness.inspector.server_info()
    assert info.synced
    assert {each.kind: (each.objects, each.absent, each.limitation) for each in info.views if each.absent} == {
        "Run": (0, Absence.NOT_SERVED, ""),
        "CSINode": (0, Absence.FORBIDDEN, "Pods with CSI volumes are not bound"),
    }
    assert not harness.service.state.items


async def test_an_api_that_appears_is_not_scheduled_from_half_a_list(monkeypatch):
    """The pending Run is on the first page, and the Run that holds the only slot is on the second."""
    only = runtime_pod("p1", capacity={"runs": 1})
    harness = await Harness(only, run("a"), run("b", on=only, phase="Running")).start()
    whole = await listed(harness.store, "Run")
    make_absent(harness, "Run", Absence.NOT_SERVED)

    async def pages(_kind):
        for number, resource in enumerate(whole.resources):
            yield replace(whole, resources=[resource], first=number == 0, last=number == 1)
            await harness.drive()

    monkeypatch.setattr(harness.store, "list", pages)
    await asyncio.wait_for(harness.service.ingest.relist("Run"), 10)
    await harness.drive()
    assert harness.placements() == {"ns/b": "ns/p1"}
    assert harness.item("a").message == "0/1 runtime pods: 1 InsufficientCapacity"


@pytest.mark.parametrize("in_group", [False, True], ids=["alone", "in a group"])
@pytest.mark.parametrize("change", ["a neighbour's term", "a revoked right"])
async def test_a_caveat_that_comes_after_the_reservation_stops_the_bind(change, in_group):
    member = {"schedulingGroup": {"podGroupName": "g"}} if in_group else {}
    web = pod_json(labels={"app": "web"}, **CLAIMED, **member)
    harness = await stage_groups(node_json(), web, pod_group(minimum=1), *STORAGE)
    make_absent(harness, "Namespace")
    group = GroupRef("PodGroup", "ns", "g", harness.service.state.groups.named("PodGroup", "ns", "g").uid)
    if in_group:
        await harness.service.reserve_group(ReserveGroupRequest(group, "test"))
    else:
        await harness.service.plan(PlanRequest(named("a"), "test"))
    (held,) = harness.reservations
    if change == "a revoked right":
        make_absent(harness, "PersistentVolume")
    else:
        harness.put(*neighbour(**avoids({"team": "a"})))
        harness.pump()
    bind = harness.service.bind_group if in_group else harness.service.bind
    with pytest.raises(PlacementError, match="cannot list"):
        await bind(BindGroupRequest(group, "test") if in_group else BindRequest(held.id, "test"))
    assert (node_of(harness, "a"), harness.reservations) == ("", [])


async def test_a_pod_is_woken_when_the_neighbour_that_blocked_it_goes():
    harness = await stage(node_json(), pod_json(labels={"app": "web"}), *neighbour(**avoids({"team": "a"})))
    make_absent(harness, "Namespace")
    await harness.drive()
    await harness.delete("Pod", "other")
    harness.pump()
    await harness.advance(10)
    await harness.drive()
    assert node_of(harness, "a") == "n1"


async def test_a_new_leader_does_not_wait_for_an_api_that_has_gone():
    harness = await Harness(run("a")).start()
    waiting = asyncio.create_task(harness.service.ingest.catch_up("Run", 10**6, wait_limit=1.0))
    await harness.rest()
    assert not waiting.done()
    make_absent(harness, "Run", Absence.NOT_SERVED)
    await harness.advance(1)
    await asyncio.wait_for(waiting, 5)
