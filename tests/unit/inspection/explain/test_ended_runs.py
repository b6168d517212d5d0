"""`why` for a Run that has ended."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.requests import ExistingItem
from testkit.builders import ago, run
from testkit.groups.group_objects import stage

ON_POD = {"assignedPod": "warm"}
ASSIGNED = "was assigned to the Runtime Pod warm"


def scheduled(seconds_ago):
    return ON_POD | {"conditions": [{"type": "Scheduled", "status": "True", "lastTransitionTime": ago(seconds_ago)}]}


@pytest.mark.parametrize("phase", ["Succeeded", "Failed", "Timeout", "Cancelled"])
@pytest.mark.parametrize(
    ("status", "want"),
    [
        pytest.param(scheduled(6000), f"It {ASSIGNED}, after a wait of 20m.", id="waited"),
        pytest.param(scheduled(7300), f"It {ASSIGNED}, after a wait of 0s.", id="skewed clocks"),
        pytest.param(scheduled(6000) | {"attempt": 3}, f"Its attempt 3 {ASSIGNED}.", id="retried"),
        pytest.param(ON_POD, f"It {ASSIGNED}.", id="no time"),
        pytest.param({}, "It ended without a Runtime Pod.", id="not assigned"),
    ],
)
async def test_the_answer_has_the_pod_and_the_wait(status, want, phase):
    ended = run("r", phase=phase)
    ended["metadata"]["creationTimestamp"] = ago(7200)
    ended["status"] |= status
    answer = await (await stage(ended)).inspector.explain(ExplainRequest(ExistingItem("Run", "ns", "r")))
    assert list(answer.notes) == [want]
