"""Edit distance, for "did you mean" suggestions."""

from collections.abc import Collection, Iterable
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
    return min(_count_edits(word, other), _FAR)


def _count_edits(word: str, other: str) -> int:
    """Fill the usual table of edit distances, in which `edits[i][j]` is the distance of `word[:i]` and `other[:j]`.

    Only the last three rows are kept.
    """
    two_rows_above: list[int] = []
    row_above = list(range(len(other) + 1))
    for i, letter in enumerate(word, start=1):
        row = [i]
        for j, other_letter in enumerate(other, start=1):
            by_insertion = row[j - 1] + 1
            by_deletion = row_above[j] + 1
            by_substitution = row_above[j - 1] if letter == other_letter else row_above[j - 1] + 1
            edits = min(by_insertion, by_deletion, by_substitution)
            # `i` and `j` count from 1, so the letters before these two are at `i - 2` and `j - 2`.
            is_swap = i > 1 and j > 1 and letter == other[j - 2] and word[i - 2] == other_letter
            if is_swap:
                edits = min(edits, two_rows_above[j - 2] + 1)
            row.append(edits)
        two_rows_above = row_above
        row_above = row
    return row_above[-1]


def suggest(word: str, words: Collection[str], heading: str) -> str:
    """Return the end of an error about an unknown word: the nearest of `words`, or else `heading` and all of them."""
    if meant := nearest(word, words):
        return f"did you mean {meant}?"
    return f"{heading} {', '.join(words) or 'none'}"


def nearest(word: str, words: Iterable[str]) -> str | None:
    """Return the closest of `words` within two edits (one for a word of up to four letters), or None.

    Of equally close words, the first in alphabetical order wins.
    """
    most_edits = 2 if len(word) > 4 else 1
    close_words = sorted(known for known in words if distance(word, known) <= most_edits)
    return min(close_words, key=lambda known: distance(word, known), default=None)
