"""The plugin's answers, against verdicts recorded from kube-scheduler 1.38."""

import pytest

from berth_server.api.requests import ExistingItem, FilterRequest, GroupRef, PlanGroupRequest
from berth_server.groups.model.outcome import SearchEnd
from testkit.groups.group_objects import stage
from testkit.objects.devices import RECORDED, recorded


@pytest.mark.one_in(5)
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


async def test_a_gang_that_other_devices_could_fit_is_not_called_impossible():
    """The first member takes the only device that suits the second, and the search tries no other."""
    world = recorded(next(path for path in RECORDED if path.stem == "dra-gang-no-backtracking"))
    group = next(each["metadata"] for each in world["objects"] if each["kind"] == "PodGroup")
    harness = await stage(*world["objects"])
    answer = await harness.service.plan_group(PlanGroupRequest(GroupRef("PodGroup", group["namespace"], group["name"])))
    assert answer.message.endswith(SearchEnd.NOT_PROVEN.value)
