"""The answers about a job's step agree with the scheduler: an unused workspace ties it to no Pod."""

import pytest

from testkit.builders import run, runtime_pod, step_of_job, workflow_of_job, workspace, workspace_of_job
from testkit.cli import Cluster, ask_about
from testkit.kruntimes.manifests import job, task, workflow_run
from testkit.pods import node_json

pytestmark = pytest.mark.costly
P1, P2 = (runtime_pod(f"p{number}", node=f"n{number}", capacity={"runs": 1}) for number in (1, 2))


@pytest.mark.parametrize(
    ("things", "is_tied"),
    [
        pytest.param([workspace_of_job(), workflow_of_job()], False, id="unused"),
        pytest.param([workspace_of_job(first_run="some-uid"), workflow_of_job()], True, id="placed"),
        pytest.param(
            [workspace_of_job(), workflow_of_job(), run("b", on=P1, phase="Succeeded", workspace="w")], True, id="used"
        ),
        pytest.param([workspace_of_job()], True, id="the file leaves out the WorkflowRun"),
        pytest.param([workspace()], True, id="a person's"),
    ],
)
def test_all_answers_agree_on_whether_a_step_is_tied_to_its_pod(tmp_path, things, is_tied):
    step = step_of_job("a")

    def ask(command, *others):
        cluster = Cluster(tmp_path, node_json("n1"), node_json("n2"), P1, P2, step, *things, *others)
        return cluster.ask(*command.split()).output

    busy = run("b1", on=P1), run("b2", on=P2)
    header, row = (line.split() for line in ask("get runtimes", *busy).splitlines()[:2])
    answers = {
        "score": "p2" not in ask("score run/a"),
        "why": "no other Runtime Pod: workspace w is bound to p1" in ask("why run/a", *busy),
        "drain": "its files are lost" in ask("simulate --drain n1"),
        "lacks": row[header.index("LACKS")] == "0",
    }
    assert answers == dict.fromkeys(answers, is_tied)


def test_simulate_names_a_workflow_run_as_left_out(tmp_path):
    cluster = Cluster(tmp_path, node_json("n1"), P1)
    result = ask_about(cluster, "simulate", workflow_run("ci", build=job(1)), task("a", "true"))
    assert "ci: left out, and may create Runs" in result.output
