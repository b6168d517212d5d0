"""The oracle's result for one Pod: the feasible Nodes, the rejections of the other Nodes, and the best Nodes."""

from collections import Counter
from dataclasses import dataclass

from testkit.oracle.pods.filters import Rejection, first_rejection
from testkit.oracle.pods.scores import scores
from testkit.oracle.pods.world import Json, World, name

WEIGHTS = {
    "TaintToleration": 3,
    "NodeAffinity": 2,
    "NodeResourcesFit": 1,
    "PodTopologySpread": 2,
    "InterPodAffinity": 2,
    "NodeResourcesBalancedAllocation": 1,
    "ImageLocality": 1,
    "VolumeBinding": 1,
    "DynamicResources": 2,
}
"""The score weights of kube-scheduler's default profile."""


@dataclass(frozen=True)
class Verdict:
    """`rejections` is keyed by Node. `scores` is keyed by feasible Node, then plugin, and normalized to 0..100."""

    rejections: dict[str, Rejection]
    scores: dict[str, dict[str, int]]

    @property
    def feasible(self) -> set[str]:
        """The Nodes that could take the Pod."""
        return set(self.scores)

    @property
    def words(self) -> Counter[str]:
        """kube-scheduler's messages for the rejected Nodes, with counts."""
        return Counter(word for rejection in self.rejections.values() for word in rejection.words)

    @property
    def best(self) -> set[str]:
        """The Nodes with the highest weighted total."""
        totals = {node: sum(WEIGHTS[plugin] * of[plugin] for plugin in of) for node, of in self.scores.items()}
        return {node for node, total in totals.items() if total == max(totals.values())}


def judge(world: World, pod: Json) -> Verdict:
    """Filter and score the Nodes for an unbound Pod."""
    rejections, feasible = {}, []
    for node in world.nodes:
        rejection = first_rejection(world, pod, node)
        if rejection is None:
            feasible.append(node)
        else:
            rejections[name(node)] = rejection
    by_plugin = scores(world, pod, feasible) if feasible else {}
    every = {name(node): {key: by_plugin[key][row] for key in by_plugin} for row, node in enumerate(feasible)}
    return Verdict(rejections, every)
