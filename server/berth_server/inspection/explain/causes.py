"""Finds the cause for which an item is pending, in a form that is equal for items with the same cause.

That lets ExplainPending report 200 Pending Pods as one entry, "insufficient cpu". The first of these that applies wins:

1. The item's own state: it is assigned, reserved, invalid or not to be scheduled.
2. A retry delay or a scheduling gate.
3. The filters reject every candidate, or the item's group does not fit.
4. The item fits, and waits for something else, such as a volume, another scheduler or the queue.

The search starts from an evaluation, so it works for the items of every scheduler. The queue is asked only in case 4.
"""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import replace

import msgspec
import numpy as np

from berth.manifests.gangs import LEADER_READY_SPLITS
from berth_server.api.errors import PlacementError
from berth_server.api.group_results import PlanGroupResult
from berth_server.api.requests import ExistingItem, PlanGroupRequest, ReadOptions
from berth_server.api.verdict import FITS, Verdict, VerdictCode
from berth_server.framework.advice import Shortage
from berth_server.framework.contracts import Codes, CustomPluginError
from berth_server.framework.cycle import Cycle
from berth_server.framework.eligibility import AlreadyAssigned, Ineligible, IneligibleReason, Invalid
from berth_server.framework.kind import Kind
from berth_server.inspection.explain.reason import FitReason, QueueSource, schedulers_word
from berth_server.inspection.explain.reserved import in_the_way_of_group, kept_for_others
from berth_server.inspection.remedies.search import nearest_domain
from berth_server.kinds.pod.advice import stalls, unready
from berth_server.kinds.pod.model.objects import POD
from berth_server.objects.advice import Cause
from berth_server.objects.conditions import SCHEDULER_ERROR
from berth_server.objects.declarations import is_split_by_operator
from berth_server.objects.frozen import Frozen
from berth_server.objects.group import POD_GROUP
from berth_server.objects.item import Item, is_waiting
from berth_server.objects.workload import owner_of
from berth_server.placement.context.reader import Reader
from berth_server.placement.cycle.evaluation import Evaluation
from berth_server.placement.cycle.left_to_callers import WAITING_FOR_CALLER, is_left_to_caller
from berth_server.placement.groups.verdict import left_out
from berth_server.placement.service import PlacementService
from berth_server.queue.wait import FAILED, REJECTED, Wait


class WaitCause(Frozen):
    """Why an item is pending.

    Attributes:
        reasons: Words from a fixed list.
        summary: A phrase that is true of all items with this cause.
        unschedulable: Whether the item does not fit, alone or with its group.
        message: The numbers of rejected candidates. Set whenever `summary` may describe candidates.
        verdict: The verdict on this item, or on its group.
        cause: The cause with its facts. None if the item only waits for the queue.
        domain: The label, as (key, value), of the topology domain in which its group comes nearest to fitting.
        is_lasting: Whether the item would fit nowhere even if all other items were gone.
        is_surplus: Whether its group fits without it.
        nearest: The index in the pool of the candidate that comes nearest to fitting. Valid until the next await.
    """

    reasons: tuple[str, ...]
    summary: str
    unschedulable: bool = False
    message: str = ""
    verdict: Verdict = FITS
    cause: Cause | None = None
    domain: tuple[str, str] | None = None
    is_lasting: bool = False
    is_surplus: bool = False
    nearest: int | None = None

    @property
    def key(self) -> Hashable:
        """Equal for the items that one change is likely to help. Further rejections of `nearest` do not count."""
        reason = self.cause.reason if self.cause else self.reasons
        return reason, self.summary, self.unschedulable

    def with_facts(self, *facts: str) -> "WaitCause":
        """Add facts to the `cause`, if there is one."""
        return replace(self, cause=self.cause and replace(self.cause, facts=[*self.cause.facts, *facts]))

    def worded(self, clause: str, *facts: str, public: str | None = None) -> "WaitCause":
        """Add a `cause` with the first of the reasons. `public` is the clause for callers who may not list Nodes."""
        return replace(self, cause=Cause(self.reasons[0], clause, facts, public=public))


class _GroupAnswer(Frozen):
    """The evaluation of one tree, which all its members share."""

    cause: WaitCause | None
    """Why the tree is not placed, or None if it fits."""
    verdict: Verdict
    left_out: Mapping[tuple[str, str], Verdict] = msgspec.field(default_factory=dict)
    """The verdict on each member without which the tree fits, by (kind, name)."""


class CauseFinder:
    """Finds causes during one call. It evaluates each class of items, and each group, only once."""

    def __init__(
        self,
        reader: Reader,
        service: PlacementService,
        read: ReadOptions,
        wait_of: Callable[[Item], Wait | None],
        queue: QueueSource,
    ) -> None:
        self._queue = queue
        self._wait_of = wait_of
        self._reader = reader
        self._service = service
        self._read = read
        self._classes: dict[Hashable, WaitCause | None] = {}
        """Why the items of each class fit nowhere, or None if they fit."""
        self._groups: dict[Hashable, _GroupAnswer | None] = {}
        """By `_run_key`. None if the group could not be evaluated."""

    async def prepare(self, item: Item) -> None:
        """Do the slow work for an item of the cluster, such as evaluating its group. `in_full` then needs no await."""
        reader = self._reader
        # A settled item cannot be scheduled as it is: it is assigned or invalid, for example.
        if reader.kind(item).eligibility.settled(item) or item.uid in reader.state.reserved:
            return
        await reader.warm_up(item)
        key = _run_key(item)
        # An evaluation is blind if Berth may not list the candidates, or all items on them.
        if item.group and key not in self._groups and not self._evaluation(item).is_blind:
            self._groups[key] = await self._of_group(item)

    async def of(self, item: Item) -> WaitCause:
        """Return the cause of a pending item of the cluster, with only the facts that are true of its whole class."""
        await self.prepare(item)
        evaluation = self._evaluation(item)
        return _settled(evaluation) or self._of_pending(evaluation, self._of_class(evaluation))

    def in_full(self, evaluation: Evaluation, *, is_stored: bool) -> WaitCause:
        """Return the item's cause with all its facts, also those that are costly or true of this item alone.

        `is_stored` is False for a manifest. That does not wait, so it gets a `cause` only if it has no group and fits
        nowhere.
        """
        item = evaluation.item
        settled = _settled(evaluation)
        # For an assigned or invalid item the filters do not matter. For a reserved item or a refused manifest, they
        # still give the nearest candidate.
        if settled and evaluation.kind.eligibility.settled(item):
            return settled if is_stored else replace(settled, cause=None)
        rejected = self._rejected(evaluation, with_evidence=True)
        wait = settled or self._of_pending(evaluation, rejected, is_stored=is_stored)
        is_only_rejected = rejected and not settled and not item.group
        if not is_stored and not is_only_rejected:
            wait = replace(wait, cause=None)
        return replace(wait, nearest=rejected.nearest if rejected else None)

    def _of_pending(self, evaluation: Evaluation, rejected: WaitCause | None, *, is_stored: bool = True) -> WaitCause:
        """Return the cause of an item that waits for a place. `rejected` is why it fits nowhere alone, if so."""
        item = evaluation.item
        kind = evaluation.kind
        if group := self._groups.get(_run_key(item)):
            wait = self._of_member(evaluation, rejected, group)
            stored = self._reader.state.groups.named(POD_GROUP, item.namespace, item.group or "")
            # A LeaderWorkerSet with `startupPolicy: LeaderReady` has a PodGroup that asks only for the leader.
            if stored is not None and is_split_by_operator(item.declaration, item.labels, stored.minimum):
                wait = wait.with_facts(f"It is no gang: {LEADER_READY_SPLITS}.")
        else:
            wait = rejected or self._waiting(evaluation)
        # A gate or a delay comes first, but the item must still fit afterwards.
        if postponed := self._postponed(kind, item, wait):
            return replace(postponed, verdict=wait.verdict)
        if is_stored and wait.unschedulable and (silent := self._unserved(item)):
            return wait.with_facts(f"Besides, {silent.message}.")
        return wait

    def _unserved(self, item: Item) -> Cause | None:
        """Return a cause if the item's scheduler is another process, and that seems not to have looked at the item."""
        # Even for one of Berth's own Pods, the scheduler may be another process, such as the leader.
        is_elsewhere = self._queue is QueueSource.NONE and item.kind == POD and self._wait_of(item) is None
        return stalls.unserved(item) if is_elsewhere or not self._reader.kind(item).eligibility.is_ours(item) else None

    def _evaluation(self, item: Item) -> Evaluation:
        return Evaluation(self._reader, self._reader.new_cycle(item, self._read.profile))

    def _postponed(self, kind: Kind, item: Item, afterwards: WaitCause) -> WaitCause | None:
        """Return the cause of an item with a retry delay or a gate, or None. `afterwards` is its cause without that."""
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

    def _of_class(self, evaluation: Evaluation) -> WaitCause | None:
        """Return why the item fits nowhere by itself, or None if it fits. The result is cached for its class."""
        item = evaluation.item
        engine = self._reader.engine(self._read.profile, item.kind)
        custom_plugin_keys = [plugin.class_key(item) for plugin in engine.profile_of(item).custom.values()]
        # A cause that names reservations depends on the item's namespace.
        namespace = item.namespace if len(self._service.reservations) else ""
        key = item.pool, namespace, engine.signature(item, evaluation.cycle.view), *custom_plugin_keys
        if key not in self._classes:
            try:
                self._classes[key] = self._rejected(evaluation)
            except CustomPluginError as error:
                self._classes[key] = _failed(error)
        return self._classes[key]

    def _rejected(self, evaluation: Evaluation, *, with_evidence: bool = False) -> WaitCause | None:
        """Return why the item fits nowhere by itself, or None if it fits. Raises CustomPluginError."""
        kind = evaluation.kind
        cycle = evaluation.cycle
        verdict = evaluation.by_filters()
        if not verdict.is_negative:
            if cycle.profile.custom:
                _ = evaluation.ranked  # an item that fits waits too if a plugin fails to score it
            return None
        wait = WaitCause(reasons=(), summary="", unschedulable=True, message=verdict.message, verdict=verdict)
        if not len(cycle.view.columns):
            summary = f"needs {kind.messages.describe(cycle.item.pool)}, and there is none"
            return replace(wait, reasons=(kind.messages.none,), summary=summary).worded(f"it {summary}")
        verdicts = cycle.verdicts()
        cause, row = kind.advice.obstacle(cycle, verdicts)  # `row` is the candidate that comes nearest to fitting
        if kept := kept_for_others(self._reader, self._service.reservations, cycle):
            cause = kept
        elif with_evidence:
            cause = kind.advice.with_evidence(cause, Shortage(cycle, verdicts, self._reader.state), row)
        # The reasons are those of all filters that reject the nearest candidate.
        # Code 0 is no rejection, and code n is `profile.reasons[n - 1]`.
        rejections = [cycle.profile.reasons[code - 1] for code in verdicts[:, row].tolist() if code]
        reasons = tuple(reason for _plugin, reason in rejections)
        is_lasting = _is_lasting(cycle, verdicts)
        return replace(wait, reasons=reasons, summary=cause.summary, cause=cause, is_lasting=is_lasting, nearest=row)

    def _waiting(self, evaluation: Evaluation) -> WaitCause:
        """Return the cause of an item that fits."""
        item = evaluation.item
        kind = evaluation.kind
        unjudged = evaluation.if_unjudged()  # a verdict only if the item has a constraint that Berth cannot evaluate
        ineligibility = self._reader.ineligibility(item)
        reason = ineligibility.why if isinstance(ineligibility, Ineligible) else FitReason.PENDING_EVALUATION
        stalled = stalls.provisioning(item, evaluation.cycle.view) if item.kind == POD else None
        if cause := stalled or self._unserved(item):
            return WaitCause((reason.value,), cause.summary, verdict=unjudged or FITS, cause=cause)
        if item.kind == POD and unjudged and evaluation.is_blind:  # Berth may not list the Nodes or all Pods
            cause = stalls.without_candidates(item, evaluation.cycle.view)
            return WaitCause((cause.reason,), cause.summary, verdict=unjudged, cause=cause)
        if isinstance(ineligibility, Ineligible):
            # Another scheduler may have rules that Berth cannot see, and then only its own message names them.
            summary = f"fits, but {schedulers_word(item) if ineligibility.scheduler else ineligibility.detail}"
            return WaitCause((reason.value,), summary, verdict=unjudged or FITS).worded(f"it {summary}")
        if unjudged is not None:
            blockers = kind.eligibility.blockers(item, evaluation.cycle.view, evaluation.cycle.profile)
            return WaitCause((unjudged.reason,), f"Berth cannot evaluate {', '.join(blockers)}", verdict=unjudged)
        return self._waiting_in_queue(item)

    def _waiting_in_queue(self, item: Item) -> WaitCause:
        """Return the cause of an item that fits and that Berth may schedule."""
        wait = self._wait_of(item)
        if wait is not None and is_left_to_caller(wait):
            return WaitCause((WAITING_FOR_CALLER,), f"fits, but {wait.message}")
        # A rejection is outdated, because the item fits now. Any other wait in the queue is the cause.
        if wait is not None and wait.message and wait.reason not in REJECTED:
            # The text of an error may name a candidate, and it differs from item to item.
            text = f"is in backoff ({wait.reason.value})" if wait.reason in FAILED else wait.message
            return WaitCause((FitReason.PENDING_EVALUATION.value, wait.reason.value), f"fits, but {text}")
        return WaitCause((FitReason.PENDING_EVALUATION.value,), f"fits, {self._queue.state_of(item)}")

    def _of_member(self, evaluation: Evaluation, rejected: WaitCause | None, group: _GroupAnswer) -> WaitCause:
        """Return a member's cause, which its group decides. If it does not fit even alone, that is more exact."""
        item = evaluation.item
        if surplus := group.left_out.get((item.kind, item.name)):
            summary = f"group {item.namespace}/{item.group} fits, but without this member"
            cause = WaitCause((surplus.reason,), summary, unschedulable=True, message=surplus.message)
            cause = cause.worded(f"its {summary}")
            return replace(rejected or cause, verdict=surplus, is_surplus=True)
        if group.cause is None:  # the tree fits
            return replace(self._waiting(evaluation), verdict=group.verdict, domain=None)
        return replace(rejected or group.cause, verdict=group.verdict, domain=group.cause.domain)

    async def _of_group(self, item: Item) -> _GroupAnswer | None:
        """Evaluate the item's tree with a dry run of PlanGroup. Return None if that is not possible."""
        request = PlanGroupRequest(ExistingItem(item.kind, item.namespace, item.name), self._read)
        try:
            plan = await self._service.plan_group(request)
            if wait := _group_cause((item.namespace, item.group or ""), plan):
                facts = await in_the_way_of_group(self._reader, self._service.reservations, item, self._read.profile)
                wait = wait.with_facts(*facts)
        except CustomPluginError as error:
            wait = _failed(error)
            return _GroupAnswer(wait, wait.verdict)
        except PlacementError:  # the server does not watch groups, or the member was deleted meanwhile
            return None
        return _GroupAnswer(wait, plan.verdict, left_out(plan))


def _is_lasting(cycle: Cycle, verdicts: Codes) -> bool:
    """Whether every candidate has a rejection that no eviction resolves, such as a taint.

    `verdicts` has a code for each filter and candidate. Code 0 is no rejection, and code n is `profile.reasons[n - 1]`.
    """
    passes_after_evictions = np.zeros(len(cycle.profile.reasons) + 1, np.bool_)
    passes_after_evictions[[0, *cycle.profile.resolvable]] = True
    return not passes_after_evictions[verdicts].all(axis=0).any()


def _run_key(item: Item) -> Hashable:
    """Return a key that is equal for the members that are evaluated together, which are those of one gang run.

    Only a PodGroup of the Workload API can have several runs, so a member of a declared gang needs no run in its key.
    """
    run = None if item.declaration else owner_of(item).start
    return item.namespace, item.group, run


def _settled(evaluation: Evaluation) -> WaitCause | None:
    """Return the cause if the item's verdict does not depend on the candidates."""
    verdict = evaluation.obstacle()
    return None if verdict is None else replace(_own_cause(evaluation), verdict=verdict)


def _own_cause(evaluation: Evaluation) -> WaitCause:
    """Return the cause that lies in the item's own state. If a Pod is stuck, as in ImagePullBackOff, name that."""
    item = evaluation.item
    kind = evaluation.kind
    match kind.eligibility.settled(item):
        case AlreadyAssigned():
            wait = WaitCause((FitReason.ASSIGNED.value,), "already assigned; waiting for images, volumes or start-up")
        case Invalid(violations=[violation, *_]):
            return WaitCause((violation.reason,), violation.message).worded(violation.message)
        case Ineligible(why=IneligibleReason.UNSUPPORTED_FIELD as why, detail=detail):
            return WaitCause((why.value,), detail).worded(detail)
        case Ineligible(why=why, detail=detail):
            wait = WaitCause((why.value,), detail)
        case _:
            wait = WaitCause((FitReason.RESERVED.value,), "reserved, and not bound yet")
    # The cases that have not returned may have a more exact cause, such as a volume that is still being provisioned.
    cause_of = stalls.provisioning if is_waiting(item) else unready.cause_of
    stalled = cause_of(item, evaluation.cycle.view) if item.kind == POD else None
    return replace(wait, summary=stalled.summary, cause=stalled) if stalled else wait


def _failed(error: CustomPluginError) -> WaitCause:
    """Return the cause of the items on which a custom plugin fails."""
    # The error names a candidate, which a verdict must not.
    verdict = Verdict(VerdictCode.FAILED, SCHEDULER_ERROR, f"plugin {error.plugin} fails")
    wait = WaitCause((SCHEDULER_ERROR,), str(error), unschedulable=True, verdict=verdict)
    return wait.worded(str(error), public=verdict.message)


def _group_cause(key: tuple[str, str], plan: PlanGroupResult) -> WaitCause | None:
    """Return why a tree is not placed, or None if it fits. `key` is the namespace and name of a member's group."""
    if plan.outcome.is_success:
        return None
    namespace, name = key
    group = f"group {namespace}/{plan.root.group.name if plan.root else name}"
    miss = plan.root and plan.root.nearest_miss
    problem = miss.message if miss else plan.message
    reason = plan.reason or plan.outcome.value
    reasons = FitReason.MEMBER_OF_GROUP.value, reason
    message = f"{group}: {reason}"
    wait = WaitCause(reasons, f"{group}: {problem}", unschedulable=True, message=message, domain=nearest_domain(plan))
    lead = f"its {group} {'does not fit' if miss else 'is not placed'}"
    return wait.worded(f"{lead}: {problem.removesuffix('.')}", public=f"{lead} ({reason})")
