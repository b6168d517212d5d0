"""Delays the status message that says why a tree of groups cannot be evaluated.

While a Job creates the Pods of a gang one by one, the gang is incomplete for a moment. A message about that would cost
a write for each member, and be outdated at once. So it is written only if it has not been cancelled in the meantime.
"""

from collections.abc import Callable
from typing import Final

from berth_server.objects.clock import Clock
from berth_server.placement.context.timers import Timers

REPORT_SECONDS: Final = 3.0
"""Members learn that their tree is incomplete once it has not changed for this long. Most trees are complete sooner."""

WriteTreeReport = Callable[[str, str, str], None]
"""Given the UID of a tree's entry, a reason and a message, writes those to the pending members of the tree."""


class DelayedTreeReports:
    """The reports that are not due yet, by the UID of the tree's entry. Each has a timer, a reason and a message."""

    def __init__(self, clock: Clock, timers: Timers, write: WriteTreeReport) -> None:
        self._clock = clock
        self._write = write
        self._due_times = timers.deadlines(self._write_due_report)
        self._reasons_and_messages: dict[str, tuple[str, str]] = {}

    def schedule(self, uid: str, reason: str, message: str) -> None:
        """Write a report in REPORT_SECONDS. If one is scheduled already, replace its words and keep its time."""
        self._reasons_and_messages[uid] = reason, message
        if uid not in self._due_times:
            self._due_times.set(uid, self._clock.monotonic() + REPORT_SECONDS)

    def cancel(self, uid: str) -> None:
        """Drop the tree's report, if one is scheduled."""
        self._due_times.cancel(uid)
        self._reasons_and_messages.pop(uid, None)

    def _write_due_report(self, uid: str) -> None:
        reason, message = self._reasons_and_messages.pop(uid)
        self._write(uid, reason, message)
