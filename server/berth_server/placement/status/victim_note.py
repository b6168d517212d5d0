"""The note in a preemptor's status message that says how high a priority was evicted for it."""

import re
from typing import Final

from berth_server.objects.frozen import Frozen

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
