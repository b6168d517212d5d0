"""Runs the choice of victims on a world of Kubernetes JSON."""

import json

import msgspec

from berth_server.framework.engine import Engine
from berth_server.framework.kinds import Kinds
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.model.assembly import assemble
from berth_server.groups.model.objects import CompositePodGroup, PodGroup, group_of
from berth_server.groups.model.tree import Leaf
from berth_server.kinds.pod.eligibility import Ownership
from berth_server.kinds.pod.preemption import (
    AFFECTED_FILTERS,
    BLOCKING_FILTERS,
    affected_keys,
    blocking_keys,
    blocking_nodes,
)
from berth_server.objects.budget import BUDGET
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.placement.preemption.search.choice import choose
from berth_server.placement.preemption.search.scenario import Scenario
from berth_server.placement.preemption.search.units import Units, VictimRules
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit.kinds import pod_kind
from testkit.pods import POD_PROFILE

POD_KIND = pod_kind(Ownership())
KINDS = Kinds([POD_KIND])
_GROUPS = {"PodGroup": PodGroup, "CompositePodGroup": CompositePodGroup}


class World:
    """A cluster state built from objects."""

    def __init__(self, objects):
        self.state = state = ClusterState()
        for each in objects:
            kind, data = each["kind"], json.dumps(each).encode()
            if kind in _GROUPS:
                state.put_group(group_of(msgspec.json.decode(data, type=_GROUPS[kind])))
            elif kind in ("Pod", "Node", "Namespace", BUDGET):
                seen = POD_KIND.decoding.translate(KINDS.decoder.decode(kind, data), monotonic=0.0, before=None)
                if isinstance(seen, Candidate):
                    state.put_candidate(seen, monotonic=0.0, wall=0)
                else:
                    (state.put_item if isinstance(seen, Item) else state.put_related)(seen)

    def pod(self, namespace, name):
        return self.state.items[self.state.item_uids["Pod", namespace, name]]

    def context(self):
        return PlacementContext(self.state, {"Pod": Engine(POD_PROFILE)}, KINDS, Trial(self.state))

    def preemptor(self, kind, namespace, name):
        """Return the tree and the priority of a pending Pod or a root group."""
        if kind == "Pod":
            pod = self.pod(namespace, name)
            return Leaf(name, 1, (pod,)), pod.priority
        root = self.state.groups.named(kind, namespace, name)
        return assemble(self.state, root, takes_part=lambda _: True).tree, root.priority

    async def choose(self, kind, namespace, name, **rules):
        tree, priority = self.preemptor(kind, namespace, name)
        return await choose(Scenario(self.context(), self.units(priority, **rules)), tree, alone=kind == "Pod")

    def units(self, priority: int, **rules: object) -> Units:
        victim_rules = VictimRules(
            blocking_keys, blocking_nodes, BLOCKING_FILTERS, affected_keys, AFFECTED_FILTERS, **rules
        )
        return Units(self.state, priority, victim_rules)
