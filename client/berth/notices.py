"""Reports why a client waits, so that a long wait can be told from a program that hangs."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

UNAVAILABLE: Final = "Unavailable"
RENEWAL_FAILED: Final = "RenewalFailed"
_LOG: Final = logging.getLogger("berth.notices")


@dataclass(frozen=True, slots=True)
class Notice:
    """Why a hold waits, or why the client is repeating its calls. The callback `on_notice` gets these.

    Attributes:
        subject: The item or group that waits, as NAMESPACE/NAME. Empty if the notice is about the whole client.
        reason: Unavailable, RenewalFailed, or why the subject waits, such as Unschedulable.
        message: The same as a sentence.
    """

    subject: str
    reason: str
    message: str


OnNotice = Callable[[Notice], object]


class Notices:
    """Passes the notices of one client to the log and to the user's callback."""

    def __init__(self, callback: OnNotice | None) -> None:
        self._callback = callback
        self.troubles: set[str] = set()
        """The reasons of the troubles that were reported, and still last. A success removes its reason."""

    def report(self, notice: Notice) -> None:
        """Log a notice as a warning, which Python prints even if logging is not configured."""
        prefix = f"{notice.subject} waits: " if notice.subject else ""
        _LOG.warning("%s%s: %r", prefix, notice.reason, notice.message)  # a message can quote users' text
        if self._callback is None:
            return
        try:
            self._callback(notice)
        except Exception:  # noqa: BLE001 - it must not stop the renewals
            _LOG.exception("on_notice has failed")

    def report_trouble(self, reason: str, message: str) -> None:
        """Report a trouble of the whole client, once for as long as it lasts."""
        if reason not in self.troubles:
            self.troubles.add(reason)
            self.report(Notice("", reason, message))
