"""What is said of a group that can't have what it needs, in the words of kube-scheduler 1.38. Plain values."""

from berth_server.groups.algorithm.feasibility import is_unresolvable
from berth_server.groups.model.outcome import Outcome, Refused, Region, Verdict
from berth_server.groups.model.tree import Leaf, Tree


def short(minimum: int, scheduled: int, unschedulable: int, left: int) -> str:
    """Say how many of how many there are: members, or children."""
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
    """Return the outcome of a group that does not fit, and whether room would help."""
    verdict = Verdict.UNRESOLVABLE if is_unresolvable(group) else Verdict.UNSCHEDULABLE
    return Outcome(group, verdict, region, message, found, refused=refused, children=children)


def leaf_outcome(
    leaf: Leaf, region: Region, found: int, unschedulable: int, refused: tuple[Refused, ...] = ()
) -> Outcome:
    """Return the outcome of a leaf in one place where so many members found a place, and so many did not.

    Who goes where is not in it.
    """
    scheduled = len(leaf.seats) + found
    if scheduled >= leaf.minimum:
        return Outcome(leaf, Verdict.FITS, region, found=found, refused=refused)
    message = short(leaf.minimum, scheduled, unschedulable, len(leaf.pending) - found - unschedulable)
    return failed(leaf, message, region, found=found, refused=refused)
