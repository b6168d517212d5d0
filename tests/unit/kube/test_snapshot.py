"""A snapshot retries as kubectl does, and goes on without the resources that it can do without."""

from types import SimpleNamespace

import pytest

from berth_server.api.ports import KubeError
from berth_server.kube.client import connection as connection_module
from berth_server.kube.client.connection import Connection
from berth_server.kube.client.credentials import Source
from berth_server.kube.client.errors import DisconnectedError, UnavailableError
from berth_server.kube.client.exchange import Response
from berth_server.kube.scheme import Scheme
from berth_server.kube.snapshot import Lister
from berth_server.objects.followed import Absence
from testkit.victims.preempting import KINDS

EMPTY = Response(200, b'{"metadata": {"resourceVersion": "1"}}')
BUSY = Response(429, b"", "2")
LOST = DisconnectedError("lost")


@pytest.mark.parametrize("kind", ["Pod", "Job", "DeviceClass"], ids=["required", "optional", "in discovery"])
@pytest.mark.parametrize(
    ("faults", "want_pauses", "want_listed"),
    [
        pytest.param([BUSY] * 10, [2] * 10, True, id="throttled ten times"),
        pytest.param([LOST] * 10, [1] * 10, True, id="ten lost connections"),
        pytest.param([BUSY, LOST] * 6, [2, 1] * 5, False, id="more than ten"),
        pytest.param([Response(503, b"", "32")], [32], True, id="a long pause"),
        pytest.param([Response(429, b"", "0")], [0], True, id="no pause"),
        pytest.param([Response(500, b"")], [], False, id="no Retry-After"),
        pytest.param([Response(200, b"<html>")], [], False, id="not JSON"),
        pytest.param([UnavailableError("no answer in time")], [], False, id="hanging"),
    ],
)
async def test_what_is_retried_and_what_a_failure_ends(monkeypatch, kind, faults, want_pauses, want_listed):
    responses, pauses, pages = iter(faults), [], []

    async def request(*_, **__):
        if isinstance(response := next(responses, EMPTY), KubeError):
            raise response
        return response

    async def sleep(seconds):
        pauses.append(seconds)

    monkeypatch.setattr(Connection, "request", request)
    monkeypatch.setattr(connection_module, "asyncio", SimpleNamespace(sleep=sleep))
    connection = connection_module.RetryingConnection(Source("unused"), "berth-tests")
    lister = Lister(connection, Scheme(KINDS.followed, KINDS.decoder), "", 10.0, lambda _: None)
    if kind == "Pod" and not want_listed:
        with pytest.raises(UnavailableError, match="cannot list pods"):
            await lister.list_resource(kind, pages.extend)
    else:
        listed = await lister.list_resource(kind, pages.extend)
        assert listed.absent is pages[-1].absent is (None if want_listed else Absence.UNAVAILABLE)
    assert pauses == want_pauses
