"""The allocator and the selectors, against verdicts recorded from kube-scheduler 1.38."""

import json
from pathlib import Path

import pytest

from berth_server.kinds.pod.devices import objects
from berth_server.kinds.pod.devices.allocator import AllocationError, Search, SearchLimitError, UnusablePoolError
from berth_server.kinds.pod.devices.amounts import amount_of
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.selectors import UNKNOWN_FUNCTION, limitation, verdict
from berth_server.objects.decode import Decoder

VECTORS = Path(__file__).parents[4] / "vectors"
SELECTORS = json.loads((VECTORS / "selectors.json").read_text())
DECODER = Decoder([objects.ResourceSlice, objects.DeviceClass, objects.DeviceTaintRule, objects.ResourceClaim])
NEED_MORE_THAN_A_SEARCH = ("allocated", "missing", "extended", "gang", "group", "template")
WORLDS = [
    each
    for each in sorted((VECTORS / "claims").glob("dra-*.json"))
    if not any(word in each.stem for word in NEED_MORE_THAN_A_SEARCH)
]


def related(manifests):
    known = [each for each in manifests if each["kind"] in DECODER]
    return [objects.related_of(DECODER.decode(each["kind"], json.dumps(each).encode())) for each in known]


def index_of(manifests):
    index = DeviceIndex()
    for each in related(manifests):
        index.apply(None, each)
    return index


def manifest(kind, **spec):
    return {"kind": kind, "metadata": {"name": "x"}, "spec": spec}


def slice_of(devices, driver="d"):
    pool = {"name": "p", "resourceSliceCount": 1}
    return manifest("ResourceSlice", driver=driver, pool=pool, allNodes=True, devices=devices)


def properties(driver):
    index = index_of([slice_of([{"name": "d0", **SELECTORS["devices"][driver]}], driver)])
    return index.site("n", {}).devices[0].properties


def solutions(world):
    """Return the picks on each feasible Node, and the Pod's claims."""
    index = index_of(world["objects"])
    pod = next(each for each in world["objects"] if each["kind"] == "Pod" and each["metadata"]["name"] == "pod")
    claims = [index.claims["lab", each["resourceClaimName"]] for each in pod["spec"]["resourceClaims"]]
    found = {}
    for node in (each["metadata"] for each in world["objects"] if each["kind"] == "Node"):
        site = index.site(node["name"], node["labels"])
        try:
            found[node["name"]] = Search([each.requests for each in claims], index.classes, site, index.uses, 99).run()
        except UnusablePoolError:
            continue
        except AllocationError:
            assert world["reason"] == "SchedulerError"
            return {}, claims
    return {name: picks for name, picks in found.items() if picks is not None}, claims


@pytest.mark.parametrize("path", WORLDS, ids=lambda path: path.stem)
def test_the_search_finds_the_recorded_nodes_and_devices(path):
    world = json.loads(path.read_text())
    found, claims = solutions(world)
    assert sorted(found) == world["feasible"]
    if world.get("node"):
        written = [
            (write["name"], each["request"], each["pool"], each["device"], each.get("consumedCapacity", {}))
            for write in world["writes"]
            if write["resource"] == "resourceclaims/status"
            for each in write["change"]["status"]["allocation"].get("devices", {}).get("results", ())
        ]
        assert [
            (
                claims[pick.claim].name,
                pick.option.name,
                *pick.device.id[1:],
                {pick.device.capacity[name].name: amount for name, amount in (pick.share or {}).items()},
            )
            for pick in found[world["node"]]
        ] == [(*head, {name: amount_of(each) for name, each in share.items()}) for *head, share in written]


def test_the_index_is_empty_after_every_object_is_removed():
    index = DeviceIndex()
    for path in WORLDS:
        every = related(json.loads(path.read_text())["objects"])
        for each in every:
            index.apply(None, each)
        index.site("n1", {})
        for each in every:
            index.apply(each, None)
        assert not any(vars(index).values())


@pytest.mark.parametrize("case", SELECTORS["cases"], ids=lambda case: case["name"])
def test_a_selector_gives_the_recorded_verdict(case):
    found = verdict(case["expression"], properties(case["driver"]))
    if case["name"] == "version-is-no-string":
        assert found is False, "a known difference: Kubernetes reports an error"
    elif isinstance(case["result"], bool):
        assert found is case["result"]
    else:
        assert isinstance(found, str)


MANY = str(list(range(100)))


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        pytest.param(f"{MANY}.all(a, {MANY}.all(b, {MANY}.all(c, true)))", "too expensive", id="cost"),
        pytest.param("true" + " " * 11_000, "longer than", id="length"),
        pytest.param("device.driver ==", "does not compile", id="syntax"),
        pytest.param("device.attributes['x'].model == 1", "no such key: model", id="key"),
    ],
)
def test_a_bad_selector_returns_a_message(expression, message):
    assert message in verdict(expression, properties("gpu.amd.com"))


def test_a_function_that_berth_lacks_is_a_limitation():
    assert limitation("isURL(device.driver)") == UNKNOWN_FUNCTION


def search_for_too_many(*, distinct):
    """Search for 16 devices among 15."""
    devices = [{"name": f"d{each}", "attributes": {"id": {"int": each}}} for each in range(15)]
    requests = [{"name": f"r{each}", "exactly": {"deviceClassName": "x"}} for each in range(16)]
    constraints = [{"distinctAttribute": "d/id"}] if distinct else []
    claim = manifest("ResourceClaim", devices={"requests": requests, "constraints": constraints})
    index = index_of([slice_of(devices), manifest("DeviceClass"), claim])
    return Search([index.claims["", "x"].requests], index.classes, index.site("n", {}), index.uses, 100).run()


def test_interchangeable_devices_are_tried_once():
    assert search_for_too_many(distinct=False) is None


def test_the_search_is_bounded():
    with pytest.raises(SearchLimitError):
        search_for_too_many(distinct=True)
