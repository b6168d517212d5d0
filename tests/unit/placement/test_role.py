"""A replica that is not the leader answers read-only calls and makes no decisions."""

from collections.abc import Awaitable, Callable

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.paging import ListQuery
from berth_server.api.ports import FencedError
from berth_server.api.requests import (
    BindRequest,
    Consistency,
    PlanRequest,
    ReadOptions,
    ReleaseRequest,
    ReserveRequest,
    ScoreRequest,
)
from testkit.builders import run, runtime_pod
from testkit.harness import Harness

Ask = Callable[[Harness], Awaitable[object]]


@pytest.mark.parametrize(
    "ask",
    [
        pytest.param(lambda h: h.service.plan(PlanRequest(h.run("a"), "me")), id="plan"),
        pytest.param(lambda h: h.service.plan_batch([]), id="plan-batch"),
        pytest.param(lambda h: h.service.reserve(ReserveRequest(h.run("a"), h.pod("p1"), "me")), id="reserve"),
        pytest.param(lambda h: h.service.release(ReleaseRequest("r", "me")), id="release"),
        pytest.param(lambda h: h.service.bind(BindRequest("r", "me")), id="bind"),
        pytest.param(lambda h: h.service.pop(max_items=1, wait=0), id="pop"),
        pytest.param(lambda h: h.service.done("attempt"), id="done"),
        pytest.param(lambda h: h.service.score(ScoreRequest(h.run("a"))), id="score-of-the-leader"),
        pytest.param(lambda h: h.inspector.list_pending(ListQuery(page_size=1)), id="list-pending"),
        pytest.param(
            lambda h: h.inspector.list_reservations(ListQuery(page_size=1)),
            id="list-reservations",
        ),
    ],
)
async def test_a_reader_decides_nothing(ask: Ask) -> None:
    """Every leader-only call fails with NOT_LEADER."""
    harness = await Harness(runtime_pod(), run("a"), leader=False).start()
    with pytest.raises(PlacementError) as raised:
        await ask(harness)
    assert raised.value.reason is Reason.NOT_LEADER


async def test_a_reader_answers_who_does_not_mind() -> None:
    """With consistency ANY the call succeeds, and the response says that reservations are not included."""
    harness = await Harness(runtime_pod(), run("a"), leader=False).start()
    answer = await harness.service.score(ScoreRequest(harness.run("a"), ReadOptions(consistency=Consistency.ANY)))
    assert answer.chosen is not None
    assert (answer.snapshot.leader, answer.snapshot.reservations_included) == (False, False)


@pytest.mark.parametrize(
    ("other", "address", "want_reason", "want_metadata"),
    [
        pytest.param(
            True, "berth-1.berth:50051", Reason.NOT_LEADER, {"leader_address": "berth-1.berth:50051"}, id="it"
        ),
        pytest.param(True, "", Reason.NOT_LEADER, {}, id="one-that-does-not-say-where"),
        pytest.param(False, "", Reason.NO_LEADER, {}, id="nobody"),
    ],
)
async def test_a_replica_that_waits_names_the_leader(
    *, other: bool, address: str, want_reason: Reason, want_metadata: dict[str, str]
) -> None:
    """The error gives the leader's address if known, or is the transient NO_LEADER if there is no leader."""
    harness = await Harness(runtime_pod(), run("a"), leader=False).start()
    identity = harness.service.reader.replica
    identity.elects, identity.knows_other_leader, identity.address = True, other, address
    with pytest.raises(PlacementError) as raised:
        await harness.service.plan(PlanRequest(harness.run("a"), "me"))
    assert (raised.value.reason, raised.value.metadata) == (want_reason, want_metadata)
    assert address in raised.value.message


async def test_a_write_that_is_fenced_off_gives_its_room_back() -> None:
    """Nothing was sent, so the outcome is certain: the reservation is dropped and the caller gets NO_LEADER."""
    harness = await Harness(runtime_pod(), run("a")).start()
    harness.store.failures.append(FencedError("this process does not lead"))
    with pytest.raises(PlacementError) as raised:
        await harness.bind_target("a")
    assert raised.value.reason is Reason.NO_LEADER
    assert harness.reservations == []
    assert harness.placements() == {}
