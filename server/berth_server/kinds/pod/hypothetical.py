"""Nodes that a simulation adds or changes. Pure."""

from collections.abc import Mapping
from dataclasses import replace
from math import ceil
from typing import Final

from berth_server.kinds.pod.candidate import NodeFacts, facts_of
from berth_server.kinds.pod.objects import POD
from berth_server.kinds.pod.related import CSI_NODE
from berth_server.kinds.pod.requests import amounts, is_counted
from berth_server.kinds.pod.taints import NO_SCHEDULE, Taint
from berth_server.kinds.pod.terms import HOSTNAME
from berth_server.objects.candidate import Candidate
from berth_server.objects.faults import Faults
from berth_server.objects.related import Related, RelatedKey

_CONDITION: Final = "node.kubernetes.io/"
"""Taints with this prefix report a condition of one particular Node, such as not-ready."""
_CORDON: Final = Taint(f"{_CONDITION}unschedulable", "", NO_SCHEDULE)


def replica(node: Candidate, name: str, related: Mapping[RelatedKey, Related]) -> tuple[Candidate, list[Related]]:
    """See Kind. The replica has the original's labels, features, volume limits and non-condition taints; no images."""
    taints = tuple(each for each in facts_of(node).taints if not each.key.startswith(_CONDITION))
    facts = NodeFacts(taints, features=facts_of(node).features)
    new = replace(node, name=name, node=name, labels={**(node.labels or {}), HOSTNAME: name}, status=facts)
    limits = related.get((POD, CSI_NODE, "", node.name))
    return new, [] if limits is None else [replace(limits, name=name)]


def cordoned(node: Candidate) -> Candidate:
    """See Kind. Also adds the unschedulable taint, as the node controller does.

    The taint affects topology spread constraints that set nodeTaintsPolicy to Honor.
    """
    facts = facts_of(node)
    return replace(node, status=replace(facts, unschedulable=True, taints=(*facts.taints, _CORDON)))


def units(resource: str, quantity: str) -> int | None:
    """See Kind."""
    amount = amounts({resource: quantity}, "", Faults()).get(resource)
    return ceil(amount) if amount is not None and is_counted(resource) else None
