"""Proposes changes to the cluster with which Pods may fit: a corrected claim, Nodes back in service, or more Nodes.

`edits` proposes changes to the Pods themselves, and `ladders` collects both. A `Ladder` is a series of ever larger
proposals, such as one, two and three more Nodes. `inspection.remedies` simulates them, and reports the first that
helps.

`rejections` has the filters' results for the Pod as masks, with one boolean for each Node. `rejections.of(reasons)` are
the Nodes that are rejected for one of these reasons, and `for_other_than(reasons)` those rejected for any other.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np

from berth_server.framework.advice import Ladder, Proposal, Shortage
from berth_server.kinds.pod.advice import edits, node_groups
from berth_server.kinds.pod.advice.rejections import (
    CAPACITY,
    CORDON,
    OF_CLAIMS,
    SELECTION,
    TAINT,
    VOLUME_REACH,
    NodeRejections,
)
from berth_server.kinds.pod.model.disks import ZONE
from berth_server.kinds.pod.model.node import NODES, facts_of
from berth_server.kinds.pod.model.spec import ClaimUse
from berth_server.kinds.pod.model.taints import LASTING, TaintRole
from berth_server.kinds.pod.plugins.culprits import listed
from berth_server.kinds.pod.volumes.facts import CLAIM, SELECTED_NODE, ClaimFacts, claim_of, class_of
from berth_server.kinds.pod.volumes.objects import StorageClass
from berth_server.objects.advice import ClaimFix, Remedy, RemedyKind
from berth_server.objects.candidate import Candidate
from berth_server.objects.plural import counted
from berth_server.objects.related import Related

_MAX_ADDED: Final = 5000
"""The most new Nodes that a proposal asks for."""
_ALTERNATIVES: Final = 4
"""How many Nodes to copy, or StorageClasses to use, are proposed."""
_CODE_OF_NO_NODE: Final = -2
"""The values of a label are numbered from 0, and a Node without the label has -1. So this code matches no Node."""


def ladders(shortage: Shortage) -> Iterator[Ladder]:
    """Yield the changes that may help."""
    rejections = NodeRejections(shortage.cycle, shortage.verdicts)
    yield from _claim_fixes(rejections, shortage)
    yield from edits.selector_fixes(rejections)
    yield from _recoveries(rejections)
    yield from _additions(rejections, shortage)
    yield from edits.tolerations(rejections)
    yield from edits.lower_requests(rejections, shortage)


def _recoveries(rejections: NodeRejections) -> Iterator[Ladder]:
    """Propose to uncordon, and to repair, the Nodes that nothing else keeps the Pod from."""
    # Spreading may reject a Node only for now, until other Pods of the request are placed.
    is_otherwise_fine = ~rejections.for_other_than([CORDON, TAINT, "TopologySpread"])
    is_otherwise_fine &= ~rejections.tainted(*LASTING, TaintRole.TRANSITION)  # no repair removes such taints
    is_otherwise_fine &= ~rejections.starting  # a new Node gets ready by itself
    unhealthy = rejections.unhealthy
    cordoned = rejections.of([CORDON]) | rejections.tainted(TaintRole.CORDON)
    nodes = rejections.view.pool.candidates()
    for kind, mask in ((RemedyKind.UNCORDON, cordoned & ~unhealthy), (RemedyKind.REPAIR, unhealthy)):
        if chosen := [nodes[row] for row in np.flatnonzero(mask & is_otherwise_fine).tolist()]:
            yield Ladder(chosen, partial(_recovered, kind), is_set=True)  # any subset of the Nodes may do


def _recovered(kind: RemedyKind, nodes: Sequence[Candidate]) -> Proposal:
    """Propose to uncordon or to repair the Nodes, and return them as they would then be. A repair also uncordons."""
    is_repair = kind is RemedyKind.REPAIR
    lifted = (TaintRole.CORDON, TaintRole.CONDITION) if is_repair else (TaintRole.CORDON,)
    changed = []
    for node in nodes:
        taints = tuple(taint for taint in facts_of(node).taints if taint.role not in lifted)
        conditions = () if is_repair else facts_of(node).conditions
        status = replace(facts_of(node), taints=taints, unschedulable=False, conditions=conditions)
        changed.append(replace(node, status=status))
    verb = "uncordoned"
    if is_repair:
        verb = "repaired and uncordoned" if any(facts_of(node).unschedulable for node in nodes) else "repaired"
    names = [node.name for node in nodes]
    which = f"Node {names[0]}" if len(names) == 1 else f"{len(names)} Nodes ({listed(names)})"
    return Proposal(Remedy(kind, f"{which} {verb}", nodes=names), candidates=changed)


def _additions(rejections: NodeRejections, shortage: Shortage) -> Iterator[Ladder]:
    """Propose to add copies of existing Nodes.

    1. Leave out the Nodes whose copy would reject the Pod too, for example by a label, a lasting taint or its size.
    2. Sort the others: first those in the group's domain, and then those that only capacity keeps the Pod from.
    3. Propose copies of the first Node, drop all Nodes that are like it, and repeat.
    """
    columns = rejections.view.columns
    unsuitable = rejections.of([*SELECTION, *VOLUME_REACH, "InvalidNode", "MissingTopologyLabel", "MissingFeature"])
    unsuitable = unsuitable | rejections.of([*OF_CLAIMS, "ClaimInUse"])
    unsuitable = unsuitable | rejections.other_platform | node_groups.with_shared_defect(rejections)
    rows = np.flatnonzero(~(unsuitable | rejections.tainted(*LASTING) | rejections.too_small()))
    lacks_more_than_capacity = rejections.for_other_than(CAPACITY)[rows]
    breaks_spread = rejections.of(["TopologySpread"])[rows]
    penalty = lacks_more_than_capacity.astype(np.int64) + breaks_spread  # 0, 1 or 2
    group_keys: set[str] = set()
    if shortage.domain is not None:  # the domain in which the Pod's group comes nearest to fitting
        key, value = shortage.domain
        group_keys = {key}
        of_group = rejections.view.domains(key)
        is_elsewhere = of_group.codes[rows] != of_group.values.get(value, _CODE_OF_NO_NODE)
        penalty[is_elsewhere] += 3  # more than any penalty above, so that the group's domain comes first
    rows = rows[np.argsort(penalty, kind="stable")]

    # Two Nodes are alike if their columns of `traits` are equal: the same capacity, the same domains for the Pod's
    # topology keys, and both or neither with a further rejection. A key in which all Nodes differ, such as the host
    # name, is left out.
    keys = {rule.topology_key for rule in rejections.needs.spreads}
    affinities = rejections.needs.affinities
    keys |= {term.topology_key for term in (*affinities.required, *affinities.repelled)}
    domains = [rejections.view.domains(key) for key in sorted(keys)]
    traits = np.vstack([columns.capacity, *(by_key.codes for by_key in domains if not by_key.are_rows)])
    traits = np.vstack([traits, rejections.for_other_than([*CAPACITY, CORDON, TAINT])])

    # The description of the new Nodes also names the other labels that matter to the Pod.
    keys |= rejections.selected_keys | group_keys | ({ZONE} if rejections.needs.claims else set())
    for _ in range(_ALTERNATIVES):
        if not len(rows):
            return
        propose = partial(_added, columns.names[rows[0]], node_groups.like(rejections.view, int(rows[0]), keys))
        yield Ladder(range(1, min(shortage.missing, _MAX_ADDED) + 1), propose)
        differs_from_first = (traits != traits[:, rows[:1]]).any(axis=0)
        rows = rows[differs_from_first[rows]]


def _added(like: str, described: str, counts: Sequence[int]) -> Proposal:
    """Propose as many copies of the Node named `like` as the last of `counts` says."""
    count = counts[-1]
    return Proposal(Remedy(RemedyKind.ADD, f"{counted(count, 'more Node')} {described}", like=like, count=count))


def _claim_fixes(rejections: NodeRejections, shortage: Shortage) -> Iterator[Ladder]:
    """Propose a fix for each claim of the Pod that has no volume.

    A claim that is tied to a selected Node loses that annotation. A claim that does not exist, or whose StorageClass
    does not, is created with a class that exists.
    """
    view = rejections.view
    for use in rejections.needs.claims:
        claim = claim_of(view, use)
        if use in rejections.needs.ephemeral:
            continue  # Kubernetes creates this claim, not the user
        if view.is_forbidden(CLAIM):
            continue  # Berth may not list claims, so it cannot tell what is wrong
        if claim is not None and claim.volume:
            continue
        if claim is not None and claim.selected_node:
            message = f"the annotation {SELECTED_NODE} removed from claim {use.name}"
            yield _with_claim(use, replace(claim, selected_node=None), message, storage_class="")
        elif claim is None or class_of(view, claim) is None:
            # The class of a claim cannot be changed.
            verb = "created" if claim is None else "created again"
            for name in _waiting_classes(shortage):
                fixed = replace(claim or ClaimFacts(volume=""), storage_class=name)
                yield _with_claim(use, fixed, f"claim {use.name} {verb} with the StorageClass {name}", name)


def _waiting_classes(shortage: Shortage) -> list[str]:
    """Return the names of the StorageClasses with WaitForFirstConsumer, the default class first.

    Only for these does a scheduler choose the volume, so others cannot be simulated.
    """
    classes = [
        stored for stored in shortage.state.related.values() if stored.kind == StorageClass.kind and stored.value.waits
    ]
    classes.sort(key=lambda stored: (not stored.value.is_default, stored.name))
    return [stored.name for stored in classes[:_ALTERNATIVES]]


def _with_claim(use: ClaimUse, claim: ClaimFacts, message: str, storage_class: str) -> Ladder:
    """Return a ladder with one proposal, in which the claim `use` has become `claim`."""
    made_up_uid = f"fixed:{use.namespace}/{use.name}"
    stored = Related(NODES, CLAIM, use.namespace, use.name, made_up_uid, version=0, value=claim)
    proposal = Proposal(Remedy(RemedyKind.CLAIM, message, claim=ClaimFix(use.name, storage_class)), related=[stored])
    return Ladder([proposal], lambda _: proposal)
