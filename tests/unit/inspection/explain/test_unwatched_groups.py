"""A server that does not watch PodGroups starts no member of one, so no answer says that it would."""

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.verdict import VerdictCode
from testkit.groups.group_objects import member_pod, stage
from testkit.pods import named, node_json


@pytest.mark.parametrize(
    ("scheduler", "want"), [("berth", VerdictCode.INELIGIBLE), ("default-scheduler", VerdictCode.FITS)]
)
async def test_only_a_member_of_another_scheduler_may_fit(scheduler, want):
    harness = await stage(node_json(), member_pod("a", scheduler=scheduler), followed=False)
    verdict = (await harness.inspector.explain(ExplainRequest(named("a")))).plan.verdict
    assert verdict.code is want
    assert ("does not watch" in verdict.message) == (want is VerdictCode.INELIGIBLE)
