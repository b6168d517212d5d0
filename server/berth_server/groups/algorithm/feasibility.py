"""Decides whether a group has reached its minimum or still can. The rule is the same at every level of a tree.

For example, a gang with the minimum 3 has 4 members. After one has failed it can still succeed, and after two the
others need not be tried. See KEP-4671 and KEP-6089.

A group that misses its minimum gets an outcome in the wording of kube-scheduler 1.38.

A leaf is a PodGroup, whose minimum counts members. A composite is a CompositePodGroup, whose minimum counts child
groups. A `region` is the topology domain in which the group was tried.
"""

from dataclasses import replace
from enum import Enum, auto

from berth_server.groups.model.outcome import EVERYWHERE, Outcome, OutcomeCode, Region, RejectedMember
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves


class Feasibility(Enum):
    """Whether a group can reach its minimum, while its members or children are tried one after another."""

    HOPELESS = auto()
    """Too few remain to reach the minimum."""
    OPEN = auto()
    """The minimum is not reached yet, but enough remain."""
    ENOUGH = auto()
    """The minimum is reached."""


def feasibility(minimum: int, scheduled: int, remaining: int) -> Feasibility:
    """Return the feasibility of a group with `scheduled` members or children placed and `remaining` not yet tried."""
    if scheduled + remaining < minimum:
        return Feasibility.HOPELESS
    if scheduled < minimum:
        return Feasibility.OPEN
    return Feasibility.ENOUGH


def is_finished(group: Tree) -> bool:
    """Whether a group has only succeeded members, and so needs no domain."""
    below = list(leaves(group))
    has_succeeded = any(leaf.succeeded for leaf in below)
    has_live_members = any(leaf.pending or leaf.seats for leaf in below)  # waiting, or assigned or reserved
    return has_succeeded and not has_live_members


def is_all_or_nothing(tree: Tree) -> bool:
    """Whether a group fits only if all its pending members do."""
    if isinstance(tree, Leaf):
        return tree.needed >= len(tree.pending)  # `needed` is what the minimum still lacks
    return tree.minimum >= len(tree.children) and all(map(is_all_or_nothing, tree.children))


def is_unresolvable(tree: Tree) -> bool:
    """Whether a group has too few members or children to reach its minimum, regardless of capacity."""
    if isinstance(tree, Leaf):
        return len(tree.pending) < tree.needed
    viable_children = [child for child in tree.children if not is_unresolvable(child)]
    return len(viable_children) < tree.minimum


def leaf_outcome(
    leaf: Leaf, region: Region, found: int, unschedulable: int, rejected: tuple[RejectedMember, ...] = ()
) -> Outcome:
    """Return the outcome of a PodGroup in one region, where `found` members fit and `unschedulable` members did not.

    The outcome does not list the placements. `rejected` has the members that did not fit, or only the first of them.
    """
    if rejected and rejected[0].item.uid in leaf.required:
        return _outcome_without_required_member(leaf, region, rejected[0])
    return _outcome_from_counts(leaf, region, found, unschedulable, rejected)


def _outcome_without_required_member(leaf: Leaf, region: Region, rejection: RejectedMember) -> Outcome:
    """No other member can replace a required one, such as the master among workers. So the group stops there.

    Only the members before the rejected one count as found, however many later ones would fit.
    """
    # This search runs for each topology domain, but it is short, because required members come first in `pending`.
    members_before_it = next(index for index, item in enumerate(leaf.pending) if item.uid == rejection.item.uid)
    return _outcome_from_counts(leaf, region, found=members_before_it, unschedulable=1, rejected=(rejection,))


def _outcome_from_counts(
    leaf: Leaf, region: Region, found: int, unschedulable: int, rejected: tuple[RejectedMember, ...]
) -> Outcome:
    counted_already = leaf.minimum - leaf.needed  # the part of the minimum that needs no pending member
    scheduled = counted_already + found
    if scheduled >= leaf.minimum:
        return Outcome(leaf, OutcomeCode.FITS, region, found=found, rejected=rejected)

    untried = len(leaf.pending) - found - unschedulable
    message = _describe_shortfall(leaf.minimum, scheduled, unschedulable, untried)
    return failed_outcome(leaf, message, region, found=found, rejected=rejected)


def composite_failure(group: Composite, region: Region, children: list[Outcome], untried: int) -> Outcome:
    """Return the outcome of a composite of which too few `children` fit. `untried` further children have no outcome."""
    failed_children = [child for child in children if not child.fits]
    fitting = len(children) - len(failed_children)
    message = _describe_shortfall(group.minimum, fitting, len(failed_children), untried)
    message_for_children = f'ancestor composite pod group "{group.name}" is unschedulable'
    outcome = failed_outcome(
        group,
        message,
        region,
        found=sum(child.found for child in children),
        children=tuple(turn_into_failure(child, message_for_children) for child in children),
    )
    if not failed_children:
        return outcome

    first_failed = failed_children[0]
    # If that child is a composite itself, its `blocker` names the leaf below it that failed first.
    first_failed_leaf = first_failed.blocker or first_failed.group.name
    return replace(outcome, rejected=first_failed.rejected, blocker=first_failed_leaf)


def turn_into_failure(outcome: Outcome, message: str) -> Outcome:
    """Make a group that fits unschedulable, and likewise its children. A group that has failed keeps its outcome."""
    if not outcome.fits:
        return outcome
    children = tuple(turn_into_failure(child, message) for child in outcome.children)
    return replace(outcome, verdict=OutcomeCode.UNSCHEDULABLE, message=message, placed=(), children=children)


def failed_outcome(
    group: Tree,
    message: str,
    region: Region = EVERYWHERE,
    *,
    found: int = 0,
    rejected: tuple[RejectedMember, ...] = (),
    children: tuple[Outcome, ...] = (),
) -> Outcome:
    """Return the outcome of a group that does not fit. It is UNRESOLVABLE if more capacity would not help."""
    verdict = OutcomeCode.UNRESOLVABLE if is_unresolvable(group) else OutcomeCode.UNSCHEDULABLE
    return Outcome(group, verdict, region, message, found, rejected=rejected, children=children)


def _describe_shortfall(minimum: int, scheduled: int, unschedulable: int, untried: int) -> str:
    return (
        f"scheduling policy's minimum threshold ({minimum}) cannot be satisfied: {scheduled} scheduled,"
        f" {unschedulable} unschedulable, {untried} not-evaluated"
    )
