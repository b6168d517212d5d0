"""Formats findings as text, JSON or GitHub workflow commands. Except in JSON, each finding is one line."""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final, Literal, TypeAlias

from berth.lint.findings import Finding, Summary

Format: TypeAlias = Literal["text", "json", "github"]

_COLOURS: Final = {"error": "\x1b[31m", "warning": "\x1b[33m"}  # red and yellow
_END_COLOUR: Final = "\x1b[0m"
# What GitHub requires to be escaped in the message of a workflow command, and in its properties.
_ESCAPES: Final = {"%": "%25", "\r": "%0D", "\n": "%0A"}
_ESCAPES_IN_PROPERTIES: Final = {**_ESCAPES, ":": "%3A", ",": "%2C"}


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
            assignments.append(f"{name}={_escaped(str(value), _ESCAPES_IN_PROPERTIES)}")

    message = _join_non_empty(finding.label, finding.field, finding.message)
    return f"::{finding.severity} {','.join(assignments)}::{_escaped(message, _ESCAPES)}"


def json_report(findings: Iterable[Finding], summary: Summary) -> Iterator[str]:
    """Yield one JSON object with `findings` and `summary`. The summary is read after the findings are consumed."""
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
    yield json.dumps({"findings": shown, "summary": counts}, indent=2)


def _escaped(text: str, escapes: dict[str, str]) -> str:
    return "".join(escapes.get(char, char) for char in text)
