"""Suggests fixes for common mistakes. A hint only extends a message; it never creates a finding."""

import re
from typing import Any, Final

from berth.lint.spelling import nearest
from berth.manifests.places import Path, value_at
from berth.workload import models
from berth.workload.codec import field_names

_PART: Final = re.compile(r"\[([^\]]*)\]|([^.\[\]]+)")
"""Matches one step of a field path: what is in brackets, or else a name between dots."""
_KNOWN: Final = frozenset[str]().union(
    *(
        field_names(model)
        for model in vars(models).values()
        if isinstance(model, type) and issubclass(model, models.Model)
    )
)
"""The name of every field in any model of the Workload API."""
_UNIONS: Final = {
    "basic": "`{basic: {}}`",
    "gang": "`{gang: {minCount: NUMBER}}`",
    "single": "`{single: {}}`",
    "all": "`{all: {}}`",
    "pod": "`{single: {}}`, which replaces v1alpha2's Pod",
    "podgroup": "`{all: {}}`, which replaces v1alpha2's PodGroup",
}
"""What to write instead of a plain word, as in `schedulingPolicy: Gang`, by that word in lowercase."""
_ELSEWHERE: Final = {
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
    # Brackets have an index, or a key such as that in `labels[team]`.
    return tuple(int(inside) if inside.isdigit() else inside or name for inside, name in _PART.findall(field))


def unknown(field: str) -> str:
    """Return a message suffix that suggests the intended name of an unknown field, or ""."""
    path = path_of(field)
    name = str(path[-1]) if path else ""
    if name in _ELSEWHERE:
        return f"; {_ELSEWHERE[name]}"
    meant = nearest(name, sorted(_KNOWN))
    return f"; did you mean `{meant}`?" if meant and meant != name else ""


def instead(field: str, body: dict[str, Any]) -> str:
    """Return a message suffix that suggests a valid value for a rejected field, or ""."""
    path = path_of(field)
    value = value_at(body, *path)
    name = path[-1] if path else ""
    if name in ("minCount", "minGroupCount") and (value is None or (isinstance(value, int) and value < 1)):
        return "; must be at least 1"
    if isinstance(value, str) and name in ("schedulingPolicy", "disruptionMode") and value.lower() in _UNIONS:
        return f"; write {_UNIONS[value.lower()]}"
    if isinstance(value, dict) and name in ("schedulingPolicy", "disruptionMode"):
        # In YAML, `basic:` without a value is null, and so counts as not set.
        null_keys = [key for key in value if value[key] is None and key in ("basic", "single", "all")]
        if null_keys:
            return "; " + " or ".join(f"write `{key}: {{}}`" for key in null_keys)
    return ""
