"""Describes the largest size that a CEL value can have, from which `cel_cost` estimates the work of an expression.

The estimate does not know the type of a value, so one record has the bounds for all types. For example, the list
`["ab", "cde"]` has the `count` 2, and an `item` whose `text` is 3.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Final


@dataclass(slots=True)
class ValueSize:
    """Upper bounds of a value, whatever its type is. An optional has the size of its content."""

    text: float = 0
    """The bytes of a string."""
    count: float = 0
    """The entries of a list or map."""
    key: "ValueSize | None" = None
    """The size of the largest key of a map."""
    item: "ValueSize | None" = None
    """The size of the largest item of a list, or value of a map."""
    number: float = 0
    """The value of an integer."""
    pattern: float = 0
    """The instructions of a string as a regular expression, or 0 if they are proportional to its length."""
    weight: float = field(init=False)
    """The steps that it takes to copy or compare the whole value."""
    values: float = field(init=False)
    """The number of keys and items at all depths, and the value itself."""

    def __post_init__(self) -> None:
        parts = [part for part in (self.key, self.item) if part is not None]
        self.weight = 1 + self.text / 4 + self.count * sum(part.weight for part in parts)
        self.values = 1 + self.count * sum(part.values for part in parts)


NO_SIZE: Final = ValueSize()
"""The size of a value that has no content, such as a bool."""


def unknown_scalar(text: float = 0) -> ValueSize:
    """Return the size of a number or string whose content is unknown. The string has at most `text` bytes."""
    return ValueSize(text=text, number=inf, pattern=inf)


def covering_size(sizes: Iterable[ValueSize | None]) -> ValueSize:
    """Return a size that covers all of `sizes`."""
    largest = None
    for size in sizes:
        largest = _larger(largest, size)
    return largest or NO_SIZE


def _larger(one: ValueSize | None, other: ValueSize | None) -> ValueSize | None:
    if one is None:
        return other
    if other is None or other is one:
        return one
    return ValueSize(
        text=max(one.text, other.text),
        count=max(one.count, other.count),
        key=_larger(one.key, other.key),
        item=_larger(one.item, other.item),
        number=max(one.number, other.number),
        pattern=max(one.pattern, other.pattern),
    )
