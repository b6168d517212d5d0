"""Builds the Jobs that substitute for the Pods of a custom object, which the server cannot place as it is.

Each Pod set (the Pods of one template) becomes Jobs with the same number of Pods. Some Pods must share a topology
domain, such as a rack, and their Jobs are collected into gangs. A Pod set can ask for that in two ways:

- Kueue's annotation for a required topology puts the Pods into one domain.
- An operator's exclusive topology also keeps all other replicas out of that domain.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from berth.application.expansion import ExpansionLimit
from berth.application.kinds import Exclusive, KindRule
from berth.application.labels import Labeller, cut_to_label_value, with_labels
from berth.application.model import Entry
from berth.application.pod_sets import PodSet
from berth.application.scope import Scope
from berth.application.values import JSON, put, sequence, text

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
