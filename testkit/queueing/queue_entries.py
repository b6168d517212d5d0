"""Builds entries and queueing hints for tests of the queue alone, and puts an entry into a given state."""

from collections.abc import Callable

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind
from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.events import ClusterEvent, QueueingHint, Scope
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait
from testkit.queueing.waits import delayed, rejected

HINTS = {
    "Full": frozenset(
        {QueueingHint(ChangeKind.CAPACITY_RELEASED, Scope.POOL), QueueingHint(ChangeKind.CANDIDATE_ADDED, Scope.POOL)}
    ),
    "Lonely": frozenset({QueueingHint(ChangeKind.TARGET_ADDED, Scope.NAMESPACE)}),
    "Hopeless": frozenset[QueueingHint](),
}
FULL = rejected(("Full",), "0/1 runtime pods: 1 Full")
LONELY = rejected(("Lonely",), "0/1 runtime pods: 1 Lonely")
NOW = 1000.0
LONG = 30.0


def entry(uid: str, *, pool: str = "ns/py", priority: int = 0, arrival: int = 0) -> QueueEntry:
    return QueueEntry(uid, pool_of(pool), priority, arrival)


def pool_of(path: str) -> PoolKey:
    """Build a pool key from `namespace/runtime`."""
    namespace, runtime = path.split("/")
    return PoolKey("Run", namespace, runtime)


def event(change: ChangeKind, pool: str = "ns/py") -> ClusterEvent:
    """Build an event in one pool, or in a whole namespace if `pool` is `namespace/`."""
    return ClusterEvent(change, pool_of(pool))


RELEASED = event(ChangeKind.CAPACITY_RELEASED)
FOREIGN = event(ChangeKind.CAPACITY_RELEASED, "ns/js")


def queue_of(*entries: QueueEntry, jitter: Callable[[], float] = lambda: 0.0, now: float = NOW) -> SchedulingQueue:
    """Build a queue in which `entries` are active."""
    queue = SchedulingQueue(HINTS, jitter)
    for one in entries:
        queue.add(one, now)
    return queue


def attempt(queue: SchedulingQueue, now: float, want_uid: str = "a") -> int:
    """Begin the next attempt, which must be that of `want_uid`."""
    (popped,) = queue.pop(now)
    assert popped.entry.uid == want_uid
    return popped.attempt


def fail(queue: SchedulingQueue, now: float, outcome: Wait | None = FULL) -> None:
    """Pop the next entry and end its attempt with `outcome`."""
    (popped,) = queue.pop(now)
    queue.done(popped.attempt, outcome, now)


def queue_in(state: EntryState) -> tuple[SchedulingQueue, int]:
    """Return a queue with entry `a` in `state` at NOW, and its last attempt. Any backoff is still running."""
    queue = queue_of(entry("a"))
    if state is EntryState.ACTIVE:
        return queue, 0
    number = attempt(queue, NOW)
    if state is EntryState.RETRY_DELAY:
        queue.done(number, delayed(NOW + LONG), NOW)
    elif state is not EntryState.IN_FLIGHT:
        queue.done(number, FULL, NOW)
        if state is EntryState.BACKOFF:
            queue.activate("a", NOW)
    assert queue.state_of("a") is state
    return queue, number


def drain(queue: SchedulingQueue, now: float = NOW) -> list[str]:
    """Pop everything, one by one."""
    uids: list[str] = []
    while popped := queue.pop(now):
        uids.extend(one.entry.uid for one in popped)
    return uids
