"""Keeps an entry that breaks a driver from holding up the queue.

When a driver disconnects, its entries keep their turn, because they are seldom to blame. But a driver may have a bug
for one odd Run, and would then pop that Run first after each restart. So the oldest open entry is blamed for each
disconnection. From the third in a row, it is a *suspect*, and lets the other entries go first.
"""

from collections import Counter
from typing import Final

from berth_server.queue.backoff import backoff
from berth_server.queue.scheduling_queue import SchedulingQueue
from berth_server.queue.wait import Wait, WaitReason

_IN_A_ROW: Final = 3


class Suspects:
    """Counts the disconnections of drivers by the UID of the blamed entry."""

    def __init__(self) -> None:
        self._disconnections: Counter[str] = Counter()
        self._must_back_off: set[str] = set()

    def blame(self, uid: str) -> None:
        """Count a disconnection. Every suspect backs off again, or two of them would break the driver in turn."""
        self._disconnections[uid] += 1
        self._must_back_off = {each for each, count in self._disconnections.items() if count >= _IN_A_ROW}

    def acquit(self, uid: str) -> None:
        """Forget an entry, such as one whose attempt a driver has finished."""
        self._disconnections.pop(uid, None)
        self._must_back_off.discard(uid)

    def forget_unqueued(self, queue: SchedulingQueue) -> None:
        """Forget the entries that have left the queue."""
        for uid in [uid for uid in self._disconnections if uid not in queue]:
            self.acquit(uid)

    def is_backoff_due(self) -> bool:
        """Whether `start_backoff` would return a wait for some entry."""
        return bool(self._must_back_off)

    def start_backoff(self, uid: str, now: float) -> Wait | None:
        """Return the wait of an entry that is about to be popped, or None if it may be tried.

        The backoff starts only now, because it would otherwise be over before a slow driver has restarted.
        """
        if uid not in self._must_back_off:
            return None
        self._must_back_off.remove(uid)
        count = self._disconnections[uid]
        until = now + backoff(count - _IN_A_ROW + 1, jitter=lambda: 0.0)
        return Wait(WaitReason.ERROR, f"a driver has disconnected at this entry {count} times in a row", until)
