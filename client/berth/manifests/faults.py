"""Read errors and their locations. An error affects one document only."""

from dataclasses import dataclass, field


class UnreadableError(ValueError):
    """A text cannot be parsed.

    `line` counts from 1 within that text, and is 0 if unknown. `problem` is a short phrase without the location.
    """

    def __init__(self, line: int, problem: str) -> None:
        self.line = line
        self.problem = problem
        super().__init__(f"line {line}: {problem}" if line else problem)


@dataclass(frozen=True, slots=True)
class Fault:
    """A read error: the source's name, the line (0 for the whole source), and a short description."""

    source: str
    line: int
    problem: str
    text: str = field(default="", repr=False, compare=False)
    """The document that cannot be parsed, or empty if the fault is not that of one document."""

    def __str__(self) -> str:
        return f"{self.source}: line {self.line}: {self.problem}" if self.line else f"{self.source}: {self.problem}"


class FileWarning(str):
    """A remark about the files of a cluster that fails `--strict`."""

    __slots__ = ()


def shown(text: str) -> str:
    """Escape control characters, newlines and lone surrogates, so that the text prints safely on one line."""
    if text.isprintable():
        return text
    # `ascii` gives the escape in quotes, which the slice removes.
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
