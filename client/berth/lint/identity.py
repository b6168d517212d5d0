"""Identifies an object's kind and apiVersion, and detects typos in them.

The linter skips kinds that it has no rules for, so a misspelled kind or apiVersion would hide every other error in the
object. A cluster is no help either: an API server returns only 404, and kubectl does not even send the request. Near
matches are therefore reported as errors instead of being skipped.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from berth.lint.target import Target
from berth.manifests.faults import shown
from berth.manifests.spelling import distance, nearest
from berth.workload.versions import GROUP

LINTED_KINDS: Final = ("Workload", "PodGroup", "CompositePodGroup", "PriorityClass", "Pod")
"""The kinds that the linter has rules for."""
_SCHEDULING_KINDS: Final = tuple(kind for kind in LINTED_KINDS if kind != "Pod")
"""Those of `LINTED_KINDS` that are in the API group scheduling.k8s.io."""
_LAST_RELEASE_BY_VERSION: Final = {"v1alpha1": "1.35", "v1alpha2": "1.36"}
"""The last Kubernetes release that served each removed version of scheduling.k8s.io."""
# The kinds of the core group (v1), which almost never gains new ones.
_CORE_KINDS: Final = frozenset(
    {
        *("Binding", "ComponentStatus", "ConfigMap", "Endpoints", "Event", "LimitRange", "Namespace", "Node"),
        *("PersistentVolume", "PersistentVolumeClaim", "Pod", "PodTemplate", "ReplicationController"),
        *("ResourceQuota", "Secret", "Service", "ServiceAccount"),
    }
)
# Other projects' API groups that look like a typo of scheduling.k8s.io.
_LOOKALIKE_GROUPS: Final = frozenset({"scheduling.x-k8s.io"})
# A word that is at most this many edits from the right one counts as a typo.
_MOST_EDITS: Final = 2


@dataclass(frozen=True, slots=True)
class Identity:
    """An object's kind and apiVersion. `known` is false if the linter has no rules for the kind."""

    kind: str
    api_version: str
    known: bool = True


@dataclass(frozen=True, slots=True)
class Mistake:
    """An error in the field that identifies an object, such as its kind or apiVersion."""

    field: str
    message: str


def identify(body: dict[str, Any], target: Target) -> Identity | Mistake:
    """Return an object's Identity, or the Mistake in its apiVersion or kind."""
    kind = body.get("kind")
    api_version = body.get("apiVersion")
    for field, value in (("kind", kind), ("apiVersion", api_version)):
        if value is not None and not isinstance(value, str):
            return Mistake(field, f"must be a string, not {_describe_type(value)}")

    if not kind:
        return _missing_kind(body, api_version or "", target)
    if kind == "List" or (kind.endswith("List") and "items" in body):  # valid lists are already flattened
        return Mistake("items", "must be a list of objects")
    if not api_version:
        return _missing_api_version(body, kind, target)
    if _is_malformed(api_version):
        problem = f"{_quoted(api_version)} is not of the form group/version"
        return Mistake("apiVersion", problem + _suggest_api_version(kind, target))

    group, _, _version = api_version.rpartition("/")
    if group == GROUP:
        return _identify_in_scheduling_group(kind, api_version, target)
    if group == "":
        return _identify_in_core_group(kind, api_version, target)
    return _identify_in_other_group(kind, api_version, group, target)


def _missing_kind(body: dict[str, Any], api_version: str, target: Target) -> Mistake:
    likely_kinds = [kind for kind in LINTED_KINDS if api_version in target.served(kind)]
    return _missing_field("kind", body, likely_kinds)


def _missing_api_version(body: dict[str, Any], kind: str, target: Target) -> Mistake:
    intended_kind = _intended_kind(kind)
    served_versions = target.served(intended_kind) if intended_kind else ()
    return _missing_field("apiVersion", body, served_versions[:1])  # the storage version comes first


def _missing_field(field: str, body: dict[str, Any], likely_values: Sequence[str]) -> Mistake:
    """Report a missing kind or apiVersion. The message names a misspelled key, or else the likely values."""
    for key in body:
        if key != field and distance(key, field) <= _MOST_EDITS:
            return Mistake(field, f"is missing; write `{field}` for {_quoted(key)}")
    if not likely_values:
        return Mistake(field, "is missing")
    alternatives = " or ".join(f"`{field}: {value}`" for value in likely_values)
    return Mistake(field, f"is missing; write {alternatives}")


def _is_malformed(api_version: str) -> bool:
    """Whether an apiVersion is neither `version` nor `group/version`, such as `a/b/v1`, `apps/` or `/v1`."""
    parts = api_version.split("/")
    return len(parts) > 2 or "" in parts


def _identify_in_scheduling_group(kind: str, api_version: str, target: Target) -> Identity | Mistake:
    """Check an object of scheduling.k8s.io: the kind must exist, and the target must serve it in this version."""
    if kind not in _SCHEDULING_KINDS:
        intended_kind = nearest(kind, _SCHEDULING_KINDS)
        advice = f"write `kind: {intended_kind}`" if intended_kind else f"there are {', '.join(_SCHEDULING_KINDS)}"
        return Mistake("kind", f"no kind {_quoted(kind)} in {GROUP}; {advice}")

    served_versions = target.served(kind)
    if api_version in served_versions:
        return Identity(kind, api_version)
    if not served_versions:
        return Mistake("kind", f"a server with these feature gates does not serve {kind}")

    _group, _, version = api_version.rpartition("/")
    problem = f"Kubernetes {target.release.name} does not serve {kind} in {_quoted(version)}"
    if version in _LAST_RELEASE_BY_VERSION:
        problem += f" (last served by {_LAST_RELEASE_BY_VERSION[version]})"
    return Mistake("apiVersion", f"{problem}; write `apiVersion: {served_versions[0]}`")


def _identify_in_core_group(kind: str, api_version: str, target: Target) -> Identity | Mistake:
    """Check an object of the core API group, whose only version is v1."""
    if api_version != "v1":
        problem = f"no API {_quoted(api_version)} in Kubernetes"
        return Mistake("apiVersion", problem + _suggest_api_version(kind, target))
    if kind in _CORE_KINDS:
        return Identity(kind, api_version, known=kind in LINTED_KINDS)

    problem = f"v1 has no kind {_quoted(kind)}"
    if _intended_kind(kind) in _SCHEDULING_KINDS:  # so the apiVersion is what is wrong
        return Mistake("apiVersion", problem + _suggest_api_version(kind, target))
    similar_core_kind = nearest(kind, sorted(_CORE_KINDS))
    if similar_core_kind:
        return Mistake("kind", f"{problem}; write `kind: {similar_core_kind}`")
    return Mistake("kind", problem)


def _identify_in_other_group(kind: str, api_version: str, group: str, target: Target) -> Identity | Mistake:
    """Check an object of an API group that the linter has no rules for. The group may be a mistake."""
    if _is_typo_of_scheduling_group(group):
        return Mistake("apiVersion", f"no API group {_quoted(group)}{_suggest_scheduling_group(kind, target)}")

    # Kubernetes has the linted kinds in no other API group. A third party may define a kind with the same name.
    belongs_to_kubernetes = "." not in group or group.endswith(".k8s.io")
    if belongs_to_kubernetes and _intended_kind(kind):
        problem = f"{_quoted(group)} has no kind {_quoted(kind)}"
        return Mistake("apiVersion", problem + _suggest_api_version(kind, target))

    # Such a namesake is counted as `PodGroup.scheduling.volcano.sh`, to tell the two kinds apart.
    counted_kind = f"{kind}.{group}" if kind in LINTED_KINDS else kind
    return Identity(counted_kind, api_version, known=False)


def _is_typo_of_scheduling_group(group: str) -> bool:
    if group in _LOOKALIKE_GROUPS:
        return False
    return distance(group, GROUP) <= _MOST_EDITS or group.casefold() == "scheduling"


def _suggest_scheduling_group(kind: str, target: Target) -> str:
    """Return a message suffix for a typo of scheduling.k8s.io: the whole apiVersion if it is known, else the group."""
    # A Pod is not in that API group, so its apiVersion `v1` would be bad advice.
    if _intended_kind(kind) in _SCHEDULING_KINDS:
        suggestion = _suggest_api_version(kind, target)
        if suggestion:
            return suggestion
    return f", did you mean {GROUP}?"


def _suggest_api_version(kind: str, target: Target) -> str:
    """Return a message suffix with the apiVersion to write, and with the kind if it is misspelled. "" if unknown."""
    intended_kind = _intended_kind(kind)
    served_versions = target.served(intended_kind) if intended_kind else ()
    if not served_versions:
        return ""
    suggestion = f"; write `apiVersion: {served_versions[0]}`"
    if intended_kind != kind:
        suggestion += f" and `kind: {intended_kind}`"
    return suggestion


def _intended_kind(kind: str) -> str | None:
    """Return the linted kind that `kind` is, or is a typo of."""
    return kind if kind in LINTED_KINDS else nearest(kind, LINTED_KINDS)


def _quoted(text: str) -> str:
    return f'"{shown(text[:80])}"'


def _describe_type(value: Any) -> str:
    match value:
        case bool():
            return "a boolean"
        case int() | float():
            return "a number"
        case list():
            return "a list"
    return "a mapping"
