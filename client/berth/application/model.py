"""The result of reading manifests: workloads, the steps that place them, and where each came from.

A *step* is one entry of a Simulate request: one manifest, or a tree of groups with its members. For example, a JobSet
in a file is one `Origin`. Each Job and PodGroup that stands in for it is an `Entry`. The entries form one or more
steps, which together are one `Workload`. The `Application` has all workloads, and maps the server's errors back to
files and lines.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, Literal

from berth import items, whatif
from berth.amounts import is_extended
from berth.application.values import (
    GROUPS,
    JSON,
    TEMPLATES,
    dotted,
    gang_of,
    get,
    has_berth_gang,
    mapping,
    put,
    sequence,
    text,
)
from berth.manifests.faults import shown
from berth.manifests.objects import Object
from berth.manifests.places import Path
from berth.v1.resources_pb2 import Verdict
from berth.v1.simulation_pb2 import SimulationStep

_FIELD: Final = re.compile(
    r"(?:(?:steps\[(?P<step>\d+)\]\.)?(?:item(?=\.manifest)|inline_group)(?:\.objects(?:\[(?P<member>\d+)\])?)?"
    r"|objects\[(?P<object>\d+)\])(?:\.manifest)?\.?(?P<path>.*)"
)
"""Matches the path of a request's field that is, or is inside, a manifest: `steps[2].item.manifest.spec.replicas`."""
_NO_GANGS: Final = "its gang and topology, because the server does not watch PodGroups"
_CREATES: Final = {"TrainJob": "JobSet"}
"""The kind that a Pod names as its owner, if the object creates one of that kind under its own name."""
_Key = tuple[str, str, str]
"""The kind, namespace and name of a group."""


class InputError(ValueError):
    """A file or a manifest is invalid. The message names the file, the line and the object."""


@dataclass(eq=False, slots=True)
class Origin:
    """An object of the input. `translated` is true if other manifests stand in for it."""

    source: Object
    namespace: str
    translated: bool = False
    exclusive: bool = False
    """Whether each replica of the object wants a topology domain of its own."""
    autoscaled: bool = False
    """Whether a HorizontalPodAutoscaler of the input scales the object."""
    caveats: list[str] = field(default_factory=list)

    @property
    def name(self) -> tuple[str, str, str]:
        """The kind, namespace and name, for messages."""
        return shown(self.source.kind), shown(self.namespace), shown(self.source.name or "hypothetical")

    def say(self, path: Path, problem: str) -> str:
        """Format a message about a field of the object, as `FILE: line N: Kind/name: FIELD: PROBLEM`."""
        source = self.source
        where = f"{source.document.source}: line {source.line_of(path)}: " if source.document.text else ""
        return shown(f"{where}{source.label}: {f'{dotted(path)}: ' if path else ''}{problem}")


@dataclass(frozen=True, slots=True)
class Entry:
    """A manifest that is sent to the server. `template` is where its Pod template is in the original object."""

    manifest: JSON
    origin: Origin
    template: Path = ()
    pod_set: str = ""
    """The name of the Pod set of the original object that the manifest stands in for."""

    def locate(self, path: Path) -> Path:
        """Translate a path in the manifest, or in one of its Pods, to a path in the original object."""
        template_path = TEMPLATES.get(self.manifest["kind"], ())
        if template_path and path[: len(template_path)] == template_path:
            return (*self.template, *path[len(template_path) :])
        # If only the template has the first two keys, such as `spec.containers`, the path is one in a Pod.
        if (
            template_path
            and get(self.manifest, *path[:2]) is None
            and get(self.manifest, *template_path, *path[:2]) is not None
        ):
            return (*self.template, *path)
        return path


@dataclass(frozen=True, slots=True)
class Workload:
    """One thing that fits or does not: an object that creates Pods or Runs, or a tree of groups with its members."""

    parts: list[list[Entry]]
    """The manifests of each step."""
    owner: Origin | None = None
    """The object that gives the workload its name, or None if the server's name for the step is the right one."""
    translated: bool = False
    """Whether the steps stand in for another kind, so that a count of one step is not a count of the workload."""

    @property
    def name(self) -> tuple[str, str, str] | None:
        """The kind, namespace and name of the `owner`."""
        return None if self.owner is None else self.owner.name

    @property
    def title(self) -> str:
        """`Kind namespace/name`, or an empty string without an `owner`."""
        return "" if self.name is None else "{} {}/{}".format(*self.name)

    @property
    def has_mixed_gang(self) -> bool:
        """Whether one step has several Pod sets, such as a head and its workers."""
        return any(len({entry.pod_set for entry in part} - {""}) > 1 for part in self.parts)

    @property
    def caveats(self) -> list[str]:
        """What the manifests ask for that the steps do not express."""
        origins = dict.fromkeys(entry.origin for part in self.parts for entry in part)
        return list(dict.fromkeys(caveat for origin in origins for caveat in origin.caveats))


@dataclass(frozen=True, slots=True)
class Application:
    """All objects of the input, sorted by what they mean for placement."""

    entries: Sequence[Entry] = ()
    """The groups, and the objects that create Pods or Runs."""
    applied: Sequence[Entry] = ()
    """The objects that create no Pods but affect placement, such as claims and classes."""
    skipped: Counter[str] = field(default_factory=Counter)
    """The number of objects that need no capacity, by kind."""
    warnings: Sequence[str] = ()
    left_out: Sequence[Origin] = ()
    """The objects that were skipped although they may create Pods. Each has a warning."""

    @property
    def objects(self) -> list[JSON]:
        """The manifests that affect placement, such as claims and classes."""
        return [entry.manifest for entry in self.applied]

    @property
    def workloads(self) -> list[Workload]:
        """The workloads in the order of the input."""
        by_origin: dict[Origin | int, Workload] = {}  # a step without an owner is filed under its number
        for number, part in enumerate(_parts(self.entries)):
            owners = {entry.origin for entry in part if entry.manifest["kind"] not in GROUPS}
            translated = any(entry.origin.translated for entry in part)
            owner = owners.pop() if len(owners) == 1 else None
            # The steps of one object form one workload under its name. A bare Pod or Run, and a tree that the input
            # itself has, are named by the server.
            if owner is not None and (translated or (len(part) == 1 and owner.source.kind not in ("Pod", "Run"))):
                by_origin.setdefault(owner, Workload([], owner, translated)).parts.append(part)
            else:
                by_origin[number] = Workload([part])
        return list(by_origin.values())

    def steps(self, count: int | Literal["max"] | None = None) -> list[SimulationStep]:
        """Return the steps of all workloads, in order. `count` is that of `whatif.step`."""
        steps = []
        for workload in self.workloads:
            for part in workload.parts:
                manifests = [entry.manifest for entry in part]
                step = whatif.step(items.inline_group(*manifests) if is_tree(manifests) else manifests[0], count)
                if workload.translated and workload.owner is not None:
                    source = workload.owner.source
                    step.owner = f"{_CREATES.get(source.kind, source.kind)}/{source.name}"
                step.autoscaled = part[0].origin.autoscaled
                steps.append(step)
        return steps

    def without_gangs(self, *, with_caveat: bool = True) -> "Application":
        """Drop the PodGroups that stand in for other kinds of gangs, for a cluster without the PodGroup API."""
        # `_group_key` is None for the entries that are no groups.
        stand_in_groups = {_group_key(entry.manifest) for entry in self.entries if entry.origin.translated} - {None}
        entries = []
        for entry in self.entries:
            if _parent(entry.manifest) in stand_in_groups:
                path = (*TEMPLATES[entry.manifest["kind"]], "spec")
                spec = {key: value for key, value in mapping(entry.manifest, *path).items() if key != "schedulingGroup"}
                if with_caveat:
                    entry.origin.caveats.append(_NO_GANGS)
                entries.append(replace(entry, manifest=put(entry.manifest, path, spec)))
            elif _group_key(entry.manifest) not in stand_in_groups:
                entries.append(entry)
        return replace(self, entries=entries)

    def tolerating_extended_resources(self) -> "Application":
        """Let each Pod tolerate the taints that are named like its extended resources, such as nvidia.com/gpu.

        The admission plugin ExtendedResourceToleration does that in many managed clusters.
        """
        return replace(self, entries=[replace(entry, manifest=_tolerating(entry.manifest)) for entry in self.entries])

    def located(self, request_field: str, problem: str, first_step: int = 0) -> str:
        """Describe a problem of a request's field by file, line and object, or return "" if no manifest has that field.

        `first_step` is the index, in the request, of this application's first step.
        """
        parts = [part for workload in self.workloads for part in workload.parts]
        place = _FIELD.fullmatch(request_field)
        if place is None:
            return ""
        if place["object"]:
            entry = self.applied[int(place["object"])]
        else:
            step = int(place["step"] or 0) - first_step
            if not 0 <= step < len(parts):  # a step of the request that is not this application's
                return ""
            entry = parts[step][int(place["member"] or 0)]
        return entry.origin.say(entry.locate(_path(place["path"])), problem)

    def invalid_fields(self, verdicts: Sequence[Verdict]) -> list[str]:
        """Return the file, line and problem of each field that the verdict on a step calls invalid."""
        parts = [part for workload in self.workloads for part in workload.parts]
        lines = []
        for part, verdict in zip(parts, verdicts, strict=False):
            for invalid in verdict.invalid_fields:
                entry = _creator_of(invalid.item, part)
                template = TEMPLATES.get(entry.manifest["kind"], ())
                lines.append(entry.origin.say(entry.locate((*template, *_path(invalid.field))), invalid.problem))
        return list(dict.fromkeys(lines))


def _tolerating(manifest: JSON) -> Any:
    """Return the manifest with a toleration for the NoSchedule taint named like each of its extended resources."""
    # The controller of a DaemonSet chooses the Nodes before admission adds anything.
    if manifest["kind"] not in TEMPLATES or manifest["kind"] == "DaemonSet":
        return manifest
    path = (*TEMPLATES[manifest["kind"]], "spec")
    spec = mapping(manifest, *path)
    containers = [*sequence(spec, "containers"), *sequence(spec, "initContainers")]
    # An extended resource must have a limit.
    names = {name for container in containers for name in mapping(container, "resources", "limits")}
    added = [{"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in sorted(filter(is_extended, names))]
    added = [toleration for toleration in added if toleration not in sequence(spec, "tolerations")]
    # `tolerations` that are no list are left for the server to report.
    if not added or not isinstance(spec.get("tolerations"), list | None):
        return manifest
    return put(manifest, (*path, "tolerations"), [*sequence(spec, "tolerations"), *added])


def _creator_of(item_name: str, part: Sequence[Entry]) -> Entry:
    """Return the manifest of a step that an item comes from. The name of an item starts with that of its controller."""
    members = [entry for entry in part if entry.manifest["kind"] not in GROUPS] or part
    named = {text(entry.manifest, "metadata", "name"): entry for entry in members}
    longest = max(filter(item_name.startswith, named), key=len, default=None)
    return members[0] if longest is None else named[longest]


def _path(dotted_path: str) -> Path:
    """Split a path such as `spec.containers[0].name` into keys and indexes."""
    return tuple(int(segment) if segment.isdigit() else segment for segment in re.findall(r"[^.\[\]]+", dotted_path))


def is_tree(manifests: Sequence[JSON]) -> bool:
    """Whether the manifests of a step must be sent as an inline group: they are several, a group, or name a gang."""
    return len(manifests) > 1 or manifests[0]["kind"] in GROUPS or has_berth_gang(manifests[0])


def _parts(entries: Sequence[Entry]) -> Iterator[list[Entry]]:
    """Yield the manifests of each step. A tree of groups is one step, ordered by its first manifest."""
    parents = {key: _parent(entry.manifest) for entry in entries if (key := _group_key(entry.manifest))}
    steps: dict[_Key | int, list[Entry]] = {}  # by the root of a tree, or by the number of an entry without a group
    for number, entry in enumerate(entries):
        group = _group_key(entry.manifest) or _parent(entry.manifest) or _declared(entry.manifest, parents)
        steps.setdefault(number if group is None else _root(group, parents), []).append(entry)
    yield from steps.values()


def _root(group: _Key, parents: dict[_Key, _Key | None]) -> _Key:
    """Return the root of a group's tree. It ends also if the parents form a cycle.

    `parents` is changed: each group on the way is linked to the root, so that a long chain is walked only once.
    """
    below = set()
    while group not in below and (parent := parents.get(group)) is not None:
        below.add(group)
        group = parent
    parents.update(dict.fromkeys(below, group))
    return group


def _group_key(manifest: JSON) -> _Key | None:
    """Return the key of a manifest that is itself a group, or None."""
    name = text(manifest, "metadata", "name")
    return (manifest["kind"], text(manifest, "metadata", "namespace"), name) if manifest["kind"] in GROUPS else None


def _declared(manifest: JSON, groups: Collection[_Key]) -> _Key | None:
    """Return the gang that a manifest names by a label or an annotation, if it is Berth's or in `groups`."""
    link = gang_of(manifest)
    key = None if link is None else ("PodGroup", text(manifest, "metadata", "namespace"), link.name)
    return key if key in groups or has_berth_gang(manifest) else None


def _parent(manifest: JSON) -> _Key | None:
    """Return the group that a manifest belongs to, or None."""
    namespace = text(manifest, "metadata", "namespace")
    if name := text(manifest, "spec", "parentCompositePodGroupName"):
        return "CompositePodGroup", namespace, name
    if manifest["kind"] == "Run":
        name = text(manifest, "metadata", "annotations", "berth.dev/pod-group-name")
    else:
        name = text(manifest, *TEMPLATES.get(manifest["kind"], ()), "spec", "schedulingGroup", "podGroupName")
    return ("PodGroup", namespace, name) if name else None
