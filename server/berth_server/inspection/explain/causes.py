"""Finds the cause for which an item (a Pod or Run) is pending, in a form that is equal for items with the same cause.

It evaluates the item itself and does not use the queue, so it works for the items of every scheduler.
"""

import re
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np

from berth_server.api.errors import PlacementError
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.ports import Service
from berth_server.api.requests import ExistingItem, PlanGroupRequest, ReadOptions
from berth_server.api.results import ReasonCount
from berth_server.framework.contracts import CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Invalid
from berth_server.framework.kind import Kind
from berth_server.inspection.explain.nearest import nearest_candidate
from berth_server.inspection.explain.reason import WaitReason
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.item import Item
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.diagnosis import summarize

_WORD_START: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
_SCHEDULED_BY: Final = "scheduled by "


@dataclass(frozen=True, slots=True)
class Cause:
    """Why an item is pending. Two causes are equal if one change is likely to fix both.

    Attributes:
        reasons: Words from a fixed list.
        summary: A phrase that is true of all items with this cause.
        unschedulable: Whether the item does not fit, alone or with its group.
        detail: A more exact phrase, which may be true of this item only. Empty if `summary` says it all.
        message: The numbers of rejected candidates. Set whenever `summary` may describe candidates.
    """

    reasons: tuple[str, ...]
    summary: str
    unschedulable: bool = False
    detail: str = field(default="", compare=False)
    message: str = field(default="", compare=False)


class CauseFinder:
    """Finds causes during one call. It evaluates each class of items, and each group, only once."""

    def __init__(self, reader: Reader, service: Service, read: ReadOptions, now: int) -> None:
        self._reader = reader
        self._service = service
        self._read = read
        self._now = now
        self._classes: dict[Hashable, Cause | None] = {}
        self._groups: dict[tuple[str, str], Cause | None] = {}

    async def of(self, item: Item) -> Cause:
        """Return the cause of an item that is pending."""
        kind, clock = self._reader.kind(item), self._reader.clock
        match kind.settled(item) or kind.delayed(item, wall=clock.wall(), monotonic=clock.monotonic()):
            case AlreadyAssigned():
                return Cause((WaitReason.ASSIGNED.value,), "already assigned; waiting for images, volumes or start-up")
            case Invalid(violations=violations):
                return Cause((violations[0].reason,), violations[0].message)
            case Ineligible(why=IneligibleReason.RETRY_DELAY as why):
                return Cause((why.value,), "waiting for the retry delay to end")
            case Ineligible(why=why, detail=detail):
                return Cause((why.value,), detail)
        if gates := kind.gates(item):
            return Cause((IneligibleReason.SCHEDULING_GATED.value,), f"held by the scheduling gate {', '.join(gates)}")
        if item.uid in self._reader.state.holds:
            return Cause((WaitReason.RESERVED.value,), "reserved, and not bound yet")
        await self._reader.warm_up(item)
        # The view is valid only until the next await, so evaluate the group last.
        rejected, waiting = self._rejected(kind, item), self._waiting(kind, item)
        return rejected or (await self._of_group(item) if item.group else None) or waiting

    def _rejected(self, kind: Kind, item: Item) -> Cause | None:
        engine = self._reader.engine(self._read.profile, item.kind)
        scored = [plugin.class_key(item) for plugin in engine.profile.custom.values()]
        key = item.pool, engine.signature(item, self._reader.state.view(item)), *scored
        if key not in self._classes:
            try:
                self._classes[key] = _no_fit(kind, self._reader.new_cycle(item, self._read.profile), self._now)
            except CustomPluginError as error:
                self._classes[key] = _failed(error)
        return self._classes[key]

    def _waiting(self, kind: Kind, item: Item) -> Cause:
        """Return the cause of an item that fits."""
        match self._reader.ineligibility(item):
            case Ineligible(why=why, detail=detail) if detail.startswith(_SCHEDULED_BY):
                return Cause((why.value,), f"fits, but {detail.removeprefix(_SCHEDULED_BY)} has not placed it")
            case Ineligible(why=why, detail=detail):
                return Cause((why.value,), f"fits, but {detail}")
        if blockers := kind.blockers(item, self._reader.state.view(item)):
            return Cause((IneligibleReason.NOT_JUDGED.value,), f"Berth cannot evaluate {', '.join(blockers)}")
        return Cause((WaitReason.PENDING_EVALUATION.value,), "fits, and is waiting in the queue")

    async def _of_group(self, item: Item) -> Cause | None:
        key = item.namespace, item.group or ""
        if key not in self._groups:
            request = PlanGroupRequest(ExistingItem(item.kind, item.namespace, item.name), self._read)
            try:
                self._groups[key] = _group_cause(key, await self._service.plan_group(request))
            except CustomPluginError as error:
                self._groups[key] = _failed(error)
            except PlacementError:  # the server does not watch groups, or the member was deleted meanwhile
                self._groups[key] = None
        return self._groups[key]


def _failed(error: CustomPluginError) -> Cause:
    """Return the cause of the items on which a custom plugin fails."""
    return Cause((SCHEDULER_ERROR,), str(error), unschedulable=True)


def _group_cause(key: tuple[str, str], plan: PlanGroupResult) -> Cause | None:
    if plan.outcome.is_success:
        return None
    namespace, name = key
    group = f"group {namespace}/{plan.root.group.name if plan.root else name}"
    miss = plan.root and plan.root.nearest_miss
    summary = f"{group}: {miss.message if miss else plan.message}"
    reasons = (WaitReason.MEMBER_OF_GROUP.value, plan.reason or plan.outcome.value)
    return Cause(reasons, summary, unschedulable=True, message=f"{group}: {reasons[1]}")


def _no_fit(kind: Kind, cycle: Cycle, now: int) -> Cause | None:
    codes = cycle.filter()
    if not codes.all():
        if cycle.profile.custom:
            cycle.score(np.flatnonzero(codes == 0))  # an item that fits waits too if a plugin fails to score it
        return None
    message = summarize(cycle, np.bincount(codes).tolist(), kind).message
    nearest = nearest_candidate(kind, cycle, now)
    if nearest is None:
        summary = f"needs {kind.describe_member(cycle.item.pool)}, and there is none"
        return Cause((kind.MESSAGES.none,), summary, unschedulable=True, message=message)
    # The result of a row-local filter comes from the candidate's own labels or taints, which many items run into.
    row_local = {plugin.NAME for plugin in cycle.profile.filters if plugin.ROW_LOCAL}
    custom = {
        each.reason: f"{each.reason} (plugin {each.plugin})"
        for each in nearest.reasons
        if each.plugin in cycle.profile.custom
    }
    shared = [
        custom.get(each.reason) or _phrase(kind, each, exact=each.plugin in row_local) for each in nearest.reasons
    ]
    own = [custom.get(each.reason) or _phrase(kind, each, exact=True) for each in nearest.reasons]
    reasons = tuple(each.reason for each in nearest.reasons)
    return Cause(reasons, _joined(shared), unschedulable=True, detail=_joined(own), message=message)


def _phrase(kind: Kind, found: ReasonCount, *, exact: bool) -> str:
    if found.lacks:
        return f"insufficient {' and '.join(each.resource for each in found.lacks)}"
    general = kind.MESSAGES.phrases.get(found.reason) or _WORD_START.sub(" ", found.reason).lower()
    return (exact and found.reason not in kind.MESSAGES.unavailable and found.nearest_miss) or general


def _joined(phrases: Sequence[str]) -> str:
    return "; ".join(each.removeprefix("node(s) had ").removeprefix("node(s) ") for each in phrases)
