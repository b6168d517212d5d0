"""Finds misspelled and misplaced fields in manifests. It does not check values, or the objects of a cluster.

A simulation ignores an unknown field, so a typo such as `nodeSelecter` would silently change its answer. Built-in kinds
are checked against all their fields, which `fields.json` lists. A custom kind is checked only for near misses of the
fields that Berth reads.
"""

import pathlib
from collections.abc import Collection, Iterable, Iterator
from difflib import get_close_matches
from functools import cache, lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from berth.application.values import dotted, get, mapping, text
from berth.manifests.locations import Path
from berth.manifests.spelling import distance

STORED: Final = pathlib.Path(__file__).with_suffix(".json")
"""For each type, its fields with their types. `make rules-docs` writes it."""
POD_TEMPLATE: Final = "core.v1.PodTemplateSpec"
_SCALAR: Final = ""
"""The type of a value that has no fields to check."""
_PLACEMENT_RULES: Final = ("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints")
# The least similarity of two names, from 0 to 1, for the hint "did you mean". The loose one applies only to a key of a
# built-in type that belongs nowhere else either.
_VERY_SIMILAR: Final = 0.85
_LOOSELY_SIMILAR: Final = 0.7

Findings = Iterator[tuple[Path, str]]
"""The path of each unknown field, and a message."""

_USE_PRIORITY_LABEL: Final = "name the PriorityClass in the label berth.dev/priority-class"
_SET_ON_RUNTIME: Final = "a Run goes to a Pod of its Runtime, so set this there"
_IGNORED_IN_RUN: Final = {
    ("spec", "resources", "limits"): "write the amounts under spec.resources.requests",
    ("spec", "priorityClassName"): _USE_PRIORITY_LABEL,
    ("spec", "priority"): _USE_PRIORITY_LABEL,
    ("metadata", "annotations", "berth.dev/priority-class"): "write it as a label",
    ("metadata", "labels", "berth.dev/pod-group-name"): "write it as an annotation",
    ("spec", "schedulingGroup"): "name the PodGroup in the annotation berth.dev/pod-group-name",
    ("spec", "nodeSelector"): _SET_ON_RUNTIME,
    ("spec", "tolerations"): _SET_ON_RUNTIME,
    ("spec", "affinity", "nodeAffinity"): _SET_ON_RUNTIME,
    ("spec", "affinity", "podAffinity"): "write runAffinity",
    ("spec", "affinity", "podAntiAffinity"): "write runAntiAffinity",
}
"""What users of Pods write into a Run by habit, and the fix."""
_RUN_MODES: Final = ("task", "function", "session")


class Misspelling(str):
    """The message about a field that is surely a typo, and not a field that is newer than Berth. kubectl refuses it."""

    __slots__ = ()


class _TypedPath(NamedTuple):
    """Where an object is in a manifest, and its built-in type, such as `core.v1.Container`."""

    path: Path
    type_name: str


_Trail = tuple[_TypedPath, ...]
"""An object, followed by each object around it, from the inside out."""


@cache
def _fields_by_type() -> dict[str, dict[str, str]]:
    return msgspec.json.decode(STORED.read_bytes(), type=dict[str, dict[str, str]])


def pod_fields() -> set[str]:
    """Return the fields of a Pod's spec."""
    return set(_fields_by_type()["core.v1.PodSpec"])


def inert_container_fields() -> set[str]:
    """Return the fields of a container that do not affect placement, once its resources are counted."""
    return set(_fields_by_type()["core.v1.Container"]) - {"ports"}  # a host port does affect placement


def type_of(manifest: Any) -> str:
    """Return the type of a built-in object, or "" if its kind or version is not known."""
    version = text(manifest, "apiVersion")
    kind = text(manifest, "kind")
    possible_versions = [version] if version else ["v1", "apps/v1", "batch/v1"]
    for possible_version in possible_versions:
        type_name = f"{possible_version}/{kind}"
        if type_name in _fields_by_type():
            return type_name
    return ""


def unknown_fields(value: Any, path: Path, of_type: str) -> Findings:
    """Yield the unknown fields at any depth of a value, which is at `path` and has the built-in type `of_type`."""
    if of_type:
        yield from _unknown_fields_below(value, (_TypedPath(path, of_type),))


def _unknown_fields_below(value: Any, trail: _Trail) -> Findings:
    """Yield the unknown fields in `value`, which is the first object of `trail`."""
    path, type_name = trail[0]
    field_types = _fields_by_type()[type_name]
    for key, field in mapping(value).items():
        if key not in field_types:
            yield _finding_with_guess(key, field_types, trail)
            continue
        field_type = field_types[key]
        if field_type == _SCALAR:
            continue
        for child_path, child in _objects_in_field(field, (*path, key)):
            yield from _unknown_fields_below(child, (_TypedPath(child_path, field_type), *trail))


def _objects_in_field(field: Any, path: Path) -> list[tuple[Path, Any]]:
    """Return each element of a list with its path, or else the field itself."""
    if isinstance(field, list):
        return [((*path, index), element) for index, element in enumerate(field)]
    return [(path, field)]


def _finding_with_guess(key: str, known_fields: Collection[str], trail: _Trail) -> tuple[Path, str]:
    """Describe an unknown key, with a guess at what it was meant to be.

    A very similar name in the same object is the best guess. Next is the nearest other object that has a field of
    exactly this name, and last a loosely similar name.
    """
    right_path = _nearest_object_with_field(key, trail)
    min_similarity = _LOOSELY_SIMILAR if right_path is None else _VERY_SIMILAR
    similar_field = _most_similar_name(key, known_fields, min_similarity)
    path = trail[0].path
    if similar_field:
        return _near_miss_finding(path, key, similar_field)
    hint = "" if right_path is None else f"it belongs in {dotted(right_path) or 'the top level'}"
    return _unknown_field_finding(path, key, hint)


def _nearest_object_with_field(key: str, trail: _Trail) -> Path | None:
    """Return the path of the object that may have the field `key`, and is the fewest steps up and then down away."""
    path_by_distance: dict[int, Path] = {}
    for steps_up, ancestor in enumerate(trail):
        path_down = _shortest_paths_to_fields(ancestor.type_name).get(key)
        if path_down is not None:
            distance = steps_up + len(path_down)
            path_by_distance.setdefault(distance, (*ancestor.path, *path_down))
    if not path_by_distance:
        return None
    return path_by_distance[min(path_by_distance)]


@lru_cache(maxsize=64)
def _shortest_paths_to_fields(root_type: str) -> dict[str, Path]:
    """Return for each field name in or below a type the path of the nearest object that has it."""
    path_by_field: dict[str, Path] = {}
    queue = [_TypedPath((), root_type)]
    seen_types = {_SCALAR, root_type}
    for path, type_name in queue:  # breadth first: the queue grows during the loop
        for key, field_type in _fields_by_type()[type_name].items():
            path_by_field.setdefault(key, path)
            if field_type not in seen_types:
                seen_types.add(field_type)
                queue.append(_TypedPath((*path, key), field_type))
    return path_by_field


def near_misses(value: Any, paths: Iterable[str]) -> Findings:
    """Yield the likely typos in a custom object, of which Berth knows only these dotted paths.

    Any other field may be valid. So a key is reported only if it closely resembles a known field that is absent.
    """
    for path, known_fields in _known_fields_by_object(paths).items():
        given_fields = mapping(value, *path)
        absent_fields = [name for name in known_fields if name not in given_fields]
        for key in given_fields:
            if key in known_fields:
                continue
            similar_field = _most_similar_name(key, absent_fields, _VERY_SIMILAR)
            if similar_field:
                yield _near_miss_finding(path, key, similar_field)


def _known_fields_by_object(dotted_paths: Iterable[str]) -> dict[Path, set[str]]:
    """Return the fields of each object on the paths: `spec.size` gives `{(): {"spec"}, ("spec",): {"size"}}`."""
    known_fields: dict[Path, set[str]] = {}
    for dotted_path in dotted_paths:
        if not dotted_path:
            continue
        parent: Path = ()
        for key in dotted_path.split("."):
            known_fields.setdefault(parent, set()).add(key)
            parent = (*parent, key)
    return known_fields


def mistakes_in_run(run: Any) -> Findings:
    """Yield the fields of a Run that look as if they decided its placement, and do not."""
    yield from _mistakes_in_mode(run)
    for key in mapping(run, "spec"):
        # A Run has no other field of a similar name, so `workspaceName` is a mistake too.
        is_similar = "workspace" in str(key).lower() or _most_similar_name(key, ["workspace"], _LOOSELY_SIMILAR)
        if is_similar and key != "workspace":
            yield _certain_typo(("spec",), key, 'did you mean "workspace"?')
    for path, fix in _IGNORED_IN_RUN.items():
        if get(run, *path):
            yield path, f"has no effect on a Run; {fix}"


def _mistakes_in_mode(run: Any) -> Findings:
    """The server takes a Run without a known mode for a task, although a session would need a whole Pod."""
    path = ("spec", "mode")
    modes = mapping(run, *path)
    unknown_keys = [key for key in modes if key not in _RUN_MODES]
    for key in unknown_keys:
        similar_mode = _most_similar_name(key, _RUN_MODES, _LOOSELY_SIMILAR)
        hint = f'did you mean "{similar_mode}"?' if similar_mode else "a mode is task, function or session"
        yield _certain_typo(path, key, hint)

    if get(run, *path) is None and not _has_mode_elsewhere(run):
        # Without an apiVersion the manifest is not meant for kubectl, and may leave out what Berth does not need.
        if text(run, "apiVersion"):
            yield path, "is missing, which kruntimes refuses after 0.0.3; for a task, write `mode: {task: {}}`"
        return

    given_modes = [mode for mode in _RUN_MODES if isinstance(modes.get(mode), dict)]
    if len(given_modes) != 1 and not unknown_keys:
        yield path, Misspelling("must have exactly one of task, function and session, as in `mode: {task: {}}`")


def _has_mode_elsewhere(run: Any) -> bool:
    """Whether a Run without `spec.mode` was meant to have one, as `spec.session` or an empty `mode:` shows."""
    return "mode" in mapping(run) or any(key in mapping(run, "spec") for key in ("mode", *_RUN_MODES))


def _certain_typo(path: Path, key: str, hint: str) -> tuple[Path, str]:
    """The object is refused for such a field, so the message must not call it ignored."""
    return (*path, key), Misspelling(f'unknown field "{key}"; {hint}')


def beside_template(value: Any, template: Path) -> Findings:
    """Yield the placement rules, such as `nodeSelector`, that a custom object has above its Pod template."""
    for depth in range(len(template)):
        ancestor = template[:depth]
        way_to_pod_spec = (*template[depth:], "spec")
        for key in _PLACEMENT_RULES:
            if get(value, *ancestor, key):
                yield _unknown_field_finding(ancestor, key, f"it belongs in {dotted(way_to_pod_spec)}")


def _most_similar_name(key: str, names: Iterable[str], cutoff: float) -> str:
    """Return the name most like `key`, ignoring case, or "" if none reaches the similarity `cutoff` (0 to 1)."""
    by_lowercase = {name.lower(): name for name in names}
    matches = get_close_matches(str(key).lower(), by_lowercase, n=1, cutoff=cutoff)
    return by_lowercase[matches[0]] if matches else ""


def _near_miss_finding(path: Path, key: str, similar_field: str) -> tuple[Path, str]:
    hint = f'did you mean "{similar_field}"?'
    if _is_typo_of(str(key), similar_field):
        return _certain_typo(path, key, hint)
    return _unknown_field_finding(path, key, hint)


def _is_typo_of(key: str, known_field: str) -> bool:
    """Whether a key is one slip away from a field, or lacks only its ending, as `storageClass` does.

    New fields often resemble old ones, but differ by a word, as `restartPolicyRules` and `restartPolicy` do.
    """
    key = key.lower().replace("_", "").replace("-", "")
    known_field = known_field.lower()
    return distance(key, known_field) <= 1 or known_field in (f"{key}name", f"{key}es")


def _unknown_field_finding(path: Path, key: str, hint: str) -> tuple[Path, str]:
    message = f'unknown field "{key}" is ignored'
    if hint:
        message += f"; {hint}"
    return (*path, key), message
