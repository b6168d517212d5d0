"""Expresses the gangs and topologies of operators and of Kueue as PodGroups, which the server understands.

An `Entry` is a manifest for the server, and its `origin` is the object in the user's file that it came from. There are
two passes, and both record their caveats in the origins:

1. `build_substitutes` replaces one custom object with Jobs. A RayCluster with a head and four workers becomes a Job of
   one Pod and a Job of four. If the Pods must start together or share a topology domain, a PodGroup is added, and the
   Jobs name it.
2. `insert_pod_groups` runs on all entries. One that names a gang gets that PodGroup of another project, such as
   Volcano, if the input has it. One that names none, but has Kueue's required topology, gets a new PodGroup.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from berth.application.expansion import ExpansionLimit
from berth.application.gang_order import caveats_of_shared_gang_names, certain_deadlock, gang_caveats, is_held_for_gang
from berth.application.kinds import KindRule
from berth.application.model import Entry
from berth.application.pod_sets import PodSet
from berth.application.scope import Scope
from berth.application.substitute_jobs import KUEUE_REQUIRED_TOPOLOGY, SubstituteJobs
from berth.application.values import (
    JSON,
    TEMPLATES,
    gang_of,
    get,
    has_berth_gang,
    mapping,
    parse_count,
    pod_count,
    put,
    template_of,
    text,
    uses_workload_api,
)
from berth.manifests.gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY, GangLink

_KUEUE_SLICE_TOPOLOGY: Final = "kueue.x-k8s.io/podset-slice-required-topology"
_KUEUE_GROUP_NAME: Final = "kueue.x-k8s.io/pod-group-name"
_KUEUE_GROUP_SIZE: Final = "kueue.x-k8s.io/pod-group-total-count"
_ORDERED_GANG: Final = "the order of its Pods: a gang never starts without podManagementPolicy: Parallel"
_NO_MINIMUM: Final = 0


class UniqueNames:
    """Keeps apart the Pods and groups of objects with the same name, such as two with the same generateName."""

    def __init__(self) -> None:
        self._uses = Counter[tuple[str, str]]()

    def unique(self, namespace: str, name: str) -> str:
        """Return the name, with a suffix if it was used before."""
        self._uses[namespace, name] += 1
        uses = self._uses[namespace, name]
        return name if uses == 1 else f"{name}-again{uses}"


def build_substitutes(
    whole: Scope, kind: KindRule, sets: Sequence[PodSet], name: str, limit: ExpansionLimit
) -> Iterator[Entry]:
    """Yield Jobs and PodGroups that need the same capacity as the Pod sets of an object. Raises InputError.

    `whole` is the custom object, `kind` has the paths of its fields, and `name` begins the names of the results.
    """
    # A copy repeats all Pod sets, as each replica of a LeaderWorkerSet does.
    copies = whole.number(kind.copies, default=1)
    pod_sets = [pod_set for pod_set in sets if copies * pod_set.pod_count != 0]
    jobs = SubstituteJobs(whole, kind, pod_sets, name, copies, limit)
    whole.origin.caveats += jobs.label_caveats
    for position, pod_set in enumerate(pod_sets):
        jobs.add_pod_set(position, pod_set)
    if jobs.has_exclusive_topology:
        whole.origin.exclusive = True

    minimum = _minimum_of_object(whole, kind, pod_sets, copies, jobs.without_topology)
    whole.origin.caveats += gang_caveats(whole.value, pod_sets, copies, minimum)
    whole.origin.deadlock = whole.origin.deadlock or certain_deadlock(whole.value, pod_sets, copies)

    # Each gang with a topology gets a PodGroup that requires all its Pods.
    remaining_minimum = minimum
    for gang_name, gang in jobs.gangs.items():
        gang_size = sum(pod_count(job.manifest) for job in gang.jobs)
        remaining_minimum -= gang_size
        yield from _in_new_pod_group(gang.jobs, gang_name, gang_size, gang.topology_key)

    # The other Jobs share one PodGroup for the rest of the minimum.
    other_jobs = jobs.without_topology
    if remaining_minimum <= 0 or not other_jobs or _templates_declare_gang(other_jobs):
        yield from other_jobs
    else:
        topology_key = text(_gang_annotations(other_jobs), TOPOLOGY_KEY)
        yield from _in_new_pod_group(other_jobs, name, remaining_minimum, topology_key)


def _minimum_of_object(
    whole: Scope, kind: KindRule, pod_sets: Sequence[PodSet], copies: int, jobs_without_topology: Sequence[Entry]
) -> int:
    """Return the object's stated minimum, or all its Pods if it is a gang that states none. Raises InputError."""
    stated_minimum = whole.number(kind.minimum, default=_NO_MINIMUM)
    if stated_minimum != _NO_MINIMUM:
        return stated_minimum
    if _annotations_imply_gang(jobs_without_topology) or _operator_creates_gang(whole, kind, pod_sets):
        return copies * sum(pod_set.pod_count for pod_set in pod_sets)
    return _NO_MINIMUM


def _in_new_pod_group(jobs: Sequence[Entry], name: str, minimum: int, topology_key: str) -> Iterator[Entry]:
    """Yield a new PodGroup, and then the Jobs as its members."""
    yield _new_pod_group(name, minimum, topology_key, jobs[0])
    for job in jobs:
        yield _as_member_of(name, job)


def _templates_declare_gang(jobs: Sequence[Entry]) -> bool:
    """Whether a template names a gang and its minimum itself, so that no PodGroup must be added."""
    return any(MIN_COUNT in _pod_annotations(job) and gang_of(job.manifest) is not None for job in jobs)


def _annotations_imply_gang(jobs: Sequence[Entry]) -> bool:
    """Whether the templates set a gang's topology or disruption mode without declaring a gang that these apply to."""
    if _templates_declare_gang(jobs):
        return False
    return bool(_gang_annotations(jobs))


def _gang_annotations(jobs: Sequence[Entry]) -> JSON:
    """Return Berth's annotations for a gang's topology and disruption mode from the templates of the Jobs."""
    found: JSON = {}
    for job in jobs:
        annotations = _pod_annotations(job)
        for key in (TOPOLOGY_KEY, DISRUPTION_MODE):
            if key in annotations:
                found[key] = annotations[key]
    return found


def _operator_creates_gang(whole: Scope, kind: KindRule, pod_sets: Sequence[PodSet]) -> bool:
    """Whether the operator makes one gang of all Pods: always for this kind, or because of a label or a scheduler."""
    if kind.gang:
        return True
    gang_labels = (kind.gang_label,) if isinstance(kind.gang_label, str) else kind.gang_label
    if any(get(whole.value, "metadata", "labels", label) is not None for label in gang_labels):
        return True
    return any(text(pod_set.template, "spec", "schedulerName") in kind.gang_schedulers for pod_set in pod_sets)


class _EntryWithGroup(NamedTuple):
    """An entry, and the PodGroup that must be sent with it, if any."""

    entry: Entry
    pod_group: Entry | None = None


def insert_pod_groups(entries: Sequence[Entry], foreign: Sequence[Entry], names: UniqueNames) -> list[Entry]:
    """Return the entries, with each PodGroup that they need inserted before its first member.

    `foreign` has the PodGroups of other projects in the input. Those that an entry names are added, and the server
    translates them just as it does those of the cluster. A built-in kind with Kueue's required topology gets a new
    PodGroup. This also changes the origins: it adds caveats, and marks those whose PodGroup is sent as `translated`.
    """
    foreign_by_name = {(group.origin.namespace, group.origin.source.name): group for group in foreign}
    for origin, caveat in caveats_of_shared_gang_names(entries, foreign_by_name):
        origin.caveats.append(caveat)

    result: list[Entry] = []
    added_groups: set[tuple[str, str]] = set()
    for entry in entries:
        if _pod_annotations(entry).get(_KUEUE_SLICE_TOPOLOGY):
            entry.origin.caveats.append("the topology of Kueue's slices")
        member, pod_group = _link_to_group(entry, foreign_by_name, names)
        if pod_group is not None:
            # A new PodGroup has the origin of its member. Another project's PodGroup has an origin of its own.
            pod_group.origin.translated = True
            group_key = entry.origin.namespace, text(pod_group.manifest, "metadata", "name")
            if group_key not in added_groups:
                added_groups.add(group_key)
                result.append(pod_group)
        result.append(member)
    return result


def _link_to_group(
    entry: Entry, foreign_by_name: Mapping[tuple[str, str], Entry], names: UniqueNames
) -> _EntryWithGroup:
    link = gang_of(entry.manifest)
    if link is None:
        return _link_to_kueue_gang(entry, names)
    pod_group = foreign_by_name.get((entry.origin.namespace, link.name))
    return _link_to_declared_gang(entry, link, pod_group)


def _link_to_declared_gang(entry: Entry, link: GangLink, pod_group: Entry | None) -> _EntryWithGroup:
    """Handle an entry that names a gang by a label or an annotation. `pod_group` is None if the input lacks it."""
    server_finds_group = has_berth_gang(entry.manifest)
    if pod_group is None and not server_finds_group:
        entry.origin.caveats.append(f"its PodGroup {link.name}, which is not in the input")
        return _EntryWithGroup(entry)

    is_described_by_pods = link.source == LABEL  # by their annotations, and not by another project's PodGroup
    if is_described_by_pods and _is_ordered_stateful_set(entry.manifest):
        entry.origin.caveats.append(_ORDERED_GANG)
        minimum = parse_count(text(_pod_annotations(entry), MIN_COUNT)) or 0
        if minimum > 1 and is_held_for_gang(template_of(entry.manifest)):
            entry.origin.deadlock = _ORDERED_GANG
    if pod_group is not None:
        # The number is read only to validate it: a bad value raises InputError with the file and line.
        Scope(pod_group.manifest, (), pod_group.origin).number("spec.minMember", default=1)
    return _EntryWithGroup(_with_kueue_topology_for_berth(entry), pod_group)


def _is_ordered_stateful_set(manifest: JSON) -> bool:
    return text(manifest, "kind") == "StatefulSet" and text(manifest, "spec", "podManagementPolicy") != "Parallel"


def _with_kueue_topology_for_berth(entry: Entry) -> Entry:
    """Copy Kueue's required topology to Berth's topology annotation, unless the entry has that annotation already."""
    annotations = _pod_annotations(entry)
    topology_key = text(annotations, KUEUE_REQUIRED_TOPOLOGY)
    if not topology_key:
        return entry
    path = (*TEMPLATES[entry.manifest["kind"]], "metadata", "annotations")
    return replace(entry, manifest=put(entry.manifest, path, {TOPOLOGY_KEY: topology_key, **annotations}))


def _link_to_kueue_gang(entry: Entry, names: UniqueNames) -> _EntryWithGroup:
    """Give the entry a new PodGroup if Kueue must place its Pods in one topology domain."""
    annotations = _pod_annotations(entry)
    topology_key = text(annotations, KUEUE_REQUIRED_TOPOLOGY)
    if not topology_key or uses_workload_api(entry.manifest):
        return _EntryWithGroup(entry)

    if entry.manifest["kind"] in ("Job", "CronJob", "StatefulSet"):  # the gang is all Pods of this workload
        gang_name = names.unique(entry.origin.namespace, text(entry.manifest, "metadata", "name") or "hypothetical")
        minimum: int | None = pod_count(entry.manifest)
        # Pods are named after their workload, so it needs the unique name too.
        member = replace(entry, manifest=put(entry.manifest, ("metadata", "name"), gang_name))
    else:  # the Pods state the name and the size of their gang
        gang_name = text(template_of(entry.manifest), "metadata", "labels", _KUEUE_GROUP_NAME)
        minimum = parse_count(text(annotations, _KUEUE_GROUP_SIZE))
        member = entry
    if not gang_name or minimum is None or minimum < 1:
        return _EntryWithGroup(entry)

    pod_group = _new_pod_group(gang_name, minimum, topology_key, member)
    return _EntryWithGroup(_as_member_of(gang_name, member), pod_group)


def _new_pod_group(name: str, minimum: int, topology_key: str, first_member: Entry) -> Entry:
    """Return a PodGroup with the namespace and the PriorityClass of its first member."""
    origin = first_member.origin
    spec: JSON = {"schedulingPolicy": {"gang": {"minCount": minimum}}}
    if topology_key:
        spec["schedulingConstraints"] = {"topology": [{"key": topology_key}]}
    priority_class = text(template_of(first_member.manifest), "spec", "priorityClassName")
    if priority_class:
        spec["priorityClassName"] = priority_class
    return Entry({"kind": "PodGroup", "metadata": {"name": name, "namespace": origin.namespace}, "spec": spec}, origin)


def _as_member_of(group_name: str, entry: Entry) -> Entry:
    """Return the entry with a Pod template that names the PodGroup."""
    path = (*TEMPLATES[entry.manifest["kind"]], "spec", "schedulingGroup")
    return replace(entry, manifest=put(entry.manifest, path, {"podGroupName": group_name}))


def _pod_annotations(entry: Entry) -> JSON:
    return mapping(template_of(entry.manifest), "metadata", "annotations")
