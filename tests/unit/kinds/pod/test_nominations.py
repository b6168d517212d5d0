"""What a nominated Pod holds, when its nomination is cleared, and how `why` reports it."""

import pytest

from berth_server.api.explanation import ExplainRequest
from testkit.builders import Json
from testkit.harness import Harness
from testkit.pods import named, node_json, node_of, pod_json, stage

WEB = {"app": "web"}
ON_N1 = {"nominatedNodeName": "n1"}
TERM = {"labelSelector": {"matchLabels": WEB}, "topologyKey": "zone"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PORT = {"containers": [{"name": "main", "image": "main", "ports": [{"containerPort": 80, "hostPort": 80}]}]}
APART = {"affinity": {"podAntiAffinity": {REQUIRED: [TERM]}}}
NEAR = {"affinity": {"podAffinity": {REQUIRED: [TERM]}}}
SPREAD = {"topologySpreadConstraints": [TERM | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]}


def nomination_of(harness: Harness, name: str) -> str:
    return harness.api.get(harness.ref("Pod", name))["status"].get("nominatedNodeName") or ""


async def settle(harness: Harness) -> None:
    for _ in range(3):
        await harness.drive()
        await harness.advance(2)
    await harness.drive()


@pytest.mark.parametrize(
    ("there", "big", "kept"),
    [
        pytest.param({}, {}, False, id="no Pod is terminating"),
        pytest.param({"terminating": True}, {}, True, id="a terminating Pod frees enough"),
        pytest.param({"terminating": True}, {"cpu": "5"}, False, id="a terminating Pod frees too little"),
        pytest.param({"terminating": True}, {"nodeSelector": {"a": "b"}}, False, id="another filter rejects the Node"),
        pytest.param({}, {"status": {"nominatedNodeName": "gone"}}, False, id="the Node is gone"),
        pytest.param({"terminating": True}, {"nodeSelector": 7}, False, id="the Pod is invalid"),
    ],
)
async def test_a_nomination_lasts_only_while_it_can_come_true(there: Json, big: Json, *, kept: bool) -> None:
    nominated = pod_json("big", **{"cpu": "3", "status": ON_N1, **big})
    harness = await stage(
        node_json(cpu="4"), pod_json("there", cpu="2", on="n1", **there), nominated, pod_json("small")
    )
    await settle(harness)
    assert (nomination_of(harness, "big"), node_of(harness, "small")) == (("n1", "") if kept else ("", "n1"))
    if kept:
        await harness.delete("Pod", "there")
        await settle(harness)
        assert node_of(harness, "big") == node_of(harness, "small") == "n1"


async def test_a_nomination_of_a_waiting_pod_is_cleared_without_the_pause_between_messages() -> None:
    harness = await stage(node_json(cpu="4"), pod_json("there", cpu="2", on="n1"), pod_json("big", cpu="3"))
    await settle(harness)
    await harness.set_status("Pod", "big", **ON_N1)
    await settle(harness)
    assert nomination_of(harness, "big") == ""


async def test_a_nominated_pod_does_not_share_the_rejection_of_an_equal_pod() -> None:
    nominated = pod_json("b", cpu="2", status=ON_N1)
    harness = await stage(node_json(), pod_json("there", on="n1", terminating=True), pod_json("a", cpu="2"), nominated)
    await settle(harness)
    await harness.delete("Pod", "there")
    await settle(harness)
    assert (node_of(harness, "a"), node_of(harness, "b")) == ("", "n1")


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        pytest.param(PORT, PORT, id="host port"),
        pytest.param({}, APART, id="our anti-affinity"),
        pytest.param(APART, {}, id="its anti-affinity"),
        pytest.param({}, SPREAD, id="topology spread"),
        pytest.param({"cpu": "2"}, {}, id="requests"),
    ],
)
async def test_a_nominated_pod_counts_until_its_nomination_ends(theirs: Json, ours: Json) -> None:
    nodes = node_json(labels={"zone": "a"}), node_json("n2", labels={"zone": "b"}, unschedulable=True)
    nominated = pod_json("theirs", scheduler="other", labels=WEB, status=ON_N1, **theirs)
    harness = await stage(*nodes, nominated, pod_json("a", labels=WEB, **ours))
    await settle(harness)
    assert (node_of(harness, "a"), nomination_of(harness, "theirs")) == ("", "n1")
    answer = await harness.inspector.explain(ExplainRequest(named("a")))
    assert answer.cause.message == "it would fit on n1, but the place is held for a nominated Pod"

    await harness.set_status("Pod", "theirs", nominatedNodeName=None)
    await settle(harness)
    assert node_of(harness, "a") == "n1"


@pytest.mark.parametrize(
    ("ours", "want"),
    [pytest.param(APART, "n2", id="not in the rest of its zone"), pytest.param(NEAR, "", id="not for affinity")],
)
async def test_where_a_nominated_pod_does_not_count(ours: Json, want: str) -> None:
    nodes = (node_json(name, labels={"zone": "a"}) for name in ("n1", "n2"))
    harness = await stage(*nodes, pod_json("theirs", scheduler="other", labels=WEB, status=ON_N1), pod_json(**ours))
    await settle(harness)
    assert node_of(harness, "a") == want


async def test_the_nearest_miss_names_the_held_amount() -> None:
    harness = await stage(node_json(), pod_json("theirs", scheduler="other", cpu="1500m", status=ON_N1), pod_json())
    answer = await harness.inspector.explain(ExplainRequest(named("a")))
    assert answer.plan.diagnosis.reasons[0].nearest_miss == "cpu: needs 1, 500m free (1500m held for nominated pods)"
