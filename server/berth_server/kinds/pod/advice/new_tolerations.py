"""Proposes tolerations for a Pod that only the taints of dedicated Nodes keep away, such as those of a GPU pool.

Any other taint, such as that of an unhealthy Node, says that the Node must be left alone. `inspection.remedies`
simulates the proposals, and reports the fewest tolerations that help.
"""

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final

import numpy as np

from berth_server.framework.advice import Ladder, Proposal
from berth_server.kinds.pod.advice.rejections import TAINT, NodeRejections
from berth_server.kinds.pod.advice.wording import SPREAD
from berth_server.kinds.pod.model.neighbours import is_being_set_up
from berth_server.kinds.pod.model.node_masks import Mask
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import Taint, TaintRole, Toleration
from berth_server.kinds.pod.plugins.nodes import taint_sets
from berth_server.objects.advice import NewToleration, Remedy, RemedyKind
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.view import Rows

_FARGATE: Final = "eks.amazonaws.com/compute-type"
"""The taint of a Node that runs only the Pod for which it was started."""
_PLAIN_YAML_STRING: Final = re.compile(r"(?!(true|false|yes|no|on|off|null|y|n)$)[a-z][\w./-]*", re.IGNORECASE)
"""Matches the text that YAML reads as a string without quotes."""


def propose_tolerations(rejections: NodeRejections) -> Iterator[Ladder]:
    """Propose to tolerate the taints of dedicated Nodes that nothing else keeps the Pod from."""
    is_tainted = rejections.rejected_for([TAINT])
    is_off_limits = _nodes_to_leave_alone(rejections)
    has_other_obstacle = rejections.rejected_for_other_than([TAINT, SPREAD])
    rows = np.flatnonzero(is_tainted & ~is_off_limits & ~has_other_obstacle)

    smallest_first = sorted(_distinct_taint_sets(rejections, rows), key=len)
    if smallest_first:
        yield Ladder(smallest_first, _build_proposal, is_set=True)  # any subset of the taint sets may do


def _nodes_to_leave_alone(rejections: NodeRejections) -> Mask:
    """Return the Nodes whose taints no Pod should be told to tolerate."""
    other_roles = [role for role in TaintRole if role is not TaintRole.DEDICATED]
    has_other_taint = rejections.tainted(*other_roles)
    # The startup taints of Karpenter can have any key, so they may look like those of a dedicated Node.
    is_starting = rejections.view.facet("being set up", _mask_being_set_up)
    is_fargate = rejections.tainted_by(lambda taint: taint.key == _FARGATE)
    return has_other_taint | is_starting | is_fargate


def _mask_being_set_up(nodes: Sequence[Candidate]) -> Mask:
    return np.array([is_being_set_up(node) for node in nodes], np.bool_)


def _distinct_taint_sets(rejections: NodeRejections, rows: Rows) -> list[tuple[Taint, ...]]:
    """Return the untolerated taints of each Node in `rows`, without repeating a set."""
    # Nodes with equal taints have the same set index, so one Node for each index is enough.
    set_indexes = taint_sets(rejections.view).codes[rows]
    _, first_positions = np.unique(set_indexes, return_index=True)
    example_rows = rows[first_positions].tolist()
    return list(dict.fromkeys(rejections.taints(row) for row in example_rows))


def _build_proposal(taints_of_nodes: Sequence[tuple[Taint, ...]]) -> Proposal:
    """Propose a toleration for each taint of some Nodes."""
    distinct_taints = dict.fromkeys(chain.from_iterable(taints_of_nodes))
    new_tolerations = [_toleration_for(taint) for taint in distinct_taints]
    added = tuple(Toleration(*toleration) for toleration in new_tolerations)

    def add_tolerations(item: Item) -> Item:
        needs = needs_of(item)
        new_needs = replace(needs, tolerations=(*needs.tolerations, *added))
        return replace(item, spec=new_needs)

    message = "this toleration" if len(new_tolerations) == 1 else "these tolerations"
    snippet = ", ".join(_format_as_yaml(toleration) for toleration in new_tolerations)
    return Proposal(Remedy(RemedyKind.TOLERATION, message, snippet, tolerations=new_tolerations), add_tolerations)


def _toleration_for(taint: Taint) -> NewToleration:
    operator = "Equal" if taint.value else "Exists"
    return NewToleration(taint.key, operator, taint.value, taint.effect)


def _format_as_yaml(toleration: NewToleration) -> str:
    """Write a toleration on one line and without its empty fields, such as `{key: gpu, operator: Exists}`."""
    pairs = []
    for field, value in toleration._asdict().items():
        if value:
            scalar = value if _PLAIN_YAML_STRING.fullmatch(value) else json.dumps(value)
            pairs.append(f"{field}: {scalar}")
    return "{" + ", ".join(pairs) + "}"
