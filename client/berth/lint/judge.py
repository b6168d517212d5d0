"""Validates one object, and turns each error and warning into a finding with a line number."""

from collections.abc import Iterator
from typing import Any

from berth.lint import hints
from berth.lint.classes import Classes
from berth.lint.findings import Finding, Severity
from berth.lint.identity import Identity
from berth.lint.target import Target
from berth.manifests.faults import shown
from berth.manifests.objects import Object
from berth.workload.answer import Answer


def judged(one: Object, identity: Identity, classes: Classes, target: Target) -> Iterator[Finding]:
    """Yield the errors and warnings that an API server would return for creating the object."""
    body = creatable(one.body)
    known, missing = classes.concerning(body)
    for name in missing:
        message = f"PriorityClass {name} is not in the input; assuming that it exists and matches"
        yield finding(one, "spec.priorityClassName", message, "warning")
    answer = target.create(body, identity.api_version, known)
    for field in answer.unknown_fields:  # an error, because kubectl requests strict field validation
        yield finding(one, field, f"unknown field{hints.unknown(field)}")
    for warning in answer.warnings[len(answer.unknown_fields) :]:
        yield finding(one, "", warning, "warning")
    for cause in answer.causes:
        yield finding(one, cause.field, cause.message + hints.instead(cause.field, body))
    if not answer.accepted and not answer.causes:
        yield _refusal(one, answer, body)
    if answer.accepted and target.gates is not None:
        yield from _dropped(one, identity, answer, known, target)


def creatable(body: dict[str, Any]) -> dict[str, Any]:
    """Return the object without its resourceVersion, as `kubectl create` would send it.

    Other server-set fields can stay, because the API server overwrites them.
    """
    metadata = body.get("metadata")
    if not isinstance(metadata, dict) or "resourceVersion" not in metadata:
        return body
    return {**body, "metadata": {name: value for name, value in metadata.items() if name != "resourceVersion"}}


def finding(one: Object, field: str, message: str, severity: Severity = "error") -> Finding:
    """Return a finding about a field of an object."""
    line = one.line_of(hints.path_of(field))
    return Finding(one.document.source, line, one.label, shown(field), shown(message), severity)


def _refusal(one: Object, answer: Answer, body: dict[str, Any]) -> Finding:
    error = answer.undecodable
    if error is not None and error.field:
        return finding(one, error.field, error.problem + hints.instead(error.field, body))
    return finding(one, "", f"{answer.reason or 'refused'}: {answer.message}")


def _dropped(one: Object, identity: Identity, answer: Answer, classes: list[Any], target: Target) -> Iterator[Finding]:
    """Yield a warning for each field that the API server silently drops because its feature gate is disabled."""
    whole = target.with_all_gates().create(creatable(one.body), identity.api_version, classes)
    for path in _lost(one.body, whole.object, answer.object, ""):
        yield finding(one, path, "is silently dropped: its feature gate is disabled", "warning")


def _lost(sent: Any, whole: Any, left: Any, path: str) -> Iterator[str]:
    """Yield the paths of the fields that disabled feature gates drop.

    `sent` is the input. `whole` is the object as stored with all gates enabled, and `left` with the target's gates.
    """
    if isinstance(sent, dict) and isinstance(whole, dict) and isinstance(left, dict):
        for name, value in sent.items():
            below = f"{path}.{name}" if path else str(name)
            if value is not None and whole.get(name) is not None and left.get(name) is None:
                yield below
            else:
                yield from _lost(value, whole.get(name), left.get(name), below)
    elif isinstance(sent, list) and isinstance(whole, list) and isinstance(left, list):
        for index, parts in enumerate(zip(sent, whole, left, strict=False)):
            yield from _lost(*parts, f"{path}[{index}]")
