"""Decides whether one item would be placed, and where. Every call that answers that question gets it from here.

The verdict is the first of these that applies:

1. `obstacle`: the item needs no candidate or cannot get one. For example, it is assigned, invalid or beyond a quota.
2. `as_member`: it belongs to a group, so only the evaluation of that group can tell. See `placement.groups.planner`.
3. `by_filters`: no candidate fits, or Berth cannot evaluate one of its constraints, or it fits.

A row is the index of a candidate in the item's pool. A code is the number of a rejection reason, or 0 for none.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
from typing_extensions import override

from berth_server.api.results import Diagnosis
from berth_server.api.verdict import FITS, InvalidField, Verdict, VerdictCode
from berth_server.framework.cycle import Cycle, Ranked
from berth_server.framework.engine import Choice, Engine
from berth_server.framework.extension_points import FEASIBLE, NO_ROW, Codes
from berth_server.framework.kind import Kind
from berth_server.framework.recheck import not_judged_reason
from berth_server.framework.score_overrides import choose_final_row
from berth_server.framework.steering import ranking
from berth_server.groups.model.assembly import IncompleteReason
from berth_server.objects.candidate import POD
from berth_server.objects.eligibility import (
    AlreadyAssigned,
    Ineligible,
    IneligibleReason,
    Invalid,
    LastingIneligibility,
)
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item
from berth_server.objects.related import CANDIDATES
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.descriptions import group_not_found, not_eligible
from berth_server.placement.cycle.diagnosis import diagnose, summarize
from berth_server.placement.cycle.resource_quotas import ResourceQuotaCheck
from berth_server.state.reservations import Reservations
from berth_server.state.trial import Trial
from berth_server.state.view import Rows

ASSIGNED: Final = "Assigned"
RESERVED: Final = "Reserved"
GROUP_NOT_FOUND: Final = IncompleteReason.GROUP_NOT_FOUND.value
MEMBER_OF_GROUP: Final = "MemberOfGroup"


class Evaluation:
    """One item on one view. Each result is computed on first use. Like the view, it is valid until the next await."""

    __slots__ = (
        "_admission",
        "_best_row",
        "_choice",
        "_codes",
        "_engine",
        "_ranked",
        "_summary",
        "cycle",
        "item",
        "kind",
        "reader",
    )

    def __init__(
        self, reader: Reader, cycle: Cycle, *, engine: Engine | None = None, admission: ResourceQuotaCheck | None = None
    ) -> None:
        """Store the arguments.

        Args:
            reader: It reads the state that the cycle is on.
            cycle: The cycle of the item.
            engine: For a caller that places many items and needs only `row` and `summary`, which its cache speeds up.
            admission: It knows the manifests that the same request has created before this one.
        """
        self.cycle = cycle
        self.item = cycle.item
        self.kind = reader.kind(cycle.item)
        self.reader = reader
        self._engine = engine
        self._admission = admission
        self._codes: Codes | None = None
        self._ranked: Ranked | None = None
        self._choice: Choice | None = None
        """The engine's result: the best row, and the number of rows with each code."""
        self._best_row: int | None = None
        self._summary: Diagnosis | None = None

    @property
    def lacks_candidate_list(self) -> bool:
        """Whether the candidates, or some of the items on them, are not known. Then no verdict says that it fits."""
        return self.cycle.view.is_forbidden(CANDIDATES)  # true whenever Berth cannot list them

    @property
    def names_unwatched_group(self) -> bool:
        """Whether the item names a PodGroup, and this server watches none. A declared gang needs no PodGroup."""
        item = self.item
        return bool(item.group) and item.declaration is None and POD_GROUP not in self.reader.kinds.followed

    def verdict(self) -> Verdict:
        """Return whether the item would be placed. Raises PluginError."""
        return self.obstacle() or self.as_member() or self.by_filters()

    def obstacle(self) -> Verdict | None:
        """Return the verdict if it does not depend on the candidates, or else None."""
        item = self.item
        reader = self.reader
        ineligibility = self.kind.eligibility.lasting_ineligibility(item)
        if ineligibility is not None:
            return verdict_of_ineligible(item, ineligibility)
        if self.names_unwatched_group and self.kind.eligibility.is_ours(item):
            return Verdict(VerdictCode.INELIGIBLE, GROUP_NOT_FOUND, f"{group_not_found(reader, item)}.")
        if item.admitted is not None:  # the item comes from a manifest, which the API server might refuse
            admission = self._admission or ResourceQuotaCheck(reader)
            return admission.refusal([item])
        if item.uid in reader.state.reserved:
            return Verdict(VerdictCode.PLACED, RESERVED, f"{item.title} has a reservation.")
        return None

    def as_member(self) -> Verdict | None:
        """Return WITH_GROUP if only its group's evaluation can tell, because other members may help or hinder it."""
        item = self.item
        if not item.group:
            return None
        if self.lacks_candidate_list:
            return None  # without the candidates, the group's evaluation could not tell either
        if self.names_unwatched_group:
            return None  # the item is another scheduler's, and no evaluation of its group will follow
        return Verdict(VerdictCode.WITH_GROUP, MEMBER_OF_GROUP, f"{item.title} is placed with its group {item.group}.")

    def by_filters(self) -> Verdict:
        """Return the verdict of an item without an `obstacle`, as if it had no group."""
        summary = self.summary()
        # If the candidates are not known, an empty pool does not prove that the item is unschedulable.
        if not summary.feasible and (summary.considered or not self.lacks_candidate_list):
            return unschedulable(self.kind, summary)
        # A constraint that is not evaluated can only reject more candidates, so it matters only if some are left.
        return self.if_unjudged() or FITS

    def if_unjudged(self) -> Verdict | None:
        """Return NOT_JUDGED if the item has a constraint that keeps Berth from placing it."""
        why = not_judged_reason(self.kind, self.item, self.cycle.view, self.cycle.profile)
        return None if why is None else verdict_of_ineligible(self.item, why)

    def caveats(self) -> tuple[str, ...]:
        """Describe the item's constraints that Berth cannot evaluate."""
        return tuple(self.kind.eligibility.caveats(self.item, self.cycle.view, self.cycle.profile))

    @property
    def codes(self) -> Codes:
        """The result of the filters for each row."""
        if self._codes is None:
            self._codes = self.cycle.filter()
        return self._codes

    def codes_of(self, rows: Rows) -> Codes:
        """Return the result of the filters for some rows. The filters see no other row."""
        return self.cycle.filter(rows) if len(rows) else np.zeros(0, np.uint8)

    @property
    def ranked(self) -> Ranked:
        """The scores of the feasible rows."""
        if self._ranked is None:
            feasible_rows = np.flatnonzero(self.codes == FEASIBLE)
            self._ranked = ranking(self.cycle, feasible_rows)
        return self._ranked

    @property
    def row(self) -> int:
        """The row of the candidate that the item would go to, or NO_ROW if none is feasible."""
        return self.best_row

    @property
    def best_row(self) -> int:
        """The choice that follows from the view alone, and which a replay can therefore repeat."""
        if self._best_row is None:
            top_row = self.ranked.best() if self._engine is None else self._choice_of(self._engine).row
            # `choose_final_row` may override the scores, for example for the item's nominated Node.
            self._best_row = choose_final_row(self.cycle, top_row)
        return self._best_row

    def summary(self) -> Diagnosis:
        """Count the rejections, without the nearest misses that `diagnosis` adds."""
        if self._summary is None:
            self._summary = summarize(self.cycle, self._count_rows_by_code(), self.kind)
        return self._summary

    def diagnosis(self, now: int | None = None) -> Diagnosis:
        """Return the summary with its caveats, and with how close the best candidate of each reason comes to fitting.

        `now`, in wall microseconds, adds details such as the age of a stale heartbeat.
        """
        return diagnose(self.cycle, self.codes, self.summary(), self.kind, now)

    def _count_rows_by_code(self) -> Sequence[int]:
        if self._engine is not None:
            return self._choice_of(self._engine).counts
        counts: list[int] = np.bincount(self.codes).tolist()
        return counts

    def _choice_of(self, engine: Engine) -> Choice:
        if self._choice is None:
            self._choice = engine.decide(self.cycle)
        return self._choice


class AttemptEvaluation(Evaluation):
    """An evaluation whose choice avoids the targets that a caller holds, because the Run's bind would wait for them.

    Plan, Filter, Score and Reserve all use it for an item that a driver has popped.
    """

    __slots__ = ("_reservations", "_row")

    def __init__(self, reader: Reader, cycle: Cycle, engine: Engine, reservations: Reservations) -> None:
        super().__init__(reader, cycle, engine=engine)
        self._reservations = reservations
        self._row: int | None = None

    @property
    @override
    def row(self) -> int:
        """The best row where a Run needs no held target, or `best_row` if there is none."""
        if self._row is None:
            self._row = self._avoid_held_targets(self.best_row)
        return self._row

    def _avoid_held_targets(self, best_row: int) -> int:
        item = self.item
        cycle = self.cycle
        if best_row == NO_ROW or item.kind == POD or self.kind.eligibility.is_independent(item):
            return best_row
        held = self._reservations.of_callers()
        if all(each.candidate.uid != cycle.view.columns.uids[best_row] for each in held.values()):
            return best_row

        without_held = self.reader.new_cycle(item, cycle.profile.name, Trial(self.reader.state, without=held))
        codes = without_held.filter()
        if codes[best_row] == FEASIBLE:
            return best_row
        best_first = self.ranked.rows[self.ranked.order()]
        rows = best_first[codes[best_first] == FEASIBLE]
        return choose_final_row(cycle, int(rows[0]), np.sort(rows)) if len(rows) else best_row


def unschedulable(kind: Kind, diagnosis: Diagnosis) -> Verdict:
    """Return the verdict on an item that the filters reject. The reason is the most frequent one."""
    # An empty pool has no rejections, and the kind has a word for that.
    reason = diagnosis.reasons[0].reason if diagnosis.reasons else kind.messages.none
    return Verdict(VerdictCode.UNSCHEDULABLE, reason, diagnosis.message)


def verdict_of_ineligible(item: Item, why: LastingIneligibility) -> Verdict:
    """Return the verdict on an item that no candidate could change: it is assigned, ineligible or invalid."""
    message = not_eligible(item, why).message
    match why:
        case AlreadyAssigned():
            return Verdict(VerdictCode.PLACED, ASSIGNED, message)
        case Ineligible(why=IneligibleReason.NOT_JUDGED):
            return Verdict(VerdictCode.NOT_JUDGED, why.why.value, message)
        case Ineligible(why=IneligibleReason.UNSUPPORTED_FIELD):
            return Verdict(VerdictCode.INVALID, why.why.value, message, invalid_fields(item))
        case Ineligible():
            return Verdict(VerdictCode.INELIGIBLE, why.why.value, message)
        case Invalid(violations=violations):
            return Verdict(VerdictCode.INVALID, violations[0].reason, message, invalid_fields(item))


def invalid_fields(item: Item) -> list[InvalidField]:
    """Return the first invalid or unsupported field of the item, if it has one."""
    fault = item.fault
    return [] if fault is None else [InvalidField(item.name, fault.path, fault.problem)]
