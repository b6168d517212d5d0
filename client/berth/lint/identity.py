"""Identifies an object's kind and apiVersion, and detects typos in them.

The linter skips kinds that it has no rules for, so a misspelled kind or apiVersion would hide every other error in the
object. A cluster is no help either: an API server returns only 404, and kubectl does not even send the request. Near
matches are therefore reported as errors instead of being skipped.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from berth.lint.spelling import distance, nearest
from berth.lint.target import Target
from berth.manifests.faults import shown
from berth.workload.versions import GROUP

OURS: Final = ("Workload", "PodGroup", "CompositePodGroup", "PriorityClass", "Pod")
"""The kinds that the linter has rules for."""
_IN_GROUP: Final = tuple(kind for kind in OURS if kind != "Pod")
"""Those of `OURS` that are in the API group scheduling.k8s.io."""
_GONE: Final = {"v1alpha1": "1.35", "v1alpha2": "1.36"}  # the last Kubernetes release that served each version
# The kinds of the core group (v1), which almost never gains new ones.
_CORE: Final = frozenset(
    {
        *("Binding", "ComponentStatus", "ConfigMap", "Endpoints", "Event", "LimitRange", "Namespace", "Node"),
        *("PersistentVolume", "PersistentVolumeClaim", "Pod", "PodTemplate", "ReplicationController"),
        *("ResourceQuota", "Secret", "Service", "ServiceAccount"),
    }
)
# Other projects' API groups that look like a typo of scheduling.k8s.io.
_OTHERS: Final = frozenset({"scheduling.x-k8s.io"})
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
            return Mistake(field, f"must be a string, not {_type(value)}")
    if not kind:
        return Mistake("kind", _missing("kind", body, _kinds_of(api_version or "", target)))
    if kind == "List" or (kind.endswith("List") and "items" in body):  # valid lists are already flattened
        return Mistake("items", "must be a list of objects")
    if not api_version:
        meant = kind if kind in OURS else nearest(kind, OURS)
        best_version = target.served(meant)[:1] if meant else ()  # the storage version comes first
        return Mistake("apiVersion", _missing("apiVersion", body, best_version))
    group, slash, version = api_version.rpartition("/")
    if "/" in group or not version or (slash and not group):  # such as `a/b/v1`, `apps/` or `/v1`
        return Mistake(
            "apiVersion", f"{_quoted(api_version)} is not of the form group/version{_suggestion(kind, target)}"
        )
    return _in_group(kind, api_version, group, target)


def _in_group(kind: str, api_version: str, group: str, target: Target) -> Identity | Mistake:
    """Check an object whose apiVersion is well-formed, by the rules for its API group."""
    if group == GROUP:
        return _ours(kind, api_version, target)
    if group == "":
        return _core(kind, api_version, target)
    if group not in _OTHERS and (distance(group, GROUP) <= _MOST_EDITS or group.casefold() == "scheduling"):
        return Mistake("apiVersion", f"no API group {_quoted(group)}{_suggestion(kind, target, GROUP)}")
    # An API group without a dot or under k8s.io belongs to Kubernetes, which has these kinds nowhere else, so this is a
    # mistake. A third-party API group may define a kind with the same name.
    if ("." not in group or group.endswith(".k8s.io")) and nearest(kind, OURS):
        return Mistake("apiVersion", f"{_quoted(group)} has no kind {_quoted(kind)}{_suggestion(kind, target)}")
    # Another project's kind with one of our names is counted as `PodGroup.scheduling.volcano.sh`, to tell them apart.
    return Identity(f"{kind}.{group}" if kind in OURS else kind, api_version, known=False)


def _ours(kind: str, api_version: str, target: Target) -> Identity | Mistake:
    """Check an object of scheduling.k8s.io: the kind must exist, and the target must serve it in this version."""
    if kind not in _IN_GROUP:
        meant = nearest(kind, _IN_GROUP)
        advice = f"write `kind: {meant}`" if meant else f"there are {', '.join(_IN_GROUP)}"
        return Mistake("kind", f"no kind {_quoted(kind)} in {GROUP}; {advice}")
    served = target.served(kind)
    if api_version in served:
        return Identity(kind, api_version)
    version = api_version.rpartition("/")[2]
    if not served:
        return Mistake("kind", f"a server with these feature gates does not serve {kind}")
    gone = f" (last served by {_GONE[version]})" if version in _GONE else ""
    return Mistake(
        "apiVersion",
        f"Kubernetes {target.release.name} does not serve {kind} in {_quoted(version)}{gone}; write "
        f"`apiVersion: {served[0]}`",
    )


def _core(kind: str, api_version: str, target: Target) -> Identity | Mistake:
    """Check an object of the core API group, whose only version is v1."""
    if api_version != "v1":
        return Mistake("apiVersion", f"no API {_quoted(api_version)} in Kubernetes{_suggestion(kind, target)}")
    if kind not in _CORE:
        meant = nearest(kind, OURS)
        if meant and meant != "Pod":  # a kind of scheduling.k8s.io, so the apiVersion is what is wrong
            return Mistake("apiVersion", f"v1 has no kind {_quoted(kind)}{_suggestion(kind, target)}")
        meant = nearest(kind, sorted(_CORE))
        return Mistake("kind", f"v1 has no kind {_quoted(kind)}" + (f"; write `kind: {meant}`" if meant else ""))
    return Identity(kind, api_version, known=kind in OURS)


def _suggestion(kind: str, target: Target, group: str = "") -> str:
    """Return a message suffix that suggests the apiVersion to write, or "" if it is unknown.

    `group` is the API group that the user probably meant, if a typo suggests one.
    """
    meant = kind if kind in OURS else nearest(kind, OURS)
    # A Pod is not in the API group that the typo suggests, so `v1` would be bad advice then.
    if meant and target.served(meant) and (not group or meant != "Pod"):
        return f"; write `apiVersion: {target.served(meant)[0]}`" + (f" and `kind: {meant}`" if meant != kind else "")
    return f", did you mean {group}?" if group else ""


def _kinds_of(api_version: str, target: Target) -> Iterator[str]:
    """Yield the kinds with rules that the target serves in this apiVersion."""
    return (kind for kind in OURS if api_version in target.served(kind))


def _missing(field: str, body: dict[str, Any], likely_values: Any) -> str:
    """Return the message for a missing kind or apiVersion. It names a misspelled key, or else the likely values."""
    misspelled_key = next((key for key in body if key != field and distance(key, field) <= _MOST_EDITS), None)
    if misspelled_key is not None:
        return f"is missing; write `{field}` for {_quoted(misspelled_key)}"
    words = list(likely_values)
    return "is missing; write " + " or ".join(f"`{field}: {word}`" for word in words) if words else "is missing"


def _quoted(text: str) -> str:
    return f'"{shown(text[:80])}"'


def _type(value: Any) -> str:
    match value:
        case bool():
            return "a boolean"
        case int() | float():
            return "a number"
        case list():
            return "a list"
    return "a mapping"
