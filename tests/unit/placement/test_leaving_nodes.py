"""Runtime Pods on a Node that is cordoned or about to be removed are used last."""

import pytest

from berth_server.api.requests import ScoreRequest
from testkit.builders import joins, node_for_runs, run, runtime_pod, term
from testkit.explaining.asking import explain
from testkit.harness import Harness

GOES = runtime_pod("goes", node="leaving")
STAYS = runtime_pod("stays", node="other")
CORDON = {"unschedulable": True}


def taint(key):
    return {"taints": [{"key": key, "effect": "NoSchedule"}]}


async def pool_after(*specs, objects):
    harness = await Harness(node_for_runs("leaving"), node_for_runs("other"), GOES, STAYS, *objects).start()
    for spec in specs:
        await explain(harness, objects[-1]["metadata"]["name"])  # fills the caches that the change must drop
        await harness.change("Node", "leaving", {"spec": spec}, "")
        harness.pump()
    return harness


@pytest.mark.parametrize(
    ("specs", "want_pods"),
    [
        pytest.param([CORDON], ["stays", "stays", "goes"], id="cordoned"),
        pytest.param([taint("ToBeDeletedByClusterAutoscaler")], ["stays", "stays", "goes"], id="Cluster Autoscaler"),
        pytest.param([taint("karpenter.sh/disrupted")], ["stays", "stays", "goes"], id="Karpenter"),
        pytest.param([taint("dedicated")], ["goes", "stays", "goes"], id="another taint"),
        pytest.param([CORDON, {"unschedulable": None}], ["goes", "stays", "goes"], id="uncordoned"),
    ],
)
async def test_it_is_used_once_the_others_are_full(specs, want_pods):
    harness = await pool_after(*specs, objects=[run(name) for name in "abc"])
    await harness.drive()
    assert [harness.status(name)["assignedPod"] for name in "abc"] == want_pods


@pytest.mark.parametrize(
    ("friends_on", "want_pod"),
    [
        pytest.param([], "stays", id="no Pod meets it"),
        pytest.param([GOES], "goes", id="only the leaving Pod meets it"),
        pytest.param([GOES, STAYS], "stays", id="both meet it"),
    ],
)
async def test_only_a_preference_that_it_meets_better_keeps_it_first(friends_on, want_pod):
    friends = [run(f"friend{number}", on=pod, labels={"a": "b"}) for number, pod in enumerate(friends_on)]
    harness = await pool_after(CORDON, objects=[*friends, run("r", affinity=joins(preferred=[(100, term(a="b"))]))])
    await harness.drive()
    assert harness.status("r")["assignedPod"] == want_pod


async def test_score_and_why_say_so():
    harness = await pool_after(CORDON, objects=[run("a")])
    score = await harness.service.score(ScoreRequest(harness.run("a")))
    assert score.chosen_because == "goes is on a Node that is cordoned or about to be removed, so it is used last"
    answer = await explain(harness, "a")
    assert answer.private_notes == [f"{score.chosen_because}."]
    assert answer.private_notes[0] in answer.notes
