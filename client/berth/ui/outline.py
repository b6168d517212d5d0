"""Nests the lines that the CLI prints into headings and lists, so that pages and the terminal share their wording."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from berth.cli.output.lines import Count, Role, as_line


@dataclass(slots=True)
class Block:
    """A line with the lines indented below it. Rows of a table of rejections are in `counts`, not `children`."""

    text: str
    children: "list[Block]" = field(default_factory=list)
    counts: list[Count] = field(default_factory=list)
    role: Role = ""


def outline(lines: Iterable[str]) -> list[Block]:
    """Nest the lines by their depth."""
    # The path from an invisible root to the latest block. A line of depth 0 becomes a child of the root.
    parents = [Block("")]
    for text in lines:
        if not text:
            continue
        line = as_line(text)
        del parents[line.depth + 1 :]  # the line's parent is now the last
        if line.counted is not None:  # a row that counts the candidates which were rejected for one reason
            parents[-1].counts.append(line.counted)
        else:
            block = Block(line.text, role=line.role)
            parents[-1].children.append(block)
            parents.append(block)
    return parents[0].children
