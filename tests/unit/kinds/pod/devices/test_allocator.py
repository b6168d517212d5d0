"""The allocator and the selectors, against verdicts recorded from kube-scheduler 1.38."""

import json
from pathlib import Path

import pytest

from berth_server.kinds.pod.devices.allocator import DeviceSearch
from berth_server.kinds.pod.devices.index import DeviceIndex
from berth_server.kinds.pod.devices.selectors import UNKNOWN_FUNCTION, limitation, verdict
from testkit.objects.device_index import VIEW, device_object, index_of, related, site_of, slice_of
from testkit.objects.devices import RECORDED, recorded

VECTORS = Path(__file__).parents[4] / "vectors"
SELECTORS = json.loads((VECTORS / "selectors.json").read_text())


def properties(driver):
    index = index_of([slice_of([{"name": "d0", **SELECTORS["devices"][driver]}], driver)])
    return site_of(index).devices[0].properties


def test_the_index_is_empty_after_every_object_is_removed():
    index = DeviceIndex()
    for path in RECORDED:
        every = related(recorded(path)["objects"])
        for each in every:
            index.apply(None, each)
        site_of(index)
        for each in every:
            index.apply(each, None)
        held = (*vars(index).values(), *vars(index.usage).values())
        assert not any(each for each in held if isinstance(each, dict) and each is not VIEW.pool.facets)


@pytest.mark.parametrize(
    "expression",
    [
        "device.attributes['d'].id == 1",
        "device.attributes['d'].?id.orValue(0) == 1",
        "device.attributes['d']['i' + 'd'] == 1",
        "device.attributes['d'].exists(name, device.attributes['d'][name] == 1)",
        "cel.bind(all, device.attributes, all['d'].id == 1)",
        "device.attributes['d'].size() == 2 && device.attributes['d'].id / 1 == 1",
        "device . attributes['d'].id == 1",
    ],
)
def test_devices_share_a_verdict_only_if_the_selector_cannot_tell_them_apart(expression):
    devices = [{"name": f"d{n}", "attributes": {"id": {"int": n}, "other": {"int": 7}}} for n in range(3)]
    found = site_of(index_of([slice_of(devices)])).devices
    assert [verdict(expression, each.properties) for each in found] == [False, True, False]


@pytest.mark.parametrize("case", SELECTORS["cases"], ids=lambda case: case["name"])
def test_a_selector_gives_the_recorded_verdict(case):
    found = verdict(case["expression"], properties(case["driver"]))
    if case["name"] == "version-is-no-string":
        assert found is False, "a known difference: Kubernetes reports an error"
    elif isinstance(case["result"], bool):
        assert found is case["result"]
    else:
        assert isinstance(found, str)


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        pytest.param("true" + " " * 11_000, "longer than", id="length"),
        pytest.param("device.driver ==", "does not compile", id="syntax"),
        pytest.param("device.attributes['x'] == )", "does not compile: 1:27: Syntax", id="position"),
        pytest.param("devise.driver == 'x'", "undeclared reference to 'devise.driver'", id="variable"),
        pytest.param("devise.driver.startsWith('x')", "undeclared reference to 'devise.driver'", id="receiver"),
        pytest.param("device.driver == gpu", "undeclared reference to 'gpu'", id="no quotes"),
        pytest.param("device.attributes['x'].model == 1", "no such key: model", id="key"),
        pytest.param("device.capacity['x'].m > quantity('1')", "quantity or version)'; compare", id="operator"),
    ],
)
def test_a_bad_selector_returns_a_message(expression, message):
    assert message in verdict(expression, properties("gpu.amd.com"))
    assert not limitation(expression)


@pytest.mark.parametrize(
    "expression",
    ["isURL(device.driver)", "isIP (device.driver)", "ip.isCanonical('x')", "format.uuid().validate('x').hasValue()"],
    ids=["function", "space", "namespace", "methods"],
)
def test_a_function_that_berth_lacks_is_a_limitation(expression):
    assert limitation(expression) == UNKNOWN_FUNCTION


DEVICE = {
    "name": "d0",
    "attributes": {
        "index": {"int": 3},
        "model": {"string": "a100"},
        "numa": {"ints": [0, 1]},
        "tags": {"strings": ["a", "b"]},
        "modes": {"bools": [True]},
        "drivers": {"versions": ["1.0.0", "2.0.0"]},
    },
    "capacity": {"memory": {"value": "80Gi"}},
}


@pytest.mark.parametrize(
    "expression",
    [
        "A.index.includes(3) && !A.index.includes(4) && !A.model.includes('a1')",
        "A.numa.includes(1) && !A.numa.includes(2) && !A.numa.includes(true) && A.numa.includes(1.0)",
        "A.tags.includes('a') && A.modes.includes(true) && A.drivers.includes(semver('2.0.0'))",
        "1 in A.numa && A.numa[1] == 1 && A.numa.sum() == 1 && A.drivers.exists(v, v.major() == 2)",
        "device.capacity['d'].memory.asApproximateFloat() > 1000 && 1u < 2.0 && 1 < 2u",
        "[1, 2, 3].indexOf(A.index) == 2 && [1, 1].lastIndexOf(1) == 1 && A.tags.indexOf('c') == -1",
        "A.model.indexOf('1') == 1",
        "A.transformMap(k, v, k).size() == 6 && A.numa.transformMap(i, v, v + 1)[1] == 2",
        "A.transformMapEntry(k, v, {k + 's': 1}).models == 1",
        "cel.bind(a, device.attributes, cel.bind(b, a, !has(b['other.example.com'].x)))",
        "device.attributes['other' + '.example.com'].size() == 0 && !has(device.attributes.other.x)",
    ],
)
def test_a_selector_that_kubernetes_accepts_is_evaluated(expression):
    (device,) = site_of(index_of([slice_of([DEVICE])])).devices
    assert verdict(expression.replace("A.", "device.attributes['d']."), device.properties) is True


@pytest.mark.parametrize(
    ("constraint", "values", "want"),
    [
        pytest.param("matchAttribute", [[0, 1], [1, 2], [2, 0], [1]], [0, 1, 3], id="all share one value"),
        pytest.param("matchAttribute", [[0, 1], 1, [2], 1], [0, 1, 3], id="a single value is a list of one"),
        pytest.param("distinctAttribute", [[0, 1], [1, 2], [2, 3], 4], [0, 2, 3], id="no two share a value"),
    ],
)
def test_a_constraint_compares_lists_as_sets(constraint, values, want):
    attributes = [{"numa": {"ints" if isinstance(value, list) else "int": value}} for value in values]
    devices = [{"name": str(number), "attributes": own} for number, own in enumerate(attributes)]
    requests = [{"name": "r", "exactly": {"deviceClassName": "x", "count": 3}}]
    claim = device_object("ResourceClaim", devices={"requests": requests, "constraints": [{constraint: "d/numa"}]})
    index = index_of([slice_of(devices), device_object("DeviceClass"), claim])
    search = DeviceSearch([index.claims["", "x"].requests], index.classes, site_of(index), index.usage.uses, 100)
    assert [int(pick.device.id[2]) for pick in search.run()] == want
