"""Finds out whether one more Node would take a Pod, so that `blockers` advises a new Node only where it helps.

Nodes are of one sort if they have the same zone, taints and size. An empty copy of each sort is added to the fork for a
moment, and the filters are asked. For a Pod whose volume is in zone b, only the copies in zone b pass.
"""

from collections import Counter
from dataclasses import replace
from typing import Final

import numpy as np

from berth.amounts import rounded
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.kinds.pod.model.disks import ZONE
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.plugins.nodes import nodes_selected_by
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.fork import Fork

NO_ZONE: Final = ""
"""Stands for the zone of the Nodes without a zone label."""


def zones_for_new_node(survey: Survey, pod: Item) -> set[str]:
    """Return the zones in which a new Node like an existing one would take the Pod."""
    fork = survey.fork
    simulation = survey.reader.kind(pod).simulation
    new_nodes = []
    related_objects = []
    for model in _one_of_each_sort(fork, pod):
        copy, objects_of_copy = simulation.replica(model, f"{model.name}-tried", fork.related)
        capacity = _capacity_beside_daemons(fork, model)
        # `unavailable=0` makes the copy available, even if its model is not.
        new_nodes.append(replace(copy, uid=f"tried:{model.uid}", unavailable=0, capacity=capacity))
        related_objects += list(objects_of_copy)

    with fork.with_candidates(new_nodes, related_objects):
        is_feasible = survey.placer.evaluation(pod).codes == 0
        row_of_uid = fork.view(pod).columns.row_of_uid
        return {_zone(node) for node in new_nodes if is_feasible[row_of_uid[node.uid]]}


def _one_of_each_sort(fork: Fork, pod: Item) -> list[Candidate]:
    """Return one Node for each zone, set of taints and size, among the Nodes that the Pod selects."""
    view = fork.view(pod)
    selected_rows = np.flatnonzero(nodes_selected_by(view, needs_of(pod)))
    first_of_sort: dict[tuple[object, ...], Candidate] = {}
    for row in selected_rows:
        node = fork.candidates[view.columns.uids[row]]
        sort = (_zone(node), facts_of(node).taints, _rounded_size(node, pod))
        first_of_sort.setdefault(sort, node)
    return list(first_of_sort.values())


def _rounded_size(node: Candidate, pod: Item) -> tuple[object, ...]:
    """Return the Node's capacity for what the Pod requests, rounded because equal machines differ by a few KiB."""
    capacity = node.capacity or {}
    return tuple(rounded(pod.kind, resource, capacity.get(resource, 0)) for resource, _ in pod.requests)


def _capacity_beside_daemons(fork: Fork, node: Candidate) -> dict[str, int]:
    """Return the Node's capacity less the requests of its DaemonSet Pods, which a new Node would run too."""
    free = Counter(node.capacity)
    for uid in fork.occupancy.ledger.items_on(node.uid):
        if uid in fork.items and fork.items[uid].is_daemon:
            free -= Counter(dict(fork.items[uid].requests))
    return dict(free)


def _zone(node: Candidate) -> str:
    return (node.labels or {}).get(ZONE, NO_ZONE)
