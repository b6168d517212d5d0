"""A malformed Pod or Node gets a specific reason and does not block other objects."""

from typing import Any

import pytest

from berth_server.api.requests import FilterRequest, PlanRequest
from berth_server.objects.eligibility import Ineligible, Invalid
from testkit.builders import Json
from testkit.pods import condition_of, named, node_json, node_of, pod_json, stage

TERM = {"labelSelector": {}, "topologyKey": "kubernetes.io/hostname"}


def _prefers(weight: Any) -> Json:
    terms = [{"weight": weight, "podAffinityTerm": TERM}]
    return {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}


def _node_affinity(operator: Any) -> Json:
    expressions = [{"key": "disk", "operator": operator, "values": ["ssd"]}]
    required = {"nodeSelectorTerms": [{"matchExpressions": expressions}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}


@pytest.mark.parametrize(
    "bad",
    [
        pytest.param(pod_json("bad", cpu="much"), id="quantity"),
        pytest.param(pod_json("bad", cpu="-1"), id="negative-quantity"),
        pytest.param(pod_json("bad", affinity=_prefers(-1)), id="negative-weight"),
        pytest.param(pod_json("bad", affinity=_prefers("heavy")), id="weight-of-letters"),
        pytest.param(pod_json("bad", affinity=_node_affinity("Near")), id="unknown-operator"),
        pytest.param(pod_json("bad", affinity=_node_affinity(7)), id="operator-number"),
        pytest.param(pod_json("bad", affinity=[]), id="affinity-list"),
        pytest.param(pod_json("bad", tolerations={"key": "a"}), id="tolerations-object"),
        pytest.param(pod_json("bad", tolerations=[{"operator": "Sometimes"}]), id="toleration-operator"),
        pytest.param(pod_json("bad", topologySpreadConstraints=[{"maxSkew": 0}]), id="no-skew"),
        pytest.param(pod_json("bad", nodeSelector={"disk": 3}), id="selector-number"),
        pytest.param(pod_json("bad", overhead={"cpu": "x"}), id="overhead"),
        pytest.param(pod_json("bad", phase="Sleeping"), id="unknown-phase"),
    ],
)
async def test_a_malformed_pod_gets_a_reason(bad: Json) -> None:
    """The result describes the error, the Pod stays unassigned, and the next Pod is placed."""
    harness = await stage(node_json(), bad, pod_json("good"))
    await harness.drive()
    assert (node_of(harness, "bad"), node_of(harness, "good")) == ("", "n1")
    result = (await harness.service.plan(PlanRequest(named("bad"), "test", dry_run=True))).result
    match result:
        case Invalid(violations=violations):
            assert violations[0].reason
            assert violations[0].field.startswith("spec.")
        case Ineligible(detail=detail):
            assert detail
        case _:
            raise AssertionError(f"a malformed Pod was judged: {result}")
    assert "status" in harness.api.get(harness.ref("Pod", "bad"))
    assert harness.api.get(harness.ref("Pod", "bad"))["status"]["phase"] == bad["status"]["phase"]


async def test_an_invalid_pod_says_so_in_its_condition() -> None:
    """The message that `kubectl describe` shows names the invalid field."""
    harness = await stage(node_json(), pod_json("bad", cpu="much"))
    await harness.drive()
    await harness.advance(1)
    await harness.rest()
    condition = condition_of(harness, "bad")
    assert (condition["status"], condition["reason"]) == ("False", "InvalidResources")
    assert "cpu" in condition["message"]


@pytest.mark.parametrize(
    "change",
    [
        pytest.param({"status": {"allocatable": {"cpu": "lots", "pods": "10"}}}, id="quantity"),
        pytest.param({"status": {"allocatable": []}}, id="allocatable-list"),
        pytest.param({"spec": {"taints": {}}}, id="taints-object"),
        pytest.param({"spec": {"taints": [{"effect": "Sometimes", "key": "a"}]}}, id="taint-effect"),
    ],
)
async def test_a_malformed_node_takes_nothing(change: Json) -> None:
    """Filter rejects it with InvalidNode, and other Nodes still take Pods."""
    waits = pod_json("waits", scheduler="other")
    harness = await stage(node_json("n0", cpu="64") | change, node_json("n1"), pod_json(), waits)
    await harness.drive()
    assert node_of(harness, "a") == "n1"
    answer = await harness.service.filter(FilterRequest(named("waits"), page_size=10))
    rejected = {row.candidate.name: [each.reason for each in row.rejections] for row in answer.rows if row.rejections}
    assert rejected == {"n0": ["InvalidNode"]}


async def test_a_megabyte_of_tolerations_holds_nobody_up() -> None:
    """The Pod is reported as invalid, and the next Pod is placed."""
    many = [{"key": f"example.com/{number:08}", "operator": "Exists"} for number in range(20_000)]
    harness = await stage(node_json(cpu="8"), pod_json("large", tolerations=many), pod_json("small"))
    await harness.drive()
    assert node_of(harness, "small") == "n1"
    result = (await harness.service.plan(PlanRequest(named("large"), "test", dry_run=True))).result
    assert isinstance(result, Invalid)
    assert [(each.reason, each.field) for each in result.violations] == [("InvalidToleration", "spec.tolerations")]
    assert node_of(harness, "large") == ""
