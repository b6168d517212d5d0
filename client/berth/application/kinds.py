"""Loads the descriptions of custom kinds: the built-in ones from kinds.yaml, and a user's from a file like it."""

from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from berth.application.model import InputError
from berth.manifests import files, limits
from berth.manifests.faults import Fault, shown


class _Strict(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    pass


class PodSetRule(_Strict, frozen=True, kw_only=True):
    """Where a kind describes Pods that are alike. Paths are dotted, and relative to each element of `each`."""

    each: str = ""
    name: str = ""
    name_from: str = "name"
    template: tuple[str, ...] = ()
    default_template: dict[str, Any] | None = None
    pod_fields: str = ""
    resources: tuple[str, ...] = ()
    replicas: str = ""
    default_replicas: int | dict[str, int] = 1
    min_replicas: str | int = 0
    max_replicas: str = ""
    size: str = ""
    max_size: str = ""
    size_offset: int = 0
    when: dict[str, list[Any]] = {}
    unless: str = ""
    caveats: dict[str, str] = {}

    def __post_init__(self) -> None:
        if not (self.template or self.pod_fields or self.default_template):
            raise ValueError("a Pod set needs a template")

    @property
    def paths(self) -> list[str]:
        """The paths of all fields that it reads."""
        least = self.min_replicas if isinstance(self.min_replicas, str) else ""
        counts = (self.replicas, least, self.max_replicas, self.size, self.max_size)
        return [*counts, self.name_from, self.unless, *self.template, *self.resources, *self.when, *self.caveats]


class Exclusive(_Strict, frozen=True, kw_only=True):
    """The annotation that gives each replica a topology domain of its own, and the label that tells replicas apart."""

    annotation: str
    label: str
    all_namespaces: bool = True


class Embeds(_Strict, frozen=True, kw_only=True):
    """Where a kind contains whole objects or, if `kind` is set, the spec of an object of that kind."""

    path: str
    each: str = ""
    group: str = ""
    kind: str = ""


class KindRule(_Strict, frozen=True, kw_only=True):
    """The description of one kind. Without `pod_sets` and `embeds`, it creates no Pods."""

    group: str
    kind: str
    pod_sets: tuple[PodSetRule, ...] = ()
    embeds: Embeds | None = None
    copies: str = ""
    gang: bool = False
    gang_label: str | tuple[str, ...] = ()
    gang_schedulers: tuple[str, ...] = ()
    minimum: str = ""
    exclusive: Exclusive | None = None
    labels: dict[str, str] = {}
    placement_fields: tuple[str, ...] = ()
    caveats: dict[str, str] = {}

    @property
    def paths(self) -> list[str]:
        """The paths of all fields that it reads, except those inside lists and maps."""
        of_sets = (path for rule in self.pod_sets for path in ([rule.each] if rule.each else rule.paths))
        embedded = self.embeds.each or self.embeds.path if self.embeds else ""
        return [self.copies, self.minimum, embedded, *self.caveats, *of_sets]


class _File(_Strict, frozen=True, kw_only=True):
    kinds: list[KindRule]


Rules = dict[tuple[str, str], KindRule]
"""By API group and kind."""


def load(filename: str = "") -> Rules:
    """Return the built-in descriptions, with those of a file added or replacing them. Raises InputError."""
    return {**_built_in(), **(_read(filename) if filename else {})}


@cache
def _built_in() -> Rules:
    return _read(str(Path(__file__).with_name("kinds.yaml")))


def _read(filename: str) -> Rules:
    merged: Rules = {}
    for document in files.read(filename, None, limit=limits.MANIFEST_LIMIT):
        if isinstance(document, Fault):
            raise InputError(str(document))
        try:
            merged |= {(kind.group, kind.kind): kind for kind in msgspec.convert(document.value, _File).kinds}
        except msgspec.ValidationError as error:
            raise InputError(shown(f"{document.source}: {error}")) from None
    return merged
