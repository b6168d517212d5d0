"""Pop and Done: queue transitions, leases, and attempts that are interrupted."""

import asyncio

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import ConflictError, NotFoundError, OutcomeUnknownError, RefusedError, ThrottledError
from berth_server.api.requests import BindRequest, PlanRequest, ReleaseRequest, ReserveRequest
from berth_server.api.results import PoppedItem, Reserved
from berth_server.driver.four_calls import FourCallDriver
from berth_server.driver.loop import Driver
from berth_server.queue.entry import EntryState
from berth_server.state.reservation_records import State
from testkit.builders import KINDS, ago, run, runtime_pod
from testkit.harness import Harness
from testkit.invariants import check_nothing_left

P1 = runtime_pod("p1", capacity={"runs": 1})


async def pop(harness: Harness) -> PoppedItem:
    """Pop the only entry."""
    (popped,) = await harness.service.pop(max_items=1, wait=0)
    return popped


async def planned(harness: Harness) -> tuple[PoppedItem, str]:
    """Pop and plan the only entry. Return the popped item and the reservation id."""
    popped = await pop(harness)
    answer = await harness.service.plan(PlanRequest(popped.item, "driver", attempt_id=popped.attempt_id))
    assert isinstance(answer.result, Reserved)
    return popped, answer.result.reservation.id


def state(harness: Harness, name: str = "a") -> EntryState | None:
    """Return the queue state of a Run's entry."""
    return harness.service.queue.state_of(f"ns/{name}")


@pytest.mark.parametrize("last", KINDS.followed)
async def test_nothing_is_popped_before_the_last_list_has_ended(last) -> None:
    """Its attempt would be refused, and a younger Run would get its place."""
    harness = Harness(run("a"), P1)
    for kind in KINDS.followed.keys() - {last}:
        await harness.relist(kind)
    with pytest.raises(PlacementError) as raised:
        await pop(harness)
    assert raised.value.reason is Reason.NOT_SYNCED
    await harness.start()
    assert (await pop(harness)).item.name == "a"


@pytest.mark.parametrize(
    ("failure", "want_state", "want_wait"),
    [
        pytest.param(None, None, 0.0, id="bound: forgotten"),
        pytest.param(ConflictError("changed"), EntryState.RETRY_DELAY, 1.0, id="409 on a view that is behind: waits"),
        pytest.param(NotFoundError("gone"), EntryState.BACKOFF, 1.0, id="404: error backoff"),
        pytest.param(
            RefusedError("no", code=403, reason="Forbidden"), EntryState.BACKOFF, 1.0, id="403: error backoff"
        ),
        pytest.param(ThrottledError("later", retry_after=7.0), EntryState.BACKOFF, 7.0, id="429: Retry-After"),
        pytest.param(OutcomeUnknownError("lost"), EntryState.UNSCHEDULABLE, 0.0, id="unknown: until it is settled"),
    ],
)
async def test_after_bind(failure: Exception | None, want_state: EntryState | None, want_wait: float) -> None:
    """The outcome of the bind determines the entry's next queue state."""
    harness = await Harness(run("a"), P1).start()
    harness.store.failures = [failure] if failure else []
    await harness.driver.step(wait=0)
    await harness.driver.wait_for_attempts()
    assert state(harness) is want_state
    due = harness.service.queue.next_deadline()
    assert due == harness.clock.monotonic() + want_wait if want_wait else due == float("inf")
    assert not len(harness.service.attempts)


async def test_conflict_on_an_old_view_does_not_spin() -> None:
    """After a 409 on a stale view, the retry waits for the view to catch up, and then happens immediately."""
    harness = await Harness(run("a"), P1).start()
    await harness.label("Run", "a", touched="yes")
    attempts = 0
    for _ in range(50):
        attempts += await harness.driver.step(wait=0)
        await harness.driver.wait_for_attempts()
    assert attempts == 1
    assert harness.metric("kruntimes_scheduler_reservation_conflicts_total", stage="bind") == 1
    assert harness.pump() == 1
    assert state(harness) is EntryState.ACTIVE
    await harness.drive()
    assert harness.placements() == {"ns/a": "ns/p1"}


@pytest.mark.costly
async def test_conflict_on_a_view_that_never_moves() -> None:
    """If the view stays stale for an hour, Berth writes about every 10 s instead of in every cycle."""
    harness = await Harness(run("a"), P1).start()
    await harness.label("Run", "a", touched="yes")
    attempts = 0
    for _ in range(3600):
        await harness.advance(1.0)
        attempts += await harness.driver.step(wait=0)
        await harness.driver.wait_for_attempts()
    assert 300 < attempts < 400


async def test_conflict_behind_a_view_that_has_moved() -> None:
    """After a 409, the entry is retried immediately if the newer version arrives before Done."""
    harness = await Harness(run("a"), P1).start()
    popped, reservation = await planned(harness)
    await harness.label("Run", "a", touched="yes")
    with pytest.raises(PlacementError):
        await harness.service.bind(BindRequest(reservation, "driver", popped.attempt_id))
    harness.pump()
    await harness.service.done(popped.attempt_id)
    assert state(harness) is EntryState.ACTIVE


@pytest.mark.parametrize("end", ["candidate gone", "expired", "next attempt"])
async def test_reservation_ends_between_plan_and_done(end: str) -> None:
    """A reservation lost to a state change counts as a conflict: the entry becomes active without backoff."""
    harness = await Harness(run("a"), P1).start()
    popped, reservation = await planned(harness)
    if end == "candidate gone":
        await harness.delete("Pod", "p1")
    elif end == "next attempt":
        await harness.set_status("Run", "a", attempt=2)
    else:
        await harness.advance(31.0)
    harness.pump()
    with pytest.raises(PlacementError) as caught:
        await harness.service.bind(BindRequest(reservation, "driver", popped.attempt_id))
    assert caught.value.reason is Reason.UNKNOWN_RESERVATION
    await harness.service.done(popped.attempt_id)
    assert state(harness) is EntryState.ACTIVE


async def test_done_without_bind() -> None:
    """Done without Bind releases the reservation, and the entry backs off as after an error."""
    harness = await Harness(run("a"), P1).start()
    popped, _ = await planned(harness)
    await harness.service.done(popped.attempt_id)
    assert not harness.reservations
    assert state(harness) is EntryState.BACKOFF


async def test_released_between_plan_and_done() -> None:
    """A driver that releases its reservation does not get the entry again immediately."""
    harness = await Harness(run("a"), P1).start()
    popped, reservation = await planned(harness)
    assert await harness.service.release(ReleaseRequest(reservation, "driver"))
    await harness.service.done(popped.attempt_id)
    assert state(harness) is EntryState.BACKOFF


async def test_reserve_then_bind_in_an_attempt() -> None:
    """For a driver that calls Filter, Score, Reserve and Bind, the result of Bind is the result of the attempt."""
    harness = await Harness(run("a"), P1).start()
    popped = await pop(harness)
    answer = await harness.service.reserve(ReserveRequest(popped.item, harness.pod("p1"), "remote"))
    await harness.service.bind(BindRequest(answer.reservation.id, "remote", popped.attempt_id))
    await harness.service.done(popped.attempt_id)
    assert state(harness) is None


async def test_lost_at_reserve_in_an_attempt() -> None:
    """After a conflict at Reserve, the entry becomes active again without backoff."""
    harness = await Harness(run("a"), P1).start()
    popped = await pop(harness)
    harness.put(run("b", on=P1))
    harness.pump()
    question = ReserveRequest(popped.item, harness.pod("p1"), "remote", attempt_id=popped.attempt_id)
    with pytest.raises(PlacementError):
        await harness.service.reserve(question)
    await harness.service.done(popped.attempt_id)
    assert state(harness) is EntryState.ACTIVE
    assert harness.metric("kruntimes_scheduler_reservation_conflicts_total", stage="reserve") == 1


class TestLease:
    """A lease that ends without Done."""

    async def test_while_held(self) -> None:
        """The HELD reservation is dropped, the entry backs off, and a late Done or Plan fails with ATTEMPT_OVER."""
        harness = await Harness(run("a"), P1).start()
        popped, _ = await planned(harness)
        await harness.reserve("a", hold=120.0)
        await harness.advance(60.5)
        assert not harness.reservations
        assert state(harness) is EntryState.BACKOFF
        for call in (
            harness.service.done(popped.attempt_id),
            harness.service.plan(PlanRequest(popped.item, "driver", attempt_id=popped.attempt_id)),
        ):
            with pytest.raises(PlacementError) as caught:
                await call
            assert caught.value.reason is Reason.ATTEMPT_OVER
        assert not harness.reservations

    async def test_while_binding(self) -> None:
        """The server continues the write. The next attempt's Plan joins it and takes over its outcome."""
        harness = await Harness(run("a"), P1, held=True, driver=Driver).start()
        popped, reservation = await planned(harness)
        first = asyncio.create_task(harness.service.bind(BindRequest(reservation, "driver", popped.attempt_id)))
        await harness.rest()
        await harness.advance(61.0)
        assert [each.state for each in harness.reservations] == [State.BINDING]
        await harness.advance(1.1)
        assert await harness.driver.step(wait=0) == 1
        await harness.rest()
        (write,) = harness.store.writes
        await harness.store.answer(write)
        await first
        await harness.driver.wait_for_attempts()
        assert state(harness) is None
        assert harness.store.written == 1

    @pytest.mark.parametrize("failure", [None, RefusedError("no", code=403, reason="Forbidden")], ids=["ok", "refused"])
    @pytest.mark.parametrize("driver", [Driver, FourCallDriver])
    async def test_a_run_is_bound_once_whatever_becomes_of_that_write(self, driver, failure) -> None:
        harness = await Harness(run("a"), P1, held=True, driver=driver).start()
        popped, reservation = await planned(harness)
        first = asyncio.create_task(harness.service.bind(BindRequest(reservation, "driver", popped.attempt_id)))
        await harness.rest()
        await harness.advance(61.0)
        await harness.advance(1.1)
        assert await harness.driver.step(wait=0) == 1
        await harness.rest()
        harness.store.held = False
        (write,) = harness.store.writes
        if failure:
            harness.store.refuse(write, failure)
        else:
            await harness.store.answer(write)
        await asyncio.gather(first, harness.driver.wait_for_attempts(), return_exceptions=True)
        await harness.advance(10.0)
        await harness.drive()
        assert harness.placements() == {"ns/a": "ns/p1"}
        assert (state(harness), len(harness.reservations)) == (None, 0)

    async def overtaken(self) -> tuple[Harness, PoppedItem, asyncio.Task[object]]:
        """Let the lease expire while the write is in flight, then plan in the next attempt."""
        harness = await Harness(run("a"), P1, held=True).start()
        popped, reservation = await planned(harness)
        question = BindRequest(reservation, "driver", popped.attempt_id)
        first: asyncio.Task[object] = asyncio.create_task(harness.service.bind(question))
        await harness.rest()
        await harness.advance(61.0)
        await harness.advance(1.1)
        again = await pop(harness)
        await harness.service.plan(PlanRequest(again.item, "driver", attempt_id=again.attempt_id))
        return harness, again, first

    async def test_refused_under_the_next_attempt(self) -> None:
        """The outcome of the write is reported to the attempt that planned last."""
        harness, again, first = await self.overtaken()
        await harness.label("Run", "a", touched="yes")
        await harness.store.answer(harness.store.writes[0])
        await asyncio.gather(first, return_exceptions=True)
        harness.pump()
        await harness.service.done(again.attempt_id)
        assert state(harness) is EntryState.ACTIVE

    async def test_unknown_before_the_next_attempt_binds(self) -> None:
        """The next attempt finds the outcome unknown, so the entry waits until the write is settled."""
        harness, again, first = await self.overtaken()
        (reservation,) = harness.reservations
        harness.service.reservations.adopt(reservation, "")
        harness.store.lose(harness.store.writes[0])
        await asyncio.gather(first, return_exceptions=True)
        with pytest.raises(PlacementError) as caught:
            await harness.service.bind(BindRequest(reservation.id, "driver", again.attempt_id))
        assert caught.value.reason is Reason.BIND_IN_PROGRESS
        await harness.service.done(again.attempt_id)
        assert state(harness) is EntryState.UNSCHEDULABLE

    async def test_while_unknown(self) -> None:
        """While the reservation is UNCONFIRMED, the entry is not retried until the write is settled."""
        harness = await Harness(run("a"), P1).start()
        harness.store.failures = [OutcomeUnknownError("lost")]
        await harness.driver.step(wait=0)
        await harness.driver.wait_for_attempts()
        taken = 0
        for _ in range(600):
            await harness.advance(1.0)
            taken += await harness.driver.step(wait=0)
        assert taken == 0
        await harness.label("Run", "a", touched="yes")
        harness.pump()
        await harness.drive()
        assert harness.placements() == {"ns/a": "ns/p1"}


async def test_reset_seen_before_the_answer() -> None:
    """The view skips the assignment and shows the Run's next attempt before Bind returns. The Run is planned again."""
    harness = await Harness(run("a"), P1, held=True).start()
    await harness.driver.step(wait=0)
    await harness.rest()
    (write,) = harness.store.writes
    await harness.store.land(write)
    await harness.set_status("Run", "a", phase="Pending", attempt=2, assignedPod=None, assignedPodUID=None)
    await harness.relist("Run")
    await harness.store.answer(write)
    await harness.rest()
    assert state(harness) is EntryState.ACTIVE
    harness.store.held = False
    await harness.drive()
    assert harness.status("a")["assignedPod"] == "p1"
    assert harness.store.assigned == {("ns/a", 1): 1, ("ns/a", 2): 1}


class TestTerminalWrites:
    """An item that can never be placed is made terminal, and its entry never stays in flight."""

    INVALID = run("a", requests={"gpu": -1})

    async def test_written(self) -> None:
        """The Run is marked Failed with the reason, and its entry is removed."""
        harness = await Harness(self.INVALID, P1).start()
        await harness.drive()
        status = harness.status("a")
        assert (status["phase"], status["conditions"][0]["reason"]) == ("Failed", "InvalidResources")
        assert state(harness) is None

    @pytest.mark.parametrize("failure", [ConflictError("changed"), OutcomeUnknownError("lost"), TypeError("bug")])
    async def test_not_written(self, failure: Exception) -> None:
        """The entry backs off as after an error, and the next attempt writes the status."""
        harness = await Harness(self.INVALID, P1).start()
        harness.store.failures = [failure]
        await harness.driver.step(wait=0)
        assert state(harness) is EntryState.BACKOFF
        await harness.advance(1.0)
        await harness.drive()
        assert harness.status("a")["phase"] == "Failed"

    async def test_bug_on_the_way(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """An internal exception is logged, and the entry goes into backoff."""
        harness = await Harness(self.INVALID, P1).start()
        with monkeypatch.context() as patch:
            patch.setattr(harness.writer, "write", None)
            await harness.driver.step(wait=0)
        assert state(harness) is EntryState.BACKOFF
        assert "internal error during an attempt" in [line for line, _ in harness.log.lines]

    async def test_cancelled_call(self) -> None:
        """If Done is cancelled during its write, the entry is retried later."""
        harness = await Harness(self.INVALID, P1, held=True).start()
        popped = await pop(harness)
        await harness.service.plan(PlanRequest(popped.item, "driver", attempt_id=popped.attempt_id))
        done = asyncio.create_task(harness.service.done(popped.attempt_id))
        await harness.rest()
        done.cancel()
        await asyncio.gather(done, return_exceptions=True)
        assert state(harness) is EntryState.BACKOFF


async def test_retry_delay() -> None:
    """A Run is tried when its retry delay ends, and not before."""
    ended = [{"type": "Running", "status": "False", "lastTransitionTime": ago(0)}]
    again = run("a", retryPolicy={"backoff": "4s"}, status={"attempt": 2, "conditions": ended})
    harness = await Harness(again, P1).start()
    await harness.drive()
    assert state(harness) is EntryState.RETRY_DELAY
    await harness.advance(3.9)
    assert await harness.drive() == 0
    await harness.advance(0.2)
    await harness.drive()
    assert harness.placements() == {"ns/a": "ns/p1"}


async def test_pop_gives_nothing_twice() -> None:
    """Two callers never get the same entry; an entry in flight that is woken is not handed out."""
    harness = await Harness(run("a"), run("b"), P1).start()
    first = await harness.service.pop(max_items=5, wait=0)
    await harness.label("Run", "a", new="label")
    harness.pump()
    assert len(first) == 2
    assert not await harness.service.pop(max_items=5, wait=0)


async def test_pop_waits_for_news() -> None:
    """A long poll returns as soon as a Run arrives."""
    harness = await Harness(P1).start()
    polling = asyncio.create_task(harness.service.pop(max_items=1, wait=3600.0))
    await harness.rest()
    assert not polling.done()
    harness.put(run("a"))
    harness.pump()
    assert [popped.item.name for popped in await polling] == ["a"]


async def test_deleted_in_flight() -> None:
    """A Run that is deleted during its attempt leaves no state behind."""
    harness = await Harness(run("a"), P1).start()
    popped, _ = await planned(harness)
    await harness.delete("Run", "a")
    harness.pump()
    await harness.service.done(popped.attempt_id)
    check_nothing_left(harness)


async def test_news_that_come_as_a_waiter_lies_down_wake_it() -> None:
    """A notification that arrives before the event loop's next iteration is not lost."""
    harness = await Harness(runtime_pod()).start()
    popping = asyncio.create_task(harness.service.pop(max_items=1, wait=3600))
    await asyncio.sleep(0)  # Pop has found the queue empty and is waiting
    harness.put(run("a"))
    harness.pump()
    taken = await asyncio.wait_for(popping, 5)
    assert [each.item.name for each in taken] == ["a"]
    assert not harness.service.scheduler.queueing.pop_and_done.notifier
