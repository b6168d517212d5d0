"""Gives the Pods of a custom object the labels that its operator would.

Affinity terms and spread constraints may select by those labels, such as the `job-index` of a JobSet. The Pods are
simulated as Jobs, and Pods with different labels need a Job each. To keep the Jobs few, a Pod set (the Pods of one
template) is split by an index only if such a rule of the same object reads a label with that index.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any, Final

from berth.application import operators
from berth.application.kinds import KindRule
from berth.application.pod_sets import PodSet, Scope
from berth.application.values import JSON, get, mapping, put, sequence

_PLACEHOLDER: Final = re.compile(r"\{(name|set|Set|index|globalIndex|pod)\}")
"""The placeholders in the values of `KindRule.labels`. docs/reference/workload-kinds.md explains each."""
_MAX_PARTS: Final = 500
"""The most Jobs that one object is split into. That is half of the steps of a request."""
_OF_JOBS: Final = ("job-name", "batch.kubernetes.io/job-name")
"""The labels in which the Job controller gives a Pod the name of its Job."""
_MAX_LABEL_VALUE: Final = 63


class Labeller:
    """Builds the labelled Job specs for one custom object, `whole`. Creating it may add caveats to that object.

    The Pods of a Pod set are numbered from 0, through all its replicas and copies. With three replicas of two Pods, Pod
    5 has the `{index}` 2 and the `{pod}` 1.
    """

    def __init__(self, whole: Scope, kind: KindRule, sets: Sequence[PodSet], name: str, copies: int) -> None:
        self._whole = whole
        self._kind = kind
        self._sets = sets
        self._name = name
        self._replicas_before = [0, *accumulate(pods.replicas for pods in sets)]
        """For each Pod set: the replicas of all sets before it, which is where its `{globalIndex}` starts."""
        words = {word for pods in sets for word in _words_in_rules(pods.template)}
        self._selected_labels = words & kind.labels.keys()
        """The keys of the operator's labels that an affinity term or a spread constraint of the object reads."""
        # A rule may read a label with the operator's prefix that neither the description nor a template has.
        prefixes = tuple(key[: key.index("/") + 1] for key in kind.labels if "/" in key)
        stated = {key for pods in sets for key in mapping(pods.template, "metadata", "labels")}
        if unknown := sorted(word for word in words - self._selected_labels - stated if word.startswith(prefixes)):
            whole.origin.caveats.append(f"the label {unknown[0]}, which its operator may add")
        self._splits = True
        """False if splitting by index would give too many Jobs. The index labels are then left out."""
        jobs = sum(copies * pods.replicas * pods.size // size for pods in sets if (size := self._part_size(pods)))
        if jobs > _MAX_PARTS:
            whole.origin.caveats.append(f"the indexes of its Pods, because more than {_MAX_PARTS} differ")
            self._splits = False

    def job_specs(self, number: int, numbers: range) -> Iterator[JSON]:
        """Yield the specs of the Jobs that stand in for the Pods `numbers` of the Pod set at position `number`."""
        # Without manualSelector, a stand-in Job would label its Pods with its own name, not that of the operator's Job.
        manual = {} if self._selected_labels.isdisjoint(_OF_JOBS) else {"manualSelector": True}
        pods = self._sets[number]
        size = self._part_size(pods) if self._splits else 0
        if not size:  # one Job has all these Pods
            size = numbers.stop - numbers.start
        for first in numbers[::size]:
            values = {"name": self._name, "set": pods.name, "Set": pods.spelling}
            index, position = divmod(first, self._replica_size(pods))
            # A placeholder gets a value only if all Pods of this Job share it.
            if size <= self._replica_size(pods):
                values |= {"index": str(index), "globalIndex": str(self._replicas_before[number] + index)}
            if size == 1 or self._replica_size(pods) == 1:
                values["pod"] = str(pods.first_pod + position)
            template = with_labels(pods.template, self._labels(values))
            if self.has_own_nodes(pods):
                job = f"{self._name}-{pods.name}-{index}"
                template = operators.on_own_nodes(template, self._whole.origin.namespace, job)
            yield {"parallelism": size, "template": template, **manual}

    def has_own_nodes(self, pods: PodSet) -> bool:
        """Whether each replica selects Nodes that were labelled for it, instead of an exclusive topology."""
        return any(map(operators.selects_own_nodes, (pods.parent, self._whole.value)))

    def _labels(self, values: dict[str, str]) -> dict[str, str]:
        """Return the operator's labels with their placeholders filled in from `values`, and cut to a valid length.

        A label is left out if `values` lacks one of its placeholders, because its value then differs among the Job's
        Pods. The cut keeps the end of a value, which has the indexes. A value may not start with a dash or a dot.
        """
        return {
            key: _PLACEHOLDER.sub(lambda found: values[found[1]], pattern)[-_MAX_LABEL_VALUE:].lstrip("-.")
            for key, pattern in self._kind.labels.items()
            if values.keys() >= set(_PLACEHOLDER.findall(pattern))
        }

    def _replica_size(self, pods: PodSet) -> int:
        """Return how many Pods share one `{index}`: those of a copy if the kind has copies, or else of a replica."""
        return pods.replicas * pods.size if self._kind.copies else pods.size

    def _part_size(self, pods: PodSet) -> int:
        """Return how many consecutive Pods can share a Job, because no rule tells them apart. 0 means all of them."""
        needed = {name for key in self._selected_labels for name in _PLACEHOLDER.findall(self._kind.labels[key])}
        if "pod" in needed and self._replica_size(pods) > 1:
            return 1
        return self._replica_size(pods) if needed & {"index", "globalIndex"} or self.has_own_nodes(pods) else 0


def with_labels(template: JSON, added: dict[str, str]) -> JSON:
    """Return the template with more labels."""
    changed: JSON = put(template, ("metadata", "labels"), {**mapping(template, "metadata", "labels"), **added})
    return changed


def _words_in_rules(template: JSON) -> Iterator[str]:
    """Yield every key and string in a template's affinity and spread constraints. The label keys are among them."""
    parts: list[Any] = [get(template, "spec", "affinity"), get(template, "spec", "topologySpreadConstraints")]
    for part in parts:  # the list grows during the loop, by the keys and values of each part
        parts += [*mapping(part), *mapping(part).values(), *sequence(part)]
        if isinstance(part, str):
            yield part
