"""A dry run stores nothing, so it is repeated like a read. A real write is not."""

import pytest

from berth_server.kube.client.connection import Connection, RetryingConnection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.exchange import Response


@pytest.mark.parametrize("method", ["POST", "PATCH"])
@pytest.mark.parametrize(("params", "want_code"), [({"dryRun": "All"}, 200), ({}, 429)], ids=["dry-run", "write"])
async def test_only_a_dry_run_is_repeated_after_a_429(monkeypatch, method, params, want_code):
    answers = [Response(429, b"", retry_after="0"), Response(200, b"{}")]

    async def request(*_, **__):
        return answers.pop(0)

    monkeypatch.setattr(Connection, "request", request)
    answer = await RetryingConnection(Source("unused"), "berth-tests").request(method, "/api/v1/pods", params=params)
    assert answer.code == want_code
