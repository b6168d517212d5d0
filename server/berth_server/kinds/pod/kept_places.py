"""Works out what a kept place covers beyond the capacity of its own Node: topology domains, volumes and devices.

Berth keeps places for waiting Pods: see `state.kept_places`. For example, a preemptor has an anti-affinity by zone, and
waits for its victims on a Node in zone a. If a matching Pod were bound anywhere in zone a meanwhile, the victims would
have been evicted for nothing. The filters use this file to prevent that.
"""

from collections.abc import Callable, Iterable, Mapping

import numpy as np

from berth_server.kinds.pod.model.node_selectors import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.item import Item
from berth_server.state.kept_places import KeptRow
from berth_server.state.view import View

Assumed = Mapping[ClaimKey, Assumption]
"""The volumes and devices that are chosen for claims, but that the watch does not show yet."""


def kept_domains(view: View, key: str, kept_places: Iterable[KeptRow]) -> Mask:
    """Return the Nodes that `kept_places` cover for an anti-affinity term with the topology key `key`.

    The kept place of one of Berth's Pods covers every Node of its domain. That of another scheduler's Pod covers only
    its own Node, as a nomination does in kube-scheduler.
    """
    domains = view.domains(key)
    size = len(view.columns)
    kept_places_of_ours = np.zeros(size, np.int64)
    kept_for_others = np.zeros(size, np.bool_)
    for row, recipient in kept_places:
        if routing_of(recipient).is_ours:
            kept_places_of_ours[row] = 1
        else:
            kept_for_others[row] = True
    in_kept_domain = domains.around(kept_places_of_ours) > 0  # `around` sums over each Node's domain
    has_topology_key = domains.present  # a term does not apply to a Node without that label
    return in_kept_domain | (kept_for_others & has_topology_key)


def with_kept_claims(
    item: Item, view: View, plugin: str, choose: Callable[[Item, int, Assumed], Assumptions]
) -> Assumed:
    """Return the volumes or devices that `item` must treat as taken.

    These are the assumptions of the Reserve plugin named `plugin`, and what the recipients of the kept places that
    count against `item` would get. `choose(recipient, row, assumed)` returns what one recipient would get on its row,
    if `assumed` is taken.
    """
    kept_places = view.kept_places
    assumed = view.assumed(plugin)
    if not kept_places:
        return assumed
    # A reserved item has made its choice already, and the recipients of kept places must choose around it.
    if view.is_placed(item.uid):
        return assumed

    taken = dict(assumed)
    nominated_row = view.columns.row_of_name.get(item.nominated)
    for row, recipient in kept_places:
        if row == nominated_row and all(recipient is not nominee for _row, nominee in view.nominees):
            continue  # a nomination goes before a standing reservation
        if not routing_of(recipient).is_ours:
            continue  # Berth chooses nothing for another scheduler's Pod
        if _is_in_same_group(item, recipient):
            continue  # the members choose in turn, and a choice for a later one could take what an earlier one needs
        for assumption in choose(recipient, row, taken):
            taken.setdefault(assumption.claim, assumption)
    return taken


def _is_in_same_group(item: Item, other: Item) -> bool:
    if not item.group:
        return False
    return other.namespace == item.namespace and other.group == item.group
