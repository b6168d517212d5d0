"""Loads the descriptions of custom kinds: the built-in ones from kinds.yaml, and a user's from a file like it.

A description says where a kind, such as JobSet, keeps its Pod templates, their counts and the minimum of its gang. The
structs here are the schema of that file, and docs/reference/workload-kinds.md explains each key.
"""

from functools import cache
from pathlib import Path
from typing import Any

import msgspec

from berth.application.model import InputError
from berth.manifests import documents, limits
from berth.manifests.faults import Fault, shown


class _Strict(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    pass


class PodSetRule(_Strict, frozen=True, kw_only=True):
    """Where a kind describes a Pod set: `replicas` times `size` Pods of one template.

    Most fields are dotted paths. `each` is the path of a list or map with one Pod set in each element, such as
    `spec.replicatedJobs`, and the other paths are relative to that element.
    """

    each: str = ""
    name: str = ""
    """A fixed name for the Pod set, such as `leader`. This is no path."""
    name_from: str = "name"
    """Without `name`: the path of the Pod set's name."""
    template: tuple[str, ...] = ()
    """The paths of the Pod template. The first that is set is used."""
    default_template: dict[str, Any] | None = None
    pod_fields: str = ""
    """Without a template: the path of an object that has the fields of a Pod spec."""
    resources: tuple[str, ...] = ()
    """With `pod_fields`: other paths of the main container's resources. The first that is set is used."""
    replicas: str = ""
    default_replicas: int | dict[str, int] = 1
    """The count if `replicas` is not set, or such a count for each lowercase name of a Pod set."""
    min_replicas: str | int = 0
    """A path, or a fixed number."""
    max_replicas: str = ""
    size: str = ""
    """The path of the number of Pods in one replica, such as the parallelism of a JobSet's Job."""
    max_size: str = ""
    """The path of an upper limit of `size`, such as the completions of that Job."""
    size_offset: int = 0
    """Added to the size. It is -1 for the workers of a LeaderWorkerSet, whose size includes the leader."""
    when: dict[str, list[Any]] = {}
    """By path: the values for which the Pod set exists."""
    unless: str = ""
    """The path of a field that turns the Pod set off."""
    caveats: dict[str, str] = {}
    """By path: the caveat to print if that field is set."""

    def __post_init__(self) -> None:
        if not (self.template or self.pod_fields or self.default_template):
            raise ValueError("a Pod set needs a template")

    @property
    def paths(self) -> list[str]:
        """The paths of the fields that this rule reads in one element. Unused paths are empty."""
        min_replicas = self.min_replicas if isinstance(self.min_replicas, str) else ""
        counts = (self.replicas, min_replicas, self.max_replicas, self.size, self.max_size)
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
    """The path of the number of copies of all Pod sets, such as the replicas of a LeaderWorkerSet."""
    gang: bool = False
    """Whether all Pods are a gang if no minimum is set. The next two fields say so for some labels or schedulers."""
    gang_label: str | tuple[str, ...] = ()
    gang_schedulers: tuple[str, ...] = ()
    minimum: str = ""
    """The path of the gang's minimum."""
    exclusive: Exclusive | None = None
    labels: dict[str, str] = {}
    """The labels that the operator adds to Pods. A value may have placeholders, such as `{name}` and `{index}`."""
    placement_fields: tuple[str, ...] = ()
    """All paths that can affect placement. In a Helm upgrade, an object that changes none of them is unchanged."""
    caveats: dict[str, str] = {}

    @property
    def paths(self) -> list[str]:
        """The paths of all fields that this description reads, except those inside lists and maps. Some are empty."""
        paths = [self.copies, self.minimum]
        if self.embeds:
            paths.append(self.embeds.each or self.embeds.path)
        paths += self.caveats.keys()
        for rule in self.pod_sets:
            if rule.each:
                paths.append(rule.each)
            else:
                paths += rule.paths
        return paths


class _File(_Strict, frozen=True, kw_only=True):
    kinds: list[KindRule]


Rules = dict[tuple[str, str], KindRule]
"""By API group and kind."""


def load(filename: str = "") -> Rules:
    """Return the built-in descriptions, with those of a file added or replacing them. Raises InputError."""
    rules = dict(_built_in_rules())
    if filename:
        rules.update(_read_rules(filename))
    return rules


@cache
def _built_in_rules() -> Rules:
    return _read_rules(str(Path(__file__).with_name("kinds.yaml")))


def _read_rules(filename: str) -> Rules:
    rules: Rules = {}
    for document in documents.read(filename, None, limit=limits.MANIFEST_LIMIT):
        if isinstance(document, Fault):
            raise InputError(str(document))
        try:
            content = msgspec.convert(document.value, _File)
        except msgspec.ValidationError as error:
            raise InputError(shown(f"{document.source}: {error}")) from None
        for rule in content.kinds:
            rules[rule.group, rule.kind] = rule
    return rules
