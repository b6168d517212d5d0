"""Objects of resource.k8s.io in other versions than v1 are translated or refused, and never misread."""

import json

import msgspec
import pytest

from berth_server.api.ports import Listing
from berth_server.api.requests import FilterRequest
from berth_server.kinds.pod.devices.resources import device_resources
from berth_server.kinds.pod.devices.stored import ResourceClaimTemplate, device_related_of
from berth_server.kube.client.discovery import older_api
from berth_server.kube.client.exchange import Response
from berth_server.objects.followed import Absence, OlderApi
from testkit.calls.replays import check_replay
from testkit.cli import berth
from testkit.groups.group_objects import stage
from testkit.objects.device_index import index_of, related
from testkit.objects.devices import (
    CLAIM,
    claim_template,
    device_claim,
    device_class,
    device_slice,
    in_v1beta1,
    selectors,
    uses,
)
from testkit.pods import condition_of, named, node_json, pod_json

POD = pod_json(resourceClaims=uses("c"))
REQUEST = {"selectors": selectors("true"), "adminAccess": True, "tolerations": [{"operator": "Exists"}]}


@pytest.mark.parametrize(
    "thing",
    [device_slice("n1", 2, attributes={"a": {"int": 1}}, taints=[{"key": "k"}]), device_claim("c", 2, **REQUEST)],
    ids=["slice", "claim"],
)
@pytest.mark.parametrize("in_list", [False, True], ids=["alone", "in a list"])
def test_v1beta1_is_stored_like_v1(thing, in_list):
    older = {key: value for key, value in in_v1beta1(thing).items() if not (in_list and key == "apiVersion")}
    assert related([older]) == related([thing])


def test_a_template_in_v1beta1_is_stored_like_v1():
    older = in_v1beta1(claim_template("t", 2))
    assert "exactly" not in json.dumps(older)
    assert device_related_of(msgspec.convert(older, ResourceClaimTemplate)) == device_related_of(
        msgspec.convert(claim_template("t", 2), ResourceClaimTemplate)
    )


def test_the_older_layout_is_a_mistake_in_v1():
    index = index_of([in_v1beta1(device_claim("c")) | {"apiVersion": "resource.k8s.io/v1"}])
    assert "set either exactly or firstAvailable" in index.claims["ns", "c"].requests.error


@pytest.mark.parametrize(("version", "want"), [("v1beta1", "n1"), ("v1alpha2", "cannot read resource.k8s.io/v1alpha2")])
def test_a_file_is_read_or_its_version_is_named(version, want):
    things = (device_class(), device_slice("n1"), device_claim("c"))
    older = [in_v1beta1(thing) | {"apiVersion": f"resource.k8s.io/{version}"} for thing in things]
    text = "".join(map(json.dumps, [node_json(), *older, POD]))
    result = berth("simulate", "pod/a", "-n", "ns", "--cluster", "-", text=text)
    assert (result.exit_code == 0, want in result.output) == (version == "v1beta1", True)


async def test_a_version_that_cannot_be_read_blocks_pods_with_claims_until_the_upgrade(tmp_path):
    harness = await stage(node_json(), device_class(), device_slice("n1"), device_claim("c"), POD)
    older = OlderApi("v1alpha3", 31)
    harness.service.ingest.replace(Listing(CLAIM, 0, [], absent=Absence.OTHER_VERSION, older=older))
    await harness.drive()
    await harness.rest()
    assert "cannot list resourceclaims of v1alpha3" in condition_of(harness, "a")["message"]
    await check_replay(harness, tmp_path)
    await harness.service.ingest.relist(CLAIM)
    assert not (await harness.service.filter(FilterRequest(named("a")))).diagnosis.caveats


class Discovery:
    """An API server that serves classes in these versions."""

    def __init__(self, versions, minor, code=200):
        self._code = code
        self._bodies = {
            "/version": {"minor": minor},
            "/apis/resource.k8s.io": {"versions": [{"version": name} for name in ("v2", *versions)]},
            **{f"/apis/resource.k8s.io/{name}": {"resources": [{"name": "deviceclasses"}]} for name in versions},
        }

    async def request(self, _method, path):
        return Response(self._code if path in self._bodies else 404, json.dumps(self._bodies.get(path)).encode())


@pytest.mark.parametrize(
    ("server", "want"),
    [
        pytest.param(Discovery(["v1beta2", "v1"], "38"), None, id="current"),
        pytest.param(Discovery([], "30"), None, id="not served"),
        pytest.param(Discovery(["v1"], "35+"), OlderApi("v1", 35), id="a gate is off"),
        pytest.param(Discovery(["v1alpha3", "v1beta1"], "32"), OlderApi("v1beta1", 32), id="readable first"),
        pytest.param(Discovery(["v1alpha3"], "31"), OlderApi("v1alpha3", 31), id="not readable"),
        pytest.param(Discovery(["v1"], "38", code=403), None, id="discovery is forbidden"),
    ],
)
async def test_discovery_finds_the_version_to_read(server, want):
    assert await older_api(server, device_resources(allocates=False)[0]) == want
