"""Expresses Pod sets as Jobs, and the gangs and topologies of operators and of Kueue as PodGroups.

The server does not know custom kinds. `expanded` therefore replaces each Pod set (the Pods of one template) with Jobs
of the same size. A RayCluster with a head and four workers becomes a Job of one Pod and a Job of four. If the Pods must
start together or share a topology domain, a PodGroup is added, and the Jobs name it.

`linked` runs afterwards on all manifests. It adds the PodGroups that they name or that Kueue's annotations imply.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from berth.application.gang_order import gang_caveats, note_separate_runs
from berth.application.kinds import Exclusive, KindRule
from berth.application.labels import Labeller, with_labels
from berth.application.model import Entry, Origin
from berth.application.pod_sets import PodSet, Scope
from berth.application.values import (
    JSON,
    TEMPLATES,
    gang_of,
    get,
    has_berth_gang,
    mapping,
    pod_count,
    put,
    sequence,
    template_of,
    text,
)
from berth.manifests.gangs import DISRUPTION_MODE, LABEL, MIN_COUNT, TOPOLOGY_KEY, GangLink

_KUEUE: Final = "kueue.x-k8s.io/"
_REQUIRED: Final = f"{_KUEUE}podset-required-topology"
_MAX_GANGS: Final = 1000
"""The most steps in one request. Each replica with a topology is a gang, and takes one step."""
_MAX_BYTES: Final = 4 * 2**20
"""The largest size of a request. Jobs that take more could not be sent."""
_VALUE_BYTES: Final = 4
"""The least that one value takes in a request, besides its text."""
_MOST_DIGITS: Final = 9
"""Only this many digits of a count are read, because `int` refuses very long text."""
_FIX: Final = "give fewer workloads, or fewer replicas of them"


@dataclass(slots=True)
class _Gang:
    """The Jobs that must all run in one domain of the label `topology`."""

    topology: str
    members: list[Entry] = field(default_factory=list)


class Names:
    """Keeps apart the Pods and groups of objects with the same name, such as two with the same generateName."""

    def __init__(self) -> None:
        self._used = Counter[tuple[str, str]]()

    def unique(self, namespace: str, name: str) -> str:
        """Return the name, with a suffix if it was used before."""
        self._used[namespace, name] += 1
        return name if (uses := self._used[namespace, name]) == 1 else f"{name}-again{uses}"


class Expansion:
    """Limits the Jobs that stand in for the custom objects of one input to what a request can hold.

    The Jobs are counted as they are built, while they still share their templates and so take little memory.
    """

    def __init__(self) -> None:
        self._bytes = 0
        self._gangs = 0

    def add(self, where: Scope, content: object) -> None:
        """Count a manifest. Raises InputError if no request could hold all of them."""
        self._bytes += _least_size(content)
        if self._bytes > _MAX_BYTES:
            problem = f"the workloads expand to more than the {_MAX_BYTES >> 20} MiB of a request"
            raise where.error(f"{problem}; {_FIX}")

    def add_gang(self, where: Scope) -> None:
        """Count a replica with a topology. Raises InputError if no request could hold all of them."""
        self._gangs += 1
        if self._gangs > _MAX_GANGS:
            raise where.error(f"the workloads have more than {_MAX_GANGS:,} replicas with a topology; {_FIX}")


def _least_size(content: object) -> int:
    """Return a lower bound of the bytes in a request. It iterates, because the depth is not checked yet."""
    parts: list[object] = [content]
    for part in parts:  # the list grows during the loop, by the keys and values of each part
        parts += [*mapping(part), *mapping(part).values(), *sequence(part)]
    return sum(_VALUE_BYTES + len(part) if isinstance(part, str) else _VALUE_BYTES for part in parts)


def expanded(whole: Scope, kind: KindRule, sets: Sequence[PodSet], name: str, expansion: Expansion) -> Iterator[Entry]:
    """Yield Jobs and PodGroups that need the same capacity as the Pod sets of an object. Raises InputError.

    `whole` is the custom object, and `name` begins the names of the results.

    1. The Pods that need a topology become gangs, each with a PodGroup that requires all its Pods.
    2. The object's own minimum is the one that it states, or all its Pods if it is a gang without one.
    3. If the gangs of step 1 do not reach that minimum, the other Jobs get one PodGroup for the rest.
    """
    # `kind.copies` and `kind.minimum` are paths of fields. A copy repeats all Pod sets, as in a LeaderWorkerSet.
    copies = whole.number(kind.copies, default=1)
    sets = [pod_set for pod_set in sets if pod_set.replicas * pod_set.size * copies != 0]
    expander = _Expander(whole, kind, name, copies, Labeller(whole, kind, sets, name, copies), expansion)
    for number, pod_set in enumerate(sets):
        expander.add(number, pod_set)
    gangs = expander.gangs
    loose = expander.loose
    total = copies * sum(pod_set.replicas * pod_set.size for pod_set in sets)
    terms = _operator_terms(loose)  # Berth's annotations for a gang's topology and disruption mode
    minimum = whole.number(kind.minimum, default=0)
    if not minimum and (terms or _is_gang(whole, kind, sets)):
        minimum = total
    whole.origin.caveats += gang_caveats(whole.value, sets, copies, minimum)
    for group, gang in gangs.items():
        size = sum(pod_count(member.manifest) for member in gang.members)
        minimum -= size
        yield from _grouped(group, size, gang.topology, gang.members, whole.origin)
    # `terms` is None if the templates declare a gang themselves, which then needs no PodGroup.
    if minimum > 0 and loose and terms is not None:
        loose = list(_grouped(name, minimum, text(terms, TOPOLOGY_KEY), loose, whole.origin))
    yield from loose


@dataclass(slots=True)
class _Expander:
    """Turns the Pod sets of one object into Jobs: those with a topology go into `gangs`, the others into `loose`."""

    whole: Scope
    kind: KindRule
    name: str
    copies: int
    labeller: Labeller
    expansion: Expansion
    gangs: dict[str, _Gang] = field(default_factory=dict)
    loose: list[Entry] = field(default_factory=list)

    def add(self, number: int, pod_set: PodSet) -> None:
        """Add the Jobs of the Pod set at position `number`."""
        exclusive = self._exclusive_topology(pod_set)
        if topology := exclusive or text(pod_set.template, "metadata", "annotations", _REQUIRED):
            self._add_gangs(number, pod_set, topology, is_exclusive=bool(exclusive))
            return
        where = Scope(pod_set.template, pod_set.path, self.whole.origin)
        specs = self.labeller.job_specs(number, range(self.copies * pod_set.replicas * pod_set.size))
        for job in _jobs(self.whole.origin, f"{self.name}-{pod_set.name}-{number}", pod_set, specs):
            self.expansion.add(where, job.manifest)
            self.loose.append(job)

    def _exclusive_topology(self, pod_set: PodSet) -> str:
        """Return the topology key of which each replica wants a domain to itself, or ""."""
        if self.labeller.has_own_nodes(pod_set):  # a node selector already keeps the replicas apart
            return ""
        path = ("metadata", "annotations", self.kind.exclusive.annotation if self.kind.exclusive else "")
        # The annotation on the object around the template, such as a Job of a JobSet, wins over that on the whole.
        return text(pod_set.parent, *path) or text(self.whole.value, *path)

    def _add_gangs(self, number: int, pod_set: PodSet, topology: str, *, is_exclusive: bool) -> None:
        """Add a Pod set's Jobs to `gangs`, with one gang for each unit of Pods that must share a topology domain."""
        kind = self.kind
        origin = self.whole.origin
        origin.exclusive |= is_exclusive
        set_name = f"{self.name}-{pod_set.name}-{number}"
        where = Scope(pod_set.template, pod_set.path, origin)
        # A copy is a unit of its own. Without copies, an exclusive topology applies to each replica.
        if is_exclusive and not kind.copies:
            units = pod_set.replicas
            size = pod_set.size
        else:
            units = self.copies
            size = pod_set.replicas * pod_set.size
        # Pod sets with the same `shared` name join one gang, as the leader and the workers of a LeaderWorkerSet do.
        shared = text(pod_set.template, "metadata", "annotations", f"{_KUEUE}podset-group-name")
        if is_exclusive and kind.copies:
            shared = "group"
        for unit in range(units):
            group = f"{self.name}-{shared}-{unit}" if shared else f"{set_name}-{unit}"
            specs = self.labeller.job_specs(number, range(unit * size, (unit + 1) * size))
            if kind.exclusive and is_exclusive:
                specs = (_apart(spec, kind.exclusive, group, topology) for spec in specs)
            if group not in self.gangs:
                self.expansion.add_gang(where)
            for job in _jobs(origin, f"{set_name}-{unit}", pod_set, specs):
                self.expansion.add(where, [job.manifest, group])
                self.gangs.setdefault(group, _Gang(topology)).members.append(job)


def _is_gang(whole: Scope, kind: KindRule, sets: Sequence[PodSet]) -> bool:
    """Whether the operator makes one gang of all Pods: always for this kind, or because of a label or a scheduler."""
    labels = (kind.gang_label,) if isinstance(kind.gang_label, str) else kind.gang_label
    is_labelled = any(get(whole.value, "metadata", "labels", label) is not None for label in labels)
    schedulers = {text(pods.template, "spec", "schedulerName") for pods in sets}
    return kind.gang or is_labelled or not schedulers.isdisjoint(kind.gang_schedulers)


def linked(entries: Sequence[Entry], foreign: Sequence[Entry], names: Names) -> list[Entry]:
    """Return the entries, with each PodGroup that they need inserted before its first member.

    `foreign` has the PodGroups of other projects in the input. Those that an entry names are added, and the server
    translates them just as it does those of the cluster. A built-in kind with Kueue's required topology gets a new
    PodGroup.
    """
    known = {(group.origin.namespace, group.origin.source.name): group for group in foreign}
    note_separate_runs(entries, known)
    result: list[Entry] = []
    added: set[tuple[str, str]] = set()
    for entry in entries:
        origin = entry.origin
        link = gang_of(entry.manifest)
        _note_kueue(origin, mapping(template_of(entry.manifest), "metadata"))
        if link is None:
            *pod_groups, member = _kueue_gang(entry, names)
        else:
            pod_groups, member = _declared_gang(entry, link, known.get((origin.namespace, link.name)))
        for pod_group in pod_groups:
            key = origin.namespace, text(pod_group.manifest, "metadata", "name")
            if key not in added:
                result.append(pod_group)
            added.add(key)
        result.append(member)
    return result


def _declared_gang(entry: Entry, link: GangLink, group: Entry | None) -> tuple[list[Entry], Entry]:
    """Return (the PodGroups to add, the entry) for an entry that names a gang by a label or an annotation.

    `group` is that gang's PodGroup, or None if the input lacks it. Kueue's required topology becomes Berth's topology
    annotation, unless the entry has that already.
    """
    manifest = entry.manifest
    if group is None and not has_berth_gang(manifest):
        entry.origin.caveats.append(f"its PodGroup {link.name}, which is not in the input")
        return [], entry
    path = (*TEMPLATES[manifest["kind"]], "metadata", "annotations")
    annotations = mapping(manifest, *path)
    if topology := text(annotations, _REQUIRED):
        entry = replace(entry, manifest=put(manifest, path, {TOPOLOGY_KEY: topology, **annotations}))
    if (
        link.source == LABEL  # Berth's own gang label
        and manifest["kind"] == "StatefulSet"
        and get(manifest, "spec", "podManagementPolicy") != "Parallel"
    ):
        entry.origin.caveats.append("the order of its Pods: a gang never starts without podManagementPolicy: Parallel")
    if group is None:
        return [], entry
    # The number is read only to validate it: a bad value raises InputError with the file and line.
    Scope(group.manifest, (), group.origin).number("spec.minMember", default=1)
    group.origin.translated = True  # marks the PodGroup as used, so that it is not counted as skipped
    return [group], entry


def _kueue_gang(entry: Entry, names: Names) -> list[Entry]:
    """Return the entry, preceded by a PodGroup if Kueue must place its Pods in one topology domain."""
    manifest = entry.manifest
    origin = entry.origin
    template = template_of(entry.manifest)
    metadata = mapping(template, "metadata")
    topology = text(metadata, "annotations", _REQUIRED)
    name = ""
    minimum = 0
    uses_workload_api = get(template, "spec", "schedulingGroup") or get(manifest, "spec", "scheduling")
    if not topology or uses_workload_api:
        return [entry]
    if manifest["kind"] in ("Job", "CronJob", "StatefulSet"):
        name = names.unique(origin.namespace, text(manifest, "metadata", "name") or "hypothetical")
        minimum = pod_count(manifest)
        manifest = put(manifest, ("metadata", "name"), name)
    elif (total := text(metadata, "annotations", f"{_KUEUE}pod-group-total-count")).isdecimal():
        name = text(metadata, "labels", f"{_KUEUE}pod-group-name")
        minimum = int(total[:_MOST_DIGITS])
    if not name or minimum < 1:
        return [entry]
    return list(_grouped(name, minimum, topology, [replace(entry, manifest=manifest)], origin))


def _operator_terms(members: Sequence[Entry]) -> JSON | None:
    """Return Berth's topology and disruption annotations from the templates, for a gang that the operator declares.

    Return None if a template names a gang and its minimum itself. No PodGroup must be added then.
    """
    terms: JSON = {}
    for member in members:
        annotations = mapping(template_of(member.manifest), "metadata", "annotations")
        if MIN_COUNT in annotations and gang_of(member.manifest):
            return None
        terms |= {key: annotations[key] for key in (TOPOLOGY_KEY, DISRUPTION_MODE) if key in annotations}
    return terms


def _note_kueue(origin: Origin, metadata: JSON) -> None:
    if get(metadata, "annotations", f"{_KUEUE}podset-slice-required-topology"):
        origin.caveats.append("the topology of Kueue's slices")


def _grouped(name: str, minimum: int, topology: str, members: Sequence[Entry], origin: Origin) -> Iterator[Entry]:
    """Yield a new PodGroup, and then the members with their templates changed to name that group."""
    origin.translated = True  # other manifests now stand in for the user's object
    spec: JSON = {"schedulingPolicy": {"gang": {"minCount": minimum}}}
    if topology:
        spec["schedulingConstraints"] = {"topology": [{"key": topology}]}
    first = members[0].manifest
    if priority_class := text(first, *TEMPLATES[first["kind"]], "spec", "priorityClassName"):
        spec["priorityClassName"] = priority_class
    yield Entry({"kind": "PodGroup", "metadata": {"name": name, "namespace": origin.namespace}, "spec": spec}, origin)
    for member in members:
        path = (*TEMPLATES[member.manifest["kind"]], "spec", "schedulingGroup")
        yield replace(member, manifest=put(member.manifest, path, {"podGroupName": name}))


def _jobs(origin: Origin, name: str, source: PodSet, parts: Iterable[JSON]) -> Iterator[Entry]:
    """Yield one Job for each Job spec in `parts`. The second is named `NAME-part1`, and so on."""
    for number, spec in enumerate(parts):
        metadata = {"name": f"{name}-part{number}" if number else name, "namespace": origin.namespace}
        yield Entry({"kind": "Job", "metadata": metadata, "spec": spec}, origin, source.path, source.name)


def _apart(job: JSON, rule: Exclusive, value: str, topology: str) -> JSON:
    """Keep the Pods of a Job's spec out of every domain that has a Pod with another value of the rule's label.

    This expresses an exclusive topology as anti-affinity. `value` identifies the replica, and becomes its Pods' label.
    """
    template = job["template"]
    label = rule.label
    # A label value has at most 63 characters, and begins with a letter or digit. The end has the replica's number.
    value = value[-63:].lstrip("-.")
    others = [{"key": label, "operator": "Exists"}, {"key": label, "operator": "NotIn", "values": [value]}]
    term: JSON = {"labelSelector": {"matchExpressions": others}, "topologyKey": topology}
    if rule.all_namespaces:
        term["namespaceSelector"] = {}
    path = ("spec", "affinity", "podAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
    return job | {"template": with_labels(put(template, path, [*sequence(template, *path), term]), {label: value})}
