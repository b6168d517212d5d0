"""The scaler, a simulated drain and sessions agree on whether a Pod must stay for a workspace."""

import pytest

from berth_server.api.paging import ListQuery
from berth_server.kinds.run.drain_losses import drain_losses_of
from berth_server.kinds.run.first_use import no_moves
from testkit import builders as b
from testkit.harness import Harness, new_metrics

METRICS = new_metrics()


def workspace(*, owner="WorkflowRun", is_in_use=False, age=9000, idle_for=None):
    made = b.workspace()
    made["metadata"]["creationTimestamp"] = b.ago(age)
    made["metadata"]["ownerReferences"] = [{"kind": owner, "name": "o", "controller": True}] if owner else []
    made["status"]["conditions"] = [{"type": "InUse", "status": str(is_in_use), "lastTransitionTime": b.ago(1)}]
    made["status"]["lastUsedTime"] = None if idle_for is None else b.ago(idle_for)
    return made


@pytest.mark.parametrize(
    ("stored", "are_moves_on", "want_needed"),
    [
        pytest.param(workspace(is_in_use=True, idle_for=999), True, True, id="a long step"),
        pytest.param(workspace(idle_for=50), True, True, id="between two steps"),
        pytest.param(workspace(idle_for=70), True, False, id="an ended job"),
        pytest.param(workspace(idle_for=70), False, False, id="an ended job, without moves"),
        pytest.param(workspace(idle_for=9000), True, False, id="a waiting job"),
        pytest.param(workspace(idle_for=9000), False, True, id="a waiting job that cannot move"),
        pytest.param(workspace(), True, True, id="kruntimes reports no use"),
        pytest.param(workspace(owner="Notebook", idle_for=999), True, True, id="of another controller"),
        pytest.param(workspace(owner="", idle_for=999), True, True, id="a person's"),
        pytest.param(workspace(owner="", age=0), True, True, id="a person's that was just bound"),
    ],
)
async def test_whether_a_workspace_is_needed(stored, are_moves_on, want_needed):
    session = b.run("session", mode={"session": {}})
    berth = await Harness(b.runtime_pod("p1"), b.runtime_pod("p2"), stored, session, metrics=METRICS).start()
    state = berth.service.state
    if not are_moves_on:
        state.put_related(no_moves("ns", "a test"))

    (summary,) = (await berth.inspector.list_runtimes(ListQuery(kind="Run", include_pods=True))).rows
    losses = list(drain_losses_of(state.candidates[berth.pod("p1").uid], [], state.related.values()))
    await berth.drive()
    is_avoided = berth.status("session")["assignedPod"] == "p2"
    assert [summary.pod_uses[0].has_lasting_work, bool(losses), is_avoided] == [want_needed] * 3
