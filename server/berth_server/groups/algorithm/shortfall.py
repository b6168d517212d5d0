"""Builds the outcomes and messages of groups that miss their minimum, in the wording of kube-scheduler 1.38."""

from berth_server.groups.algorithm.feasibility import is_unresolvable
from berth_server.groups.model.outcome import Outcome, OutcomeCode, Refused, Region
from berth_server.groups.model.tree import Leaf, Tree


def short(minimum: int, scheduled: int, unschedulable: int, left: int) -> str:
    """Return the message for a group that misses its minimum. The numbers count members, or a composite's children."""
    return (
        f"scheduling policy's minimum threshold ({minimum}) cannot be satisfied: {scheduled} scheduled,"
        f" {unschedulable} unschedulable, {left} not-evaluated"
    )


def failed(
    group: Tree,
    message: str,
    region: Region = (),
    *,
    found: int = 0,
    refused: tuple[Refused, ...] = (),
    children: tuple[Outcome, ...] = (),
) -> Outcome:
    """Return the outcome of a group that does not fit. It is UNRESOLVABLE if more capacity would not help."""
    verdict = OutcomeCode.UNRESOLVABLE if is_unresolvable(group) else OutcomeCode.UNSCHEDULABLE
    return Outcome(group, verdict, region, message, found, refused=refused, children=children)


def leaf_outcome(
    leaf: Leaf, region: Region, found: int, unschedulable: int, refused: tuple[Refused, ...] = ()
) -> Outcome:
    """Return the outcome of a PodGroup in one region, where `found` members fit and `unschedulable` members did not.

    The outcome does not list the placements. `refused` has the members that did not fit, or only the first of them.
    """
    if refused and refused[0].item.uid in leaf.required:
        # No other member can replace a required one, such as the master among workers. So the group fails at this
        # member, and only the members before it count as found.
        found = next(number for number, item in enumerate(leaf.pending) if item.uid == refused[0].item.uid)
        unschedulable = 1
        refused = refused[:1]
    counted_already = leaf.minimum - leaf.needed  # the part of the minimum that needs no pending member
    scheduled = counted_already + found
    if scheduled >= leaf.minimum:
        return Outcome(leaf, OutcomeCode.FITS, region, found=found, refused=refused)
    not_evaluated = len(leaf.pending) - found - unschedulable
    message = short(leaf.minimum, scheduled, unschedulable, not_evaluated)
    return failed(leaf, message, region, found=found, refused=refused)
