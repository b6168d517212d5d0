"""Reads the regular expressions in CEL selectors: estimates how large one is once compiled, and rewrites its groups.

The time of a match depends on the number of *instructions* in the compiled expression. A short pattern can have many:
`(a{100}){10}` is expanded to about a thousand.
"""

import re
from functools import lru_cache
from math import inf
from typing import Final

_UNICODE_CLASS_INSTRUCTIONS: Final = 1500
"""The instructions of a class such as `\\pL`."""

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
"""What can make a regular expression much larger than its text, alone or with a string that is appended."""


def count_instructions(pattern: str) -> float:
    """Estimate the size of a compiled regular expression, in which `a{100}` and Unicode classes are expanded.

    Return 0 if the pattern has nothing that expands, so that its size is proportional to its length.
    """
    if not _EXPANDING.search(pattern):
        return 0
    if r"\Q" in pattern:  # it starts literal text, in which brackets have no meaning
        return inf

    open_group_sizes = [0.0]  # the first entry is for the whole pattern
    element_size = 0.0  # of the last character, class or group, which a repetition would repeat
    for token in _TOKENS.finditer(pattern):
        text = token.group()
        if text == "(":
            open_group_sizes.append(0)
        elif token["least"]:
            repetitions = int(token["most"] or token["least"])
            element_size *= max(repetitions, 1)
        elif text == ")" and len(open_group_sizes) > 1:
            element_size = open_group_sizes.pop() + 1
        elif text in "*+?":
            element_size += 1
        else:
            element_size = _character_or_class_size(text)
        open_group_sizes[-1] += element_size
    return sum(open_group_sizes) + 1


def _character_or_class_size(text: str) -> float:
    unicode_classes = text.lower().count(r"\p")
    return max(len(text) / 4, 1) + _UNICODE_CLASS_INSTRUCTIONS * unicode_classes


@lru_cache(maxsize=64)
def without_capturing_groups(pattern: str) -> str:
    """Turn each capturing group into a non-capturing one: `(a|b)c` becomes `(?:a|b)c`."""

    def rewrite(match: re.Match[str]) -> str:
        return match["unchanged"] or "(?:"

    # A parenthesis that is escaped, or is inside a character class, starts no group.
    return re.sub(rf"(?P<unchanged>\\.|{_CHARACTER_CLASS})|{_CAPTURING_GROUP}", rewrite, pattern)
