"""Writes and reads the texts in which a leader leaves state for its successor, in the messages of conditions.

In an upgrade or a rollback, the successor is of another release. So these texts are a stored format, and must not be
reworded. `tests/compat/test_stored_texts.py` pins each.
"""

import re
from collections.abc import Iterable
from hashlib import sha256
from typing import Final

from berth_server.objects.frozen import Frozen

# --- a caller's reservation -------------------------------------------------------------------------------------------

RESERVED_BY_CALLER: Final = "Reserved"
"""The reason of a PodScheduled condition whose message stores a caller's reservation."""
_RECORD_PREFIX: Final = "a controller has reserved its Node: "


def reservation_message(record: str) -> str:
    """Return the text that stores a reservation. `record` is the JSON of `placement.callers.records`."""
    return _RECORD_PREFIX + record


def reservation_in(message: str) -> str | None:
    """Return the JSON of the reservation with which a message ends, or None."""
    _, prefix, record = message.partition(_RECORD_PREFIX)
    return record if prefix else None


def end_message(clause: str, reservation_id: str) -> str:
    """Return the text that says why a reservation has ended. A new leader compares all of it, with the clause."""
    message = f"its reservation has ended: {clause}"
    return f"{message} (reservation {reservation_id})" if reservation_id else message


# --- whether a caller waits -------------------------------------------------------------------------------------------

NO_CALLER: Final = "; no caller waits in line"
"""Ends the condition's message of a rejected item that a caller is to place, while no caller waits in line for it.

After a failover, the new leader does not know who was waiting. It assumes a caller for each such item whose message
lacks these words.
"""


def says_no_caller(message: str) -> bool:
    """Whether a condition's message says that no caller waits in line for the item."""
    return message.endswith(NO_CALLER)


# --- the priority of a preemptor's victims ----------------------------------------------------------------------------

_NOTE: Final = re.compile(r"; the highest priority evicted for it on (\S+) is (-?[0-9]{1,10})$")


class VictimNote(Frozen):
    """The end of a status message that says how high a priority was evicted for a caller's item on a candidate.

    A caller can transfer its reservation to another item. But a place that was won by evicting priority 100 must not
    pass to priority 50, so the transfer needs the victims' priority. The victims may be gone, and the leader may have
    changed, before the caller has its reservation. The item's status outlasts both.

    The note is written before the first victim is removed, and stays for as long as the caller has its turn in line.
    """

    candidate: str
    priority: int

    def __str__(self) -> str:
        """Return the words that end the status message."""
        return f"; the highest priority evicted for it on {self.candidate} is {self.priority}"


def note_in(message: str) -> VictimNote | None:
    """Return the note with which a status message ends, or None."""
    found = _NOTE.search(message)
    return VictimNote(found[1], int(found[2])) if found else None


def without_note(message: str) -> str:
    """Return a status message without its note."""
    return _NOTE.sub("", message)


# --- the eviction of a whole group ------------------------------------------------------------------------------------

GROUP_EVICTION: Final = "berth.dev/GroupEviction"
"""The condition that says that a Pod's whole group is being evicted. See `placement.preemption.marks`.

The condition DisruptionTarget cannot carry the mark, because Kubernetes resets it after two minutes.
"""
_MARK: Final = re.compile(r".*\((?P<mark>[0-9]{1,12}-[0-9a-f]{16})\)")


def eviction_mark(wall_seconds: int, member_uids: Iterable[str]) -> str:
    """Return the mark that identifies one eviction of a group: its time, and a digest of the members."""
    return f"{wall_seconds}-{_digest(member_uids)}"


def time_of_mark(mark: str) -> int:
    """Return when the eviction began, in wall seconds."""
    seconds, _, _ = mark.partition("-")
    return int(seconds)


def is_mark_of(mark: str, member_uids: Iterable[str]) -> bool:
    """Whether the mark was made for exactly these members."""
    _, _, digest = mark.partition("-")
    return digest == _digest(member_uids)


def eviction_message(mark: str) -> str:
    """Return the message of the condition GROUP_EVICTION."""
    return f"its group is evicted as a whole ({mark})"


def mark_in(message: str) -> str:
    """Return the mark with which a message ends, or ""."""
    found = _MARK.fullmatch(message)
    return found["mark"] if found else ""


def _digest(uids: Iterable[str]) -> str:
    return sha256(" ".join(sorted(uids)).encode()).hexdigest()[:16]


# --- the succeeded members of a PodGroup ------------------------------------------------------------------------------

MEMBERS_SUCCEEDED: Final = "berth.dev/MembersSucceeded"
"""The condition of a PodGroup that lists them. See `groups.model.succeeded`."""
_SUCCEEDED: Final = re.compile(r"([0-9]{1,9}) succeeded: (.*)")


class SucceededMembers(Frozen):
    """The content of the MembersSucceeded condition. `count` exceeds the number of names if not all names fit in it."""

    count: int = 0
    names: frozenset[str] = frozenset()


def succeeded_message(count: int, names: Iterable[str]) -> str:
    """Return the message of the condition MEMBERS_SUCCEEDED."""
    return f"{count} succeeded: {','.join(names)}"


def succeeded_in(message: str) -> SucceededMembers:
    """Read such a message. A malformed one lists nobody."""
    found = _SUCCEEDED.fullmatch(message)
    if found is None:
        return SucceededMembers()
    count, listed = found.groups()
    return SucceededMembers(int(count), frozenset(name for name in listed.split(",") if name))
