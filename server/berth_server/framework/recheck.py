"""Checks that a candidate which was chosen earlier can still take its item.

Binds, holds of groups, preemptions and nominations all act on an older decision, and all check it here. For example, a
Node may get a taint between a Pod's reservation and its bind.
"""

from collections.abc import Container

from berth_server.framework.cycle import Cycle
from berth_server.framework.extension_points import FEASIBLE
from berth_server.framework.kind import Kind
from berth_server.framework.profile import Profile
from berth_server.objects.eligibility import Ineligible, IneligibleReason
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.state.view import View


class CandidateGone(Frozen):
    """The candidate is no longer in the item's pool."""


class Rejected(Frozen):
    """A filter rejects the candidate in `row` with `code`."""

    row: int
    code: int


Misfit = Ineligible | CandidateGone | Rejected
"""Why an item must not go to the candidate that was chosen for it."""


def not_judged_reason(kind: Kind, item: Item, view: View, profile: Profile) -> Ineligible | None:
    """Return NOT_JUDGED if the item has a constraint that Berth cannot evaluate, so that it must not be placed."""
    blocking = kind.eligibility.blocking_caveats(item, view, profile)
    if not blocking:
        return None
    return Ineligible(IneligibleReason.NOT_JUDGED, detail=f"not evaluated: {', '.join(blocking)}")


def recheck(kind: Kind, cycle: Cycle, candidate_uid: str, waived: Container[int] = ()) -> Misfit | None:
    """Return why the cycle's item must not go to the candidate, or None if it may. Raises PluginError.

    Rejections with a code in `waived` are ignored.
    """
    not_judged = not_judged_reason(kind, cycle.item, cycle.view, cycle.profile)
    if not_judged is not None:
        return not_judged
    return refilter(cycle, candidate_uid, waived)


def refilter(cycle: Cycle, candidate_uid: str, waived: Container[int] = ()) -> CandidateGone | Rejected | None:
    """Like `recheck`, but run only the filters, and ignore constraints that Berth cannot evaluate.

    For example, the search for victims also previews preemptions for items that Berth would not place.
    """
    row = cycle.view.columns.row_of_uid.get(candidate_uid)
    if row is None:
        return CandidateGone()
    code = cycle.filter_one(row, waived)
    return None if code == FEASIBLE else Rejected(row, code)
