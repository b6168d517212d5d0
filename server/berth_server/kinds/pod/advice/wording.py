"""Puts into words the cause for which a Pod fits on no Node.

`obstacles` has ruled out the Nodes reason by reason. The reason that rules out the last Nodes is the cause, and one of
those Nodes is the *example*, which the functions here get as `row`. `cause` builds these texts from them:

- the message: "it needs 3 cpu, more than is free on any of the 2 Nodes with GPUs";
- the summary, which has no amounts: "insufficient cpu";
- the facts, mostly about the example: "gpu-1 comes nearest, with 2 cpu free.";
- a sentence for each earlier reason: "97 other Nodes have no GPUs."

`_WORDS` has the templates for each reason. In the texts, "it" is the Pod.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from berth.amounts import needed, rounded
from berth_server.framework import standing
from berth_server.framework.contracts import Nearest
from berth_server.framework.cycle import Cycle
from berth_server.kinds.pod.advice import volumes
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
from berth_server.kinds.pod.messages import PHRASES
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.requests import PODS
from berth_server.kinds.pod.model.spec import needs_of
from berth_server.kinds.pod.model.taints import TaintRole
from berth_server.kinds.pod.plugins.culprits import culprit, listed
from berth_server.kinds.pod.plugins.pod_topology_spread import domain_counts
from berth_server.kinds.pod.volumes.facts import claim_of
from berth_server.kinds.pod.volumes.templates import existing_claims
from berth_server.objects.advice import Cause
from berth_server.objects.candidate import Candidate
from berth_server.objects.plural import counted
from berth_server.state.view import Rows

# The reasons that `obstacles` derives from those of the filters.
NO_RESOURCE: Final = "ResourceNotOffered"
CONTROL_PLANE: Final = "ControlPlaneOnly"
OTHER_PLATFORM: Final = "OtherPlatform"
TOO_SMALL: Final = "NodeTooSmall"
UNHEALTHY: Final = "NodeUnhealthy"
STARTING: Final = "NodeStarting"
IN_TRANSITION: Final = "NodeInTransition"
INSUFFICIENT: Final = "InsufficientCapacity"


class RuledOut(NamedTuple):
    """A number of Nodes that cannot take the Pod for one reason."""

    reason: str
    nodes: int
    resource: str = ""


class _Words(NamedTuple):
    """The templates for one reason.

    `{nodes}` is a phrase such as `the 3 Nodes with GPUs`, and `{what}` is the label, taint or amount at fault.
    `{goods}` is the resource, or `GPUs`. Verbs such as `{are}` agree with the number of Nodes: see `_ONE`.
    """

    clause: str
    """The cause's message."""
    summary: str
    ruled_out: str = "{fail} another check"
    """Follows `2 other Nodes`, if the reason is an earlier one and not the cause."""
    passed: str = ""
    """Follows `the 3 Nodes`, and describes the Nodes that this reason has not ruled out."""


_VOLUME: Final = _Words(
    "its volume cannot be used on {nodes}: {what}",
    "no usable Node reaches the volume: {what}",
    "cannot reach its volume",
    "within reach of its volume",
)
_DEFAULT: Final = _Words("{what}", "{what}")
_WORDS: Final = {
    "OtherNode": _Words(
        "the Node that it names does not exist", "the named Node does not exist", "{are} not named", "that it names"
    ),
    "NodeAffinity": _Words("{what}", "{what}", "{do} not match its node selector or affinity", "that it selects"),
    NO_RESOURCE: _Words(
        "it requests {resource}, which {nodes} {do} not have",
        "no suitable Node has {resource}",
        "{have} no {goods}",
        "with {goods}",
    ),
    CONTROL_PLANE: _Words(
        "{nodes} {are} kept for the control plane",
        "only control-plane Nodes match",
        "{are} kept for the control plane",
        "outside the control plane",
    ),
    OTHER_PLATFORM: _Words(
        "{nodes} {have} an operating system or architecture that it does not ask for",
        "only Nodes of another platform match",
        "{have} another operating system or architecture",
        "of its platform",
    ),
    **dict.fromkeys(VOLUME_REACH, _VOLUME),
    "MissingTopologyLabel": _Words(
        "its spread constraint needs a label that {nodes} {do} not have: {what}",
        "no suitable Node has the topology label {what}",
        "{do} not have the label of its spread constraint",
    ),
    "InvalidNode": _Words("Berth cannot read {nodes}: {what}", "Berth cannot read the Nodes", "cannot be read"),
    TOO_SMALL: _Words(
        "it requests {what}, more than {any}{nodes} could hold even when empty",
        "insufficient {resource}, even on an empty Node",
        "{have} too little {resource} even when empty",
        "with enough {resource}",
    ),
    TAINT: _Words(
        "it does not tolerate the taint of {nodes}",
        "untolerated taint {what}",
        "{have} a taint that it does not tolerate",
    ),
    UNHEALTHY: _Words("{nodes} {are} unhealthy: {what}", "the suitable Nodes are unhealthy: {what}", "{are} unhealthy"),
    STARTING: _Words(
        "{nodes} {are} new, and {have} not been ready yet",
        "the suitable Nodes are new, and have not been ready yet",
        "{are} new, and {have} not been ready yet",
    ),
    CORDON: _Words("{nodes} {are} cordoned", "the suitable Nodes are cordoned", "{are} cordoned"),
    IN_TRANSITION: _Words(
        "{nodes} {are} temporarily tainted",
        "the suitable Nodes are temporarily tainted",
        "{are} temporarily tainted",
    ),
    "PortsTaken": _Words("{what} on {nodes}", "{what}", "{have} its host port in use"),
    "TooManyVolumes": _Words(
        "{nodes} cannot attach more volumes", "no suitable Node can attach more volumes", "cannot attach more volumes"
    ),
    "DiskConflict": _Words(
        "another Pod uses its disk on {nodes}", "another Pod uses the disk", "{have} its disk in use"
    ),
    "ClaimInUse": _Words("another Pod uses its ReadWriteOncePod claim", "another Pod uses the ReadWriteOncePod claim"),
    "ClaimNotFound": _Words("its claim {what} does not exist", "claim {what} does not exist"),
    "NoVolumeToBind": _DEFAULT._replace(ruled_out="cannot get a volume for its claim"),
    "InsufficientStorage": _DEFAULT._replace(ruled_out="{have} too little storage"),
    "InsufficientDevices": _DEFAULT._replace(ruled_out="{do} not have its devices free"),
    "TopologySpread": _Words(
        "on {nodes}, its topology spread {what}",
        "topology spread {what}",
        "would break its topology spread",
        "that its topology spread allows",
    ),
    "PodAffinity": _Words("its Pod affinity {what}", "Pod affinity: {what}", "{do} not meet its Pod affinity"),
    "PodAntiAffinity": _Words(
        "its anti-affinity rules out {nodes}: it {what}", "anti-affinity: {what}", "would break its anti-affinity"
    ),
    "ExistingPodAntiAffinity": _Words(
        "the anti-affinity of other Pods keeps it from {nodes}",
        "the anti-affinity of other Pods",
        "{have} Pods whose anti-affinity excludes it",
    ),
    "MissingFeature": _Words(
        "it needs a kubelet feature that {nodes} {do} not declare: {what}",
        "no suitable Node declares the features {what}",
        "{do} not declare its features",
    ),
    standing.REASON: _Words(
        "the free capacity of {nodes} is kept for an item that has waited longer",
        "capacity is kept for an item that has waited longer",
        "{are} kept for an item that has waited longer",
    ),
    INSUFFICIENT: _Words("it needs {what}, more than is free on {any}{nodes}", "insufficient {resource}"),
}
_OF_SPREADS: Final = ("MissingTopologyLabel", "TopologySpread")
_ONE: Final = {"are": "is", "have": "has", "do": "does", "fail": "fails", "any": ""}
"""The forms of the templates' words for a single Node."""
_MANY: Final = {verb: verb for verb in _ONE} | {"any": "any of "}


def cause(rejections: NodeRejections, last: RuledOut, row: int, earlier: Sequence[RuledOut]) -> Cause:
    """Return the cause for the reason that rules out the `last` Nodes. `row` is one of them.

    `earlier` has the Nodes that other reasons ruled out before.
    """
    reason = last.reason
    resource = last.resource
    if reason == INSUFFICIENT:
        resource = " and ".join(lack.resource for lack in rejections.lacks(row))
    words = _WORDS.get(reason, _DEFAULT)
    what = _what(rejections, last, row)
    # The Pod has no spread constraint of its own, so "its topology spread" would mislead.
    if reason in _OF_SPREADS and not rejections.needs.spreads:
        words = _DEFAULT
        what = f"a default spread constraint of its profile rules out {_nodes(last.nodes, earlier)}"
    values = _values(last) | {"nodes": _nodes(last.nodes, earlier), "what": what, "resource": resource}
    clause = words.clause.format_map(values)
    summary = words.summary.format_map(values)
    if resource == "pods" and reason == INSUFFICIENT:
        clause = f"{values['nodes']} {values['have']} no room for more Pods"
    nearest = _miss_at(rejections, row, reason)
    if plugin := _custom_plugin(rejections, reason):
        summary = f"{reason} (plugin {plugin})"
        clause = f"plugin {plugin} rejects {values['nodes']} ({reason})"
        if nearest is not None:  # the note has the labels of one Node, and the others may differ
            clause += f": on {rejections.view.columns.names[row]}, {nearest.note}"
    facts = list(_facts(rejections, last, row))
    others = [_other(rejections, ruled) for ruled in earlier]
    missing_kind = "" if nearest is None else nearest.missing_kind
    public = f"no Node can take it ({reason})"  # the message for a caller who may not list Nodes
    return Cause(reason, clause, facts, others, summary, public, missing_kind)


def _other(rejections: NodeRejections, ruled: RuledOut) -> str:
    """Return a sentence about Nodes that were ruled out before the cause."""
    nodes = counted(ruled.nodes, "other Node")
    values = _values(ruled)
    if plugin := _custom_plugin(rejections, ruled.reason):
        return f"{nodes} {values['are']} rejected by plugin {plugin} ({ruled.reason})."
    return f"{nodes} {_WORDS.get(ruled.reason, _DEFAULT).ruled_out.format_map(values)}."


def ruled_out(reason: str, count: int) -> str:
    """Return what follows `2 Nodes` for a filter's reason, or "" if only kube-scheduler's phrase describes it."""
    words = _WORDS.get(reason, _DEFAULT).ruled_out
    return "" if words == _DEFAULT.ruled_out else words.format_map(_values(RuledOut(reason, count)))


def _custom_plugin(rejections: NodeRejections, reason: str) -> str:
    """Return the name of the custom plugin that gives the reason, or an empty string."""
    profile = rejections.cycle.profile
    return next((plugin for plugin, given in profile.reasons if given == reason and plugin in profile.custom), "")


def conditions_of(node: Candidate) -> list[str]:
    """Return a sentence for each unhealthy condition of a Node."""
    return [f"{node.name} has {condition.removesuffix('.')}." for condition in facts_of(node).conditions]


def nearest_miss(cycle: Cycle, rows: Rows, code: int) -> Nearest | None:
    """Return the nearest miss among `rows`, which are rejected with this code. None if the filter reports none."""
    _plugin, reason = cycle.profile.reasons[code - 1]  # codes start at 1
    # `culprit` names the Pod's constraint that is at fault. If it has nothing to say, the filter is asked.
    return culprit(needs_of(cycle.item), cycle.view, rows, reason) or cycle.nearest(rows, code)


def _miss_at(rejections: NodeRejections, row: int, reason: str) -> Nearest | None:
    """Return what one Node misses for this reason, or None if no filter rejects it so or gives details."""
    code = next((code for code in rejections.codes_at(row) if rejections.reason(code) == reason), 0)
    return nearest_miss(rejections.cycle, np.array([row]), code) if code else None


def _values(ruled: RuledOut) -> dict[str, str]:
    """Return the values for the templates' verbs, `{resource}` and `{goods}`."""
    goods = "GPUs" if ruled.resource.endswith("/gpu") else ruled.resource
    return {**(_ONE if ruled.nodes == 1 else _MANY), "resource": ruled.resource, "goods": goods}


def _nodes(count: int, earlier: Sequence[RuledOut]) -> str:
    """Describe the `count` Nodes that are left after the `earlier` reasons.

    After one reason the text says what sets them apart: `the 3 Nodes with GPUs`. After several reasons, no single trait
    does: `the 3 Nodes left for it`.
    """
    noun = "the only Node" if count == 1 else f"the {count} Nodes"
    if not earlier:
        return noun
    # Nobody expects a Pod on the control plane, so that goes without saying.
    telling = [ruled for ruled in earlier if ruled.reason != CONTROL_PLANE] or earlier
    passed = _WORDS.get(telling[0].reason, _DEFAULT).passed if len(telling) == 1 else ""
    return f"{noun} {passed.format_map(_values(telling[0])) or 'left for it'}"


def _what(rejections: NodeRejections, ruled: RuledOut, row: int) -> str:
    """Name the label, taint, amount or claim for which a Node is ruled out."""
    needs = rejections.needs
    view = rejections.view
    reason = ruled.reason
    if reason == TOO_SMALL:
        return _amount(ruled.resource, dict(needs.requests)[ruled.resource])
    if reason == INSUFFICIENT:
        return " and ".join(_amount(lack.resource, lack.needs) for lack in rejections.lacks(row))
    if reason == TAINT:
        return listed(str(taint) for taint in rejections.taints(row) if taint.role is TaintRole.DEDICATED)
    if reason == UNHEALTHY:
        return listed(taint.condition for taint in rejections.taints(row) if taint.role is TaintRole.CONDITION)
    if reason == "ClaimNotFound":
        return listed(use.name for use in existing_claims(rejections.item) if claim_of(view, use) is None)
    if reason in VOLUME_REACH:
        return listed(volumes.sites(rejections.item, view), "; ")
    if reason == "MissingTopologyLabel":
        return listed(rule.topology_key for rule in needs.spreads if not view.domains(rule.topology_key).present[row])
    if reason == "MissingFeature":
        return listed(sorted(needs.features - facts_of(view.pool.candidates()[row]).features))
    return _nearest_miss_note(rejections, row, reason)


def _nearest_miss_note(rejections: NodeRejections, row: int, reason: str) -> str:
    """Return the filter's own note on why it rejects the Node, or else kube-scheduler's phrase for the reason."""
    nearest = _miss_at(rejections, row, reason)
    # With a row, the note describes only that Node, and `_about_nearest_node` quotes it. With -1 it holds for all.
    if reason == "NodeAffinity" and (nearest is None or nearest.row >= 0):
        return "no Node meets all conditions of the node selector and affinity"
    return (nearest and nearest.note) or PHRASES.get(reason, reason)


def _facts(rejections: NodeRejections, last: RuledOut, row: int) -> Iterator[str]:
    """Yield the sentences that follow the message: about the example Node, what to do, and what else is in the way."""
    reason = last.reason
    yield from _about_nearest_node(rejections, last, row)
    if reason == STARTING:
        yield "A new Node usually gets ready within minutes, so wait before you change anything."
    if reason in VOLUME_REACH:
        yield from volumes.of_lost_nodes(rejections.item, rejections.view)
    if reason == "TopologySpread" or (reason == INSUFFICIENT and rejections.of(["TopologySpread"]).any()):
        yield from _spread_counts(rejections)
    if further := listed(_further(rejections, last, row), "; "):
        node = rejections.view.pool.candidates()[row]
        yield f"Also in the way on {node.name}: {further}."


def _about_nearest_node(rejections: NodeRejections, last: RuledOut, row: int) -> Iterator[str]:
    """Yield what the example Node has, such as its taint or its free capacity, if the reason calls for that."""
    view = rejections.view
    reason = last.reason
    node = view.pool.candidates()[row]
    if reason in (TAINT, CONTROL_PLANE, IN_TRANSITION):
        free = " and ".join(_free_extended(rejections, row))
        free_and = f"{free} free, and " if free else ""
        yield f"{node.name} has {free_and}the taint {listed(map(str, rejections.taints(row)))}."
    elif reason == OTHER_PLATFORM:
        yield f"{node.name} runs {_platform_of(node)}. A Pod that is built for it must select it."
    elif reason in (UNHEALTHY, STARTING):
        yield from conditions_of(node) or [f"{node.name} has the taint {listed(map(str, rejections.taints(row)))}."]
    elif reason == TOO_SMALL:
        yield f"{node.name} is the largest, with {_available(last.resource, (node.capacity or {})[last.resource])}."
    elif reason == INSUFFICIENT and [lack.resource for lack in rejections.lacks(row)] != [PODS]:
        # If only the limit of Pods is reached, the message says all, and there is no free amount to show.
        yield f"{node.name} comes nearest, with {' and '.join(_free(rejections, row))}."
    elif reason == "InsufficientStorage":
        yield f"{node.name} comes nearest."
    elif reason == "NodeAffinity":
        nearest = culprit(rejections.needs, view, np.array([row]), reason)
        if nearest is not None and nearest.row >= 0:  # -1 means that no Node is nearer than the others
            yield f"{node.name} comes nearest, and {nearest.note}."


def _further(rejections: NodeRejections, last: RuledOut, row: int) -> Iterator[str]:
    """Yield what would still keep the Pod from the Node if the cause were gone."""
    if last.reason in (NO_RESOURCE, CONTROL_PLANE, OTHER_PLATFORM, *SELECTION, *OF_CLAIMS):
        return  # nothing says that the Pod is meant for this Node
    # Each branch leaves out what the cause has said already. A cordon has a reason of its own, so its taint is skipped.
    for reason in map(rejections.reason, rejections.codes_at(row)):
        if reason in CAPACITY:
            if last.reason not in (INSUFFICIENT, TOO_SMALL):
                yield f"only {' and '.join(_free(rejections, row))}"
        elif reason == TAINT:
            taints = [str(taint) for taint in rejections.taints(row) if taint.role is not TaintRole.CORDON]
            if taints and last.reason not in (TAINT, UNHEALTHY, STARTING, IN_TRANSITION):
                yield f"the taint {listed(taints)}"
        elif reason != last.reason:
            what = _what(rejections, RuledOut(reason, 1), row)
            yield "a cordon" if reason == CORDON else _WORDS.get(reason, _DEFAULT).summary.format(what=what)


def _free(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield a phrase such as `2 cpu free` for each resource that the Node has too little of."""
    view = rejections.view
    for lack in rejections.lacks(row):
        index = view.columns.resources.get(lack.resource)
        held = 0 if view.nominated is None or index is None else view.nominated.item(index, row)
        note = f" ({needed(POD, lack.resource, held)} held for nominated Pods)" if held else ""
        yield f"{_available(lack.resource, lack.free)} free{note}"


def _free_extended(rejections: NodeRejections, row: int) -> Iterator[str]:
    """Yield the free amounts of the extended resources that the Pod requests, which show that the Node is for it."""
    view = rejections.view
    for resource, amount in rejections.item.requests:
        index = view.columns.resources.get(resource)
        is_extended = "/" in resource
        if is_extended and index is not None and (free := view.free().item(index, row)) >= amount:
            yield _available(resource, free)


def _spread_counts(rejections: NodeRejections) -> Iterator[str]:
    """Yield a sentence for each spread constraint, with the matching Pods of each domain, the emptiest first."""
    for rule in rejections.needs.spreads:
        by_domain = domain_counts(rule, rejections.item, rejections.view)
        counts = sorted((count, domain) for domain, count in by_domain.items())
        shown = listed((f"{domain} has {count}" for count, domain in counts), most=8)
        too_few = f" minDomains is {rule.min_domains}." if len(counts) < rule.min_domains else ""
        yield f"Matching Pods by {rule.topology_key}: {shown}.{too_few}"


def _amount(resource: str, units: int) -> str:
    return f"{needed(POD, resource, units)} {resource}"


def _available(resource: str, units: int) -> str:
    return f"{rounded(POD, resource, units)} {resource}"


def _platform_of(node: Candidate) -> str:
    labels = node.labels or {}
    return "/".join(filter(None, (labels.get(OS), labels.get(ARCHITECTURE)))) or "another platform"
