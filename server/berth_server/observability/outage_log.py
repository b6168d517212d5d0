"""Logs an outage of the API server as one warning and one recovery, although every watch and write fails in it."""

import time
from collections.abc import Callable
from typing import Any, Final

from typing_extensions import override

from berth_server.observability.logging import Log

SAY_AGAIN_SECONDS: Final = 60.0
"""The time between two reminders that an outage continues."""


class OutageLog(Log):
    """Wraps a `Log`, and keeps an outage from filling it with warnings.

    The leader election and each watch report under their `kind`, such as "Lease" or "Pod", whether the API server
    answers them. An outage lasts while any of them gets no answer.

    While two or more get no answer, other warnings are mostly consequences of the outage, so they get the level info.
    """

    def __init__(self, log: Log, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._log = log
        self._monotonic = monotonic
        self._failing_witnesses: set[str] = set()
        """The kinds whose requests get no answer."""
        self._outage_began_at = 0.0
        self._logged_at = 0.0

    @classmethod
    def of(cls, log: Log) -> "OutageLog":
        """Wrap a log unless it is wrapped, so that the parts of one server share their outages."""
        return log if isinstance(log, OutageLog) else cls(log)

    @property
    def in_outage(self) -> bool:
        """Whether an outage has begun and not ended."""
        return bool(self._failing_witnesses)

    def unanswered(self, kind: str, reason: str) -> None:
        """Record that the witness `kind` got no answer. This begins an outage, or continues one."""
        now = self._monotonic()
        if not self.in_outage:
            self._outage_began_at = now
            self._logged_at = now
            self._log.warning("the API server is unavailable", kind=kind, reason=reason)
        elif now - self._logged_at >= SAY_AGAIN_SECONDS:
            self._logged_at = now
            self._log.info("the API server is still unavailable", kind=kind, reason=reason)
        self._failing_witnesses.add(kind)

    def answered(self, kind: str) -> None:
        """Record that the witness `kind` got an answer. The outage ends if no other witness lacks one."""
        if self._failing_witnesses == {kind}:
            outage_seconds = self._monotonic() - self._outage_began_at
            self._log.info("the API server answers again", after_seconds=round(outage_seconds, 1))
        self._failing_witnesses.discard(kind)

    @override
    def info(self, event: str, **values: Any) -> None:
        self._log.info(event, **values)

    @override
    def warning(self, event: str, **values: Any) -> None:
        # A single witness may have a lasting problem of its own, which must not hide other warnings.
        if len(self._failing_witnesses) > 1:
            self._log.info(event, **values)
        else:
            self._log.warning(event, **values)

    @override
    def error(self, event: str, **values: Any) -> None:
        self._log.error(event, **values)

    @override
    def exception(self, event: str, **values: Any) -> None:
        self._log.exception(event, **values)
