"""The findings of a lint run, and their formats.

They are shown as text, JSON or GitHub workflow commands. Except in JSON, each finding is one line.
"""

import json
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, Literal, TypeAlias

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


Format: TypeAlias = Literal["text", "json", "github"]

_COLOURS: Final = {"error": "\x1b[31m", "warning": "\x1b[33m"}  # red and yellow
_END_COLOUR: Final = "\x1b[0m"
# What GitHub requires to be escaped in the message of a workflow command, and in its properties.
_ESCAPES: Final = str.maketrans({"%": "%25", "\r": "%0D", "\n": "%0A"})
_ESCAPES_IN_PROPERTIES: Final = _ESCAPES | str.maketrans({":": "%3A", ",": "%2C"})


def line_of_text(finding: Finding, *, colour: bool = False) -> str:
    """Return `FILE:LINE: OBJECT: FIELD: MESSAGE`, omitting empty parts. Warnings are marked as such."""
    location = f"{finding.source}:{finding.line}" if finding.line else finding.source
    return _join_non_empty(
        location, _severity_mark(finding, colour=colour), finding.label, finding.field, finding.message
    )


def _severity_mark(finding: Finding, *, colour: bool) -> str:
    """Return the severity as a word. Without colour, only a warning is marked, and an error has no mark."""
    if colour:
        return f"{_COLOURS[finding.severity]}{finding.severity}{_END_COLOUR}"
    return "" if finding.severity == "error" else finding.severity


def _join_non_empty(*parts: str) -> str:
    return ": ".join(part for part in parts if part)


def line_for_github(finding: Finding) -> str:
    """Return the workflow command that shows the finding beside the line of the file."""
    properties = {"file": finding.source, "line": finding.line, "title": "berth workload lint"}
    assignments = []
    for name, value in properties.items():
        if value:
            assignments.append(f"{name}={str(value).translate(_ESCAPES_IN_PROPERTIES)}")

    message = _join_non_empty(finding.label, finding.field, finding.message)
    return f"::{finding.severity} {','.join(assignments)}::{message.translate(_ESCAPES)}"


def json_report(findings: Iterable[Finding], summary: Summary) -> str:
    """Return one JSON object with `findings` and `summary`. The summary is read after the findings are consumed."""
    shown: list[dict[str, Any]] = [
        {
            "file": finding.source,
            "line": finding.line,
            "object": finding.label,
            "field": finding.field,
            "severity": finding.severity,
            "message": finding.message,
        }
        for finding in findings
    ]
    counts = {
        "objects": summary.objects,
        "ok": summary.ok,
        "refused": summary.refused,
        "unreadable": summary.unreadable,
        "skipped": dict(sorted(summary.skipped.items())),
    }
    return json.dumps({"findings": shown, "summary": counts}, indent=2)
