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
            kinds = ", ".join(name if count == 1 else f"{count} {name}" for name, count in sorted(self.skipped.items()))
            parts.append(
                f"{self.skipped.total()} skipped ({kinds}: no rules for {'it' if len(self.skipped) == 1 else 'them'})"
            )
        return f"{self.objects} object{'' if self.objects == 1 else 's'}: {', '.join(parts)}"
