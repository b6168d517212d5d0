"""The lines of an answer, with a structure that the terminal shows by indentation, and `berth ui` by markup.

The modules that word an answer yield strings. A `Line` is a string that can be printed as it is, and that also knows
its depth and role. From those, `berth.ui.outline` builds headings and lists without parsing any text.
"""

from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple, Self

from berth.cli.output.table import printable

Role = Literal["", "remedy", "snippet", "status", "caveat", "preview"]


class Count(NamedTuple):
    """The number of candidates that were rejected for a reason, and the nearest miss among them."""

    candidates: int
    reason: str
    nearest_miss: str


class Line(str):  # noqa: SLOT000 - a subclass of str cannot have slots that hold values
    """A line as the terminal prints it. A plain string counts as a line without indentation or role.

    Attributes:
        text: The words, without indentation, bullet or hint.
        depth: The level of indentation.
        role: What the line, and those below it, are about. The web pages style a line by its role.
        counted: The facts of a line that is a row in a table of rejections.
    """

    text: str
    depth: int
    role: Role
    counted: Count | None

    def __new__(
        cls, text: str, role: Role = "", *, bullet: bool = False, hint: str = "", counted: Count | None = None
    ) -> Self:
        """Escape control characters. `hint` names a flag of the command line, so only the terminal shows it."""
        line = super().__new__(cls, printable(f"{'- ' if bullet else ''}{text}{hint}"))
        line.text = printable(text)
        line.depth = 0
        line.role = role
        line.counted = counted
        return line


def as_line(line: str) -> Line:
    """Return a line that is safe to print."""
    return line if isinstance(line, Line) else Line(line)


def indented(lines: Iterable[str]) -> list[Line]:
    """Return the lines one level deeper."""
    return [_indent(as_line(line)) for line in lines]


def _indent(line: Line) -> Line:
    # This bypasses `Line.__new__`, which would make the indentation part of `text`.
    deeper = str.__new__(Line, f"  {line}")
    vars(deeper).update(vars(line))  # copies `text`, `role` and the other attributes
    deeper.depth = line.depth + 1
    return deeper


def bullets(texts: Iterable[str]) -> list[Line]:
    """Return the entries of a list below a heading."""
    return indented(Line(text, bullet=True) for text in texts)


def join_paragraphs(paragraphs: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of all paragraphs, with an empty line between any two. Empty paragraphs are left out."""
    lines: list[str] = []
    for paragraph in paragraphs:
        if lines and paragraph:
            lines.append("")
        lines += paragraph
    return lines
