"""Raises the replicas of a workload to the minimum of its HorizontalPodAutoscaler in the same input.

A Deployment with an autoscaler often states no replicas. Without this step, a simulation would place one Pod, although
the cluster will run `minReplicas`.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from berth.application.model import Entry, Origin
from berth.application.scope import Scope
from berth.application.values import get, mapping, put, text


class InputAutoscalers:
    """The HorizontalPodAutoscalers among the objects of the input."""

    def __init__(self, input_objects: Iterable[Origin]) -> None:
        self._by_target: dict[tuple[str, str, str], list[Origin]] = {}
        for origin in input_objects:
            if origin.source.kind == "HorizontalPodAutoscaler":
                reference = mapping(origin.source.body, "spec", "scaleTargetRef")
                target = origin.namespace, text(reference, "kind"), text(reference, "name")
                self._by_target.setdefault(target, []).append(origin)

    def scale(self, entry: Entry) -> Entry:
        """Return the entry with at least the minimum of its autoscaler, if it has one. Raises InputError."""
        workload = entry.origin
        target = workload.namespace, workload.source.kind, workload.source.name
        replicas = get(entry.manifest, "spec", "replicas")

        for autoscaler in self._by_target.get(target, ()):
            min_replicas = Scope(autoscaler.source.body, (), autoscaler).number("spec.minReplicas", default=1)
            workload.autoscaled = replicas != 0
            if workload.translated:  # the entry is a Job that stands in for a custom object, and has no replicas
                workload.caveats.append("its HorizontalPodAutoscaler")
                return entry
            if _is_below_minimum(replicas, min_replicas):
                return replace(entry, manifest=put(entry.manifest, ("spec", "replicas"), max(min_replicas, 1)))
        return entry


def _is_below_minimum(replicas: Any, min_replicas: int) -> bool:
    """Whether the autoscaler would raise these replicas. As in Kubernetes, 0 replicas stay 0."""
    if replicas is None:
        return True
    return type(replicas) is int and 0 < replicas < min_replicas
