"""The Event recorder merges repeated Events into a series, drops Events on overload, and never blocks."""

import asyncio
import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, cast

import pytest
from prometheus_client import CollectorRegistry

from berth_server.api.ports import ObjectRef
from berth_server.kube.client.api_errors import UnavailableError
from berth_server.kube.client.exchange import Response
from berth_server.kube.recorder import MAX_QUEUED, MAX_SERIES, SERIES_SECONDS, EventRecorder
from berth_server.observability.metrics import Metrics
from testkit.builders import SCHEME

if TYPE_CHECKING:
    from berth_server.kube.client.connection import Connection

WHOLE_SECOND = datetime(2026, 1, 1, tzinfo=UTC)


class FakeConnection:
    """Records requests and responds with `codes`, then with 201. Code 0 simulates a lost connection."""

    def __init__(self) -> None:
        self.sent: list[tuple[str, str, dict[str, Any]]] = []
        self.codes: list[int] = []

    async def request(self, method: str, path: str, *, body: bytes, **_: Any) -> Response:
        """See Connection."""
        self.sent.append((method, path, json.loads(body)))
        code = self.codes.pop(0) if self.codes else 201
        if not code:
            raise UnavailableError("lost")
        return Response(code, b"{}")


class Bench:
    """A recorder whose clock the test moves."""

    def __init__(self) -> None:
        self.now = 1000.0
        self.busy = False
        self.connection = FakeConnection()
        self.registry = CollectorRegistry()
        connection = cast("Connection", self.connection)
        self.recorder = EventRecorder(
            connection,
            SCHEME,
            Metrics(self.registry),
            "instance",
            lambda: WHOLE_SECOND,
            lambda: self.now,
            lambda: self.busy,
        )

    def waits(self, name: str = "a", note: str = "0/1 runtime pods: 1 InsufficientCapacity") -> None:
        """Record a FailedScheduling Event for a Run."""
        self.recorder.record(ObjectRef("Run", "ns", name, f"ns/{name}"), "FailedScheduling", note)

    async def send(self) -> None:
        """Send all queued Events."""
        task = asyncio.create_task(self.recorder.run())
        for _ in range(5 * MAX_QUEUED):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    def count(self, result: str) -> float:
        """Return the value of `berth_events_total` for `result`."""
        return self.registry.get_sample_value("berth_events_total", {"result": result}) or 0.0


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Bench:
    """A recorder that does not pause between two sends."""
    monkeypatch.setattr("berth_server.kube.recorder.PER_SECOND", float("inf"))
    return Bench()


async def test_an_event(bench: Bench) -> None:
    """An Event has the fields that the API requires, and refers to the object by UID."""
    bench.waits()
    await bench.send()
    ((method, path, body),) = bench.connection.sent
    assert (method, path) == ("POST", "/apis/events.k8s.io/v1/namespaces/ns/events")
    assert body["eventTime"] == "2026-01-01T00:00:00.000001Z"
    assert (body["reason"], body["action"], body["type"]) == ("FailedScheduling", "Scheduling", "Warning")
    assert body["regarding"] == {
        "apiVersion": "kruntimes.io/v1alpha1",
        "kind": "Run",
        "namespace": "ns",
        "name": "a",
        "uid": "ns/a",
    }
    assert body["metadata"]["name"].startswith("a.")
    assert bench.count("sent") == 1


async def test_what_repeats_is_a_series(bench: Bench) -> None:
    """Repeats are batched for a minute and sent as one patch with the count. After a long gap a new Event is made."""
    bench.waits()
    await bench.send()
    for seconds in (1, 58):
        bench.now += seconds
        bench.waits()
    await bench.send()
    assert len(bench.connection.sent) == 1
    bench.now += 1
    bench.waits()
    await bench.send()
    name = bench.connection.sent[0][2]["metadata"]["name"]
    method, path, body = bench.connection.sent[1]
    assert (method, path) == ("PATCH", f"/apis/events.k8s.io/v1/namespaces/ns/events/{name}")
    assert body["series"]["count"] == 4
    bench.now += 361
    bench.waits()
    await bench.send()
    assert [each[0] for each in bench.connection.sent] == ["POST", "PATCH", "POST"]


async def test_an_event_that_the_server_forgot(bench: Bench) -> None:
    """If the Event no longer exists, the series restarts with a new Event."""
    bench.waits()
    await bench.send()
    bench.connection.codes = [404]
    for _ in range(2):
        bench.now += 60
        bench.waits()
        await bench.send()
    assert [each[0] for each in bench.connection.sent] == ["POST", "PATCH", "POST"]
    assert bench.count("failed") == 1


@pytest.mark.parametrize("code", [0, 403, 500])
async def test_a_failure_is_not_tried_again(bench: Bench, code: int) -> None:
    """The failure is counted, and the next Event is sent."""
    bench.connection.codes = [code]
    bench.waits("a")
    bench.waits("b")
    await bench.send()
    assert [each[2]["regarding"]["name"] for each in bench.connection.sent] == ["a", "b"]
    assert (bench.count("failed"), bench.count("sent")) == (1, 1)


@pytest.mark.parametrize(
    ("code", "want"),
    [
        pytest.param(0, ["POST", "POST"], id="lost"),
        pytest.param(403, ["POST", "POST"], id="forbidden"),
        pytest.param(429, ["POST", "POST"], id="throttled"),
        pytest.param(500, ["POST", "POST"], id="a fault"),
        pytest.param(409, ["POST"], id="an attempt whose answer was lost did create it"),
    ],
)
async def test_one_that_was_not_created_is_tried_again_with_the_next(bench: Bench, code: int, want: list[str]) -> None:
    """The retry uses the same name, so it cannot create a duplicate. Later repeats join the series as usual."""
    bench.connection.codes = [code]
    for seconds, note in ((0, "try 1"), (1, "try 2"), (1, "try 3")):
        bench.now += seconds
        bench.waits(note=note)
        await bench.send()
    assert [each[0] for each in bench.connection.sent] == want
    assert len({each[2]["metadata"]["name"] for each in bench.connection.sent}) == 1
    assert bench.connection.sent[-1][2]["note"] == f"try {len(want)}"


async def test_a_changed_reason_makes_a_new_event_and_a_changed_count_does_not(bench: Bench) -> None:
    notes = ["0/1 nodes: 1 Insufficient cpu", "0/20 nodes: 20 Insufficient cpu", "0/20 nodes: 20 Too many pods"]
    for note in notes:
        bench.waits(note=note)
    await bench.send()
    assert [each[2]["note"] for each in bench.connection.sent] == [notes[0], notes[2]]


async def test_too_many_are_dropped(bench: Bench) -> None:
    """The queue is bounded. Recording never blocks, and dropped Events are counted."""
    for number in range(MAX_QUEUED + 3):
        bench.waits(f"r{number}")
    assert bench.count("dropped") == 3
    await bench.send()
    assert bench.count("sent") == MAX_QUEUED


async def test_what_is_remembered_is_bounded(bench: Bench) -> None:
    """At most MAX_SERIES series are kept."""
    for number in range(MAX_SERIES + 10):
        bench.waits(f"r{number}")
        await bench.send() if bench.recorder._queue.full() else None
    assert len(bench.recorder._series) <= MAX_SERIES


async def test_a_series_that_is_over_is_forgotten(bench: Bench) -> None:
    """Memory use depends on recent Events, not on the uptime of the process."""
    for name in "abc":
        bench.now += 0.6 * SERIES_SECONDS
        bench.waits(name)
    assert [uid for uid, *_ in bench.recorder._series] == ["ns/b", "ns/c"]


async def test_a_long_note_is_cut(bench: Bench) -> None:
    """The API limits a note to 1024 bytes."""
    bench.waits(note="ü" * 2000)
    await bench.send()
    assert len(bench.connection.sent[0][2]["note"].encode()) <= 1024


async def test_a_burst_of_writes_comes_first(bench: Bench) -> None:
    """No Event is sent while many binds are in flight. Events that overflow the queue are dropped and counted."""
    bench.busy = True
    for number in range(MAX_QUEUED + 2):
        bench.waits(f"r{number}")
    await bench.send()
    assert not bench.connection.sent
    assert bench.count("dropped") == 2
    bench.busy = False
    await bench.send()
    # The first sender task had dequeued one Event, which was lost when the task was cancelled.
    assert len(bench.connection.sent) == MAX_QUEUED - 1


async def test_an_event_names_its_decision(bench: Bench) -> None:
    """The decision id is in an annotation, so the note stays the text that users search for."""
    bench.recorder.record(ObjectRef("Run", "ns", "a", "ns/a"), "Scheduled", "assigned to p1", decision_id="x-7")
    await bench.send()
    assert bench.connection.sent[0][2]["metadata"]["annotations"] == {"berth.dev/decision-id": "x-7"}
