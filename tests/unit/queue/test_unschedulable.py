"""The unschedulable pool: which entries an event wakes, and the cost of finding them."""

from berth_server.objects.changes import ChangeKind
from berth_server.queue.entry import QueueEntry
from berth_server.queue.events import ClusterEvent, QueueingHint
from berth_server.queue.order import FairShareOrder
from berth_server.queue.unschedulable import EntryClass, UnschedulableEntries
from berth_server.queue.wait import NOT_TRIED
from testkit.queueing.queue_entries import FOREIGN, HINTS, NOW, RELEASED, entry, event

ADDED = event(ChangeKind.TARGET_ADDED, "ns/js")
ALIKE = ("cpu", 1)


def wait(
    room: UnschedulableEntries,
    one: QueueEntry,
    hints: frozenset[QueueingHint],
    *,
    rest: float = 0.0,
    alike: bool = False,
) -> EntryClass:
    """Add an entry that waits for `hints`, in a shared class if `alike`. Its backoff ends `rest` seconds after NOW."""
    known = room.add(one, (one.pool, ALIKE if alike else one.uid), NOW + rest)
    room.mark_unschedulable(known, hints, NOT_TRIED)
    return known


def woken_by(room: UnschedulableEntries, happened: ClusterEvent) -> list[str]:
    """Return the members of all classes that the event wakes."""
    return sorted(uid for known in room.woken_by(happened) for uid in known.members)


def test_finds_those_that_an_event_can_cure() -> None:
    """Events match by kind and scope. An entry that matches through several hints is returned once."""
    room = UnschedulableEntries(FairShareOrder())
    wait(room, entry("full"), HINTS["Full"])
    wait(room, entry("elsewhere", pool="ns/js"), HINTS["Full"])
    wait(room, entry("lonely"), HINTS["Lonely"])
    wait(room, entry("both"), HINTS["Full"] | HINTS["Lonely"])
    wait(room, entry("held"), HINTS["Hopeless"])
    assert woken_by(room, RELEASED) == ["both", "full"]
    assert woken_by(room, FOREIGN) == ["elsewhere"]
    assert woken_by(room, ADDED) == ["both", "lonely"]
    assert woken_by(room, event(ChangeKind.CAPACITY_RELEASED, "ns/")) == ["both", "elsewhere", "full"]
    assert len(room) == 5


def test_an_event_does_not_touch_what_it_cannot_cure() -> None:
    """The buckets of other pools are deliberately broken, so reading one would raise."""
    room = UnschedulableEntries(FairShareOrder())
    wait(room, entry("full"), HINTS["Full"])
    for number in range(50):
        wait(room, entry(f"other{number}", pool=f"ns/r{number}"), HINTS["Full"])
    for bucket in room._wake_index._buckets.values():
        if bucket.pools[0].name != "py":
            del bucket.classes
    assert woken_by(room, RELEASED) == ["full"]


def test_an_event_finds_a_class_once_however_many_wait_in_it() -> None:
    """The event returns the class without visiting its members."""
    room = UnschedulableEntries(FairShareOrder())
    classes = {id(wait(room, entry(f"u{number:02}"), HINTS["Full"], alike=True)) for number in range(50)}
    (known,) = room.woken_by(RELEASED)
    assert classes == {id(known)}
    assert len(known.member_heap) == 50


def test_a_class_waits_for_what_its_last_verdict_says() -> None:
    """The new hints also apply to entries that were already in the class."""
    room = UnschedulableEntries(FairShareOrder())
    wait(room, entry("a"), HINTS["Full"], alike=True)
    wait(room, entry("b"), HINTS["Lonely"], alike=True)
    assert woken_by(room, RELEASED) == []
    assert woken_by(room, ADDED) == ["a", "b"]


def test_nothing_stays_of_those_that_left() -> None:
    """Pools and namespaces come and go; the index does not remember them."""
    room = UnschedulableEntries(FairShareOrder())
    for number in range(100):
        wait(room, entry(f"u{number}", pool=f"n{number}/r"), HINTS["Full"] | HINTS["Lonely"], alike=number % 2 == 0)
    for number in range(100):
        room.discard(f"u{number}")
    index = room._wake_index
    assert not any([room._classes, room._classes_by_pool, index._buckets, index._index, len(room)])
