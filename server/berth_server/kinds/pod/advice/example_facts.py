"""Writes the sentences that follow the message of a cause, such as "gpu-1 comes nearest, with 2 cpu free.".

Many Nodes may be ruled out for the same reason, so the sentences describe one of them as an example. The functions here
get that Node as its `row`.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

import numpy as np

from berth.amounts import needed, rounded
from berth_server.framework.contracts import NO_ROW
from berth_server.kinds.pod.advice import volumes
from berth_server.kinds.pod.advice.rejection_details import describe_fault
from berth_server.kinds.pod.advice.rejections import (
    ARCHITECTURE,
    CAPACITY,
    CORDON,
    OF_CLAIMS,
    OS,
    SELECTION,
    TAINT,
    VOLUME_REACH,
    NodeRejections,
)
from berth_server.kinds.pod.advice.wording import (
    CONTROL_PLANE,
    IN_TRANSITION,
    INSUFFICIENT,
    NO_RESOURCE,
    OTHER_PLATFORM,
    STARTING,
    TOO_SMALL,
    UNHEALTHY,
    RuledOut,
    templates_for,
)
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.kinds.pod.plugins.culprits import describe_culprit, join_first_few
from berth_server.kinds.pod.plugins.spread_filter import domain_counts
from berth_server.objects.candidate import Candidate
from berth_server.state.view import View

_NOT_MEANT_FOR_NODE: Final = (NO_RESOURCE, CONTROL_PLANE, OTHER_PLATFORM, *SELECTION, *OF_CLAIMS)
"""With these causes, nothing says that the Pod is meant for the example, so its other rejections are of no interest."""
_CAUSES_ABOUT_CAPACITY: Final = (INSUFFICIENT, TOO_SMALL)
_CAUSES_ABOUT_TAINTS: Final = (TAINT, UNHEALTHY, STARTING, IN_TRANSITION)


def facts_of_cause(rejections: NodeRejections, cause: RuledOut, row: int) -> Iterator[str]:
    """Yield sentences about the example, about what to do, and about what else is in the way."""
    reason = cause.reason
    yield from _describe_example(rejections, cause, row)

    if reason == STARTING:
        yield "A new Node usually gets ready within minutes, so wait before you change anything."
    if reason in VOLUME_REACH:
        yield from volumes.advise_on_lost_nodes(rejections.item, rejections.view)
    if _does_spread_matter(rejections, reason):
        yield from _describe_spread(rejections)

    other_obstacles = join_first_few(_other_obstacles(rejections, reason, row), "; ")
    if other_obstacles:
        node = rejections.view.pool.candidates()[row]
        yield f"Also in the way on {node.name}: {other_obstacles}."


def _describe_example(rejections: NodeRejections, cause: RuledOut, row: int) -> Iterator[str]:
    """Yield what the example has, such as its taint or its free capacity, if the reason calls for that."""
    reason = cause.reason
    node = rejections.view.pool.candidates()[row]
    if reason in (TAINT, CONTROL_PLANE, IN_TRANSITION):
        yield _describe_tainted_node(rejections, node, row)
    elif reason == OTHER_PLATFORM:
        yield f"{node.name} runs {_platform_of(node)}. A Pod that is built for it must select it."
    elif reason in (UNHEALTHY, STARTING):
        conditions = describe_conditions(node)
        yield from conditions or [f"{node.name} has the taint {_list_taints(rejections, row)}."]
    elif reason == TOO_SMALL:
        capacity = node.capacity or {}
        yield f"{node.name} is the largest, with {_format_amount(cause.resource, capacity[cause.resource])}."
    elif reason == INSUFFICIENT:
        # If only the limit of Pods is reached, the message says all, and there is no free amount to show.
        short_resources = [lack.resource for lack in rejections.lacks(row)]
        if short_resources != [PODS]:
            yield f"{node.name} comes nearest, with {_describe_short_resources(rejections, row)}."
    elif reason == "InsufficientStorage":
        yield f"{node.name} comes nearest."
    elif reason == "NodeAffinity":
        miss = describe_culprit(rejections.needs, rejections.view, np.array([row]), reason)
        if miss is not None and miss.row != NO_ROW:
            yield f"{node.name} comes nearest, and {miss.note}."


def describe_conditions(node: Candidate) -> list[str]:
    """Return a sentence for each unhealthy condition of a Node."""
    return [f"{node.name} has {condition.removesuffix('.')}." for condition in facts_of(node).conditions]


def _describe_tainted_node(rejections: NodeRejections, node: Candidate, row: int) -> str:
    """Name the Node's taints, and its free GPUs or the like, which show that the Node is meant for the Pod."""
    free_amounts = " and ".join(_sufficient_extended_resources(rejections, row))
    taints = _list_taints(rejections, row)
    if free_amounts:
        return f"{node.name} has {free_amounts} free, and the taint {taints}."
    return f"{node.name} has the taint {taints}."


def _sufficient_extended_resources(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield the Node's free amount of each extended resource that the Pod requests, if that amount is enough."""
    view = rejections.view
    for resource, request in rejections.item.requests:
        index = view.columns.resources.get(resource)
        is_extended = "/" in resource
        if not is_extended or index is None:
            continue
        free = view.free().item(index, row)
        if free >= request:
            yield _format_amount(resource, free)


def _list_taints(rejections: NodeRejections, row: int) -> str:
    return join_first_few(str(taint) for taint in rejections.taints(row))


def _platform_of(node: Candidate) -> str:
    """Return the Node's operating system and architecture, such as `linux/arm64`."""
    labels = node.labels or {}
    parts = [labels[key] for key in (OS, ARCHITECTURE) if labels.get(key)]
    return "/".join(parts) or "another platform"


def _describe_short_resources(rejections: NodeRejections, row: int) -> str:
    """Return a phrase such as `2 cpu free and 1Gi memory free`, for the resources that the Node has too little of."""
    phrases = []
    for lack in rejections.lacks(row):
        phrase = f"{_format_amount(lack.resource, lack.free)} free"
        kept = _kept_for_nominated_pods(rejections.view, lack.resource, row)
        if kept:
            phrase += f" ({needed(POD, lack.resource, kept)} held for nominated Pods)"
        phrases.append(phrase)
    return " and ".join(phrases)


def _kept_for_nominated_pods(view: View, resource: str, row: int) -> int:
    index = view.columns.resources.get(resource)
    if view.nominated is None or index is None:
        return 0
    return view.nominated.item(index, row)


def _format_amount(resource: str, units: int) -> str:
    return f"{rounded(POD, resource, units)} {resource}"


def _does_spread_matter(rejections: NodeRejections, cause_reason: str) -> bool:
    """Whether a spread constraint is the cause, or rules out some Nodes while the others lack capacity."""
    if cause_reason == "TopologySpread":
        return True
    return cause_reason == INSUFFICIENT and bool(rejections.rejected_for(["TopologySpread"]).any())


def _describe_spread(rejections: NodeRejections) -> Iterator[str]:
    """Yield a sentence for each spread constraint, with the matching Pods of each domain, the emptiest first."""
    for spread in rejections.needs.spreads:
        pods_by_domain = domain_counts(spread, rejections.item, rejections.view)
        emptiest_first = sorted((count, domain) for domain, count in pods_by_domain.items())
        phrases = (f"{domain} has {count}" for count, domain in emptiest_first)
        sentence = f"Matching Pods by {spread.topology_key}: {join_first_few(phrases, most=8)}."
        if len(pods_by_domain) < spread.min_domains:
            sentence += f" minDomains is {spread.min_domains}."
        yield sentence

        untainted_domains = domain_counts(replace(spread, honors_taints=True), rejections.item, rejections.view)
        lowest_untainted = min(untainted_domains.values(), default=0)
        too_empty = [domain for count, domain in emptiest_first if count < lowest_untainted]
        if too_empty and len(untainted_domains) >= spread.min_domains:
            yield (
                f"The tainted Nodes of {join_first_few(too_empty)} count too, although the Pod cannot use them."
                " `nodeTaintsPolicy: Honor` in the constraint leaves them out."
            )


def _other_obstacles(rejections: NodeRejections, cause_reason: str, row: int) -> Iterator[str]:
    """Yield what would still keep the Pod from the example if the cause were gone."""
    if cause_reason in _NOT_MEANT_FOR_NODE:
        return
    # Each branch leaves out what the cause has said already.
    for reason in rejections.reasons_at(row):
        if reason in CAPACITY:
            if cause_reason not in _CAUSES_ABOUT_CAPACITY:
                yield f"only {_describe_short_resources(rejections, row)}"
        elif reason == TAINT:
            # A cordon has a reason of its own, so its taint is skipped.
            taints = [str(taint) for taint in rejections.taints(row) if taint.role is not TaintRole.CORDON]
            if taints and cause_reason not in _CAUSES_ABOUT_TAINTS:
                yield f"the taint {join_first_few(taints)}"
        elif reason != cause_reason:
            yield _summarize_rejection(rejections, reason, row)


def _summarize_rejection(rejections: NodeRejections, reason: str, row: int) -> str:
    if reason == CORDON:
        return "a cordon"
    fault = describe_fault(rejections, RuledOut(reason, nodes=1), row)
    return templates_for(reason).summary.format(what=fault)
