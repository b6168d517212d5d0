"""Reads and applies mutant patches. Each has a sentence, then a one-line unified diff without context.

The line is found by its text within the function that the hunk names, so edits around it do not break the patch.
Nothing here writes to the working tree.
"""

import ast
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

PATCHES: Final = sorted(Path(__file__).parent.glob("*.patch"))
_FORMAT: Final = re.compile(
    r".+\n\n--- a/(?P<path>server/.+)\n\+\+\+ b/(?P=path)\n"
    r"@@ -\d+ \+\d+ @@ (?:async )?def (?P<function>\w+).*\n-(?P<old>.+)\n\+(?P<new>.+)\n"
)


class PatchError(Exception):
    """A patch is malformed or no longer applies."""


@dataclass(frozen=True, slots=True)
class Mutant:
    """`path` is relative to the root of the repository."""

    name: str
    path: str
    function: str
    old: str
    new: str

    def applied_to(self, source: str) -> str:
        """Return the mutated source. Raises PatchError unless the function contains the line exactly once."""
        lines = source.split("\n")
        found = [
            number
            for node in ast.walk(ast.parse(source))
            if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)) and node.name == self.function
            for number in range(node.lineno, node.end_lineno or 0)
            if lines[number].strip() == self.old.strip()
        ]
        if len(found) != 1:
            raise PatchError(
                f"{self.function}() in {self.path} has {self.old.strip()!r} {len(found)} times, not once:"
                f" update testkit/mutants/{self.name}.patch"
            )
        lines[found[0]] = lines[found[0]].replace(self.old.strip(), self.new.strip())
        return "\n".join(lines)


def read(patch: Path) -> Mutant:
    """Read a patch. Raises PatchError."""
    found = _FORMAT.fullmatch(patch.read_text(encoding="utf-8"))
    if found is None:
        raise PatchError(f"{patch.name} must be a sentence and a diff of one line: see docs/contributing/testing.md")
    return Mutant(patch.stem, **found.groupdict())
