"""Pods and gangs with claims, from the decision to the binding."""

import pytest

from berth_server.api.errors import PlacementError
from berth_server.api.ports import Listing, OutcomeUnknownError, RefusedError
from berth_server.api.requests import FilterRequest, PlanRequest
from berth_server.config.file import Config, PluginConfig, ProfileConfig
from berth_server.kinds.pod.devices import selectors as cel_selectors
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.objects.followed import Absence
from testkit.groups import group_objects
from testkit.groups.group_objects import RACK, member_pod, pod_group
from testkit.objects.devices import (
    CLAIM,
    DRIVER,
    allocated,
    claim_template,
    device_claim,
    device_class,
    device_slice,
    from_template,
    given_twice,
    labelled,
    results_of,
    selectors,
    taint_rule,
    uses,
)
from testkit.objects.volumes import stored
from testkit.pods import OURS, condition_of, named, node_json, node_of, pod_json

NODES = [node_json(f"n{number}", cpu="4", labels={RACK: rack}) for number, rack in enumerate("abb", 1)]
GPU = "example.com/gpu"
OFF = Ownership(frozenset({OURS}), allocates_devices=False)
ATTACHED = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]}


@pytest.fixture
async def stage():
    started = []

    async def start(*things, nodes=NODES, **more):
        started.append(await group_objects.stage(*nodes, device_class(extendedResourceName=GPU), *things, **more))
        return started[-1]

    yield start
    for each in started:
        assert not given_twice(stored(each.api, CLAIM))
        await each.service.stop()


def user(name, count=1, **request):
    return [device_claim(name, count, **request), pod_json(name, resourceClaims=uses(name))]


def extended_user(name, count=1, **more):
    return pod_json(name, containers=[{"name": "main", "image": "i", "resources": {"limits": {GPU: count}}}], **more)


async def settle(harness, seconds=0.0):
    for _ in range(4):
        await harness.drive()
        await harness.advance(seconds / 4)
        await harness.rest()
    await harness.drive()


def devices(harness):
    claims = stored(harness.api, CLAIM)
    return {e["metadata"]["name"]: [f"{r['pool']}/{r['device']}" for r in results_of(e)] for e in claims}


async def diagnosis(harness, name="a"):
    return (await harness.service.filter(FilterRequest(named(name)))).diagnosis


async def report(harness, name, condition):
    device = {"driver": DRIVER, "pool": "n1", "device": "d0", "conditions": [{"type": condition, "status": "True"}]}
    await harness.set_status(CLAIM, name, devices=[device])


@pytest.mark.parametrize("failures", [[], [OutcomeUnknownError("timed out")]], ids=["answered", "unknown outcome"])
async def test_pods_get_different_devices_and_the_last_waits_for_one(stage, failures):
    harness = await stage(device_slice("n2", 2), *user("a"), *user("b"), *user("c"))
    harness.store.failures += failures
    await settle(harness, 2)
    assert devices(harness) == {"a": ["n2/d0"], "b": ["n2/d1"], "c": []}
    assert condition_of(harness, "c")["message"] == "0/3 nodes: 3 cannot allocate all claims"
    await harness.delete("Pod", "a")
    await harness.set_status(CLAIM, "a", allocation=None, reservedFor=None)
    await settle(harness, 20)
    assert (node_of(harness, "c"), devices(harness)["c"]) == ("n2", ["n2/d0"])
    assert not harness.service.state.assumed.by_claimant


@pytest.mark.parametrize("late", [device_slice("n1"), device_claim("a")], ids=["slice", "claim"])
async def test_a_pod_is_woken_by_what_it_lacked(stage, late):
    harness = await stage(*(each for each in (device_slice("n1"), *user("a")) if each != late))
    await settle(harness)
    assert not node_of(harness, "a")
    harness.put(late)
    await settle(harness, 4)
    assert node_of(harness, "a") == "n1"


async def test_a_pod_waits_without_a_condition_until_its_claim_is_made_from_the_template(stage):
    pod = pod_json(resourceClaims=from_template("t"))
    harness = await stage(device_slice("n1"), claim_template("t"), pod)
    await settle(harness, 4)
    assert not condition_of(harness, "a")
    assert "waiting for the resourceclaim controller" in (await diagnosis(harness)).reasons[0].nearest_miss
    claim = device_claim("made")
    claim["metadata"]["ownerReferences"] = [{"uid": pod["metadata"]["uid"], "controller": True}]
    harness.put(claim)
    await harness.set_status("Pod", "a", resourceClaimStatuses=[{"name": "t", "resourceClaimName": "made"}])
    await settle(harness, 4)
    assert node_of(harness, "a") == "n1"


async def test_a_device_that_another_scheduler_takes_before_the_write_is_given_up(stage):
    harness = await stage(device_slice("n1", 2), *user("a"))
    held = (await harness.service.plan(PlanRequest(named("a"), "test"))).result.reservation
    harness.put(allocated(device_claim("other"), "n1"))
    harness.pump()
    with pytest.raises(PlacementError, match="n1/d0 is now in use"):
        await harness.bind(held.id, owner="test")
    await settle(harness, 4)
    assert devices(harness)["a"] == ["n1/d1"]


async def test_the_best_entry_of_a_prioritized_list_outweighs_an_emptier_node(stage):
    claim = device_claim("a")
    options = [{"name": f"x{count}", "deviceClassName": "gpu", "count": count} for count in (2, 1)]
    claim["spec"]["devices"]["requests"] = [{"name": "gpu", "firstAvailable": options}]
    harness = await stage(device_slice("n1"), device_slice("n3", 2), claim, pod_json(resourceClaims=uses("a")))
    await settle(harness)
    assert devices(harness) == {"a": ["n3/d0", "n3/d1"]}


async def test_a_pod_is_bound_when_the_binding_conditions_are_true(stage):
    harness = await stage(device_slice("n1", **ATTACHED), *user("a"))
    await settle(harness, 30)
    assert not node_of(harness, "a")
    assert "the condition Attached of device gpu.example.com/n1/d0" in harness.reservations[0].waiting_for
    await report(harness, "a", "Attached")
    await settle(harness)
    assert node_of(harness, "a") == "n1"


@pytest.mark.parametrize("how", ["failure", "time-out", "deletion"])
async def test_a_device_that_never_becomes_ready_is_freed(stage, how):
    harness = await stage(device_slice("n1", **ATTACHED), *user("a"))
    await settle(harness)
    assert devices(harness) == {"a": ["n1/d0"]}
    await harness.delete("ResourceSlice", "n1", "")
    if how == "failure":
        await report(harness, "a", "Broken")
    elif how == "deletion":
        await harness.delete("Pod", "a")
    else:
        harness.clock.advance(601)
    await settle(harness, 2)
    assert devices(harness) == {"a": []}
    assert not harness.reservations


@pytest.mark.parametrize(("given", "seconds"), [("6s", 6), ("10m0s", 600), ("1h", 3600)])
@pytest.mark.parametrize("is_gang", [False, True], ids=["a Pod", "a gang"])
async def test_the_profile_says_how_long_a_device_may_take(stage, given, seconds, is_gang):
    plugin = PluginConfig("DynamicResources", arguments={"bindingTimeout": given})
    config = Config(profiles=(ProfileConfig("default", (plugin,)),))
    pods = [pod_json(resourceClaims=uses("a"))]
    if is_gang:
        pods = [pod_group(), member_pod("a", resourceClaims=uses("a")), member_pod("without-claims")]
    harness = await stage(device_slice("n1", **ATTACHED), device_claim("a"), *pods, config=config)
    await settle(harness)
    await harness.delete("ResourceSlice", "n1", "")
    harness.clock.advance(seconds - 3)
    await settle(harness, 1)
    assert devices(harness) == {"a": ["n1/d0"]}
    await settle(harness, 4)
    assert devices(harness) == {"a": []}
    assert not harness.reservations


@pytest.mark.parametrize(("users", "expected"), [([], "n1"), ([pod_json("b", on="n3")], "")], ids=["idle", "in use"])
async def test_a_claim_that_keeps_a_pod_from_its_node_is_deallocated_only_if_idle(stage, users, expected):
    claim = allocated(device_claim("c"), "n3", users=users)
    pod = pod_json(resourceClaims=uses("c"), nodeSelector={RACK: "a"})
    harness = await stage(device_slice("n1"), device_slice("n3"), claim, pod, *users)
    await settle(harness, 8)
    assert (node_of(harness, "a"), devices(harness)["c"]) == (expected, [f"{expected or 'n3'}/d0"])


async def test_an_extended_resource_gets_a_claim_only_on_a_node_that_does_not_advertise_it(stage):
    advertising = node_json("n0", cpu="64")
    advertising["status"]["allocatable"][GPU] = "1"
    harness = await stage(advertising, device_slice("n2"), *map(extended_user, "abc"))
    await settle(harness)
    assert [node_of(harness, name) for name in "abc"] == ["n0", "n2", ""]
    ((name, found),) = devices(harness).items()
    assert (name.rpartition("-")[0], found) == ("b-extended-resources", ["n2/d0"])
    status = harness.api.get(harness.ref("Pod", "b"))["status"]["extendedResourceClaimStatus"]
    assert status["resourceClaimName"] == name


async def test_the_class_cache_forgets_that_devices_backed_an_extended_resource(stage):
    harness = await stage(device_slice("n2", 3), extended_user("a"))
    await settle(harness, 8)
    await harness.change("DeviceClass", "gpu", {"spec": {"extendedResourceName": "example.com/other"}}, "")
    harness.put(extended_user("b"))
    await settle(harness, 8)
    assert [node_of(harness, name) for name in "ab"] == ["n2", ""]


@pytest.mark.parametrize("is_member", [False, True], ids=["Pod", "gang"])
@pytest.mark.parametrize(
    ("resource", "is_new"),
    [
        pytest.param("example.com/late", True, id="new class"),
        pytest.param("example.com/late", False, id="changed class"),
        pytest.param("deviceclass.resource.kubernetes.io/late", True, id="implicit name"),
    ],
)
async def test_a_class_that_starts_to_back_an_extended_resource_wakes_its_pods(stage, resource, is_new, is_member):
    containers = [{"name": "main", "image": "i", "resources": {"limits": {resource: 1}}}]
    grouped = {"schedulingGroup": {"podGroupName": "g"}} if is_member else {}
    harness = await stage(device_slice("n2"), pod_group("g", 1), pod_json("a", containers=containers, **grouped))
    await settle(harness, 8)
    assert node_of(harness, "a") == ""
    if is_new:
        harness.put(device_class("late", extendedResourceName="example.com/late"))
    else:
        await harness.change("DeviceClass", "gpu", {"spec": {"extendedResourceName": resource}}, "")
    await settle(harness, 8)
    assert node_of(harness, "a") == "n2"


async def test_the_claim_for_an_extended_resource_is_deleted_if_the_pod_is_not_bound(stage):
    harness = await stage(device_slice("n1", **ATTACHED), extended_user("a"))
    await settle(harness)
    (name,) = devices(harness)
    await harness.delete("ResourceSlice", "n1", "")
    await report(harness, name, "Broken")
    await settle(harness)
    assert not devices(harness)


async def test_a_leftover_claim_for_other_extended_resources_is_replaced(stage):
    pod = extended_user("a", status={"extendedResourceClaimStatus": {"resourceClaimName": "old"}})
    old = allocated(device_claim("old"), "n1", users=[pod])
    old["metadata"] |= {
        "ownerReferences": [{"uid": pod["metadata"]["uid"], "controller": True}],
        "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
    }
    advertising = node_json("n0")
    advertising["status"]["allocatable"][GPU] = "1"
    harness = await stage(advertising, old, pod)
    await settle(harness, 8)
    assert (node_of(harness, "a"), devices(harness)) == ("n0", {})
    assert "extendedResourceClaimStatus" not in harness.api.get(harness.ref("Pod", "a"))["status"]


async def test_a_gang_that_lacks_one_device_allocates_none(stage):
    members = [each for n in "xyz" for each in (device_claim(n), member_pod(n, resourceClaims=uses(n)))]
    harness = await stage(device_slice("n1", 2), pod_group("g", 3), *members)
    await settle(harness)
    assert not any(devices(harness).values())
    harness.put(device_slice("n2"))
    await settle(harness, 8)
    assert sorted(node_of(harness, name) for name in "xyz") == ["n1", "n1", "n2"]


async def test_a_gang_whose_device_fails_binds_no_member_and_keeps_no_device(stage):
    members = [each for n in "xy" for each in (device_claim(n), member_pod(n, resourceClaims=uses(n)))]
    harness = await stage(device_slice("n1", **ATTACHED), device_slice("n2"), pod_group(), *members)
    await settle(harness)
    assert devices(harness) == {"x": ["n1/d0"], "y": ["n2/d0"]}
    await harness.delete("ResourceSlice", "n1", "")
    await report(harness, "x", "Broken")
    await settle(harness)
    assert (node_of(harness, "x"), node_of(harness, "y"), devices(harness)) == ("", "", {"x": [], "y": []})


@pytest.mark.parametrize("of_group", [True, False], ids=["of the group", "of the members"])
@pytest.mark.parametrize("rack_wide", [True, False], ids=["one pool for the rack", "a pool on each Node"])
async def test_a_shared_claim_is_allocated_where_the_whole_gang_fits(stage, of_group, rack_wide):
    """The Nodes of rack c score best and have the shared device, but only two cards for the three members."""
    nodes = [node_json(f"c{number}", cpu="64", labels={RACK: "c"}) for number in range(40)]
    nic, card = ({"selectors": selectors(f"{sign}has(device.attributes['{DRIVER}'].card)")} for sign in ("!", ""))
    cards = [
        device_slice(f"card-{n}", 2, where={"nodeName": n}, attributes={"card": {"bool": True}})
        for n in ("c0", "n2", "n3")
    ]
    pools = [device_slice("c", where=labelled(RACK, "c"))] if rack_wide else [device_slice(f"c{n}") for n in range(40)]
    group = pod_group("g", 3, **({"resourceClaims": uses("c")} if of_group else {}))
    members = [each for n in "xyz" for each in (device_claim(n, **card), member_pod(n, resourceClaims=uses("c", n)))]
    harness = await stage(
        *nodes, *pools, *cards, device_slice("b", where=labelled(RACK, "b")), device_claim("c", **nic), group, *members
    )
    await settle(harness)
    await settle(harness)
    assert {node_of(harness, name) for name in "xyz"} == {"n2", "n3"}
    claim = harness.api.get(harness.ref(CLAIM, "c"))
    assert sorted(each["name"] for each in claim["status"]["reservedFor"]) == (["g"] if of_group else [*"xyz"])


async def test_a_nominated_pod_holds_its_devices(stage):
    nominee = pod_json("n", resourceClaims=uses("n"), priority=5, status={"nominatedNodeName": "n1"})
    harness = await stage(device_slice("n1"), device_slice("n2"), device_claim("n"), nominee, *user("a"))
    answer = await harness.service.filter(FilterRequest(named("a")))
    assert [row.candidate.name for row in answer.rows if not row.rejections] == ["n2"]


LARGE = f"device.attributes['{DRIVER}'].model == 'large'"
SMALL = {"attributes": {"model": {"string": "small"}}}


@pytest.mark.parametrize(
    ("things", "node", "text"),
    [
        pytest.param(
            [device_slice("n1"), device_slice("n2", 3), allocated(device_claim("b"), "n2"), *user("a", 3)],
            "n2",
            "claim ns/a, request gpu: needs 3 devices of class gpu, 2 free (1 in use)",
            id="too few",
        ),
        pytest.param(
            [device_slice("n3", 2, **SMALL), *user("a", selectors=selectors(LARGE))],
            "n3",
            f"claim ns/a, request gpu: needs 1 device of class gpu, 0 free (2 not matching {LARGE})",
            id="selector",
        ),
        pytest.param(
            [device_slice("n2", taints=[{"key": "k", "effect": "NoSchedule"}]), *user("a")],
            "n2",
            "0 free (1 tainted)",
            id="taint",
        ),
        pytest.param(
            [device_slice("n2"), *user("a", selectors=selectors(LARGE))],
            None,
            "claim ns/a, request gpu: selector #0 on device gpu.example.com/n2/d0: no such key: model",
            id="bad selector",
        ),
        pytest.param(user("a", deviceClassName="tpu"), None, "device class tpu does not exist", id="class"),
        pytest.param(user("a")[1:], None, 'resourceclaim "a" not found', id="claim"),
        pytest.param([pod_json(resourceClaims=from_template("t"))], None, 'template "t" not found', id="template"),
        pytest.param(
            [device_slice("n2"), extended_user("a", 2)],
            "n2",
            "extended resource example.com/gpu, request container-0-request-0: needs 2 devices of class gpu, 1 free",
            id="extended resource",
        ),
    ],
)
async def test_the_nearest_miss_names_what_is_at_fault(stage, things, node, text):
    (reason,) = (await diagnosis(await stage(*things))).reasons
    assert text in reason.nearest_miss
    assert (reason.nearest and reason.nearest.name) == node


async def test_a_bad_selector_fails_only_its_own_pod(stage):
    harness = await stage(device_slice("n1"), *user("a", selectors=selectors("1 +")), *user("b"))
    await settle(harness)
    assert "invalid device request or selector" in condition_of(harness, "a")["message"]
    assert node_of(harness, "b") == "n1"


async def test_without_the_opt_in_questions_are_answered_and_nothing_is_allocated(stage):
    other = pod_json("other", scheduler="default-scheduler", resourceClaims=uses("a"))
    harness = await stage(device_slice("n1"), *user("a"), extended_user("b"), other, claims=OFF)
    await settle(harness)
    assert devices(harness) == {"a": []}
    assert "set kinds.pod.allocateDevices" in condition_of(harness, "a")["message"]
    answers = [await diagnosis(harness, name) for name in ("other", "a", "b")]
    assert [(each.feasible, len(each.caveats)) for each in answers] == [(1, 0), (1, 1), (0, 1)]


@pytest.mark.parametrize("kind", ["DeviceClass", "ResourceSlice", "DeviceTaintRule", CLAIM])
async def test_a_resource_that_cannot_be_listed_blocks_only_pods_with_claims(stage, kind):
    advertising = node_json("n0")
    advertising["status"]["allocatable"][GPU] = "1"
    harness = await stage(advertising, device_slice("n1"), *user("a"), extended_user("b"))
    harness.service.ingest.replace(Listing(kind, 0, [], absent=Absence.FORBIDDEN))
    await settle(harness)
    assert f"cannot list {kind.lower()}" in condition_of(harness, "a")["message"]
    assert (node_of(harness, "a"), node_of(harness, "b")) == ("", "n0")


async def test_a_missing_right_to_write_is_named(stage):
    harness = await stage(device_slice("n1"), *user("a"))
    harness.store.failures.append(RefusedError("forbidden", code=403, reason="Forbidden"))
    await settle(harness)
    assert "needs the right to patch resourceclaims" in condition_of(harness, "a")["message"]


@pytest.mark.parametrize(
    ("request_", "device", "caveat"),
    [
        pytest.param({"derivedAttributes": [{"name": "x"}]}, {}, "a field that is not GA", id="claim"),
        pytest.param({}, {"attributes": {"id": {"float": 0.5}}}, "fields that are not GA are skipped", id="device"),
        pytest.param({"selectors": selectors("isURL('x')")}, {}, "CEL function", id="function"),
    ],
)
async def test_what_berth_cannot_evaluate_gets_a_caveat_and_no_device(stage, request_, device, caveat):
    harness = await stage(device_slice("n1", **device), *user("a", **request_))
    await settle(harness)
    assert caveat in "".join((await diagnosis(harness)).caveats)
    assert (node_of(harness, "a"), devices(harness)) == ("", {"a": []})


async def test_without_the_cel_library_a_pod_with_selectors_has_a_caveat(stage, monkeypatch):
    monkeypatch.setattr(cel_selectors, "has_library", lambda: False)
    monkeypatch.setattr(cel_selectors, "_short_selectors", cel_selectors._compile)
    harness = await stage(device_slice("n1"), *user("a"))
    await settle(harness)
    assert "[all]" in condition_of(harness, "a")["message"]


@pytest.mark.parametrize("is_member", [False, True], ids=["Pods", "gang"])
async def test_the_condition_has_the_error_of_a_selector_and_no_name_of_another_pod(stage, is_member):
    grouped = {"schedulingGroup": {"podGroupName": "g"}} if is_member else {}
    pods = [pod_json(name, resourceClaims=uses(f"claim-{name}"), **grouped) for name in "ab"]
    claims = [device_claim(f"claim-{name}", selectors=selectors(LARGE)) for name in "ab"]
    harness = await stage(device_slice("n2"), pod_group(), *claims, *pods)
    await settle(harness, 4)
    for name in "ab":
        message = condition_of(harness, name)["message"]
        assert "request gpu: selector #0 on device gpu.example.com/n2/d0: no such key: model" in message
        assert "claim-" not in message


async def test_a_device_without_a_node_plugin_waits_for_a_node_that_declares_the_feature(stage):
    pool = device_slice("fabric", where={"allNodes": True, "skipNodeOperations": ["*"]})
    harness = await stage(pool, *user("a"))
    await settle(harness)
    assert "Node feature DRAOptionalNodeOperations" in (await diagnosis(harness)).reasons[0].nearest_miss
    await harness.set_status("Node", "n3", namespace="", declaredFeatures=["DRAOptionalNodeOperations"])
    await settle(harness, 4)
    assert node_of(harness, "a") == "n3"
    assert results_of(harness.api.get(harness.ref(CLAIM, "a")))[0]["skipNodeOperations"] == ["*"]
    harness.put(pod_json("b", resourceClaims=uses("a"), nodeSelector={RACK: "a"}))
    await settle(harness)
    assert not node_of(harness, "b")


@pytest.mark.parametrize("source", ["slice", "incomplete pool", "rule"])
@pytest.mark.parametrize(
    ("effect", "tolerations", "want"),
    [
        pytest.param("NoExecute", [], "", id="NoExecute"),
        pytest.param("NoExecute", [{"key": "other", "operator": "Exists"}], "", id="another toleration"),
        pytest.param("NoExecute", [{"key": "broken", "operator": "Exists"}], "n1", id="tolerated"),
        pytest.param("NoSchedule", [], "n1", id="NoSchedule"),
    ],
)
async def test_no_pod_joins_a_claim_whose_device_would_evict_it(stage, source, effect, tolerations, want):
    owner = pod_json("owner", on="n1", resourceClaims=uses("c"))
    claim = allocated(device_claim("c", tolerations=tolerations), "n1", users=[owner])
    pool = device_slice("n1", taints=[] if source == "rule" else [{"key": "broken", "effect": effect}])
    pool["spec"]["pool"]["resourceSliceCount"] += source == "incomplete pool"
    rules = [taint_rule(effect, device="d0")] if source == "rule" else []
    harness = await stage(pool, *rules, owner, claim, pod_json(resourceClaims=uses("c")))
    await settle(harness)
    assert (node_of(harness, "a"), devices(harness)) == (want, {"c": ["n1/d0"]})
