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


def judged(manifest: Object, identity: Identity, classes: Classes, target: Target) -> Iterator[Finding]:
    """Yield the errors and warnings that an API server would return for creating the object."""
    body = creatable(manifest.body)
    known, missing = classes.concerning(body)  # the PriorityClasses that it needs, and the names that the input lacks
    for name in missing:
        message = f"PriorityClass {name} is not in the input; assuming that it exists and matches"
        yield finding(manifest, "spec.priorityClassName", message, "warning")
    answer = target.create(body, identity.api_version, known)
    for field in answer.unknown_fields:  # an error, because kubectl requests strict field validation
        yield finding(manifest, field, f"unknown field{hints.unknown(field)}")
    # The first warnings repeat the unknown fields.
    for warning in answer.warnings[len(answer.unknown_fields) :]:
        yield finding(manifest, "", warning, "warning")
    for cause in answer.causes:
        suggestion = hints.instead(cause.field, body)  # such as "; must be at least 1", or ""
        yield finding(manifest, cause.field, cause.message + suggestion)
    if not answer.accepted and not answer.causes:
        yield _refusal(manifest, answer, body)
    if answer.accepted and target.gates is not None:  # None enables all gates, so nothing is dropped
        yield from _dropped(manifest, identity, answer, known, target)


def creatable(body: dict[str, Any]) -> dict[str, Any]:
    """Return the object without its resourceVersion, as `kubectl create` would send it.

    Other server-set fields can stay, because the API server overwrites them.
    """
    metadata = body.get("metadata")
    if not isinstance(metadata, dict) or "resourceVersion" not in metadata:
        return body
    return {**body, "metadata": {name: value for name, value in metadata.items() if name != "resourceVersion"}}


def finding(manifest: Object, field: str, message: str, severity: Severity = "error") -> Finding:
    """Return a finding about a field of an object."""
    line = manifest.line_of(hints.path_of(field))
    return Finding(manifest.document.source, line, manifest.label, shown(field), shown(message), severity)


def _refusal(manifest: Object, answer: Answer, body: dict[str, Any]) -> Finding:
    """Return the finding for an object that is refused without a list of causes, as when it cannot be decoded."""
    error = answer.undecodable
    if error is not None and error.field:
        return finding(manifest, error.field, error.problem + hints.instead(error.field, body))
    return finding(manifest, "", f"{answer.reason or 'refused'}: {answer.message}")


def _dropped(
    manifest: Object, identity: Identity, answer: Answer, classes: list[Any], target: Target
) -> Iterator[Finding]:
    """Yield a warning for each field that the API server silently drops because its feature gate is disabled."""
    with_all_gates = target.with_all_gates().create(creatable(manifest.body), identity.api_version, classes)
    for path in _lost(manifest.body, with_all_gates.object, answer.object, ""):
        yield finding(manifest, path, "is silently dropped: its feature gate is disabled", "warning")


def _lost(sent: Any, ungated: Any, gated: Any, path: str) -> Iterator[str]:
    """Yield the paths of the fields that disabled feature gates drop.

    `sent` is the input. `ungated` is the object as stored with all gates enabled, and `gated` with the target's gates.
    """
    if isinstance(sent, dict) and isinstance(ungated, dict) and isinstance(gated, dict):
        for name, value in sent.items():
            below = f"{path}.{name}" if path else str(name)
            if value is not None and ungated.get(name) is not None and gated.get(name) is None:
                yield below
            else:
                yield from _lost(value, ungated.get(name), gated.get(name), below)
    elif isinstance(sent, list) and isinstance(ungated, list) and isinstance(gated, list):
        for index, parts in enumerate(zip(sent, ungated, gated, strict=False)):
            yield from _lost(*parts, f"{path}[{index}]")
