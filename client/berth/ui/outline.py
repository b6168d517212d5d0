"""Turns the lines that the CLI prints into headings and lists, so that pages and the terminal share their wording."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

import click

_COUNT: Final = re.compile(r"(\d+)  (\w+)(?: {2,}(.*))?")
_ROLES: Final = (("It would fit with", "remedy"), ("Status: ", "status"), ("Not evaluated: ", "caveat"))


@dataclass(slots=True)
class Block:
    """A line, and the lines that are indented below it.

    Attributes:
        counts: The lines below that are a number of candidates, a rejection reason and the nearest miss.
    """

    text: str
    children: "list[Block]" = field(default_factory=list)
    counts: list[tuple[int, str, str]] = field(default_factory=list)

    @property
    def role(self) -> str:
        """The style of the block."""
        return next((role for start, role in _ROLES if self.text.startswith(start)), "")


def outline(lines: Iterable[str]) -> list[Block]:
    """Nest the lines by their indentation."""
    root = Block("")
    parents = [(-1, root)]
    for line in filter(str.strip, map(click.unstyle, lines)):
        depth = len(line) - len(line.lstrip(" "))
        text = line[depth:].removesuffix("; see -o wide")
        while parents[-1][0] >= depth:
            parents.pop()
        parent = parents[-1][1]
        if depth and (found := _COUNT.fullmatch(text)):
            parent.counts.append((int(found[1]), found[2], found[3] or ""))
        else:
            parent.children.append(block := Block(text.removeprefix("- ")))
            parents.append((depth, block))
    return root.children
