"""The server knows whether the admission policy for rescued Runs is installed."""

import json
from types import SimpleNamespace

import pytest

from berth_server.app.rescue_policy import NO_POLICY, RescuePolicyWatch
from testkit.groups.group_objects import stage

DENIES = 200, {"items": [{"spec": {"validationActions": ["Deny"]}}]}
WARNS = 200, {"items": [{"spec": {"validationActions": ["Warn"]}}]}
NONE = 200, {"items": []}


@pytest.mark.parametrize(
    ("answers", "want_found", "want_warnings"),
    [
        pytest.param([DENIES, NONE, NONE, DENIES], [1, 0, 0, 1], 1, id="removed and installed again"),
        pytest.param([WARNS], [0], 1, id="not enforced"),
        pytest.param([(404, {})], [0], 1, id="not served"),
        pytest.param([DENIES, (403, {})], [1, 0], 1, id="the right is removed"),
        pytest.param([(503, {}), DENIES, (503, {})], [0, 1, 1], 0, id="outages"),
    ],
)
async def test_only_a_policy_that_was_seen_counts(answers, want_found, want_warnings):
    harness = await stage()
    remaining = iter(answers)

    async def request(*_, **__):
        code, body = next(remaining)
        return SimpleNamespace(code=code, body=json.dumps(body).encode(), retry_after=None)

    watch = RescuePolicyWatch(harness.service, SimpleNamespace(request=request))
    found = []
    for _ in answers:
        await watch.check()
        found.append(not harness.service.kinds["Run"].eligibility.lacks_rescue_policy)
    assert found == want_found
    assert sum(line == NO_POLICY for line, _ in harness.log.lines) == want_warnings
