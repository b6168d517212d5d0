"""The results of a lint run: findings and a summary."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

Severity: TypeAlias = Literal["error", "warning"]


@dataclass(frozen=True, slots=True)
class Finding:
    """An error or warning about one field of one object.

    Attributes:
        source: The file.
        line: The line of the field, or 0 for the whole file.
        label: The object, such as `PodGroup/workers`; empty for the whole file.
        field: The path of the field; empty for the whole object.
        message: One line with the problem and, if known, the fix.
        severity: An error makes the object count as refused; a warning does not.
        unreadable: True if the input could not be read as an object.
    """

    source: str
    line: int
    label: str
    field: str
    message: str
    severity: Severity = "error"
    unreadable: bool = False


@dataclass(slots=True)
class Summary:
    """Counts objects by result. `skipped` counts the objects without rules, by kind."""

    ok: int = 0
    refused: int = 0
    unreadable: int = 0
    skipped: Counter[str] = field(default_factory=Counter)

    @property
    def objects(self) -> int:
        """The total number of objects, including unreadable ones."""
        return self.ok + self.refused + self.unreadable + self.skipped.total()

    def __str__(self) -> str:
        parts = [f"{self.ok} ok", f"{self.refused} refused"]
        if self.unreadable:
            parts.append(f"{self.unreadable} unreadable")
        if self.skipped:
            parts.append(self._format_skipped())
        noun = "object" if self.objects == 1 else "objects"
        return f"{self.objects} {noun}: {', '.join(parts)}"

    def _format_skipped(self) -> str:
        """Format the skipped objects, such as `3 skipped (2 ConfigMap, Service: no rules for them)`."""
        kinds = []
        for kind, count in sorted(self.skipped.items()):
            kinds.append(kind if count == 1 else f"{count} {kind}")
        pronoun = "it" if len(kinds) == 1 else "them"
        return f"{self.skipped.total()} skipped ({', '.join(kinds)}: no rules for {pronoun})"
