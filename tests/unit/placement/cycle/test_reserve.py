"""Reserve, renew and release: calls are idempotent by their natural keys, and a hold ends only by the defined rules."""

import pytest

from berth_server.api.errors import Reason
from berth_server.api.requests import ReleaseRequest
from berth_server.api.results import AlreadyReserved, Reserved, Unschedulable
from testkit.builders import avoids, joins, run, runtime_pod, term
from testkit.calls.errors import error_of
from testkit.harness import Harness
from testkit.invariants import check_same


async def world(*more: dict[str, object]) -> Harness:
    """Start with Runs a and b, one slot on p1 and one on p2."""
    slots = runtime_pod("p1", capacity={"runs": 1}), runtime_pod("p2", capacity={"runs": 1})
    return await Harness(run("a"), run("b"), *slots, *more).start()


async def test_the_same_again_renews() -> None:
    """A repeated Reserve keeps the same reservation. It can extend the hold but never shortens it."""
    harness = await world()
    first = await harness.reserve("a", hold=10.0)
    await harness.advance(5.0)
    again = await harness.reserve("a", hold=10.0)
    assert again.id == first.id
    await harness.reserve("a", hold=1.0)
    await harness.advance(9.999)
    assert [each.id for each in harness.reservations] == [first.id]
    await harness.advance(0.001)
    assert not harness.reservations


async def test_renewal_asks_the_chain_again() -> None:
    """A reservation that no longer fits is dropped, and the error gives the reason."""
    harness = await world()
    await harness.reserve("a")
    await harness.set_ready("p1", "False")
    harness.pump()
    error = await error_of(harness.reserve("a"))
    assert (error.reason, error.metadata["reason"]) == (Reason.RESERVATION_CONFLICT, "RuntimePodNotReady")
    assert not harness.reservations


async def test_renewal_does_not_count_itself() -> None:
    """A Run can renew even if it holds the last slot and has anti-affinity to its own labels."""
    shy = run("shy", labels={"app": "x"}, affinity=avoids(term(app="x")))
    harness = await world(shy)
    first = await harness.reserve("shy")
    assert (await harness.reserve("shy")).id == first.id
    assert isinstance(await harness.plan("shy"), AlreadyReserved)


async def test_another_candidate() -> None:
    """The error names the reserved candidate, and the existing reservation is kept."""
    harness = await world()
    held = await harness.reserve("a", "p1")
    error = await error_of(harness.reserve("a", "p2"))
    assert (error.reason, error.metadata["candidate"]) == (Reason.RESERVATION_CONFLICT, "p1")
    assert [each.id for each in harness.reservations] == [held.id]


@pytest.mark.parametrize("name", ["a", "b"])
async def test_somebody_elses(name: str) -> None:
    """A caller can reserve neither the Run nor the slot that another owner holds."""
    harness = await world()
    await harness.reserve("a", owner="client")
    want = Reason.RESERVED_BY_OTHER if name == "a" else Reason.RESERVATION_CONFLICT
    assert (await error_of(harness.reserve(name))).reason is want
    assert len(harness.reservations) == 1


async def test_release() -> None:
    """Only the owner may release. The slot is freed immediately, and a second release returns false."""
    harness = await world()
    held = await harness.reserve("a")
    assert (await error_of(harness.service.release(ReleaseRequest(held.id, "client")))).reason is (
        Reason.RESERVED_BY_OTHER
    )
    assert await harness.service.release(ReleaseRequest(held.id, "driver"))
    assert not await harness.service.release(ReleaseRequest(held.id, "driver"))
    assert (await harness.reserve("b", "p1")).candidate.name == "p1"
    check_same(harness)


async def test_two_seeds() -> None:
    """Either Run could seed the affinity. Once the first is reserved, the second must join it."""
    seeds = [run(name, labels={"app": "x"}, affinity=joins(term(app="x"))) for name in ("s1", "s2")]
    harness = await Harness(*seeds, runtime_pod("p1"), runtime_pod("p2")).start()
    first = await harness.reserve("s1", "p2")
    assert (await error_of(harness.reserve("s2", "p1"))).metadata["reason"] == "UnsatisfiedRunAffinity"
    second = await harness.plan("s2")
    assert isinstance(second, Reserved)
    assert second.reservation.candidate == first.candidate


async def test_a_cycle_elsewhere_frees_nothing() -> None:
    """S01: a cycle in namespace B does not free a bind in namespace A that the watch has not shown yet."""
    harness = await Harness(
        run("a"),
        run("a2"),
        runtime_pod("p1", capacity={"runs": 1}),
        run("c", namespace="other"),
        runtime_pod("p1", namespace="other"),
    ).start()
    await harness.bind((await harness.reserve("a")).id)
    assert isinstance(await harness.plan("c", namespace="other"), Reserved)
    assert isinstance(await harness.plan("a2"), Unschedulable)


async def test_same_name_elsewhere() -> None:
    """S02: a reservation on p1 in namespace A is neither usage nor an affinity target on p1 in namespace B."""
    affine = run("c", namespace="other", affinity=joins(term(app="x")))
    target = run("a", labels={"app": "x"})
    one = {"runs": 1}
    harness = await Harness(
        target,
        affine,
        run("d", namespace="other"),
        runtime_pod("p1", capacity=one),
        runtime_pod("p1", namespace="other", capacity=one),
    ).start()
    await harness.reserve("a")
    assert isinstance(await harness.plan("c", namespace="other"), Unschedulable)
    assert isinstance(await harness.plan("d", namespace="other"), Reserved)


@pytest.mark.parametrize(("after", "want"), [(0.0, 1), (29.999, 1), (30.0, 0)])
async def test_a_hold_ends_at_its_moment(after: float, want: int) -> None:
    """A 30 s hold expires after exactly 30 s on the monotonic clock, even if the wall clock is stepped."""
    harness = await world()
    await harness.reserve("a")
    harness.clock.step_wall(3600.0)
    await harness.advance(after)
    assert len(harness.reservations) == want
