"""Gives the Pods of a custom object the labels that its operator would.

Affinity terms and spread constraints may select by those labels, such as the `job-index` of a JobSet. The Pods are
simulated as Jobs, and Pods with different labels need a Job each. To keep the Jobs few, a Pod set (the Pods of one
template) is split by an index only if such a rule of the same object reads a label with that index.

The description of a kind has a pattern for each label, such as `{name}-{set}-{index}`:

- `{name}` is the object's name, `{Set}` the Pod set's, and `{set}` the same in lowercase.
- `{index}` counts a Pod set's replicas, or the copies if the kind repeats all its Pod sets, as a LeaderWorkerSet does.
- `{globalIndex}` counts the replicas of all Pod sets, and `{pod}` the Pods of a replica.

So three replicas of two Pods become one Job if no rule reads an index, three Jobs if a rule reads `{index}`, and six if
one reads `{pod}`. They also become three Jobs if each replica selects Nodes that were labelled for it.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

from berth.application import operators
from berth.application.kinds import KindRule
from berth.application.pod_sets import PodSet
from berth.application.scope import Scope
from berth.application.values import JSON, get, keys_and_values_below, mapping, put

_PLACEHOLDER: Final = re.compile(r"\{(name|set|Set|index|globalIndex|pod)\}")
_MAX_JOBS: Final = 500
"""The most Jobs that one object is split into. That is half of the steps of a request."""
_JOB_NAME_LABELS: Final = ("job-name", "batch.kubernetes.io/job-name")
"""The labels in which the Job controller gives a Pod the name of its Job."""
_MAX_LABEL_LENGTH: Final = 63


class Labeller:
    """Builds the labelled Job specs for one custom object, `whole`.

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
        for field in ("affinity", "topologySpreadConstraints"):
            rules = get(pod_set.template, "spec", field)
            strings |= {value for value in keys_and_values_below(rules) if isinstance(value, str)}
    return strings


def _unknown_operator_labels(strings_in_rules: set[str], kind: KindRule, pod_sets: Sequence[PodSet]) -> list[str]:
    """Return the labels that rules read and that have the operator's prefix, but that Berth does not know."""
    operator_prefixes = tuple(key.split("/")[0] + "/" for key in kind.labels if "/" in key)
    known_labels = set(kind.labels)
    for pod_set in pod_sets:
        known_labels.update(mapping(pod_set.template, "metadata", "labels"))
    return [label for label in strings_in_rules - known_labels if label.startswith(operator_prefixes)]
