"""A runtimed that is alive, but has not been able to claim a Run."""

from collections.abc import Callable

from testkit.builders import Json
from testkit.fakes.clock import FakeClock


class RetryingRuntimed:
    """Retries every second without checking the assignment, until it sees the Run in a phase such as Pending.

    `read` returns the Run's status. The worst case is assumed: the claim succeeds as soon as the Run has another Pod.
    """

    def __init__(self, clock: FakeClock, read: Callable[[], Json]) -> None:
        self._clock = clock
        self._read = read
        self._pod = read()["assignedPodUID"]
        self.has_claimed_foreign_run = False
        self._retry()

    def _retry(self) -> None:
        status = self._read()
        if status.get("phase") not in ("Scheduled", "Running"):
            return
        if status["assignedPodUID"] != self._pod:
            self.has_claimed_foreign_run = True
        elif status["phase"] == "Scheduled":
            self._clock.call_at(self._clock.monotonic() + 1.0, self._retry)
