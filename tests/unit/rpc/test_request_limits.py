"""What a request multiplies is refused before it is expanded, and the rest is handled in short steps."""

import asyncio
from functools import cache
from types import SimpleNamespace

import pytest

import berth
from berth import whatif
from berth.v1.placement_service_pb2 import FilterRequest
from berth.v1.preemption_pb2 import PreviewPreemptionRequest
from berth.v1.simulation_pb2 import SimulateRequest
from berth_server.api.errors import PlacementError, Reason
from berth_server.api.requests import MAX_MEMBERS, MAX_VALUES
from berth_server.inspection.simulate import limits, simulator
from berth_server.objects.steps import STEP_SECONDS
from berth_server.placement.context.manifests import ManifestItemBuilder
from berth_server.rpc.codec import by_name, manifest
from berth_server.rpc.codec.simulation import MAX_DEVICES, MAX_SHARED
from berth_server.rpc.deadlines import CallDeadlines
from berth_server.rpc.server import MAX_REQUEST_BYTES
from berth_server.rpc.servicers import GroupServicer, InspectionServicer, PlacementServicer
from berth_server.state.fork import Fork
from testkit.groups.group_objects import stage
from testkit.pods import node_json
from testkit.rpc.largest_reads import HOST, ZONE, claim, dry_runs, gang_member, largest_reads, plain_pod, stateful_set

CONTEXT = SimpleNamespace(time_remaining=lambda: None, peer=lambda: "unix:")
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
POD = plain_pod("ns", "p")
MANY = 40
PODS = [plain_pod("ns", f"p{number}") for number in range(MANY)]
GANG = berth.inline_group(*(gang_member(pod, MANY) for pod in PODS))


@pytest.fixture
async def harness():
    return await stage(node_json("n1", cpu="4", labels={HOST: "n1", ZONE: "a"}))


async def call(harness, request):
    deadlines, rpc = CallDeadlines(clock=harness.clock), type(request).__name__.removesuffix("Request")
    servicers = (
        PlacementServicer(harness.service, deadlines),
        GroupServicer(harness.service, deadlines),
        InspectionServicer(harness.inspector, deadlines, harness.log),
    )
    (servicer,) = (servicer for servicer in servicers if hasattr(servicer, rpc))
    return await getattr(servicer, rpc)(request, CONTEXT)


def simulation(*steps, objects=(), **fields):
    objects = [berth.manifest(each).manifest for each in objects]
    return SimulateRequest(steps=map(whatif.step, steps or [POD]), objects=objects, **fields)


def filtering(**spec):
    return FilterRequest(item=berth.manifest(plain_pod("ns", "p", **spec)))


def related(kind, count=1, **content):
    return [{"kind": kind, "metadata": {"name": f"o{at}", "namespace": "ns"}, **content} for at in range(count)]


def names(count):
    return {f"example.com/n{number}": "1" for number in range(count)}


def nodes_with(key, value, operator="In", times=1):
    return {
        "nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": operator, "values": [value]}] * times}]
    }


def repelling(count, **term):
    return filtering(affinity={"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, **term}] * count}})


def volumes(key, values):
    specs = [{"nodeAffinity": {"required": nodes_with(key, str(value))}} for value in values]
    return [{"kind": "PersistentVolume", "metadata": {"name": f"v{at}"}, "spec": spec} for at, spec in enumerate(specs)]


def slices(count, devices=1, **spec):
    devices = [{"name": f"d{number}"} for number in range(devices)]
    return related("ResourceSlice", count, spec={"driver": "d", "pool": {"name": "p"}, "devices": devices, **spec})


def copies_of_a_node(count):
    change = whatif.add(whatif.node("n1"))
    change.add.count = count
    return [change]


DEFAULTS = related("LimitRange", spec={"limits": [{"type": "Container", "default": names(200)}]})
MEMBERS_WITH_CLAIMS = berth.inline_group(stateful_set(gang_member(POD, 1), MAX_MEMBERS, 20))
REFUSED = {
    "values": (simulation(stateful_set(POD, 64, MAX_VALUES // 8), update=True), r"spec.volumeClaimTemplates: has 625"),
    "long-name": (filtering(priorityClassName="x" * 513), r"spec.priorityClassName: a key or a name"),
    "long-key": (filtering(nodeSelector={"x" * 513: ""}), "at most 512 characters"),
    "claim-templates": (simulation(stateful_set(POD, 1, 61)), "257 points.*volumeClaimTemplates"),
    "labels": (simulation(POD | {"metadata": {"labels": names(256)}}), "in labels"),
    "containers": (filtering(initContainers=[{}] * 256), "in containers"),
    "resources": (filtering(containers=[{"resources": {"limits": names(32)}}]), "in resources"),
    "resources-of-a-run": (simulation({"kind": "Run", "spec": {"resources": {"requests": names(33)}}}), "33 entries"),
    "host-ports": (filtering(hostNetwork=True, containers=[{"ports": [{"containerPort": 1}] * 128}]), "in ports"),
    "disks": (filtering(volumes=[{"rbd": {}}] * 128), "in volumes"),
    "device-claims": (filtering(resourceClaims=[{}] * 64), "in resourceClaims"),
    "node-selector": (filtering(nodeSelector=names(128)), "in nodeSelector"),
    "comparisons": (filtering(affinity={"nodeAffinity": {REQUIRED: nodes_with(HOST, "1", "Gt", 8)}}), "in affinity"),
    "terms": (repelling(32), "in affinity"),
    "terms-across-namespaces": (repelling(6, namespaceSelector={}), "in affinity"),
    "values-of-a-term": (repelling(1, labelSelector={"matchExpressions": [{"values": ["a"] * 256}]}), "in affinity"),
    "spreads": (filtering(topologySpreadConstraints=[{"topologyKey": HOST}] * 32), "in topologySpreadConstraints"),
    "added-by-admission": (simulation(objects=DEFAULTS), "in resources"),
    "policies-times-containers": (
        simulation(plain_pod("ns", "p", containers=[{}] * 99), objects=DEFAULTS),
        "LimitRanges",
    ),
    "replicas-times-claims": (simulation(stateful_set(POD, 10**9, 2), update=True), r"spec.replicas: .*64 MiB"),
    "replicas-times-text": (
        simulation(stateful_set(plain_pod("ns", "p", x="x" * 2**16), 2000, 0), update=True),
        "64 MiB",
    ),
    "planned-members-times-claims": (MEMBERS_WITH_CLAIMS, "64 MiB"),
    "simulated-members-times-claims": (simulation(MEMBERS_WITH_CLAIMS), "64 MiB"),
    "nodes-times-slices": (simulation(objects=slices(20, nodeName="n1"), changes=copies_of_a_node(5000)), "add.count"),
    "devices": (simulation(objects=slices(6, MAX_DEVICES // 5, nodeName="n1")), r"objects\[5\].spec.devices"),
    "shared-slices": (simulation(objects=slices(MAX_SHARED + 1, allNodes=True)), "several Nodes"),
    "shared-volumes": (simulation(objects=volumes(ZONE, range(MAX_SHARED + 1))), "several Nodes"),
    "taint-rules": (simulation(objects=related("DeviceTaintRule", MAX_SHARED + 1)), "several Nodes"),
}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(("request_", "want"), REFUSED.values(), ids=REFUSED)
async def test_a_request_past_a_limit_gets_one_error(harness, request_, want):
    with pytest.raises(PlacementError, match=want) as caught:
        await call(harness, request_)
    assert (caught.value.reason, len(caught.value.violations)) == (Reason.INVALID_FIELD, 1)


@pytest.mark.parametrize(
    "objects", [pytest.param(volumes(HOST, range(99)), id="local"), pytest.param(volumes(ZONE, "abc" * 33), id="zonal")]
)
async def test_ordinary_volumes_are_not_limited(harness, objects):
    assert (await call(harness, simulation(objects=objects))).fits


LONG_TEXTS = dict.fromkeys(("example.com/ssh-key", "publicKey", "name"), "x" * 700)


@pytest.mark.parametrize(
    "request_",
    [
        pytest.param(simulation(POD | {"metadata": {"annotations": LONG_TEXTS}}), id="annotations"),
        pytest.param(filtering(volumes=[{"name": "v", "csi": {"volumeAttributes": LONG_TEXTS}}]), id="attributes"),
        pytest.param(filtering(volumes=[{"name": "v", "flexVolume": {"options": LONG_TEXTS}}]), id="options"),
        pytest.param(simulation(objects=related("StorageClass", parameters=LONG_TEXTS)), id="parameters"),
        pytest.param(simulation(objects=related("StorageClass", parameters={"a": [LONG_TEXTS]})), id="nested"),
    ],
)
async def test_free_text_is_no_name(harness, request_):
    assert not (await call(harness, request_)).verdict.invalid_fields


largest = cache(largest_reads)


@pytest.mark.costly
@pytest.mark.parametrize(
    "rpc", ["Filter", "Score", "Plan", "PlanBatch", "PlanGroup", "Explain", "PreviewPreemption", "Simulate"]
)
async def test_the_largest_reads_are_accepted(harness, rpc, monkeypatch):
    """A simulation gets no time to place anything: every limit that refuses comes before that."""
    monkeypatch.setattr(simulator, "MAX_SECONDS", 0.0)
    requests = {case: request for case, (name, request) in largest("ns").items() if name == rpc}
    assert requests
    for case, request in requests.items():
        assert request.ByteSize() <= MAX_REQUEST_BYTES, case
        response = await call(harness, request)
        for result in [each.response for each in response.results] if rpc == "PlanBatch" else [response]:
            assert result.HasField("verdict"), case
            assert not result.verdict.invalid_fields, case
            assert result.verdict.reason not in ("Forbidden", "NotJudged"), case


LOOPS = {
    "plans": dry_runs(PODS),
    "members": GANG,
    "preempting-members": PreviewPreemptionRequest(inline_group=GANG.inline_group),
    "steps": simulation(*PODS),
    "updated-steps": simulation(*PODS, update=True),
    "objects": simulation(objects=[claim("ns", f"c{number}") for number in range(MANY)]),
    "claims": simulation(stateful_set(POD, 1, MANY)),
    "updated-replicas": simulation(stateful_set(POD, MANY, 1), update=True),
    "members-with-claims": simulation(berth.inline_group(stateful_set(gang_member(POD, 1), MANY, 1))),
    "slices-of-a-node": simulation(objects=slices(MANY, nodeName="n1"), changes=copies_of_a_node(2)),
    "remedies": simulation(plain_pod("ns", "all", cpu="4"), GANG, remedies=True),
}


@pytest.mark.one_in(5)
@pytest.mark.parametrize("request_", LOOPS.values(), ids=LOOPS)
async def test_loops_over_a_request_yield_by_elapsed_time(harness, request_, monkeypatch):
    """To decode, admit, store or encode one object takes a whole step of the virtual clock."""
    work = [0]

    def slowed(function):
        def slowly(*arguments):
            harness.clock.advance(STEP_SECONDS)
            work[-1] += 1
            return function(*arguments)

        return slowly

    for owner, name in (
        (manifest, "_complete_metadata"),
        (ManifestItemBuilder, "admit"),
        (Fork, "put_related"),
        (by_name.MessageEncoder, "_fill"),
    ):
        monkeypatch.setattr(owner, name, slowed(getattr(owner, name)))
    running = asyncio.create_task(call(harness, request_))
    while not running.done():
        work.append(0)
        await asyncio.sleep(0)
    await running
    assert sum(work) >= MANY
    assert max(work) <= 4


async def test_copies_that_are_created_one_by_one_end_at_the_limit(harness, monkeypatch):
    monkeypatch.setattr(limits, "MAX_CREATED_BYTES", 3 * 1024)
    (result,) = (await call(harness, simulation(stateful_set(POD, 9, 0)))).results
    assert (result.placed, result.reason) == (3, "LimitReached")


async def test_a_response_is_not_built_past_its_limit(harness, monkeypatch):
    size = (await call(harness, GANG)).ByteSize()
    monkeypatch.setattr(by_name, "MAX_RESPONSE_BYTES", size)
    await call(harness, GANG)
    monkeypatch.setattr(by_name, "MAX_RESPONSE_BYTES", size // 2)
    with pytest.raises(PlacementError, match="The response would be larger"):
        await call(harness, GANG)
