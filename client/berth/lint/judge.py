"""Validates one object, and turns each error and warning into a finding with a line number."""

from collections.abc import Iterator
from typing import Any

from berth.lint import hints
from berth.lint.classes import PriorityClassIndex
from berth.lint.findings import Finding, Severity
from berth.lint.identity import Identity
from berth.lint.target import Target
from berth.manifests.faults import shown
from berth.manifests.objects import Object
from berth.workload import PriorityClass
from berth.workload.answer import Answer


def validate_object(
    manifest: Object, identity: Identity, classes: PriorityClassIndex, target: Target
) -> Iterator[Finding]:
    """Yield the errors and warnings that an API server would return for creating the object."""
    body = _without_resource_version(manifest.body)
    needed = classes.needed_by(body)
    for name in needed.missing_names:
        message = f"PriorityClass {name} is not in the input; assuming that it exists and matches"
        yield finding_at(manifest, "spec.priorityClassName", message, "warning")

    answer = target.create(body, identity.api_version, needed.classes)
    yield from _findings_in_answer(manifest, answer, body)

    has_all_gates = target.gates is None
    if answer.accepted and not has_all_gates:
        yield from _warnings_of_dropped_fields(manifest, identity, answer, needed.classes, target)


def _without_resource_version(body: dict[str, Any]) -> dict[str, Any]:
    """Return the object without its resourceVersion, as `kubectl create` would send it.

    Other server-set fields can stay, because the API server overwrites them.
    """
    metadata = body.get("metadata")
    if not isinstance(metadata, dict) or "resourceVersion" not in metadata:
        return body
    return {**body, "metadata": {name: value for name, value in metadata.items() if name != "resourceVersion"}}


def finding_at(manifest: Object, field: str, message: str, severity: Severity = "error") -> Finding:
    """Return a finding about a field of an object."""
    line = manifest.line_of(hints.path_of(field))
    return Finding(manifest.document.source, line, manifest.label, shown(field), shown(message), severity)


def _findings_in_answer(manifest: Object, answer: Answer, body: dict[str, Any]) -> Iterator[Finding]:
    for field in answer.unknown_fields:  # an error, because kubectl requests strict field validation
        yield finding_at(manifest, field, f"unknown field{hints.suggest_field_name(field)}")

    # The first warnings repeat the unknown fields.
    other_warnings = answer.warnings[len(answer.unknown_fields) :]
    for warning in other_warnings:
        yield finding_at(manifest, "", warning, "warning")

    for cause in answer.causes:
        yield finding_at(manifest, cause.field, cause.message + hints.suggest_value(cause.field, body))
    if not answer.accepted and not answer.causes:
        yield _refusal_without_causes(manifest, answer, body)


def _refusal_without_causes(manifest: Object, answer: Answer, body: dict[str, Any]) -> Finding:
    """Return the finding for an object that is refused without a list of causes, as when it cannot be decoded."""
    error = answer.undecodable
    if error is not None and error.field:
        return finding_at(manifest, error.field, error.problem + hints.suggest_value(error.field, body))
    return finding_at(manifest, "", f"{answer.reason or 'refused'}: {answer.message}")


def _warnings_of_dropped_fields(
    manifest: Object, identity: Identity, answer: Answer, classes: list[PriorityClass], target: Target
) -> Iterator[Finding]:
    """Yield a warning for each field that the API server silently drops because its feature gate is disabled."""
    body = _without_resource_version(manifest.body)
    ungated_answer = target.with_all_gates().create(body, identity.api_version, classes)
    for path in _dropped_paths(manifest.body, ungated_answer.object, answer.object, path=""):
        yield finding_at(manifest, path, "is silently dropped: its feature gate is disabled", "warning")


def _dropped_paths(sent: Any, ungated: Any, gated: Any, path: str) -> Iterator[str]:
    """Yield the paths of the fields that disabled feature gates drop.

    `sent` is the input. `ungated` is the object as stored with all gates enabled, and `gated` with the target's gates.
    """
    if isinstance(sent, dict) and isinstance(ungated, dict) and isinstance(gated, dict):
        for name, value in sent.items():
            field_path = f"{path}.{name}" if path else str(name)
            is_stored_with_all_gates = value is not None and ungated.get(name) is not None
            if is_stored_with_all_gates and gated.get(name) is None:
                yield field_path
            else:
                yield from _dropped_paths(value, ungated.get(name), gated.get(name), field_path)
    elif isinstance(sent, list) and isinstance(ungated, list) and isinstance(gated, list):
        shortest_length = min(len(sent), len(ungated), len(gated))
        for index in range(shortest_length):
            yield from _dropped_paths(sent[index], ungated[index], gated[index], f"{path}[{index}]")
