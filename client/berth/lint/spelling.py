"""Edit distance, for "did you mean" suggestions."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

_FAR: Final = 3
"""The distance at which two words count as unrelated."""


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
    # The usual table of edit distances, row by row: a cell is the distance between a prefix of each word.
    two_rows_above: list[int] = []
    row_above = list(range(len(other) + 1))
    for row, letter in enumerate(word, start=1):
        current = [row]
        for column, other_letter in enumerate(other, start=1):
            by_insertion = current[-1] + 1
            by_deletion = row_above[column] + 1
            by_substitution = row_above[column - 1] + (letter != other_letter)
            cost = min(by_insertion, by_deletion, by_substitution)
            # `row` and `column` count from 1, so the letters before these two are at `row - 2` and `column - 2`.
            is_swap = row > 1 and column > 1 and letter == other[column - 2] and word[row - 2] == other_letter
            if is_swap:
                cost = min(cost, two_rows_above[column - 2] + 1)
            current.append(cost)
        two_rows_above = row_above
        row_above = current
    return min(row_above[-1], _FAR)


def nearest(word: str, words: Iterable[str]) -> str | None:
    """Return the closest of `words` within two edits (one for a word of up to four letters), or None."""
    reach = 2 if len(word) > 4 else 1
    edits, closest = min(((distance(word, known), known) for known in words), default=(_FAR, ""))
    return closest if edits <= reach else None
