"""What a cause and its remedies reveal of Nodes and of other tenants' Pods."""

import json

import pytest

from berth.v1.inspection_service_pb2 import ExplainPendingResponse, ExplainResponse
from berth.v1.simulation_pb2 import SimulateResponse
from berth_server.api.explanation import ExplainPendingRequest, ExplainRequest
from berth_server.api.requests import HypotheticalItem
from berth_server.api.simulation import SimulateRequest, Step
from berth_server.auth import rights
from berth_server.auth.authorizing_inspection import AuthorizingInspection
from berth_server.rpc.codec.responses import encoded
from testkit.explaining.remedies import REQUIRED
from testkit.fakes.rights import Granting
from testkit.pods import named, node_json, pod_json, stage

LEAVING = pod_json("secret-pod", namespace="other", cpu="2", on="secret-node", terminating=True)
EVERYBODY = {"labelSelector": {}, "namespaceSelector": {}, "topologyKey": "kubernetes.io/hostname"}
REPELLING = pod_json(
    "secret-pod", namespace="other", on="secret-node", affinity={"podAntiAffinity": {REQUIRED: [EVERYBODY]}}
)


@pytest.mark.parametrize(
    ("granted", "want_node", "want_pod"),
    [
        pytest.param([], False, False, id="nothing"),
        pytest.param([rights.CANDIDATES], True, False, id="nodes"),
        pytest.param([rights.CANDIDATES, rights.ITEMS.within("other")], True, True, id="nodes-and-pods"),
    ],
)
@pytest.mark.parametrize("other", [LEAVING, REPELLING], ids=["awaited", "in-the-way"])
async def test_names_need_the_right_to_list_them(other, granted, want_node, want_pod):
    harness = await stage(node_json("secret-node"), other, pod_json("p"))
    inspection = AuthorizingInspection(harness.inspector, Granting(*granted))
    step = Step("steps[0]", HypotheticalItem("Pod", json.dumps(pod_json("q")).encode(), "ns"))
    for answer in (
        encoded(ExplainResponse, await inspection.explain(ExplainRequest(named("p")))),
        encoded(ExplainPendingResponse, await inspection.explain_pending(ExplainPendingRequest("ns"))),
        encoded(SimulateResponse, await inspection.simulate(SimulateRequest([step], remedies=True))),
    ):
        assert "cause {" in str(answer)
        assert ("secret-node" in str(answer), "secret-pod" in str(answer)) == (want_node, want_pod)
