"""Finds misspelled and misplaced fields in manifests. It does not check values, or the objects of a cluster.

A simulation ignores an unknown field, so a typo such as `nodeSelecter` would silently change its answer. Built-in kinds
are checked against all their fields, which `fields.json` lists. A custom kind is checked only for near misses of the
fields that Berth reads.
"""

import pathlib
from collections.abc import Collection, Iterable, Iterator
from difflib import get_close_matches
from functools import cache, lru_cache
from operator import itemgetter
from typing import Any, Final

import msgspec

from berth.application.values import dotted, get, mapping, text
from berth.manifests.places import Path

STORED: Final = pathlib.Path(__file__).with_suffix(".json")
"""For each type, its fields with their types. A type is "" if it has no fields. `make rules-docs` writes it."""
POD_TEMPLATE: Final = "core.v1.PodTemplateSpec"
_PLACEMENT_RULES: Final = ("nodeSelector", "affinity", "tolerations", "topologySpreadConstraints")
_VERY_SIMILAR: Final = 0.85
_LOOSELY_SIMILAR: Final = 0.7
"""The least similarity of two names, from 0 to 1, for the hint "did you mean"."""

Findings = Iterator[tuple[Path, str]]
"""The path of each unknown field, and a message."""


@cache
def _types() -> dict[str, dict[str, str]]:
    return msgspec.json.decode(STORED.read_bytes(), type=dict[str, dict[str, str]])


def pod_fields() -> set[str]:
    """Return the fields of a Pod's spec."""
    return set(_types()["core.v1.PodSpec"])


def inert_fields() -> set[str]:
    """Return the fields of a container that do not affect placement, once its resources are counted."""
    return set(_types()["core.v1.Container"]) - {"ports"}


def type_of(manifest: Any) -> str:
    """Return the type of a built-in object, or "" if its kind or version is not known."""
    version = text(manifest, "apiVersion")
    kind = text(manifest, "kind")
    # Without an apiVersion, try the core group, apps and batch.
    names = [f"{version}/{kind}"] if version else [f"{group}v1/{kind}" for group in ("", "apps/", "batch/")]
    return next((name for name in names if name in _types()), "")


def unknown_fields(value: Any, path: Path, of_type: str) -> Findings:
    """Yield the unknown fields at any depth of a value, which is at `path` and has the built-in type `of_type`."""
    return _unknown(value, ((path, of_type),)) if of_type else iter(())


def _unknown(value: Any, trail: tuple[tuple[Path, str], ...]) -> Findings:
    """Yield the unknown fields in `value`. `trail` has (path, type) of the value, then of each object around it."""
    path, of_type = trail[0]
    known = _types()[of_type]  # the type of each field, which is "" if there are no fields inside to check
    for key, field in mapping(value).items():
        if key not in known:
            yield _finding(path, key, _hint(key, known, trail))
        elif known[key] and isinstance(field, list):
            for index, element in enumerate(field):
                yield from _unknown(element, (((*path, key, index), known[key]), *trail))
        elif known[key]:
            yield from _unknown(field, (((*path, key), known[key]), *trail))


def _hint(key: str, known: Collection[str], trail: tuple[tuple[Path, str], ...]) -> str:
    """Return a guess at what an unknown key was meant to be, or "".

    A very similar name in the same object is the best guess. Next is the nearest other object that has a field of
    exactly this name, and last a loosely similar name.
    """
    # (distance, path) of each object that has such a field. The distance counts the steps up and then down.
    homes = [
        (steps_up + len(below), dotted((*path, *below)))
        for steps_up, (path, of_type) in enumerate(trail)
        if (below := _homes(of_type).get(key)) is not None
    ]
    if meant := _similar(key, known, _VERY_SIMILAR if homes else _LOOSELY_SIMILAR):
        return f'did you mean "{meant}"?'
    if not homes:
        return ""
    _distance, nearest_home = min(homes, key=itemgetter(0))
    return f"it belongs in {nearest_home or 'the top level'}"


@lru_cache(maxsize=64)
def _homes(root: str) -> dict[str, Path]:
    """Return for each field name in or below a type the path of the nearest object that has it."""
    homes: dict[str, Path] = {}
    queue: list[tuple[str, Path]] = [(root, ())]
    seen = {"", root}  # "" is the type without fields
    for of_type, path in queue:  # breadth first: the queue grows during the loop
        for key, inner in _types()[of_type].items():
            homes.setdefault(key, path)
            if inner not in seen:
                seen.add(inner)
                queue.append((inner, (*path, key)))
    return homes


def near_misses(value: Any, paths: Iterable[str]) -> Findings:
    """Yield the likely typos in a custom object, of which Berth knows only these dotted paths.

    Any other field may be valid. So a key is reported only if it closely resembles a known field that is absent.
    """
    known: dict[Path, set[str]] = {}  # by the path of an object: the names of its known fields
    for steps in (path.split(".") for path in paths if path):
        for depth, step in enumerate(steps):
            known.setdefault(tuple(steps[:depth]), set()).add(step)
    for path, names in known.items():
        given = mapping(value, *path)
        absent = [name for name in names if name not in given]
        for key in given:
            if key not in names and (meant := _similar(key, absent, _VERY_SIMILAR)):
                yield _finding(path, key, f'did you mean "{meant}"?')


def beside_template(value: Any, template: Path) -> Findings:
    """Yield the placement rules, such as `nodeSelector`, that a custom object has above its Pod template."""
    for depth in range(len(template)):
        for key in _PLACEMENT_RULES:
            if get(value, *template[:depth], key):
                yield _finding(template[:depth], key, f"it belongs in {dotted((*template[depth:], 'spec'))}")


def _similar(key: str, names: Iterable[str], cutoff: float) -> str:
    """Return the name most like `key`, ignoring case, or "" if none reaches the similarity `cutoff` (0 to 1)."""
    by_lowercase = {name.lower(): name for name in names}
    matches = get_close_matches(str(key).lower(), by_lowercase, n=1, cutoff=cutoff)
    return by_lowercase[matches[0]] if matches else ""


def _finding(path: Path, key: str, hint: str) -> tuple[Path, str]:
    return (*path, key), f'unknown field "{key}" is ignored{f"; {hint}" if hint else ""}'
