"""Measures a YAML document as if its aliases were expanded, without expanding them.

An alias (`*name`) shares the value of its anchor (`&name`), so it costs a parser nothing. But later code copies or
prints each alias in full, and a few lines of aliases that refer to each other can expand to billions of values.
"""

from dataclasses import dataclass
from typing import Final

CHARACTERS_PER_VALUE: Final = 128
"""A long string counts as several values, because each alias of it may be copied or printed."""


@dataclass(slots=True)
class ExpandedSize:
    """The size of a YAML value. For example, `[a, [b]]` has 4 values, two of them lists, and 2 levels."""

    values: int
    levels: int


class ExpandedSizeCounter:
    """Adds up the size of a document while the document is parsed. A collection is a mapping or a list."""

    __slots__ = ("_saved_counts", "deepest_level", "values")

    def __init__(self) -> None:
        self.values = 0
        """The number of values so far."""
        self.deepest_level = 0
        """The deepest level that was reached inside of the innermost open collection."""
        self._saved_counts: list[tuple[int, int]] = []
        """For each open collection, `values` and `deepest_level` as they were before the collection began."""

    @property
    def level(self) -> int:
        """The number of open collections."""
        return len(self._saved_counts)

    def add_scalar(self, text: str) -> int:
        """Count a scalar, and return how many values it counts as."""
        values = 1 + len(text) // CHARACTERS_PER_VALUE
        self.values += values
        return values

    def add_alias(self, anchor_size: ExpandedSize) -> None:
        """Count an alias as a copy of its anchor."""
        self.values += anchor_size.values
        self.deepest_level = max(self.deepest_level, self.level + anchor_size.levels)

    def open_collection(self) -> None:
        """Count the start of a collection."""
        self._saved_counts.append((self.values, self.deepest_level))
        self.values += 1
        self.deepest_level = len(self._saved_counts)

    def close_collection(self) -> ExpandedSize:
        """End the innermost collection, and return its size with all that it contains."""
        values_before, deepest_level_before = self._saved_counts.pop()
        values = self.values - values_before
        levels = self.deepest_level - len(self._saved_counts)

        self.deepest_level = max(self.deepest_level, deepest_level_before)
        return ExpandedSize(values, levels)
