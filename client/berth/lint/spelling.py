"""Edit distance, for "did you mean" suggestions."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

_FAR: Final = 3


@lru_cache(maxsize=4096)
def distance(word: str, other: str) -> int:
    """Return the number of insertions, deletions, substitutions and adjacent swaps between two words, capped at 3.

    Words that differ only in case have a distance of 1.
    """
    if word == other:
        return 0
    if word.casefold() == other.casefold():
        return 1
    if abs(len(word) - len(other)) >= _FAR:
        return _FAR
    before: list[int] = []
    above = list(range(len(other) + 1))
    for row, letter in enumerate(word, start=1):
        current = [row]
        for column, beside in enumerate(other, start=1):
            cost = min(current[-1] + 1, above[column] + 1, above[column - 1] + (letter != beside))
            if row > 1 and column > 1 and letter == other[column - 2] and word[row - 2] == beside:
                cost = min(cost, before[column - 2] + 1)
            current.append(cost)
        before = above
        above = current
    return min(above[-1], _FAR)


def nearest(word: str, words: Iterable[str]) -> str | None:
    """Return the closest of `words` within two edits (one for a word of up to four letters), or None."""
    reach = 2 if len(word) > 4 else 1
    closest = min(((distance(word, known), known) for known in words), default=(_FAR, ""))
    return closest[1] if closest[0] <= reach else None
