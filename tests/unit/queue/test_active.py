"""The order of active entries."""

import pytest

from berth_server.queue.active import ActiveQueue
from berth_server.queue.entry import QueueEntry
from berth_server.queue.order import FairShareOrder
from testkit.queueing.queue_entries import entry


def active_of(*entries: QueueEntry) -> ActiveQueue:
    active = ActiveQueue(FairShareOrder())
    for one in entries:
        active.push(one)
    return active


def drain(active: ActiveQueue) -> list[str]:
    uids = []
    while (uid := active.pop()) is not None:
        uids.append(uid)
    return uids


@pytest.mark.parametrize(
    ("entries", "want"),
    [
        pytest.param([], [], id="empty"),
        pytest.param([entry("a", arrival=2), entry("b", arrival=1)], ["b", "a"], id="arrival"),
        pytest.param([entry("b"), entry("a")], ["a", "b"], id="uid"),
        pytest.param([entry("a"), entry("b", priority=1, arrival=9)], ["b", "a"], id="priority before arrival"),
        pytest.param([entry("a", priority=-1), entry("b")], ["b", "a"], id="negative priority"),
        pytest.param(
            [
                entry("a1", arrival=1),
                entry("a2", arrival=2),
                entry("a3", arrival=3),
                entry("b", pool="ns/js", arrival=9),
            ],
            ["a1", "b", "a2", "a3"],
            id="pools take turns",
        ),
        pytest.param(
            [entry("a", pool="b/x"), entry("b", pool="a/y"), entry("c", pool="a/x")],
            ["c", "b", "a"],
            id="heads of one age: by namespace, then runtime",
        ),
        pytest.param(
            [
                entry("a1", arrival=1),
                entry("a2", arrival=8),
                entry("b1", pool="ns/js", arrival=2),
                entry("b2", pool="ns/js", arrival=3),
            ],
            ["a1", "b1", "b2", "a2"],
            id="each round by the oldest head",
        ),
        pytest.param(
            [entry("a1"), entry("a2"), entry("b", pool="ns/js", priority=1), entry("c", pool="x/y")],
            ["b", "a1", "c", "a2"],
            id="turns are within a priority",
        ),
    ],
)
def test_order(entries: list[QueueEntry], want: list[str]) -> None:
    """`pop` and `in_order` give the same order, and `in_order` does not change the queue."""
    active = active_of(*entries)
    assert [each.uid for each in active.in_order()] == want
    assert len(active) == len(want)
    assert drain(active) == want
    assert len(active) == 0


def test_an_entry_that_returns_waits_for_the_next_round() -> None:
    """A pool whose only entry conflicts again and again does not take the turns of others."""
    lone = entry("lone")
    active = active_of(lone, entry("b1", pool="ns/js", arrival=1), entry("b2", pool="ns/js", arrival=2))
    got = []
    for _ in range(4):
        uid = active.pop()
        got.append(uid)
        if uid == "lone":
            active.push(lone)
    assert got == ["lone", "b1", "lone", "b2"]


def test_listing_goes_on_within_the_round() -> None:
    """The pool that just had its turn is listed last, although its head is the oldest."""
    active = active_of(entry("a1", arrival=1), entry("a2", arrival=2), entry("b", pool="ns/js", arrival=9))
    assert active.pop() == "a1"
    assert [each.uid for each in active.in_order()] == ["b", "a2"]


def test_a_pool_that_emptied_loses_its_turn_alone() -> None:
    """The empty pool's turn is skipped, and the other pools keep their order."""
    gone = entry("gone", pool="ns/b", arrival=2)
    active = active_of(entry("a1", arrival=1), entry("a2", arrival=4), gone, entry("c", pool="ns/c", arrival=3))
    assert active.pop() == "a1"
    active.discard(gone)
    assert [each.uid for each in active.in_order()] == ["c", "a2"]
    assert drain(active) == ["c", "a2"]


def test_a_discarded_priority_is_forgotten() -> None:
    """A priority level is dropped with its last entry."""
    urgent = entry("urgent", priority=7)
    active = active_of(urgent, entry("a"))
    active.discard(urgent)
    assert (len(active), [each.uid for each in active.in_order()]) == (1, ["a"])
    assert drain(active) == ["a"]
