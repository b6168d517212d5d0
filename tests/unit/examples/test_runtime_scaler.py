"""The decisions of examples/runtime_scaler.py on the real service's answers. tests/cluster has the whole program."""

from argparse import Namespace
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import ClientError
from kubernetes_asyncio import client as kube

from berth.v1.inspection_service_pb2 import RuntimeSummary
from berth_server.api.errors import PlacementError
from berth_server.api.paging import ListQuery
from berth_server.rpc.codec.responses import encoded
from examples import runtime_scaler as scaler
from examples.runtime_scaler import COST, LOWEST_COST, SAVED_SLOTS, SLOTS
from testkit.builders import run, runtime_pod, workspace
from testkit.harness import Harness

ANNOTATIONS = {
    "o": {SLOTS: "2"},
    "d": {SLOTS: "0", SAVED_SLOTS: "2"},
    "l": {SLOTS: "0", SAVED_SLOTS: "2", COST: LOWEST_COST},
    "x": {SLOTS: "0", SAVED_SLOTS: "2", COST: "-1"},
}
LETTERS = {"open": "o", "draining": "d", "leaving": "l", "left to an operator": "x"}
QUERY = ListQuery(kind="Run", include_pods=True)
ROUNDS = 3
FUNCTION = {"mode": {"function": {}}}


def on(*numbers, **spec):
    return [run(f"r{number}-{each}", on=runtime_pod(f"p{number}"), **spec) for each, number in enumerate(numbers)]


def waiting(count, **spec):
    return [run(f"w{number}", **spec) for number in range(count)]


async def pool_of(letters, *work, replicas=0, is_steady=True, unready="", reserved_on=""):
    """Return a pool with a Pod p0, p1, ... for each letter of ANNOTATIONS."""
    pods = {f"p{number}": ANNOTATIONS[letter] for number, letter in enumerate(letters)}
    made = [runtime_pod(name, capacity={"runs": 2, "gpu": 1}, ready=str(name != unready)) for name in pods]
    harness = await Harness(*made, *work).start()
    if reserved_on:
        await harness.reserve("w0", reserved_on)
    for name, annotations in pods.items():
        await harness.set_capacity(name, runs=annotations[SLOTS])
    harness.pump()
    (summary,) = (await harness.inspector.list_runtimes(QUERY)).rows
    stages = {name: scaler.stage_of(annotations) for name, annotations in pods.items()}
    return scaler.Pool(replicas or len(pods), stages, is_steady, encoded(RuntimeSummary, summary))


def decide(policy, pool):
    stages, replicas = policy.decide(pool)
    return f"{''.join(map(LETTERS.get, stages.values()))} {replicas}"


@pytest.mark.parametrize(
    ("pods", "work", "situation", "want"),
    [
        pytest.param("o", on(0, 0), {}, "o 1", id="full, but nothing waits"),
        pytest.param("o", on(0, 0) + waiting(3), {}, "o 3", id="Runs wait"),
        pytest.param("o", waiting(40), {}, "o 5", id="the maximum"),
        pytest.param("o", waiting(1, requests={"gpu": 9}), {}, "o 1", id="no Pod would help"),
        pytest.param("oo", on(0, 0) + waiting(2), {"unready": "p1"}, "oo 2", id="a Pod is starting"),
        pytest.param("ooo", on(1), {}, "dod 3", id="the emptiest are drained"),
        pytest.param("ooo", on(1, 2, requests={"gpu": 1}), {}, "doo 3", id="the scarcest resource counts"),
        pytest.param("odd", on(1), {}, "odl 3", id="only an empty Pod leaves"),
        pytest.param("od", waiting(1), {"reserved_on": "p1"}, "od 2", id="a reservation"),
        pytest.param("odll", on(1), {}, "odll 2", id="the marked Pods are removed"),
        pytest.param("odl", [], {}, "oll 3", id="the ReplicaSet has yet to see a mark"),  # codespell:ignore oll
        pytest.param("ooo", on(1, 2, **FUNCTION), {}, "doo 3", id="functions"),
        pytest.param("od", on(0, **FUNCTION) + on(1, mode={"session": {}}), {}, "oo 2", id="a session"),
        pytest.param("ol", [*on(0, **FUNCTION), workspace()], {}, "oo 2", id="a late workspace"),
        pytest.param("odl", on(0, 0) + waiting(4), {}, "ooo 3", id="work returns"),
        pytest.param("ol", on(0, 0) + waiting(4), {}, "oo 3", id="more work returns"),
        pytest.param("ol", on(0, 0) + waiting(4), {"replicas": 1}, "ol 1", id="work returns too late"),
        pytest.param("ox", [], {}, "ox 2", id="an operator's drain is not completed"),
        pytest.param("ox", on(0, 0) + waiting(1), {}, "ox 3", id="an operator's drain is not undone"),
        pytest.param("xx", waiting(1), {}, "xx 2", id="emptied for a rollout"),
        pytest.param("oodl", [], {"is_steady": False}, "oodl 4", id="a rollout"),
        pytest.param("ool", [], {"unready": "p0"}, "ool 3", id="an unready Pod"),
    ],
)
async def test_the_next_step(pods, work, situation, want):
    policy = scaler.Policy(1, 5, rounds=1)
    assert decide(policy, await pool_of(pods, *work, **situation)) == want


async def test_pods_are_kept_for_a_while_after_a_restart_and_after_a_peak():
    idle = await pool_of("oo")
    busy = await pool_of("oo", *on(0, 0, 1))
    policy = scaler.Policy(1, 5, ROUNDS)
    assert [decide(policy, pool) for pool in (idle, idle, busy, idle, idle, idle)] == [*["oo 2"] * 5, "od 2"]


@pytest.mark.parametrize("before", [{SLOTS: "7"}, {}], ids=["slots", "the default"])
def test_an_undone_drain_leaves_no_trace(before):
    annotations = before
    for stage in ("draining", "leaving", "draining", "open"):
        patched = annotations | scaler.annotations_for(stage, annotations)
        annotations = {key: value for key, value in patched.items() if value is not None}
        assert scaler.stage_of(annotations) == stage
    assert annotations == before


@pytest.mark.parametrize("behind", [None, "replicas", "updated_replicas", "ready_replicas", "observed_generation"])
async def test_a_deployment_is_steady_if_no_count_is_behind(behind):
    status = kube.V1DeploymentStatus(replicas=2, updated_replicas=2, ready_replicas=2, observed_generation=2)
    if behind:
        setattr(status, behind, 1)
    spec = kube.V1DeploymentSpec(replicas=2, selector={}, template={})
    deployment = kube.V1Deployment(metadata=kube.V1ObjectMeta(generation=2), spec=spec, status=status)
    assert scaler.is_steady(deployment, 2) == (behind is None)


async def test_only_the_leader_says_that_a_pod_is_empty():
    harness = await Harness(runtime_pod(), leader=False).start()
    with pytest.raises(PlacementError, match="leader"):
        await harness.inspector.list_runtimes(QUERY)


def refusal(status, reason, body):
    return kube.ApiException(http_resp=Mock(status=status, reason=reason, data=body, getheaders=lambda: {"Date": "x"}))


@pytest.mark.parametrize(
    ("error", "line"),
    [
        (refusal(409, "Conflict", '{"message":"modified"}\n'), '409 Conflict {"message":"modified"}'),
        (kube.ApiException(503, "Service Unavailable"), "503 Service Unavailable"),
        (ClientError("closed"), "closed"),
        (TimeoutError(), "no answer"),
    ],
    ids=["a conflict", "no body", "a lost connection", "a timeout"],
)
async def test_a_failed_round_is_one_line_and_the_next_round_follows(error, line, monkeypatch, capsys):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setattr(scaler.config, "load_kube_config", AsyncMock())
    monkeypatch.setattr(scaler.berth, "Client", lambda *_, **__: nullcontext())
    monkeypatch.setattr(scaler, "scale_once", AsyncMock(side_effect=[error, LookupError("the next round")]))
    names = {"runtime": "python", "namespace": "data", "server": "", "ca": "", "token_file": ""}
    with pytest.raises(LookupError, match="the next round"):
        await scaler.main(Namespace(min=1, max=2, window=0.001, period=0.001, **names))
    assert capsys.readouterr().out == f"this round failed: {line}\n"
