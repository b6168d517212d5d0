"""Lint a text as the command does."""

import json
from typing import Any

from berth.lint.findings import Finding, Summary, line_of_text
from berth.lint.run import lint
from berth.lint.target import Target
from berth.manifests.documents import documents

V1BETA1 = "scheduling.k8s.io/v1beta1"


def findings(text: str | bytes, target: Target | None = None, *, strict: bool = False) -> tuple[list[Finding], Summary]:
    """Return all findings for a text, and the summary."""
    summary = Summary()
    return list(lint(documents("f", text), target or Target(), summary, strict=strict)), summary


def lines(text: str, target: Target | None = None) -> list[str]:
    """Return the lines that are printed."""
    return [line_of_text(each) for each in findings(text, target)[0]]


def manifest(*bodies: Any) -> str:
    """Serialize objects as a manifest. An object with a kind but no apiVersion defaults to v1beta1."""
    whole = ({"apiVersion": V1BETA1, **body} if "kind" in body else body for body in bodies)
    return "\n---\n".join(json.dumps(body) for body in whole)
