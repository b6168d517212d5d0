"""Ingest of undecodable objects. Their identity is nearly always readable, and then they affect no other object."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import pytest

from berth_server.api.ports import EventType, Listing, WatchEvent
from berth_server.inspection.gauges import refresh
from berth_server.objects.changes import ChangeKind
from berth_server.objects.decode import DecodeError, Undecodable
from berth_server.placement.context.ingest import Ingest
from berth_server.state.cluster import ClusterState
from testkit.builders import KINDS, NOW, Json, broken, decoded, node_for_runs, run, runtime_pod, undecodable, workspace
from testkit.fakes.clock import FakeClock
from testkit.fakes.log import NullLog
from testkit.fakes.store import DeafStore
from testkit.harness import Harness

if TYPE_CHECKING:
    from berth_server.placement.context.updates import Update

MODIFIED, DELETED = EventType.MODIFIED, EventType.DELETED
P1 = runtime_pod("p1")
STAYS = "object can't be decoded; keeping its last good version"
UNSEEN = "object can't be decoded; ignoring it"
NAMELESS = "object can't be decoded; its name is unreadable, so a list that contains it removes no objects"
Observation = WatchEvent | Listing


def good(version: int, uid: str = "u1", event: EventType = MODIFIED) -> WatchEvent:
    """Return an event for Run a, which is on p1."""
    return WatchEvent(event, "Run", version, decoded(run("a", uid=uid, version=version, on=P1)))


def odd(version: int, uid: str = "u1", event: EventType = MODIFIED) -> WatchEvent:
    """Return an undecodable event for the same Run."""
    found = undecodable(broken(run("a", uid=uid, version=version, on=P1)))
    return WatchEvent(event, "Run", version, undecodable=found)


def nameless(version: int, event: EventType = MODIFIED) -> WatchEvent:
    """Return an event whose object cannot even be identified."""
    return WatchEvent(event, "Run", version, undecodable=Undecodable("Run: is odd"))


def listing(version: int, *things: WatchEvent) -> Listing:
    """Return a list of the objects of some events."""
    resources = [each.resource for each in things if each.resource is not None]
    return Listing("Run", version, resources, [each.undecodable for each in things if each.undecodable is not None])


class Told:
    """An Ingest, with a record of its updates and log lines."""

    def __init__(self, *observations: Observation) -> None:
        self.log = NullLog()
        self.state = ClusterState(NOW)
        self.ingest = Ingest(DeafStore(), self.state, KINDS, FakeClock(), self.log)
        self.view = self.ingest.watch_caches["Run"]
        self.changes: list[Update] = []
        self.ingest.subscribe(self.changes.append)
        self.take(*observations)

    def take(self, *observations: Observation) -> None:
        for observation in observations:
            if isinstance(observation, Listing):
                self.ingest.replace(observation)
            else:
                self.ingest.apply(observation)

    @property
    def items(self) -> list[tuple[str, int]]:
        """The Runs in view, by UID and version."""
        return sorted((each.uid, each.version) for each in self.state.items.values())

    @property
    def use(self) -> int:
        """The number of slots used on p1."""
        return dict(self.state.occupancy.ledger.use("ns/p1")).get("runs", 0)

    @property
    def said(self) -> list[str]:
        return [line for line, _ in self.log.lines]


@pytest.mark.parametrize(
    ("observations", "want", "want_said"),
    [
        pytest.param([good(5), odd(7)], ("u1", 5), [STAYS], id="it stays"),
        pytest.param([good(5), odd(7), odd(8)], ("u1", 5), [STAYS], id="it is told once"),
        pytest.param([odd(7)], None, [UNSEEN], id="never seen well"),
        pytest.param([odd(7), good(8)], ("u1", 8), [UNSEEN], id="well at last"),
        pytest.param([good(5), odd(7), good(8)], ("u1", 8), [STAYS], id="well again"),
        pytest.param([good(5), odd(7), good(8), odd(9)], ("u1", 8), [STAYS, STAYS], id="odd again"),
        pytest.param([good(5), odd(7), good(6)], ("u1", 5), [STAYS], id="never back behind what was seen"),
        pytest.param([odd(7), good(6)], None, [UNSEEN], id="nor if nothing of it is in view"),
        pytest.param([good(8), odd(7)], ("u1", 8), [], id="older than the one held"),
        pytest.param([good(5), odd(7, "u2")], None, [UNSEEN], id="recreated"),
        pytest.param([good(5), odd(7, "u2"), good(8, "u2")], ("u2", 8), [UNSEEN], id="recreated, then well"),
        pytest.param([good(5), odd(7, "u2"), good(6)], None, [UNSEEN], id="late news of the old one"),
        pytest.param([good(5), odd(7), odd(9, "u2")], None, [STAYS, UNSEEN], id="odd, then recreated"),
        pytest.param([odd(5), odd(7, "u2")], None, [UNSEEN, UNSEEN], id="odd from the start, then recreated"),
        pytest.param([odd(5), good(7, "u2")], ("u2", 7), [UNSEEN], id="recreated well"),
        pytest.param([good(7, "u2"), odd(6)], ("u2", 7), [], id="late news of an earlier one"),
    ],
)
def test_an_event(observations: Sequence[Observation], want: tuple[str, int] | None, want_said: list[str]) -> None:
    """The last good version is kept while the UID is unchanged. A new UID removes it and frees its capacity."""
    told = Told(*observations)
    assert (told.items, told.use) == (([want], 1) if want else ([], 0))
    assert told.said == want_said
    last = observations[-1]
    assert isinstance(last, WatchEvent)
    assert told.view.version == max(each.version for each in observations), "the watch goes on behind it"


@pytest.mark.parametrize(
    ("observations", "want"),
    [
        pytest.param([good(5), odd(7, event=DELETED)], None, id="it"),
        pytest.param([good(5), odd(6), odd(7, event=DELETED)], None, id="after it was odd"),
        pytest.param([odd(6), odd(7, event=DELETED)], None, id="of what was never seen well"),
        pytest.param([good(5), odd(6), good(7, event=DELETED)], None, id="well at its end"),
        pytest.param([odd(7, event=DELETED)], None, id="of what is unknown"),
        pytest.param([good(5), odd(7, event=DELETED), good(8, "u2")], ("u2", 8), id="then created anew"),
        pytest.param([good(7, "u2"), odd(6, event=DELETED)], ("u2", 7), id="late, of an earlier one"),
        pytest.param([odd(7, "u2"), good(6, event=DELETED), good(8, "u2")], ("u2", 8), id="late, when odd now"),
        pytest.param([good(5), odd(7, "u2", event=DELETED)], None, id="of a later one, whose creation was not seen"),
    ],
)
def test_a_deletion(observations: Sequence[Observation], want: tuple[str, int] | None) -> None:
    """A deletion applies even if the final object is undecodable. It leaves no state and no undecodable count."""
    told = Told(*observations)
    assert (told.items, told.use) == (([want], 1) if want else ([], 0))
    assert told.view.undecodable == 0
    assert len(told.view.known) == bool(want)


@pytest.mark.parametrize(
    ("observations", "want", "want_undecodable"),
    [
        pytest.param([listing(9, odd(7))], ("u1", 5), 1, id="it stays"),
        pytest.param([listing(9, odd(7, "u2"))], None, 1, id="recreated"),
        pytest.param([listing(9, odd(3))], ("u1", 5), 0, id="older than the one held"),
        pytest.param([listing(9, odd(3, "u0"))], ("u1", 5), 0, id="older, of an earlier one"),
        pytest.param([odd(7), listing(9)], None, 0, id="odd, then gone"),
        pytest.param([odd(7, "u2"), listing(9)], None, 0, id="recreated, then gone"),
        pytest.param([odd(7), listing(9, odd(7))], ("u1", 5), 1, id="odd all along"),
        pytest.param([odd(7), listing(9, good(8))], ("u1", 8), 0, id="well again"),
        pytest.param([odd(7), listing(6)], ("u1", 5), 1, id="a list that lags"),
        pytest.param([odd(7), listing(6, odd(6, "u2"))], ("u1", 5), 1, id="a list that lags, with another"),
        pytest.param([listing(9, nameless(7))], ("u1", 5), 1, id="nobody knows which"),
        pytest.param([listing(9, nameless(7), odd(8, "u2"))], None, 2, id="another UID says it even then"),
        pytest.param([listing(9, nameless(7)), listing(10)], None, 0, id="the next list is whole"),
        pytest.param([nameless(7, DELETED)], ("u1", 5), 1, id="nobody knows whose deletion"),
        pytest.param([nameless(7), listing(9)], None, 0, id="an event is no reason to distrust a list"),
    ],
)
def test_a_list(observations: Sequence[Observation], want: tuple[str, int] | None, want_undecodable: int) -> None:
    """A listed object exists even if it is undecodable. The undecodable count reflects the current state."""
    told = Told(listing(5, good(5)), *observations)
    assert (told.items, told.use) == (([want], 1) if want else ([], 0))
    assert told.view.undecodable == want_undecodable


def test_deletions_of_the_others_are_concluded_from_a_list() -> None:
    """For every kind, one undecodable object in a list does not keep deleted objects in the view."""
    for thing in (run, runtime_pod, workspace, node_for_runs):
        kind = thing()["kind"]
        told = Told(Listing(kind, 2, [decoded(thing(name)) for name in ("gone", "odd", "same")]))
        told.take(Listing(kind, 9, [decoded(thing("same"))], [undecodable(broken(thing("odd", version=7)))]))
        assert sorted(name for _, name in told.ingest.watch_caches[kind].known) == ["odd", "same"]
        assert told.said == [STAYS]


def test_a_list_with_a_nameless_object_frees_nothing() -> None:
    """The nameless object could be any of the missing ones. The listed objects are applied, and the error is logged."""
    told = Told(Listing("Run", 2, [decoded(run("a")), decoded(run("b"))]))
    told.take(Listing("Run", 9, [decoded(run("a", version=4))], [Undecodable("Run: is odd")]))
    assert told.items == [("ns/a", 4), ("ns/b", 1)]
    assert told.log.lines == [(NAMELESS, {"kind": "Run", "reason": "Run: is odd"})]


def test_what_is_told_of_a_recreated_object() -> None:
    """Subscribers see the old item deleted and its capacity released. They do not see the undecodable new item."""
    told = Told(Listing("Pod", 1, [decoded(P1)]), good(5))
    told.changes.clear()
    told.take(odd(7, "u2"))
    (change,) = told.changes
    assert change.before is not None
    assert (change.before.uid, change.after) == ("u1", None)
    assert ChangeKind.CAPACITY_RELEASED in [fact.change for fact in change.events]


def test_the_log_says_which_object() -> None:
    """The log line has the namespace, the name and the decoding error."""
    told = Told(odd(5))
    ((_, values),) = told.log.lines
    assert values["kind"] == "Run"
    assert values["reason"].startswith("Run ns/a: ")
    assert values["reason"].endswith("$.metadata.creationTimestamp`")


@pytest.mark.parametrize("make", [runtime_pod, workspace])
def test_other_kinds_that_are_recreated(make: Callable[..., Json]) -> None:
    """A Pod or a workspace is removed from the state when an undecodable object replaces it."""
    thing = make(uid="u1", version=5)
    told = Told(Listing(thing["kind"], 5, [decoded(thing)]))
    assert (len(told.state.candidates), len(told.state.related)) in {(1, 0), (0, 1)}
    found = undecodable(broken(make(uid="u2", version=7)))
    told.take(WatchEvent(MODIFIED, thing["kind"], 7, undecodable=found))
    assert (told.state.candidates, told.state.related) == ({}, {})


async def test_operators_see_how_many_there_are_now() -> None:
    """The metric and GetServerInfo both show the count, which drops when the object is deleted."""
    harness = await Harness(runtime_pod()).start()
    harness.put(broken(run("a")))
    with pytest.raises(DecodeError):
        harness.waiting("Run")
    for want in (1, 1, 0):
        if not want:
            await harness.delete("Run", "a")
        await harness.relist("Run")
        refresh(harness.service)
        assert harness.metric("berth_undecodable_objects", resource="runs") == want
        assert harness.metric("berth_undecodable_objects", resource="pods") == 0
        info = await harness.inspector.server_info()
        assert {view.kind: (view.objects, view.undecodable) for view in info.views}["Run"] == (want, want)
