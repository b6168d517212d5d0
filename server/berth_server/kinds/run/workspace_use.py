"""Says until when a workspace is in use. The scheduler and the guard share this rule, so it imports little."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from berth_server.objects.clock import FOR_EVER, SECOND
from berth_server.objects.timestamps import micros

PLACED: Final = "berth.dev/Placed"
"""The condition of a workspace that Berth has moved. Its message is the UID of the first Run."""
_PAUSE_BETWEEN_RUNS: Final = 60 * SECOND


def has_no_earlier_use(created: int, idle_since: int | None) -> bool:
    """Whether `lastUsedTime` proves that no Run has ended in the workspace, even to a Berth that has just started.

    kruntimes sets it at the binding, and again after each use. So a slow binding looks like a use. The timestamps have
    whole seconds.
    """
    return idle_since is None or idle_since <= created + SECOND


def in_use_until(conditions: Iterable[Mapping[str, Any]] | None, last_used_time: str | None) -> int | None:
    """Return until when a further Run is expected in a workspace, or None if kruntimes does not report its use.

    The program that writes these fields of the status also creates a job's next step. So the pause does not begin
    while that program is down, as it is in the very upgrade that rolls out every Runtime.
    """
    if any(each.get("type") == "InUse" and each.get("status") == "True" for each in conditions or ()):
        return FOR_EVER
    last_use = micros(last_used_time)
    return None if last_use is None else last_use + _PAUSE_BETWEEN_RUNS
