"""The plugin's answers, against verdicts recorded from kube-scheduler 1.38."""

import pytest

from berth_server.api.requests import ExistingItem, FilterRequest
from testkit.devices import RECORDED, recorded
from testkit.group_objects import stage


@pytest.mark.parametrize("path", RECORDED, ids=lambda path: path.stem)
async def test_the_feasible_nodes_and_the_messages_are_the_recorded_ones(path):
    world = recorded(path)
    harness = await stage(*world["objects"])
    answer = await harness.service.filter(FilterRequest(ExistingItem("Pod", *world["pod"].split("/"))))
    assert [row.candidate.name for row in answer.rows if not row.rejections] == world["feasible"]
    assert not answer.diagnosis.caveats
    assert all(each.nearest_miss or each.lacks for each in answer.diagnosis.reasons)
    for phrase in ("cannot allocate all claims", "resourceclaim not available on the node"):
        if not world["feasible"] and "members" not in world:
            assert (phrase in answer.diagnosis.message) == (phrase in (world["message"] or ""))
