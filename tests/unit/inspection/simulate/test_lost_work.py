"""A simulated drain names the Runs and workspaces that would end with a Runtime Pod."""

import pytest

from testkit.builders import run, runtime_pod, workspace
from testkit.cli import Cluster
from testkit.pods import node_json

RETRY = {"retryPolicy": {"maxAttempts": 2}}
SESSION = {"mode": {"session": {}}}


def replica(name, node, **more):
    pod = runtime_pod(name, node=node, **more)
    pod["spec"]["containers"] = [{"name": "runtimed", "image": "runtimed"}]
    pod["metadata"]["ownerReferences"] = [{"kind": "ReplicaSet", "name": "py", "uid": "py", "controller": True}]
    return pod


P1, P2 = replica("p1", "n1"), replica("p2", "n2")


@pytest.mark.costly
@pytest.mark.parametrize("drained", ["candidate/p1", "node/n1"])
@pytest.mark.parametrize(
    ("things", "want_text", "want_loss"),
    [
        pytest.param([run(on=P1)], "no attempt left", True, id="one attempt"),
        pytest.param([run(on=P1, status={"attempt": 2}, **RETRY)], "no attempt left", True, id="the last attempt"),
        pytest.param([run(on=P1, **RETRY)], "retried as attempt 2 of 2", False, id="an attempt left"),
        pytest.param([run(on=P1, phase="Ready", mode={"function": {}})], "no attempt left", True, id="a function"),
        pytest.param([run(on=P1, phase="Ready", **SESSION)], "no attempt left", True, id="a session"),
        pytest.param([run(on=P1, phase="Ready", **SESSION, **RETRY)], "again, empty", True, id="a retried session"),
        pytest.param([run(on=P1, phase="Finalizing", **SESSION, **RETRY)], "again, empty", True, id="a draining one"),
        pytest.param([run(on=P1, **SESSION, **RETRY)], "retried as attempt 2 of 2", False, id="a starting session"),
        pytest.param(
            [run(on=P1, retryPolicy={"maxAttempts": 2, "retryableReasons": ["Timeout"]})],
            "retryableReasons",
            True,
            id="retried for other reasons",
        ),
        pytest.param([workspace()], "would lose 1 PersistentWorkspace", True, id="an idle workspace"),
        pytest.param([workspace(), run(on=P1, workspace="w", **RETRY)], "nowhere else", True, id="its workspace"),
        pytest.param([run(on=P1, phase="Scheduled")], "The drain completes", False, id="not started"),
    ],
)
def test_what_a_drain_ends(tmp_path, drained, things, want_text, want_loss):
    cluster = Cluster(tmp_path, node_json("n1"), node_json("n2"), P1, P2, *things)
    result = cluster.ask("simulate", "--drain", drained, "--strict")
    said = " ".join(result.output.split())
    assert want_text in said
    assert (result.exit_code != 0, "would lose" in said) == (want_loss, want_loss), result.output


@pytest.mark.costly
@pytest.mark.parametrize(("slots", "want_step"), [(2, True), (0, False)], ids=["open", "closed already"])
def test_only_an_open_pod_must_be_closed_first(tmp_path, slots, want_step):
    pod = replica("p1", "n1", capacity={"runs": slots})
    cluster = Cluster(tmp_path, node_json("n1"), node_json("n2"), pod, P2, run(on=pod))
    said = " ".join(cluster.ask("simulate", "--drain", "candidate/p1").output.split())
    assert ("annotate the Runtime Pod" in said, "wait for the end of the Run" in said) == (want_step, True)


@pytest.mark.costly
@pytest.mark.parametrize(("drained", "want_text"), [("candidate/p1", "Nothing would move"), ("node/n1", "fit")])
@pytest.mark.parametrize("a_run", [run(on=P2), run(on=P1, cancelRequested=True)], ids=["elsewhere", "cancelled"])
def test_a_drain_ends_nothing_that_is_elsewhere_or_cancelled(tmp_path, drained, want_text, a_run):
    cluster = Cluster(tmp_path, node_json("n1"), node_json("n2"), P1, P2, a_run, workspace(bound_uid="old"))
    result = cluster.ask("simulate", "--drain", drained, "--strict")
    assert (result.exit_code, want_text in result.output, "would lose" in result.output) == (0, True, False)
