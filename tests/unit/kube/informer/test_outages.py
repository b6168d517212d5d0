"""An outage is one warning and one recovery, and hides no problem that outlasts it."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest

from berth_server.api.ports import GoneError, RefusedError
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.client.exchange import Response
from berth_server.kube.informer.informer import Informer
from berth_server.objects.followed import Absence, Role
from berth_server.observability.outage_log import OutageLog
from testkit.builders import SCHEME
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.harness import new_metrics

ERRORS = {
    "refused": RefusedError("refused", code=0, reason="Unreachable"),
    "503": UnavailableError("503"),
    "401": RefusedError("401", code=401, reason="Unauthorized"),
    "410": GoneError("410"),
}
BEGIN, END = "warning: the API server is unavailable", "info: the API server answers again"


@pytest.mark.parametrize(
    ("history", "want"),
    [
        pytest.param("Run:refused Pod:refused Node:503 Pod:ok Node:503 Node:ok Run:ok", [BEGIN, END], id="one outage"),
        pytest.param("Pod:refused Run:refused Pod:401 Run:401 Pod:ok Run:503 Pod:gone", [BEGIN, END], id="a restart"),
        pytest.param("Pod:503 Pod:ok Pod:503 Pod:ok", [BEGIN, END] * 2, id="two outages"),
        pytest.param(
            "Pod:503 Run:503 wait Run:503 Pod:503",
            [BEGIN, "info: the API server is still unavailable"],
            id="a long one",
        ),
        pytest.param(
            "Pod:503 Node:503 write Pod:ok Node:ok write",
            [BEGIN, "info: write", END, "warning: write"],
            id="consequences",
        ),
        pytest.param("Pod:503 Pod:401 wait Pod:401", [BEGIN, END, "warning: 401"], id="a refusal outlasts it"),
        pytest.param("Run:503 wait Run:503 write", ["warning: 503", "warning: write"], id="an add-on fails alone"),
        pytest.param("Pod:refused Run:401 Run:ok Pod:ok", [BEGIN, END], id="a poll meets only the restart"),
        pytest.param("Node:503 write", [BEGIN, "warning: write"], id="one resource hides nothing"),
        pytest.param("Run:refused Run:503 wait Run:503", [BEGIN, END, "warning: 503"], id="an add-on outlasts it"),
        pytest.param("Pod:410", ["warning: 410"], id="a list expires"),
        pytest.param("Pod:401", ["warning: 401"], id="a refusal"),
        pytest.param("Pod:gone Pod:ok", [], id="a compaction"),
    ],
)
def test_the_log(history, want):
    lines, now = [], 0.0
    clock = SimpleNamespace(monotonic=lambda: now)
    sink = SimpleNamespace(
        info=lambda event, **_: lines.append(f"info: {event}"),
        warning=lambda event, **_: lines.append(f"warning: {event}"),
    )
    log, informers = OutageLog(sink, clock.monotonic), {}
    for kind in ("Pod", "Node", "Run"):
        followed = replace(SCHEME.followed[kind], role=Role.RELATED, addon=kind == "Run", limitation="")
        informers[kind] = Informer(followed, SCHEME.decoder, None, new_metrics(), log, clock)
    for step in history.split():
        match step.split(":"):
            case ["wait"]:
                now += 60
            case ["write"]:
                log.warning("write")
            case [kind, "ok"]:
                informers[kind]._health.record_success()
            case [kind, "gone"]:
                informers[kind]._record_watch_end("gone", ERRORS["410"], now)
            case [kind, error]:
                informers[kind]._record_failure(ERRORS[error])
    assert lines == want


@pytest.mark.parametrize(
    ("codes", "want"),
    [
        pytest.param([503, 403, 200], None, id="the API server has not read its roles yet"),
        pytest.param([503, 403], Absence.FORBIDDEN, id="the right is missing after an outage"),
        pytest.param([403, 200], Absence.FORBIDDEN, id="the right is missing"),
    ],
)
async def test_a_refusal_after_an_outage_counts_only_if_it_lasts(codes, want, monkeypatch):
    clock, answers = FakeClock(), iter(codes)
    monkeypatch.setattr("berth_server.kube.informer.informer.asyncio", SimpleNamespace(sleep=clock.sleep))

    async def request(*_, **__):
        return Response(next(answers, codes[-1]), b'{"metadata": {"resourceVersion": "7"}}')

    optional = replace(SCHEME.followed["Node"], limitation="nothing is lost")
    informer = Informer(optional, SCHEME.decoder, SimpleNamespace(request=request), new_metrics(), NullLog(), clock)

    async def absences():
        return [listing.absent async for listing in informer.list()]

    listed = asyncio.create_task(absences())
    await clock.run_for(40)
    assert listed.result() == [want]
