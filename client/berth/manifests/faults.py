"""Read errors and their locations. An error affects one document only."""

from dataclasses import dataclass, field
from typing import Final

NO_LINE: Final = 0
"""The line of an error that concerns a whole source, or whose line is unknown. Real lines count from 1."""


class UnreadableError(ValueError):
    """A text cannot be parsed.

    `line` counts from 1 within that text, or is NO_LINE. `problem` is a short phrase without the location.
    """

    def __init__(self, line: int, problem: str) -> None:
        self.line = line
        self.problem = problem
        super().__init__(f"line {line}: {problem}" if line else problem)


class UnreadableValueError(UnreadableError):
    """The syntax is right, but a value or an alias is not. `problem` quotes it."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A read error: the source's name, the line (NO_LINE for the whole source), and a short description."""

    source: str
    line: int
    problem: str
    text: str = field(default="", repr=False, compare=False)
    """The document that cannot be parsed, or empty if the fault is not that of one document."""

    def __str__(self) -> str:
        if self.line == NO_LINE:
            return f"{self.source}: {self.problem}"
        return f"{self.source}: line {self.line}: {self.problem}"


class FileWarning(str):
    """A note about a doubtful value in the files of a cluster, such as `memory: 512m`.

    It travels as a string among the other notes. Its type makes the CLI print it as a warning, which fails `--strict`.
    """

    __slots__ = ()


def shown(text: str) -> str:
    """Escape control characters, newlines and lone surrogates, so that the text prints safely on one line."""
    if text.isprintable():
        return text
    return "".join(_escape_unprintable(character) for character in text)


def _escape_unprintable(character: str) -> str:
    if character.isprintable():
        return character
    quoted_escape = ascii(character)
    return quoted_escape[1:-1]
