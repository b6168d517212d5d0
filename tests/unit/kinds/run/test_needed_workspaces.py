"""The scaler, a simulated drain and sessions agree on whether a Pod must stay for a workspace."""

import pytest

from berth_server.api.paging import ListQuery
from berth_server.kinds.run.drain_losses import drain_losses_of
from berth_server.kinds.run.first_use import no_moves
from berth_server.objects.candidate import PoolKey
from berth_server.objects.related import FORBIDDEN, FROM_FILES, Related
from testkit import builders as b
from testkit.harness import Harness, new_metrics

METRICS = new_metrics()
JOBS = b.workspace_of_job()
BEGUN = b.workflow_of_job(s0="Succeeded")
ASSIGNED = b.step_of_job("s0", on=b.runtime_pod("p1"), phase="Succeeded")
NO_MOVES = no_moves("ns", "a test")
BLIND = Related(PoolKey("Run", "", ""), FORBIDDEN, "", "WorkflowRun", "", 0, None)
FILES = Related(PoolKey("Run", "", ""), FROM_FILES, "", "", "", 0, value=True)


@pytest.mark.parametrize(
    ("stored", "marker", "want_needed"),
    [
        pytest.param([JOBS, BEGUN], None, True, id="a job in progress"),
        pytest.param([JOBS, b.workflow_of_job(), ASSIGNED], None, True, id="only a Run shows that it has begun"),
        pytest.param([b.workspace_of_job(first_run="x"), b.workflow_of_job()], None, True, id="moved for its step"),
        pytest.param([JOBS, b.workflow_of_job(job="Succeeded")], None, False, id="an ended job"),
        pytest.param([JOBS, b.workflow_of_job(s0="Succeeded", cancelRequested=True)], None, False, id="cancelled"),
        pytest.param([JOBS, b.workflow_of_job(phase="Failed")], NO_MOVES, False, id="an ended job, without moves"),
        pytest.param([JOBS, b.workflow_of_job()], None, False, id="a waiting job"),
        pytest.param([JOBS, b.workflow_of_job()], NO_MOVES, True, id="a waiting job that cannot move"),
        pytest.param([JOBS], None, False, id="a deleted WorkflowRun"),
        pytest.param([JOBS], BLIND, True, id="without the right to list WorkflowRuns"),
        pytest.param([JOBS], FILES, True, id="a file leaves out the WorkflowRun"),
        pytest.param([JOBS, b.workflow_of_job(phase="Succeeded")], FILES, False, id="a file has it, finished"),
        pytest.param([b.workspace()], None, True, id="of anybody else"),
    ],
)
async def test_whether_a_workspace_is_needed(stored, marker, want_needed):
    session = b.run("session", mode={"session": {}})
    berth = await Harness(b.runtime_pod("p1"), b.runtime_pod("p2"), *stored, session, metrics=METRICS).start()
    state = berth.service.state
    if marker:
        state.put_related(marker)

    (summary,) = (await berth.inspector.list_runtimes(ListQuery(kind="Run", include_pods=True))).rows
    losses = list(drain_losses_of(state.candidates[berth.pod("p1").uid], [], state.related.values()))
    await berth.drive()
    is_avoided = berth.status("session")["assignedPod"] == "p2"
    assert [summary.pod_uses[0].has_lasting_work, bool(losses), is_avoided] == [want_needed] * 3


@pytest.mark.parametrize(
    ("awaited", "deleted", "is_recreated", "want_needed"),
    [
        pytest.param("s1", "s1", False, False, id="the unfinished step"),
        pytest.param("s1", "s0", False, True, id="a finished step"),
        pytest.param("s0", "s0", False, True, id="a finished step whose end the status has yet to show"),
        pytest.param("s0", "s1", False, True, id="a step that the status has yet to show"),
        pytest.param("s1", "s1", True, True, id="the step is created again"),
    ],
)
async def test_a_job_needs_no_workspace_once_its_awaited_step_is_deleted(awaited, deleted, is_recreated, want_needed):
    stored = JOBS, b.workflow_awaiting(awaited), ASSIGNED, b.step_of_job("s1", "s1")
    berth = await Harness(b.runtime_pod("p1"), *stored, metrics=METRICS).start()
    await berth.delete("Run", deleted)
    if is_recreated:
        berth.put(b.step_of_job("s1", "s1", uid="again"))
    berth.pump()
    (summary,) = (await berth.inspector.list_runtimes(ListQuery(kind="Run", include_pods=True))).rows
    assert summary.pod_uses[0].has_lasting_work == want_needed
