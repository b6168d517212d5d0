"""Warns that an autoscaler may not help a group that must fit into one topology domain.

An autoscaler looks at each Pod alone. Say a gang of four needs one rack, and two racks have capacity for two members
each. The gang waits, but the autoscaler finds a Node for every Pod, and so adds none.
"""

from collections.abc import Iterable, Sequence

from berth_server.kinds.pod.model.neighbours import is_autoscaled, is_of_karpenter, node_group_of
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item


def may_be_autoscaled(nodes: Sequence[Candidate], *, runs_autoscaler: bool) -> bool:
    """Whether a user may expect an autoscaler to add Nodes like these.

    `runs_autoscaler` says whether one was seen in the cluster. A cloud's autoscaler runs outside the cluster, so a Node
    that is in a node group counts as a sign of one too.
    """
    has_autoscaler = runs_autoscaler or any(is_of_karpenter(node) or node_group_of(node) for node in nodes)
    return any(is_autoscaled(node, has_autoscaler=has_autoscaler) for node in nodes)


def warn_about_topology_key(key: str, members: Iterable[Item], *, fits_without_key: bool) -> list[str]:
    """Return the warning and its advice, for the pending members of a group that needs one value of the label `key`.

    `fits_without_key` says whether the members would fit on the existing Nodes in several domains. If they would not,
    and each member's own spec has the key, an autoscaler knows enough, and the list is empty.
    """
    if fits_without_key:
        finding = (
            f"An autoscaler will ask for no further Node: it does not know that the group needs a single {key},"
            " and without that rule the members fit on the existing Nodes."
        )
    elif all(_is_tied_to_domain(member, key) for member in members):
        return []
    else:
        finding = f"An autoscaler does not know that the group needs a single {key}, so its Nodes may not help."
    return [
        finding,
        f"Add Nodes yourself, or give the members a node selector for one {key}, which autoscalers follow.",
    ]


def _is_tied_to_domain(member: Item, key: str) -> bool:
    """Whether the Pod's own spec ties it to a domain, by a node selector or by a required affinity."""
    needs = needs_of(member)
    keys = {label_key for label_key, _value in needs.selector}
    for node_affinity_term in needs.nodes or ():
        keys.update(requirement.key for requirement in node_affinity_term.requirements)
    keys.update(pod_affinity_term.topology_key for pod_affinity_term in needs.affinities.required)
    return key in keys
