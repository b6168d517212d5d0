"""Suggests fixes for common mistakes. A hint only extends a message; it never creates a finding."""

import re
from functools import cache
from typing import Any, Final

from berth.lint.spelling import nearest
from berth.manifests.locations import Path, value_at
from berth.workload import models
from berth.workload.codec import field_names

_PATH_STEP: Final = re.compile(r"\[([^\]]*)\]|([^.\[\]]+)")
"""Matches one step of a field path: what is in brackets, or else a name between dots."""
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


def path_of(field: str) -> Path:
    """Split a field path such as `spec.a[0].b` into keys and indexes."""
    path: list[str | int] = []
    for in_brackets, name in _PATH_STEP.findall(field):
        if in_brackets.isdigit():
            path.append(int(in_brackets))
        else:
            path.append(in_brackets or name)  # brackets may also have a key, as in `labels[team]`
    return tuple(path)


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
