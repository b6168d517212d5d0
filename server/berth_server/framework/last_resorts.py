"""The reasons why a candidate that fits is used last, whatever its score, and their order."""

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Final

import numpy as np

from berth_server.objects.frozen import Frozen
from berth_server.state.pool import Int64s

_BITS_OF_A_COUNT: Final = 10


class Drawback(Enum):
    """Each outweighs any amount of those above it. The value follows the candidate's name in Score and in `why`."""

    SPARE = "is left for sessions"
    JOB_SLOT = "keeps its free slot for"
    FAILURES = "has failed or not started its last Runs"
    WORKSPACES = "has workspaces, whose Runs a session would keep waiting"
    CORDON = "is on a Node that is cordoned or about to be removed"
    PAUSE = "is paused"


_SHIFTS: Final = {drawback: position * _BITS_OF_A_COUNT for position, drawback in enumerate(Drawback)}


class Avoided(Frozen):
    """How much each row has of one drawback. Of two rows that both have it, the one with less goes first."""

    drawback: Drawback
    counts: Int64s
    object_on: Callable[[int], str] | None = None
    """Returns the words that complete the drawback's value for a row."""

    def describe(self, row: int) -> str:
        """Return the words that follow the name of the row's candidate."""
        fact = f"{self.drawback.value} {self.object_on(row)}" if self.object_on else self.drawback.value
        return f"{fact}, so it is used last"

    @property
    def weight(self) -> int:
        """Larger for a worse drawback."""
        return _SHIFTS[self.drawback]


def ranks_of(all_avoided: Iterable[Avoided]) -> Int64s:
    """Return a number for each row. The feasible rows with the lowest go first."""
    parts = [np.minimum(each.counts, 2**_BITS_OF_A_COUNT - 1) << each.weight for each in all_avoided]
    ranks: Int64s = np.sum(parts, axis=0)
    return ranks
