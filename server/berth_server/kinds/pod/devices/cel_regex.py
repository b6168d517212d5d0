"""Reads the regular expressions in CEL selectors: estimates how large one is once compiled, and rewrites its groups.

The time of a match depends on the number of instructions in the compiled expression. A short pattern can have many:
`(a{100}){10}` is expanded to about a thousand.
"""

import re
from functools import lru_cache
from math import inf
from typing import Final

_UNICODE_CLASS_INSTRUCTIONS: Final = 1500
"""The instructions of a class such as `\\pL`."""

_CHARACTERS_PER_INSTRUCTION: Final = 4
"""A rough rate for the text of a class such as `[a-z0-9_]`, so that a long class counts for more than a short one."""

_CHARACTER_CLASS: Final = r"\[\^?\]?(?:\[:\w+:\]|\\.|[^\]\\])*\]?"
"""Matches `[a-z]`. The closing bracket is optional, so that an unclosed class is scanned only once."""
_REPETITION: Final = r"\{(?P<least>\d{1,4})(?:,(?P<most>\d{0,4}))?\}"
"""Matches `{3}`, `{3,}` or `{2,5}`."""
_BRACED_ESCAPE: Final = r"\\[pPx]\{\^?\w*\}"
"""Matches `\\p{Greek}` or `\\x{10FFFF}`."""
_SHORT_ESCAPE: Final = r"\\[pP]?."
"""Matches `\\d` or `\\pL`."""
_CAPTURING_GROUP: Final = r"\((?:\?P?<\w+>|(?!\?))"
"""Matches the start of a capturing group: `(`, `(?<name>` or `(?P<name>`."""

_TOKENS: Final = re.compile(f"{_REPETITION}|{_BRACED_ESCAPE}|{_SHORT_ESCAPE}|{_CHARACTER_CLASS}|.", re.DOTALL)
_EXPANDING: Final = re.compile(r"\{|\\[pPQ]|\\\Z")
"""Finds what can make a regular expression much larger than its text: `{`, `\\p`, `\\P`, `\\Q` or a final backslash.

A final backslash becomes a Unicode class if the selector appends a string such as `pL`.
"""


def count_instructions(pattern: str) -> float:
    """Estimate the size of a compiled regular expression, in which `a{100}` and Unicode classes are expanded.

    Return 0 if the pattern has nothing that expands, so that its size is proportional to its length.
    """
    if not _EXPANDING.search(pattern):
        return 0
    if r"\Q" in pattern:  # it starts literal text, in which brackets have no meaning
        return inf

    size = _PatternSize()
    for token in _TOKENS.finditer(pattern):
        text = token.group()
        if text == "(":
            size.open_group()
        elif token["least"]:
            repetitions = int(token["most"] or token["least"])
            size.add_element(size.last_element * max(repetitions, 1))
        elif text == ")" and size.has_open_group():
            size.close_group()
        elif text in "*+?":
            size.add_element(size.last_element + 1)
        else:
            size.add_element(_character_or_class_size(text))
    return size.total()


class _PatternSize:
    """Adds up the instructions of a pattern's elements: its characters, classes, groups and repetitions.

    Some elements count twice, which only makes the cost limit stricter. A repetition is added on top of what it
    repeats, so `a{100}` counts 1 + 100. And a group starts with the size of the element before it.
    """

    def __init__(self) -> None:
        self.last_element = 0.0
        """The size of what a repetition would now repeat."""
        self._open_groups = [0.0]
        """The size so far of the whole pattern, and then of each open group, the innermost last."""

    def add_element(self, size: float) -> None:
        self.last_element = size
        self._open_groups[-1] += size

    def open_group(self) -> None:
        self._open_groups.append(self.last_element)

    def has_open_group(self) -> bool:
        return len(self._open_groups) > 1

    def close_group(self) -> None:
        self.add_element(self._open_groups.pop() + 1)

    def total(self) -> float:
        return sum(self._open_groups) + 1


def _character_or_class_size(text: str) -> float:
    unicode_classes = text.lower().count(r"\p")
    return max(len(text) / _CHARACTERS_PER_INSTRUCTION, 1) + _UNICODE_CLASS_INSTRUCTIONS * unicode_classes


@lru_cache(maxsize=64)
def without_capturing_groups(pattern: str) -> str:
    """Turn each capturing group into a non-capturing one: `(a|b)c` becomes `(?:a|b)c`."""

    def rewrite(match: re.Match[str]) -> str:
        return match["unchanged"] or "(?:"

    # A parenthesis that is escaped, or is inside a character class, starts no group.
    return re.sub(rf"(?P<unchanged>\\.|{_CHARACTER_CLASS})|{_CAPTURING_GROUP}", rewrite, pattern)
