"""Which Pods and Nodes a topology spread constraint counts, in the filter and in the score of PodTopologySpread."""

from collections.abc import Sequence

import numpy as np

from berth_server.kinds.pod.model.spec import PodNeeds
from berth_server.kinds.pod.model.spread import Spread
from berth_server.kinds.pod.model.taints import IGNORES_PREEMPTING
from berth_server.kinds.pod.plugins.nodes import Mask, nodes_selected_by, tolerated
from berth_server.objects.item import Item
from berth_server.objects.selectors import Selector
from berth_server.state.pool import Int64s
from berth_server.state.view import View


def matching_pods_per_node(selector: Selector, item: Item, view: View) -> Int64s:
    """Count the matching Pods of the Pod's namespace on each Node. Terminating Pods do not count."""
    return view.counts(selector, item.namespace, leaving=False)


def nodes_with_all_keys(spreads: Sequence[Spread], view: View) -> Mask:
    """Return the Nodes that have the topology key of every constraint."""
    has_all_keys = np.ones(len(view.columns), np.bool_)
    for spread in spreads:
        has_all_keys &= view.domains(spread.topology_key).present
    return has_all_keys


def nodes_included_by_policies(spread: Spread, needs: PodNeeds, view: View) -> Mask:
    """Return the Nodes whose Pods count under the constraint's `nodeAffinityPolicy` and `nodeTaintsPolicy`."""
    is_included = nodes_selected_by(view, needs) if spread.honors_affinity else np.ones(len(view.columns), np.bool_)
    if spread.honors_taints:
        # The taint with which Berth guards a Node during a preemption does not remove the Node from the counts.
        is_included &= tolerated(view, (*needs.tolerations, IGNORES_PREEMPTING))
    return is_included
