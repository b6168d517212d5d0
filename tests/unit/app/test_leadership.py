"""Taking over as leader: the view must catch up before the first decision, even if a watch is silently behind."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest

from berth_server.api.errors import PlacementError, Reason
from berth_server.api.ports import Listing, WatchEvent
from berth_server.app import leadership
from berth_server.app.leadership import Candidacy
from berth_server.app.serve import drive_while_leader
from berth_server.kube.client.errors import UnavailableError
from berth_server.kube.election.election import Election, LeaderState, LeaseRecord
from berth_server.kube.election.elector import Elector
from berth_server.objects.followed import Absence
from berth_server.placement.context.ingest import OPTIONAL_SECONDS
from berth_server.state.reservation_records import State
from testkit.builders import run, runtime_pod
from testkit.fakes.clock import rest
from testkit.fakes.lease import FakeLease
from testkit.fakes.log import NullLog
from testkit.harness import Harness
from testkit.pods import stage


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the wait for a lagging watch, because the watches in these tests never deliver events."""
    monkeypatch.setattr("berth_server.app.catch_up.WATCH_WAIT_SECONDS", 0.05)


class Silent:
    """A store whose watches stay open but deliver no events."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.lists: list[str] = []
        self.outages = 0

    async def list(self, kind: str) -> AsyncIterator[Listing]:
        """See Store."""
        self.lists.append(kind)
        async for page in self.harness.api.list(kind):
            yield page

    async def watch(self, _kind: str, _since: int) -> AsyncIterator[WatchEvent]:
        """See Store."""
        await asyncio.Event().wait()
        raise AssertionError
        yield  # makes it a generator

    def age(self, _kind: str) -> float:
        """See Store."""
        return 0.0

    async def newest(self, _kind: str) -> int:
        """See catch_up.ReadNewestVersion."""
        if self.outages:
            self.outages -= 1
            raise UnavailableError("not now")
        return self.harness.api._version

    async def last_change(self, kind: str, since: int, _until: int) -> int:
        """Only the Run has changed."""
        return self.harness.api._version if kind == "Run" else since


@asynccontextmanager
async def candidate(
    harness: Harness, lease: FakeLease, store: Silent, while_listing: Callable[[], None] | None = None
) -> AsyncIterator[tuple[Candidacy, list[bool]]]:
    """Run the service as an election candidate. Yield the candidacy and a list that records when it starts leading."""
    service, clock = harness.service, harness.clock
    election = Election("me")
    elector = Elector(lease.way(clock.sleep), election, clock, NullLog(), sleep=clock.sleep)
    service.reader.replica.elects = True
    candidacy = Candidacy(elector, service.reader.replica, store.newest, clock, NullLog(), store.last_change)
    led: list[bool] = []

    async def lead() -> None:
        led.append(service.reader.replica.leader)

    if while_listing is not None:
        await candidacy.read_lease_before_listing()
        while_listing()
    running = asyncio.create_task(candidacy.run(service, "me:1", lead))
    try:
        yield candidacy, led
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await harness.service.stop()


async def started() -> tuple[Harness, Silent]:
    """Return a synced standby replica whose watches went silent before a Run was assigned."""
    harness = Harness(runtime_pod(), run("a"), leader=False)
    store = Silent(harness)
    harness.service.ingest._store = store  # type: ignore[assignment]
    await harness.service.start()
    await harness.set_status("Run", "a", phase="Scheduled", assignedPod="p1", assignedPodUID=harness.pod("p1").uid)
    store.lists.clear()
    return harness, store


async def test_nothing_is_decided_on_a_view_that_is_behind() -> None:
    """The replica abandons the silent watches and relists before it starts leading."""
    harness, store = await started()
    async with candidate(harness, FakeLease(), store) as (_, led):
        await rest()
        assert not led
        assert not harness.item("a").uses_capacity
        await _until_led(harness, led)
        assert led == [True]
        assert harness.item("a").uses_capacity
        assert sorted(store.lists) == ["PersistentWorkspace", "Pod", "Run"]


async def test_a_large_resource_is_listed_again_only_if_it_has_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The write of the Lease raises the version of every list, also in a quiet cluster."""
    monkeypatch.setattr("berth_server.app.catch_up._LISTED_PER_SECOND", 1)
    harness, store = await started()
    async with candidate(harness, FakeLease(), store) as (_, led):
        await _until_led(harness, led)
        assert harness.item("a").uses_capacity
        assert sorted(store.lists) == ["PersistentWorkspace", "Run"]  # there is no workspace, so that list is short


@pytest.mark.parametrize(
    ("sick", "want_led", "want_absent"),
    [
        pytest.param("PersistentVolumeClaim", [True], Absence.UNAVAILABLE, id="optional"),
        pytest.param("Pod", [], None, id="required"),
    ],
)
async def test_a_successor_leads_without_an_optional_resource(sick, want_led, want_absent):
    harness, healthy = await stage(), asyncio.Event()
    store, view = Silent(harness), harness.service.ingest.watch_caches[sick]

    async def newest(kind):
        if kind == sick:
            await healthy.wait()
        return 0

    store.newest = newest
    async with candidate(harness, FakeLease(), store) as (_, led):
        await harness.clock.run_for(2 * OPTIONAL_SECONDS)
        assert (led, view.absent) == (want_led, want_absent)
        healthy.set()
        await rest()
        assert (led, view.absent) == ([True], None)


RELEASED = LeaseRecord("", 1.0, "before")
HELD = LeaseRecord("other", 15.0, "held")
RELEASED_AGAIN = LeaseRecord("", 1.0, "after")


@pytest.mark.parametrize(
    ("before_the_list", "after_it", "want_relist"),
    [
        pytest.param(None, None, False, id="no Lease"),
        pytest.param(RELEASED, None, False, id="released before"),
        pytest.param(HELD, None, True, id="it expires"),
        pytest.param(HELD, RELEASED_AGAIN, True, id="released since"),
        pytest.param(None, RELEASED_AGAIN, True, id="created and released since"),
        pytest.param(RELEASED, RELEASED_AGAIN, True, id="taken and released since"),
        pytest.param(RELEASED, HELD, True, id="taken since"),
    ],
)
async def test_only_a_successor_catches_up(before_the_list, after_it, want_relist) -> None:
    """If nobody has led since the lists began, they have every write of a leader."""
    harness, store = await started()
    lease = FakeLease()

    def write(record: LeaseRecord | None) -> None:
        if record is not None:
            lease.put(record, "" if lease.record is None else lease.record.version)

    write(before_the_list)
    async with candidate(harness, lease, store, while_listing=lambda: write(after_it)) as (_, led):
        await harness.clock.run_for(16)
        await _until_led(harness, led)
        assert led == [True]
        assert bool(store.lists) is want_relist


async def test_an_api_server_that_does_not_answer_is_waited_for() -> None:
    """The replica does not start leading until it has read the API server's latest resource version."""
    harness, store = await started()
    store.outages = 2
    async with candidate(harness, FakeLease(), store) as (_, led):
        await _until_led(harness, led)
        assert led == [True]
        assert store.outages == 0


async def test_a_lease_that_is_lost_ends_it() -> None:
    """The replica stops leading when another one takes over the Lease."""
    harness, store = await started()
    lease = FakeLease()
    async with candidate(harness, lease, store) as (candidacy, led):
        await _until_led(harness, led)
        assert lease.record is not None
        lease.put(LeaseRecord("other", 15.0, "x", address="o:1"), lease.record.version)
        await harness.clock.run_for(3)
        await rest()
        assert candidacy._elector.election.state is LeaderState.LOST
        assert not harness.service.reader.replica.leader


@pytest.mark.parametrize(
    ("address", "want"), [("o:1", Reason.NOT_LEADER), ("me:1", Reason.NO_LEADER)], ids=["another", "its own"]
)
async def test_a_replica_never_redirects_to_itself(address, want) -> None:
    """After a restart, the Lease still has the address of this replica."""
    harness, store = await started()
    lease = FakeLease()
    lease.record = LeaseRecord("before", 15.0, "x", address=address)
    async with candidate(harness, lease, store):
        await harness.clock.run_for(3)
        with pytest.raises(PlacementError) as raised:
            harness.service.reader.require_leader()
    assert raised.value.reason is want


@pytest.mark.parametrize("has_timed_out", [False, True], ids=["in flight", "of unknown outcome"])
async def test_a_lease_is_kept_while_a_write_may_still_land(has_timed_out) -> None:
    """The Lease is left to expire instead, which takes longer than any write."""
    harness, store = await started()
    await harness.delete("Run", "a")
    harness.put(run("b"))
    lease = FakeLease()
    async with candidate(harness, lease, store) as (candidacy, led):
        await _until_led(harness, led)
        harness.store.held = True
        reservation = await harness.reserve("b")
        binding = asyncio.create_task(harness.bind(reservation.id))
        await rest()
        if has_timed_out:
            harness.store.read_failures = [UnavailableError("away")] * 10
            harness.store.lose(harness.store.writes[0])
            await rest()
        assert [held.state for held in harness.reservations] == [State.UNCONFIRMED if has_timed_out else State.BINDING]
        await candidacy.release(harness.service)
        assert lease.record is not None
        assert lease.record.holder == "me"
        binding.cancel()
        await asyncio.gather(binding, return_exceptions=True)


@pytest.mark.parametrize(
    ("settled_after", "extra", "want_seconds", "want_holder"),
    [
        pytest.param(0, 0, 0, "", id="no open write"),
        pytest.param(1, 29, 1, "", id="it is settled"),
        pytest.param(99, 0, 10, "", id="its timeout passes"),
        pytest.param(3, 0, 10, "", id="the closed fence settles nothing"),
        pytest.param(99, 29, 17, "me", id="it outlasts the shutdown"),
    ],
)
async def test_a_shutdown_releases_the_lease_once_no_write_can_land(
    settled_after, extra, want_seconds, want_holder, monkeypatch
):
    harness, store = await started()
    lease, clock = FakeLease(), harness.clock
    async with candidate(harness, lease, store) as (candidacy, led):
        await _until_led(harness, led)
        election = candidacy._elector.election
        election.begin_long_write(extra)
        await clock.run_for(2)
        began = clock.monotonic()
        assert election.admit_write(began, extra)
        monkeypatch.setattr(leadership, "_count_open_writes", lambda _: clock.monotonic() < began + settled_after)

        async def shut_down():
            await candidacy.wait_for_open_writes(harness.service)
            await candidacy.release(harness.service)
            return round(clock.monotonic() - began)

        stopping = asyncio.create_task(shut_down())
        await clock.run_for(want_seconds + 0.5)
        assert (stopping.result(), lease.record.holder) == (want_seconds, want_holder)
        assert not election.admit_write(clock.monotonic())
        assert lease.record.duration <= 24  # no more than what is left of the write


async def _until_led(harness: Harness, led: list[bool]) -> None:
    """Wait until the replica leads. Real time must pass too, because the watch timeout uses the event loop's clock."""
    async with asyncio.timeout(30):
        while not led:
            await harness.clock.run_for(0.5)
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("other", [pytest.param(True, id="another-leads"), pytest.param(False, id="nobody-does")])
async def test_a_driver_that_leads_no_more_ends_without_a_fault(*, other: bool) -> None:
    """Losing the Lease is not a driver error."""
    harness = await Harness(runtime_pod(), run("a"), leader=False).start()
    harness.service.reader.replica.elects, harness.service.reader.replica.knows_other_leader = True, other
    await drive_while_leader(harness.driver)


async def test_a_driver_that_fails_is_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    """Any other error from the driver propagates and stops the server."""
    harness = await Harness(runtime_pod(), run("a")).start()

    async def broken(**_: object) -> int:
        raise PlacementError(Reason.NOT_SYNCED, "not yet.")

    monkeypatch.setattr(harness.driver, "step", broken)
    with pytest.raises(PlacementError):
        await drive_while_leader(harness.driver)
