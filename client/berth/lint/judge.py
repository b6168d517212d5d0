"""Validates one object, and turns each error and warning into a finding with a line number.

For a common mistake, the message also suggests the fix. Such a hint never creates a finding.

The `target` stands in for the API server, with its release and feature gates.
"""

import re
from collections.abc import Iterator
from functools import cache
from typing import Any, Final

from berth.lint.classes import PriorityClassIndex
from berth.lint.findings import Finding, Severity
from berth.lint.identity import Identity
from berth.lint.target import Target
from berth.manifests.faults import shown
from berth.manifests.locations import Path, value_at
from berth.manifests.objects import Object
from berth.manifests.spelling import nearest
from berth.workload import PriorityClass, models
from berth.workload.answer import Answer
from berth.workload.codec import field_names

_PATH_STEP: Final = re.compile(r"\[([^\]]*)\]|([^.\[\]]+)")
"""Matches one step of a field path: what is in brackets, or else a name between dots."""


def validate_object(
    manifest: Object, identity: Identity, classes: PriorityClassIndex, target: Target
) -> Iterator[Finding]:
    """Yield the errors and warnings that an API server would return for creating the object."""
    body = _without_resource_version(manifest.body)
    needed = classes.needed_by(body)
    for name, field in needed.newly_missing.items():
        message = f"PriorityClass {name} is not in the input; assuming that it exists and matches"
        yield finding_at(manifest, field, message, "warning")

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
    line = manifest.line_of(path_of(field))
    return Finding(manifest.document.source, line, manifest.label, shown(field), shown(message), severity)


def _findings_in_answer(manifest: Object, answer: Answer, body: dict[str, Any]) -> Iterator[Finding]:
    for field in answer.unknown_fields:  # an error, because kubectl requests strict field validation
        yield finding_at(manifest, field, f"unknown field{suggest_field_name(field)}")

    # The first warnings repeat the unknown fields.
    other_warnings = answer.warnings[len(answer.unknown_fields) :]
    for warning in other_warnings:
        yield finding_at(manifest, "", warning, "warning")

    for cause in answer.causes:
        yield finding_at(manifest, cause.field, cause.message + suggest_value(cause.field, body))
    if not answer.accepted and not answer.causes:
        yield _refusal_without_causes(manifest, answer, body)


def _refusal_without_causes(manifest: Object, answer: Answer, body: dict[str, Any]) -> Finding:
    """Return the finding for an object that is refused without a list of causes, as when it cannot be decoded."""
    error = answer.undecodable
    if error is not None and error.field:
        return finding_at(manifest, error.field, error.problem + suggest_value(error.field, body))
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


def path_of(field: str) -> Path:
    """Split a field path such as `spec.a[0].b` into keys and indexes."""
    path: list[str | int] = []
    for in_brackets, name in _PATH_STEP.findall(field):
        if in_brackets.isdigit():
            path.append(int(in_brackets))
        else:
            path.append(in_brackets or name)  # brackets may also have a key, as in `labels[team]`
    return tuple(path)


# --- suggested fixes --------------------------------------------------------------------------------------------------

_FIXES_FOR_PLAIN_WORDS: Final = {
    "basic": "`{basic: {}}`",
    "gang": "`{gang: {minCount: NUMBER}}`",
    "single": "`{single: {}}`",
    "all": "`{all: {}}`",
    "pod": "`{single: {}}`, which replaces v1alpha2's Pod",
    "podgroup": "`{all: {}}`, which replaces v1alpha2's PodGroup",
}
"""What to write instead of a plain word, as in `schedulingPolicy: Gang`, by that word in lowercase."""
_FIXES_FOR_MISPLACED_FIELDS: Final = {
    "minCount": "it belongs in `schedulingPolicy: {gang: {minCount: NUMBER}}`",
    "minMember": "write `schedulingPolicy: {gang: {minCount: NUMBER}}`",
    "minGroupCount": "it belongs in `schedulingPolicy: {gang: {minGroupCount: NUMBER}}`",
    "podGroups": "write `podGroupTemplates`",
    "podGroupTemplateRef": "write `workloadRef: {workloadName: ..., templateName: ...}`",
    "podGroupTemplateName": "write `templateName`",
    "topologyKey": "write `schedulingConstraints: {topology: [{key: ...}]}`",
}
"""The fix for each unknown field that is no typo: it is misplaced, or comes from another version or project."""


def suggest_field_name(field: str) -> str:
    """Return a message suffix that suggests the intended name of an unknown field, or ""."""
    path = path_of(field)
    name = str(path[-1]) if path else ""
    if name in _FIXES_FOR_MISPLACED_FIELDS:
        return f"; {_FIXES_FOR_MISPLACED_FIELDS[name]}"

    intended_name = nearest(name, _all_field_names())
    if intended_name and intended_name != name:
        return f"; did you mean `{intended_name}`?"
    return ""


@cache
def _all_field_names() -> tuple[str, ...]:
    """Return the name of every field in any model of the Workload API."""
    names: set[str] = set()
    for model in vars(models).values():
        if isinstance(model, type) and issubclass(model, models.Model):
            names.update(field_names(model))
    return tuple(sorted(names))


def suggest_value(field: str, body: dict[str, Any]) -> str:
    """Return a message suffix that suggests a valid value for a rejected field, or ""."""
    path = path_of(field)
    value = value_at(body, *path)
    name = path[-1] if path else ""
    if name in ("minCount", "minGroupCount"):
        return _suggest_minimum(value)
    if name in ("schedulingPolicy", "disruptionMode"):
        return _suggest_choice(value)
    return ""


def _suggest_minimum(value: Any) -> str:
    is_too_small = isinstance(value, int) and value < 1
    return "; must be at least 1" if value is None or is_too_small else ""


def _suggest_choice(value: Any) -> str:
    """Suggest the right form for a field that takes one of several keys, such as `{basic: {}}` or `{gang: ...}`."""
    if isinstance(value, str) and value.lower() in _FIXES_FOR_PLAIN_WORDS:
        return f"; write {_FIXES_FOR_PLAIN_WORDS[value.lower()]}"
    if not isinstance(value, dict):
        return ""

    # In YAML, `basic:` without a value is null, and so counts as not set.
    null_keys = [key for key in value if value[key] is None and key in ("basic", "single", "all")]
    if not null_keys:
        return ""
    return "; " + " or ".join(f"write `{key}: {{}}`" for key in null_keys)
