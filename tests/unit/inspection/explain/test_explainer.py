"""Explain: the precedence of reasons, the message, and the position in the queue."""

from typing import Any

import pytest

from berth_server.api.explanation import ExplainRequest
from berth_server.api.paging import ListQuery
from berth_server.api.requests import Consistency, HypotheticalItem, ReadOptions
from berth_server.api.results import Fits, Unschedulable
from testkit.builders import ago, run, runtime_pod
from testkit.explaining.asking import explain
from testkit.harness import Harness

FREE = runtime_pod("p1", capacity={"runs": 2, "gpu": 4})
GROUP = {"berth.dev/pod-group-name": "g"}


@pytest.mark.parametrize(
    ("objects", "reason", "message"),
    [
        pytest.param([run("r", on=FREE), FREE], "Assigned", "Run ns/r is on p1.", id="assigned"),
        pytest.param(
            [run("r", phase="Failed", requests={"gpu": "x"})],
            "Terminal",
            "Run ns/r has ended: status.phase is Failed.",
            id="over-before-invalid",
        ),
        pytest.param(
            [run("r", requests={"gpu": "-1"}, annotations=GROUP), FREE],
            "InvalidResources",
            "Run ns/r can't be placed: ",
            id="invalid-before-membership",
        ),
        pytest.param(
            [run("r", requests={"gpu": 9}), FREE, runtime_pod("p2", stamp=ago(60)), runtime_pod("p3", stamp=ago(60))],
            "StaleHeartbeat",
            "Run ns/r fits on 0 of 3 runtime pods: 2 StaleHeartbeat, 1 InsufficientCapacity.",
            id="the-most-frequent",
        ),
        pytest.param(
            [run("r", requests={"gpu": 9}), FREE, runtime_pod("p2", stamp=ago(60))],
            "StaleHeartbeat",
            "Run ns/r fits on 0 of 2 runtime pods: 1 StaleHeartbeat, 1 InsufficientCapacity.",
            id="of-equals-the-first-that-is-asked",
        ),
        pytest.param(
            [run("r")],
            "NoRuntimePods",
            "Run ns/r needs a Runtime Pod of runtime py, and there is none.",
            id="no-candidates",
        ),
        pytest.param(
            [run("r", annotations=GROUP), FREE],
            "MemberOfGroup",
            "Run ns/r fits on p1 by itself, but is placed only with its group g.",
            id="member",
        ),
        pytest.param(
            [run("r", requests={"gpu": 9}, annotations=GROUP), FREE],
            "InsufficientCapacity",
            "Run ns/r fits on 0 of 1 runtime pods: 1 InsufficientCapacity.",
            id="room-before-membership",
        ),
        pytest.param(
            [run("r"), FREE],
            "PendingEvaluation",
            "Run ns/r fits on p1, and is waiting in the queue.",
            id="its-turn",
        ),
    ],
)
async def test_one_reason(objects: list[Any], reason: str, message: str) -> None:
    """Ineligibility takes precedence over filter rejections, and those over reasons for waiting."""
    told = await explain(await Harness(*objects).start())
    assert told.reason == reason
    assert told.message.startswith(message)


async def test_what_is_reserved() -> None:
    harness = await Harness(run("r"), FREE).start()
    await harness.reserve("r")
    told = await explain(harness)
    assert (told.reason, told.message) == ("Reserved", "Run ns/r is reserved on p1 by driver.")


async def test_what_backs_off_though_it_fits_now() -> None:
    """Explain reports an attempt in flight, and then the backoff after it fails."""
    harness = await Harness(run("r", requests={"gpu": 9}), FREE).start()
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    await harness.set_capacity("p1", runs=2, gpu=9)
    assert (await explain(harness)).reason == "InsufficientCapacity"
    await harness.plan("r", attempt_id=popped.attempt_id)
    harness.pump()
    told = await explain(harness)
    assert (told.reason, told.message) == ("InFlight", "Run ns/r fits on p1, and is being placed.")
    await harness.service.done(popped.attempt_id)
    told = await explain(harness)
    assert told.reason == "BackingOff"
    assert told.message == "Run ns/r fits on p1, but is in backoff for another 1 s after 1 attempt."


async def test_its_place_in_the_queue() -> None:
    """Explain counts the items in the same queue state, both overall and in the item's pool."""
    runs = [run(f"r{number}", runtime="js" if number % 2 else "py") for number in range(6)]
    harness = await Harness(*runs, FREE).start()
    for row in (await harness.inspector.list_pending(ListQuery(page_size=9))).rows:
        place = (await explain(harness, row.name)).queue
        assert place is not None
        assert (place.item, place.of, place.pool_of) == (row, 6, 3)


async def test_a_replica_that_does_not_lead_knows_no_queue() -> None:
    """It returns everything else, if the caller accepts any consistency."""
    harness = await Harness(run("r"), FREE, leader=False).start()
    told = await explain(harness, read=ReadOptions(consistency=Consistency.ANY))
    assert (told.reason, told.queue) == ("PendingEvaluation", None)


async def test_a_manifest() -> None:
    """A manifest has no age or queue position, and its UID does not refer to an object in the cluster."""
    harness = await Harness(run("r", uid="u"), FREE).start()
    manifest = b'{"metadata": {"name": "new", "namespace": "ns", "uid": "u"}, "spec": {"runtime": "py"}}'
    told = await harness.inspector.explain(ExplainRequest(HypotheticalItem("Run", manifest, "ns")))
    assert (told.reason, told.message) == ("Fits", "Run ns/new would go to p1.")
    assert (told.phase, told.created_at, told.queue) == ("", None, None)


@pytest.mark.parametrize(("gpu", "result"), [(1, Fits), (9, Unschedulable)])
async def test_it_is_what_a_dry_run_says(gpu: int, result: type) -> None:
    """The matrix is included only on request."""
    harness = await Harness(run("r", requests={"gpu": gpu}), FREE).start()
    told = await explain(harness, matrix_rows=10)
    assert isinstance(told.plan.result, result)
    assert told.matrix is not None
    assert [row.scored.candidate.name for row in told.matrix.rows] == ["p1"]
    assert (await explain(harness)).matrix is None
