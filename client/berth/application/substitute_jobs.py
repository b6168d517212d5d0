"""Builds the Jobs that substitute for the Pods of a custom object, which the server cannot place as it is.

Each Pod set (the Pods of one template) becomes Jobs with the same number of Pods. Some Pods must share a topology
domain, such as a rack, and their Jobs are collected into gangs. A Pod set can ask for that in two ways:

- Kueue's annotation for a required topology puts the Pods into one domain.
- An operator's exclusive topology also keeps all other replicas out of that domain.

`SubstituteJobs` divides the Pods among the gangs. It gets the spec of each Job from the `Labeller`, which adds the
labels that the operator would give the Pods.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from typing import Final

from berth.application import operators
from berth.application.expansion import ExpansionLimit
from berth.application.kinds import Exclusive, KindRule
from berth.application.model import Entry
from berth.application.pod_sets import PodSet
from berth.application.scope import Scope
from berth.application.values import JSON, get, keys_and_values_below, mapping, put, sequence, text

KUEUE_REQUIRED_TOPOLOGY: Final = "kueue.x-k8s.io/podset-required-topology"
_KUEUE_POD_SET_GROUP: Final = "kueue.x-k8s.io/podset-group-name"
_REQUIRED_ANTI_AFFINITY: Final = (
    "spec",
    "affinity",
    "podAntiAffinity",
    "requiredDuringSchedulingIgnoredDuringExecution",
)


@dataclass(slots=True)
class TopologyGang:
    """The Jobs that must all run in one domain of the label `topology_key`."""

    topology_key: str
    jobs: list[Entry] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _GangSplit:
    """How a Pod set with a topology is divided into gangs."""

    topology_key: str
    is_exclusive: bool
    gang_count: int
    pods_per_gang: int
    shared_name: str
    """Pod sets with the same shared name join the same gangs. Empty if the Pod set has its gangs to itself."""


class SubstituteJobs:
    """Collects the Jobs of the custom object `whole`. The names of its Jobs and gangs begin with `name`.

    `copies` is how often the object repeats all its Pod sets, as a LeaderWorkerSet does for each of its replicas.

    Call `add_pod_set` for each Pod set, and then read the result from the public attributes.
    """

    def __init__(
        self, whole: Scope, kind: KindRule, pod_sets: Sequence[PodSet], name: str, copies: int, limit: ExpansionLimit
    ) -> None:
        self._whole = whole
        self._kind = kind
        self._name = name
        self._copies = copies
        self._limit = limit
        self._labeller = Labeller(whole, kind, pod_sets, name, copies)
        self.gangs: dict[str, TopologyGang] = {}
        """The Jobs that need a topology, by the name of their gang."""
        self.without_topology: list[Entry] = []
        self.has_exclusive_topology = False
        self.label_caveats = list(self._labeller.caveats())

    def add_pod_set(self, position: int, pod_set: PodSet) -> None:
        """Add the Jobs of a Pod set, which is at `position` in `pod_sets`. Raises InputError if they are too many."""
        split = self._split_into_gangs(pod_set)
        if split is None:
            self._add_jobs_without_topology(position, pod_set)
            return

        if split.is_exclusive:
            self.has_exclusive_topology = True
        for gang_number in range(split.gang_count):
            self._add_jobs_of_gang(position, pod_set, split, gang_number)

    def _split_into_gangs(self, pod_set: PodSet) -> _GangSplit | None:
        """Return how to divide a Pod set into gangs, or None if it asks for no topology."""
        exclusive_key = self._exclusive_topology_key(pod_set)
        topology_key = exclusive_key or text(pod_set.template, "metadata", "annotations", KUEUE_REQUIRED_TOPOLOGY)
        if not topology_key:
            return None

        is_exclusive = bool(exclusive_key)
        kind_has_copies = bool(self._kind.copies)
        shared_name = text(pod_set.template, "metadata", "annotations", _KUEUE_POD_SET_GROUP)
        if is_exclusive and kind_has_copies:
            # All Pod sets of a copy share the domain, as the leader and the workers of a LeaderWorkerSet do.
            shared_name = "group"

        if is_exclusive and not kind_has_copies:  # a gang for each replica, such as each Job of a JobSet
            gang_count = pod_set.replicas
            pods_per_gang = pod_set.size
        else:  # a gang for each copy
            gang_count = self._copies
            pods_per_gang = pod_set.pod_count
        return _GangSplit(topology_key, is_exclusive, gang_count, pods_per_gang, shared_name)

    def _exclusive_topology_key(self, pod_set: PodSet) -> str:
        """Return the topology key of which each replica wants a domain to itself, or ""."""
        if self._labeller.has_own_nodes(pod_set):  # a node selector already keeps the replicas apart
            return ""
        annotation = self._kind.exclusive.annotation if self._kind.exclusive else ""
        path = ("metadata", "annotations", annotation)
        # The object around the template, such as a Job of a JobSet, overrides the annotation of the whole object.
        return text(pod_set.parent, *path) or text(self._whole.value, *path)

    def _add_jobs_without_topology(self, position: int, pod_set: PodSet) -> None:
        all_pods = range(self._copies * pod_set.pod_count)
        specs = self._labeller.job_specs(position, all_pods)
        template = self._scope_of_template(pod_set)
        for job in self._build_jobs(self._name_of_pod_set(position, pod_set), pod_set, specs):
            self._limit.count_manifest(template, job.manifest)
            self.without_topology.append(job)

    def _add_jobs_of_gang(self, position: int, pod_set: PodSet, split: _GangSplit, gang_number: int) -> None:
        job_name = f"{self._name_of_pod_set(position, pod_set)}-{gang_number}"
        gang_name = f"{self._name}-{split.shared_name}-{gang_number}" if split.shared_name else job_name
        template = self._scope_of_template(pod_set)
        if gang_name not in self.gangs:
            self._limit.count_gang(template)

        first_pod = gang_number * split.pods_per_gang
        specs = self._labeller.job_specs(position, range(first_pod, first_pod + split.pods_per_gang))
        exclusive_rule = self._kind.exclusive
        if exclusive_rule and split.is_exclusive:
            specs = (_with_exclusive_domain(spec, exclusive_rule, gang_name, split.topology_key) for spec in specs)

        for job in self._build_jobs(job_name, pod_set, specs):
            # The Job will also contain the name of its gang, so that name counts toward the size of the request.
            self._limit.count_manifest(template, [job.manifest, gang_name])
            gang = self.gangs.setdefault(gang_name, TopologyGang(split.topology_key))
            gang.jobs.append(job)

    def _build_jobs(self, name: str, pod_set: PodSet, specs: Iterable[JSON]) -> Iterator[Entry]:
        """Yield a Job for each spec. The Jobs are named `NAME`, `NAME-part1`, `NAME-part2`, and so on."""
        origin = self._whole.origin
        for number, spec in enumerate(specs):
            job_name = name if number == 0 else f"{name}-part{number}"
            manifest = {"kind": "Job", "metadata": {"name": job_name, "namespace": origin.namespace}, "spec": spec}
            yield Entry(manifest, origin, template=pod_set.path, pod_set=pod_set.name)

    def _name_of_pod_set(self, position: int, pod_set: PodSet) -> str:
        return f"{self._name}-{pod_set.name}-{position}"

    def _scope_of_template(self, pod_set: PodSet) -> Scope:
        return Scope(pod_set.template, pod_set.path, self._whole.origin)


def _with_exclusive_domain(job_spec: JSON, rule: Exclusive, gang_name: str, topology_key: str) -> JSON:
    """Return the Job spec with an exclusive topology, expressed as anti-affinity.

    The Pods get a label with the name of their gang, and avoid each domain that has a Pod with another value of it.
    """
    label_value = cut_to_label_value(gang_name)
    pods_of_other_gangs = [
        {"key": rule.label, "operator": "Exists"},
        {"key": rule.label, "operator": "NotIn", "values": [label_value]},
    ]
    term: JSON = {"labelSelector": {"matchExpressions": pods_of_other_gangs}, "topologyKey": topology_key}
    if rule.all_namespaces:
        term["namespaceSelector"] = {}

    template = job_spec["template"]
    terms = [*sequence(template, *_REQUIRED_ANTI_AFFINITY), term]
    template = put(template, _REQUIRED_ANTI_AFFINITY, terms)
    template = with_labels(template, {rule.label: label_value})
    return job_spec | {"template": template}


# --- the operator's labels --------------------------------------------------------------------------------------------

_PLACEHOLDER: Final = re.compile(r"\{(name|set|Set|index|globalIndex|pod)\}")
_MAX_JOBS: Final = 500
"""The most Jobs that one object is split into. That is half of the steps of a request."""
_JOB_NAME_LABELS: Final = ("job-name", "batch.kubernetes.io/job-name")
"""The labels in which the Job controller gives a Pod the name of its Job."""
_MAX_LABEL_LENGTH: Final = 63


class Labeller:
    """Builds the Job specs for one custom object, `whole`, with the labels that its operator would give the Pods.

    Affinity terms and spread constraints may select by those labels, such as the `job-index` of a JobSet. The Pods are
    simulated as Jobs, and Pods with different labels need a Job each. To keep the Jobs few, a Pod set (the Pods of one
    template) is split by an index only if such a rule of the same object reads a label with that index.

    The description of a kind has a pattern for each label, such as `{name}-{set}-{index}`:

    - `{name}` is the object's name, `{Set}` the Pod set's, and `{set}` the same in lowercase.
    - `{index}` counts a Pod set's replicas, or the copies if the kind repeats all its Pod sets, as a LeaderWorkerSet
      does.
    - `{globalIndex}` counts the replicas of all Pod sets, and `{pod}` the Pods of a replica.

    So three replicas of two Pods become one Job if no rule reads an index, three Jobs if a rule reads `{index}`, and
    six if one reads `{pod}`. They also become three Jobs if each replica selects Nodes that were labelled for it.

    The Pods of a Pod set are numbered from 0, through all its replicas and copies. With three replicas of two Pods, Pod
    5 has the `{index}` 2 and the `{pod}` 1.
    """

    def __init__(self, whole: Scope, kind: KindRule, sets: Sequence[PodSet], name: str, copies: int) -> None:
        self._whole = whole
        self._kind = kind
        self._pod_sets = sets
        self._name = name
        self._first_global_index = list(accumulate((pod_set.replicas for pod_set in sets), initial=0))
        """For each Pod set, where its `{globalIndex}` starts: after the replicas of all sets before it."""

        strings_in_rules = _strings_in_placement_rules(sets)
        self._labels_read_by_rules = strings_in_rules & kind.labels.keys()
        self._unknown_labels = _unknown_operator_labels(strings_in_rules, kind, sets)

        self._has_too_many_jobs = self._count_split_jobs(copies) > _MAX_JOBS
        """If true, no Pod set is split, and the labels that differ among the Pods of a Job are left out."""

    def caveats(self) -> Iterator[str]:
        """Yield a caveat for each way in which the Jobs may lack labels that the real Pods have."""
        if self._unknown_labels:
            yield f"the label {min(self._unknown_labels)}, which its operator may add"
        if self._has_too_many_jobs:
            yield f"the indexes of its Pods, because more than {_MAX_JOBS} differ"

    def job_specs(self, position: int, pod_numbers: range) -> Iterator[JSON]:
        """Yield the specs of the Jobs that substitute for some Pods of the Pod set at `position` in `sets`."""
        job_size = self._size_of_split_jobs(self._pod_sets[position])
        if job_size is None or self._has_too_many_jobs:
            job_size = pod_numbers.stop - pod_numbers.start

        for first_pod in pod_numbers[::job_size]:
            spec: JSON = {"parallelism": job_size, "template": self._template_of_job(position, first_pod, job_size)}
            if self._rules_read_job_name():
                # Otherwise the substitute Job would label its Pods with its own name, not that of the operator's Job.
                spec["manualSelector"] = True
            yield spec

    def has_own_nodes(self, pod_set: PodSet) -> bool:
        """Whether each replica selects Nodes that were labelled for it, instead of an exclusive topology."""
        return operators.selects_own_nodes(pod_set.parent) or operators.selects_own_nodes(self._whole.value)

    def _rules_read_job_name(self) -> bool:
        return any(label in self._labels_read_by_rules for label in _JOB_NAME_LABELS)

    def _template_of_job(self, position: int, first_pod: int, job_size: int) -> JSON:
        """Return the Pod template of the Job that has `job_size` Pods, from the number `first_pod` on."""
        pod_set = self._pod_sets[position]
        pods_per_index = self._pods_per_index(pod_set)
        index, pod_in_replica = divmod(first_pod, pods_per_index)

        # A placeholder gets a value only if all Pods of this Job share that value.
        placeholders = {"name": self._name, "set": pod_set.name, "Set": pod_set.name_as_written}
        if job_size <= pods_per_index:
            placeholders["index"] = str(index)
            placeholders["globalIndex"] = str(self._first_global_index[position] + index)
        if job_size == 1 or pods_per_index == 1:
            placeholders["pod"] = str(pod_set.first_pod_index + pod_in_replica)
        template = with_labels(pod_set.template, self._fill_in_labels(placeholders))

        if self.has_own_nodes(pod_set):
            job_name = f"{self._name}-{pod_set.name}-{index}"
            template = operators.on_own_nodes(template, self._whole.origin.namespace, job_name)
        return template

    def _fill_in_labels(self, placeholders: dict[str, str]) -> dict[str, str]:
        """Return the operator's labels, except for those with a placeholder that has no value."""
        labels = {}
        for key, pattern in self._kind.labels.items():
            if all(name in placeholders for name in _PLACEHOLDER.findall(pattern)):
                value = _PLACEHOLDER.sub(lambda match: placeholders[match[1]], pattern)
                labels[key] = cut_to_label_value(value)
        return labels

    def _count_split_jobs(self, copies: int) -> int:
        """Count the Jobs of all Pod sets that need to be split."""
        job_count = 0
        for pod_set in self._pod_sets:
            job_size = self._size_of_split_jobs(pod_set)
            if job_size is not None:
                job_count += copies * pod_set.pod_count // job_size
        return job_count

    def _size_of_split_jobs(self, pod_set: PodSet) -> int | None:
        """Return how many consecutive Pods no rule tells apart, or None if the Pod set need not be split."""
        placeholders_read: set[str] = set()
        for key in self._labels_read_by_rules:
            placeholders_read.update(_PLACEHOLDER.findall(self._kind.labels[key]))

        pods_per_index = self._pods_per_index(pod_set)
        if "pod" in placeholders_read and pods_per_index > 1:
            return 1
        if "index" in placeholders_read or "globalIndex" in placeholders_read or self.has_own_nodes(pod_set):
            return pods_per_index
        return None

    def _pods_per_index(self, pod_set: PodSet) -> int:
        """Return how many Pods share one `{index}`: those of a copy if the kind has copies, or else of a replica."""
        return pod_set.pod_count if self._kind.copies else pod_set.size


def with_labels(template: JSON, added: dict[str, str]) -> JSON:
    """Return the template with more labels."""
    labels = mapping(template, "metadata", "labels") | added
    changed: JSON = put(template, ("metadata", "labels"), labels)
    return changed


def cut_to_label_value(name: str) -> str:
    """Shorten a name to a valid label value. The end is kept, because it has the indexes that tell replicas apart."""
    end_of_name = name[-_MAX_LABEL_LENGTH:]
    return end_of_name.lstrip("-.")  # a value must begin with a letter or a digit


def _strings_in_placement_rules(pod_sets: Sequence[PodSet]) -> set[str]:
    """Return every key and string in the affinity and the spread constraints. The label keys are among them."""
    strings = set()
    for pod_set in pod_sets:
        for rule_field in ("affinity", "topologySpreadConstraints"):
            rules = get(pod_set.template, "spec", rule_field)
            strings |= {value for value in keys_and_values_below(rules) if isinstance(value, str)}
    return strings


def _unknown_operator_labels(strings_in_rules: set[str], kind: KindRule, pod_sets: Sequence[PodSet]) -> list[str]:
    """Return the labels that rules read and that have the operator's prefix, but that Berth does not know."""
    operator_prefixes = tuple(key.split("/")[0] + "/" for key in kind.labels if "/" in key)
    known_labels = set(kind.labels)
    for pod_set in pod_sets:
        known_labels.update(mapping(pod_set.template, "metadata", "labels"))
    return [label for label in strings_in_rules - known_labels if label.startswith(operator_prefixes)]
