"""Finds the cause for which an item is pending, in a form that is equal for items with the same cause.

It evaluates the item itself, so it works for the items of every scheduler. The queue is asked only if the item fits.
"""

import re
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ExistingItem, PlanGroupRequest, ReadOptions
from berth_server.api.results import ReasonCount
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Invalid
from berth_server.framework.kind import Kind
from berth_server.inspection.explain.nearest import nearest_candidate
from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.explain.reserved import in_the_way_of_group, reserved_for_others
from berth_server.inspection.hints import held_for_nominees
from berth_server.inspection.remedies.search import nearest_domain
from berth_server.kinds.pod.advice import stalls
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.advice import Cause
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, is_left_to_caller
from berth_server.placement.groups.verdict import left_out
from berth_server.placement.service import PlacementService
from berth_server.queue.wait import FAILED, REJECTED, Wait

_WORD_START: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")


@dataclass(frozen=True, slots=True)
class WaitCause:
    """Why an item is pending. Two causes are equal if one change is likely to fix both.

    Attributes:
        reasons: Words from a fixed list.
        summary: A phrase that is true of all items with this cause.
        unschedulable: Whether the item does not fit, alone or with its group.
        detail: A more exact phrase, which may be true of this item only. Empty if `summary` says it all.
        message: The numbers of rejected candidates. Set whenever `summary` may describe candidates.
        verdict: The verdict on this item, or on its group.
        cause: The cause with its facts, if the item's kind has advice. None if the item only waits for the queue.
        domain: See `Shortage.domain`.
        is_lasting: Whether the item would fit nowhere even if all other items were gone.
    """

    reasons: tuple[str, ...]
    summary: str
    unschedulable: bool = False
    detail: str = field(default="", compare=False)
    message: str = field(default="", compare=False)
    verdict: Verdict = field(default=FITS, compare=False)
    cause: Cause | None = field(default=None, compare=False)
    domain: tuple[str, str] | None = field(default=None, compare=False)
    is_lasting: bool = field(default=False, compare=False)

    @property
    def key(self) -> Hashable:
        """What the items of one cause share. What else rejects the candidate that shows a `cause` does not count."""
        return self if self.cause is None else (self.cause.reason, self.summary, self.unschedulable)

    def worded(self, clause: str, *facts: str, public: str | None = None) -> "WaitCause":
        """Add a `cause` with the first of the reasons."""
        return replace(self, cause=Cause(self.reasons[0], clause, facts, public=public))


@dataclass(frozen=True, slots=True)
class _GroupAnswer:
    """Why a tree is not placed, or None if it fits. `left_out` has the members without which it fits."""

    cause: WaitCause | None
    verdict: Verdict
    left_out: Mapping[tuple[str, str], Verdict] = field(default_factory=dict)


class CauseFinder:
    """Finds causes during one call. It evaluates each class of items, and each group, only once."""

    def __init__(
        self,
        reader: Reader,
        service: PlacementService,
        read: ReadOptions,
        now: int,
        wait_of: Callable[[Item], Wait | None],
    ) -> None:
        self._wait_of = wait_of
        self._reader = reader
        self._service = service
        self._read = read
        self._now = now
        self._classes: dict[Hashable, WaitCause | None] = {}
        self._groups: dict[tuple[str, str], _GroupAnswer | None] = {}

    async def of(self, item: Item, *, is_stored: bool = True) -> WaitCause:
        """Return the cause of an item that is pending. A manifest, which is not stored, waits only if it cannot fit."""
        evaluation = self._evaluation(item)
        kind = evaluation.kind
        if obstacle := evaluation.obstacle():
            wait = replace(_settled(evaluation), verdict=obstacle)
            has_advice = kind.advice is not None and is_stored
            return wait if has_advice else replace(wait, cause=None)
        if await self._reader.warm_up(item):
            evaluation = self._evaluation(item)
        wait = await self._of_member(item) if item.group and is_stored else self._alone(evaluation)
        has_advice = kind.advice is not None and (is_stored or (wait.unschedulable and not item.group))
        # A gate or a delay comes first, but the item must still fit afterwards.
        if postponed := self._postponed(kind, item, wait):
            wait = replace(postponed, verdict=wait.verdict)
        elif is_stored and wait.unschedulable and wait.cause and (silent := _unserved(kind, item)):
            facts = [*wait.cause.facts, f"Besides, {silent.message}."]
            wait = replace(wait, cause=replace(wait.cause, facts=facts))
        return wait if has_advice else replace(wait, cause=None)

    def _evaluation(self, item: Item) -> Evaluation:
        return Evaluation(self._reader, self._reader.new_cycle(item, self._read.profile))

    def _postponed(self, kind: Kind, item: Item, afterwards: WaitCause) -> WaitCause | None:
        clock = self._reader.clock
        if kind.eligibility.delayed(item, wall=clock.wall(), monotonic=clock.monotonic()):
            return WaitCause((IneligibleReason.RETRY_DELAY.value,), "waiting for the retry delay to end")
        gates = item.gates
        if not gates:
            return None
        summary = f"held by the scheduling gate {', '.join(gates)}"
        facts = ["No scheduler tries it until spec.schedulingGates is empty."]
        if afterwards.unschedulable and afterwards.cause and not item.group:
            facts.append(f"Then it would not fit: {afterwards.cause.message}.")
        wait = WaitCause((IneligibleReason.SCHEDULING_GATED.value,), summary)
        return wait.worded(f"it is {summary}", *facts, public=f"it is {summary}")

    def _alone(self, evaluation: Evaluation) -> WaitCause:
        return self._rejected(evaluation) or self._waiting(evaluation)

    def _rejected(self, evaluation: Evaluation) -> WaitCause | None:
        item = evaluation.item
        engine = self._reader.engine(self._read.profile, item.kind)
        scored = [plugin.class_key(item) for plugin in engine.profile_of(item).custom.values()]
        key = (
            item.pool,
            len(self._service.reservations) and item.namespace,
            engine.signature(item, evaluation.cycle.view),
            *scored,
        )
        if key not in self._classes:
            try:
                self._classes[key] = self._with_reserved(evaluation, _no_fit(self._reader, evaluation, self._now))
            except CustomPluginError as error:
                self._classes[key] = _failed(error)
        return self._classes[key]

    def _with_reserved(self, evaluation: Evaluation, wait: WaitCause | None) -> WaitCause | None:
        if wait and (cause := reserved_for_others(self._reader, self._service.reservations, evaluation.cycle)):
            return replace(wait, summary=cause.summary, detail="", cause=cause)
        return wait

    def _waiting(self, evaluation: Evaluation) -> WaitCause:
        """Return the cause of an item that fits."""
        item, kind, unjudged = evaluation.item, evaluation.kind, evaluation.if_unjudged()
        why = self._reader.ineligibility(item)
        reason = why.why if isinstance(why, Ineligible) else FitReason.PENDING_EVALUATION
        stalled = stalls.stalled(item, evaluation.cycle.view) if item.kind == POD else None
        if cause := stalled or _unserved(kind, item):
            return WaitCause((reason.value,), cause.summary, verdict=unjudged or FITS, cause=cause)
        if item.kind == POD and unjudged and evaluation.is_blind:
            cause = stalls.without_candidates(item, evaluation.cycle.view)
            return WaitCause((cause.reason,), cause.summary, verdict=unjudged, cause=cause)
        if isinstance(why, Ineligible):
            # Another scheduler may have rules that Berth cannot see, and then only its own message names them.
            report = f"reports: {item.message.removesuffix('.')}" if item.message else "has not placed it"
            summary = f"fits, but {why.scheduler} {report}" if why.scheduler else f"fits, but {why.detail}"
            return WaitCause((reason.value,), summary, verdict=unjudged or FITS).worded(f"it {summary}")
        if unjudged is not None:
            blockers = kind.eligibility.blockers(item, evaluation.cycle.view, evaluation.cycle.profile)
            return WaitCause((unjudged.reason,), f"Berth cannot evaluate {', '.join(blockers)}", verdict=unjudged)
        wait = self._wait_of(item)
        if wait is not None and is_left_to_caller(wait):
            return WaitCause((WAITING_FOR_CALLER,), f"fits, but {wait.message}")
        if wait is not None and wait.message and wait.reason not in REJECTED:
            # The text of an error may name a candidate, and it differs from item to item.
            text = f"is in backoff ({wait.reason.value})" if wait.reason in FAILED else wait.message
            return WaitCause((FitReason.PENDING_EVALUATION.value, wait.reason.value), f"fits, but {text}")
        return WaitCause((FitReason.PENDING_EVALUATION.value,), "fits, and is waiting in the queue")

    async def _of_member(self, item: Item) -> WaitCause:
        """The group's evaluation decides. If the member does not fit even alone, that is the more exact cause."""
        group = None if self._evaluation(item).is_blind else await self._of_group(item)
        evaluation = self._evaluation(item)
        if group is None:
            return self._alone(evaluation)
        if surplus := group.left_out.get((item.kind, item.name)):
            summary = f"group {item.namespace}/{item.group} fits, but without this member"
            cause = WaitCause((surplus.reason,), summary, unschedulable=True, message=surplus.message)
            cause = cause.worded(f"its {summary}")
            return replace(self._rejected(evaluation) or cause, verdict=surplus)
        cause = self._waiting(evaluation) if group.cause is None else self._rejected(evaluation) or group.cause
        return replace(cause, verdict=group.verdict, domain=group.cause.domain if group.cause else None)

    async def _of_group(self, item: Item) -> _GroupAnswer | None:
        key = item.namespace, item.group or ""
        if key not in self._groups:
            request = PlanGroupRequest(ExistingItem(item.kind, item.namespace, item.name), self._read)
            try:
                plan = await self._service.plan_group(request)
                wait = _group_cause(key, plan)
                if wait and wait.cause:
                    facts = await in_the_way_of_group(
                        self._reader, self._service.reservations, item, self._read.profile
                    )
                    wait = replace(wait, cause=replace(wait.cause, facts=(*wait.cause.facts, *facts)))
                self._groups[key] = _GroupAnswer(wait, plan.verdict, left_out(plan))
            except CustomPluginError as error:
                cause = _failed(error)
                self._groups[key] = _GroupAnswer(cause, cause.verdict)
            except PlacementError:  # the server does not watch groups, or the member was deleted meanwhile
                self._groups[key] = None
        return self._groups[key]


def _settled(evaluation: Evaluation) -> WaitCause:
    """Return the cause of an item whose verdict does not depend on the candidates."""
    item, kind = evaluation.item, evaluation.kind
    match kind.eligibility.settled(item):
        case AlreadyAssigned():
            wait = WaitCause((FitReason.ASSIGNED.value,), "already assigned; waiting for images, volumes or start-up")
        case Invalid(violations=[violation, *_]):
            return WaitCause((violation.reason,), violation.message).worded(violation.message)
        case Ineligible(why=IneligibleReason.UNSUPPORTED_FIELD as why, detail=detail):
            return WaitCause((why.value,), detail).worded(detail)
        case Ineligible(why=why, detail=detail):
            return WaitCause((why.value,), detail)
        case _:
            wait = WaitCause((FitReason.RESERVED.value,), "reserved, and not bound yet")
    stalled = stalls.stalled(item, evaluation.cycle.view) if item.kind == POD else None
    return replace(wait, summary=stalled.summary, cause=stalled) if stalled else wait


def _unserved(kind: Kind, item: Item) -> Cause | None:
    return None if kind.eligibility.is_ours(item) else stalls.unserved(item)


def _failed(error: CustomPluginError) -> WaitCause:
    """Return the cause of the items on which a custom plugin fails."""
    # The error names a candidate, which a verdict must not.
    verdict = Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, f"plugin {error.plugin} fails")
    wait = WaitCause((SCHEDULER_ERROR,), str(error), unschedulable=True, verdict=verdict)
    return wait.worded(str(error), public=verdict.message)


def _group_cause(key: tuple[str, str], plan: PlanGroupResult) -> WaitCause | None:
    if plan.outcome.is_success:
        return None
    namespace, name = key
    group = f"group {namespace}/{plan.root.group.name if plan.root else name}"
    miss = plan.root and plan.root.nearest_miss
    problem = miss.message if miss else plan.message
    reasons = (FitReason.MEMBER_OF_GROUP.value, plan.reason or plan.outcome.value)
    message = f"{group}: {reasons[1]}"
    wait = WaitCause(reasons, f"{group}: {problem}", unschedulable=True, message=message, domain=nearest_domain(plan))
    lead = f"its {group} {'does not fit' if miss else 'is not placed'}"
    return wait.worded(f"{lead}: {problem.removesuffix('.')}", public=f"{lead} ({reasons[1]})")


def _no_fit(reader: Reader, evaluation: Evaluation, now: int) -> WaitCause | None:
    kind, cycle, verdict = evaluation.kind, evaluation.cycle, evaluation.by_filters()
    if not verdict.is_negative:
        if cycle.profile.custom:
            _ = evaluation.ranked  # an item that fits waits too if a plugin fails to score it
        return None
    rejected = WaitCause((), "", unschedulable=True, message=verdict.message, verdict=verdict)
    if not len(cycle.view.columns):
        summary = f"needs {kind.messages.describe(cycle.item.pool)}, and there is none"
        return replace(rejected, reasons=(kind.messages.none,), summary=summary).worded(f"it {summary}")
    if kind.advice is not None:
        verdicts = cycle.verdicts()
        cause, row = kind.advice.obstacle(cycle, verdicts)
        reasons = tuple(cycle.profile.reasons[code - 1][1] for code in verdicts[:, row].tolist() if code)
        if held := held_for_nominees(reader.state, cycle):
            summary = f"the place is held for a nominated {kind.name}"
            clause = f"it would fit on {held}, but {summary}"
            cause = Cause("HeldForNominee", clause, summary=summary, public=summary)
        passes = np.zeros(len(cycle.profile.reasons) + 1, np.bool_)
        passes[[0, *cycle.profile.resolvable]] = True
        is_lasting = not passes[verdicts].all(axis=0).any()
        return replace(rejected, reasons=reasons, summary=cause.summary, cause=cause, is_lasting=is_lasting)
    nearest = nearest_candidate(kind, cycle, now)
    assert nearest is not None
    # The result of a row-local filter comes from the candidate's own labels or taints, which many items run into.
    row_local = {plugin.NAME for plugin in cycle.profile.filters if plugin.ROW_LOCAL}
    custom = {
        reason.reason: f"{reason.reason} (plugin {reason.plugin})"
        for reason in nearest.reasons
        if reason.plugin in cycle.profile.custom
    }
    shared = [
        custom.get(reason.reason) or _phrase(kind, reason, exact=reason.plugin in row_local)
        for reason in nearest.reasons
    ]
    own = [custom.get(reason.reason) or _phrase(kind, reason, exact=True) for reason in nearest.reasons]
    reasons = tuple(reason.reason for reason in nearest.reasons)
    return replace(rejected, reasons=reasons, summary="; ".join(shared), detail="; ".join(own))


def _phrase(kind: Kind, reason: ReasonCount, *, exact: bool) -> str:
    if reason.lacks:
        return f"insufficient {' and '.join(lack.resource for lack in reason.lacks)}"
    general = kind.messages.phrases.get(reason.reason) or _WORD_START.sub(" ", reason.reason).lower()
    return (exact and reason.reason not in kind.messages.unavailable and reason.nearest_miss) or general
