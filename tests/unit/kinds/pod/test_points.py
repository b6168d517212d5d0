"""A stored Pod whose cycle would block the event loop is not evaluated, and its status says why."""

import pytest

from testkit.objects.volumes import HOSTNAME, mounts
from testkit.pods import condition_of, node_json, node_of, pod_json, stage

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def node_terms(count, operator="In", prefix="n"):
    rules = [{"key": HOSTNAME, "operator": operator, "values": [f"{prefix}{number}"]} for number in range(count)]
    terms = [{"matchExpressions": [rule]} for rule in rules]
    return {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": terms}}}}


def node_names(count):
    rules = [{"key": "metadata.name", "operator": "In", "values": [f"n{number}"]} for number in range(count)]
    return {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchFields": [r]} for r in rules]}}}}


def pod_terms(count, **scope):
    selectors = [{"matchLabels": {"app": str(number)}} for number in range(count)]
    terms = [{"topologyKey": HOSTNAME, "labelSelector": selector, **scope} for selector in selectors]
    return {"affinity": {"podAntiAffinity": {REQUIRED: terms}}}


def host_ports(count):
    return {"containers": [{"name": "main", "ports": [{"hostPort": 1 + number} for number in range(count)]}]}


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    ("spec", "want_field"),
    [
        pytest.param(node_terms(1_000), "", id="a term for each of 1,000 Nodes"),
        pytest.param(node_names(5_000), "", id="5,000 Nodes by name"),
        pytest.param(pod_terms(64), "", id="terms in its own namespace"),
        pytest.param(host_ports(1_000), "", id="a range of ports"),
        pytest.param(node_terms(1_100), "affinity", id="node terms"),
        pytest.param(node_terms(70, "Gt", ""), "affinity", id="comparisons"),
        pytest.param(pod_terms(64, namespaceSelector={}), "affinity", id="terms in all namespaces"),
        pytest.param({"nodeSelector": {f"k{number}": "v" for number in range(1_100)}}, "nodeSelector", id="keys"),
        pytest.param({"volumes": mounts(*map(str, range(600)))}, "volumes", id="claims"),
        pytest.param(host_ports(1_100), "containers", id="ports"),
    ],
)
async def test_the_limit(spec, want_field) -> None:
    harness = await stage(node_json(), pod_json(**spec), pod_json("other"))
    await harness.drive()
    assert (node_of(harness, "a"), node_of(harness, "other")) == ("" if want_field else "n1", "n1")
    if want_field:
        assert f"spec.{want_field}: the Pod's constraints count" in condition_of(harness, "a")["message"]


async def test_a_running_pod_above_the_limit_still_repels_others() -> None:
    running = pod_json("running", on="n1", **pod_terms(64, namespaceSelector={}))
    harness = await stage(node_json(), running, pod_json(labels={"app": "7"}))
    await harness.drive()
    assert "anti-affinity" in condition_of(harness, "a")["message"]
