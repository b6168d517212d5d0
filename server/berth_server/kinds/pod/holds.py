"""How far a hold reaches beyond its own Node. See `state.holds`."""

from collections.abc import Callable, Iterable, Mapping

import numpy as np

from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.pod import routing_of
from berth_server.objects.assumptions import Assumption, Assumptions, ClaimKey
from berth_server.objects.item import Item
from berth_server.state.holds import HeldRow
from berth_server.state.view import View

Assumed = Mapping[ClaimKey, Assumption]


def held_domains(view: View, key: str, holds: Iterable[HeldRow]) -> Mask:
    """Return the rows that these holds cover for a topology key: the whole domain, if the owner is Berth's Pod."""
    domains = view.domains(key)
    size = len(view.columns)
    whole = np.zeros(size, np.int64)
    alone = np.zeros(size, np.bool_)
    for row, owner in holds:
        (whole if routing_of(owner).is_ours else alone)[row] = 1
    return (domains.around(whole) > 0) | (alone & domains.present)


def with_held_claims(
    item: Item, view: View, plugin: str, choose: Callable[[Item, int, Assumed], Assumptions]
) -> Assumed:
    """Return a Reserve plugin's assumptions, and what the owners of the holds against `item` would get.

    `choose` returns that for one owner on its row, beside the assumptions so far.
    """
    holds = view.holds
    assumed = view.assumed(plugin)
    # A reserved item has made its choice already, and the owners of holds must choose around it.
    if not holds or view.is_placed(item.uid):
        return assumed
    assumed = dict(assumed)
    for row, owner in holds:
        # The members of a group choose in turn. A choice for a later member could take what an earlier one needs.
        is_peer = item.group and (owner.namespace, owner.group) == (item.namespace, item.group)
        if routing_of(owner).is_ours and not is_peer:
            for assumption in choose(owner, row, assumed):
                assumed.setdefault(assumption.claim, assumption)
    return assumed
