"""Looks behind the cause that the filters have found, and adds remedies to an explanation. `pending` calls it.

"Insufficient cpu" may be only a symptom. If a terminating Pod holds that cpu, the root cause is "it waits for a
terminating Pod", and nothing needs to change. If the Pod has an earlier template that its StatefulSet does not replace,
the root cause is that. The filters' cause then becomes one of the facts.

A bound Pod may wait too, for a volume that another Pod has on another Node. That case is also handled here.
"""

from dataclasses import replace
from datetime import datetime
from typing import Final

from berth.durations import span
from berth_server.api.explanation import ExplainResult
from berth_server.api.requests import ItemRef
from berth_server.api.verdict import VerdictCode
from berth_server.inspection.explain.causes import CauseFinder, WaitCause
from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.remedies.pending import Goal, RemedyFinder
from berth_server.inspection.remedies.search import Remedies
from berth_server.kinds.pod.advice import held_volumes, unready, wording
from berth_server.kinds.pod.controllers.census import OwnerKey, is_left_outdated
from berth_server.kinds.pod.controllers.kubelet import VolumeUse
from berth_server.objects.advice import Cause, RemedyKind
from berth_server.objects.item import Item, Stage
from berth_server.objects.timestamps import format_time, instant
from berth_server.objects.workload import revision_name
from berth_server.placement.context.reader import Reader

_WAITING: Final = "WaitingForTermination"
_OF_MISSING_NODES: Final = (FitReason.MEMBER_OF_GROUP.value, wording.INSUFFICIENT, wording.TOO_SMALL)
"""With these causes, the owner of a group may be waiting for an autoscaler."""
_BLOCKS_ITSELF: Final = (
    "The rollout blocks itself: the Deployment keeps the old Pod until the new one is ready."
    " The strategy Recreate stops the old Pods first, with an outage."
)


class Advisor:
    """Serves one call. An item whose kind proposes no remedies gets none, and no deeper cause."""

    def __init__(self, reader: Reader, causes: CauseFinder, remedies: RemedyFinder) -> None:
        self.causes = causes
        self._reader = reader
        self._remedies = remedies

    async def cause(self, item: Item, ref: ItemRef) -> WaitCause:
        """Return why an item of the cluster waits, in enough detail to group it with others."""
        wait = await self.causes.of(item)
        if held := self._held_volume(item, wait):
            return _held_by(item, held, wait)
        return await self._root_cause(item, ref, wait)

    async def advised(self, answer: ExplainResult, item: Item, ref: ItemRef, wait: WaitCause) -> ExplainResult:
        """Add the cause and the remedies to the item's explanation. `wait` is the cause that `Explainer` has found."""
        if held := self._held_volume(item, wait):
            holder, _ = held
            return await self._advised_of_volume(answer, Goal(item, ref), holder, _held_by(item, held, wait))
        wait = wait.with_facts(*_last_restart(item, answer.now))
        # `gone_by` is the end of a terminating item's grace period. An active item has a Node.
        if wait.cause and item.gone_by:
            wait = wait.with_facts(_deadline(instant(item.gone_by), answer.now))
        elif wait.cause and item.stage is Stage.ACTIVE:
            wait = wait.with_facts(*await self._facts_of_template(item))
        if not self._needs_remedy(item, wait):
            kind_has_remedies = self._reader.kind(item).advice.proposes
            return replace(answer, cause=wait.cause) if kind_has_remedies else answer
        wait = await self._root_cause(item, ref, wait)
        goal = Goal(item, ref, is_surplus=wait.is_surplus, domain=wait.domain)
        if wait.cause and wait.cause.reason == _WAITING:
            remedies = await self._remedies.waiting(goal)
        else:
            remedies = await self._remedies.changes(goal)
            if wait.cause and wait.cause.reason in _OF_MISSING_NODES:
                wait = wait.with_facts(*await self._remedies.facts_of_autoscalers(goal))
        wait = wait.with_facts(*await self._remedies.facts_of_controller(item))
        return _with_remedies(answer, wait, remedies)

    def _held_volume(self, item: Item, wait: WaitCause) -> tuple[Item, VolumeUse] | None:
        """Return the other Pod that holds a volume which this Pod needs, and that volume. Otherwise return None."""
        if wait.cause is None:
            return None
        # `public` is a second wording for callers who may not list Nodes, so only a cause about a Node has it.
        is_about_node = wait.cause.public is not None or wait.cause.reason == unready.NODE_GONE
        if is_about_node:
            return None  # trouble with the Pod's own Node goes first
        return held_volumes.holder_of(item, self._reader.state)

    async def _advised_of_volume(
        self, answer: ExplainResult, goal: Goal, holder: Item, wait: WaitCause
    ) -> ExplainResult:
        """Add to the answer what would free the volume that `holder` has. A terminating holder needs no help."""
        item = goal.item
        if holder.terminating:
            return _with_remedies(answer, wait, Remedies())
        key = OwnerKey.of_item(item)
        is_of_deployment = key.kind == "Deployment" and key == OwnerKey.of_item(holder)
        remedies = Remedies()
        if is_of_deployment and revision_name(holder) != revision_name(item):
            # An old Pod of the same Deployment has the volume. See whether the rollout ends by itself, or with a higher
            # maxUnavailable.
            remedies = await self._remedies.of_rollout_alone(goal)
            if not any(remedy.kind is RemedyKind.WAIT for remedy in remedies.proven):
                wait = wait.with_facts(_BLOCKS_ITSELF)
        if not remedies.proven:
            wait = wait.with_facts(held_volumes.SHARING_ADVICE)
        return _with_remedies(answer, wait, remedies)

    async def _facts_of_template(self, item: Item) -> list[str]:
        """Return a sentence if a bound Pod has an earlier template than its controller."""
        census = await self._remedies.census_of(item)
        state = self._reader.state
        if census is None or not census.stored:
            return []  # the controller's templates are not known
        if census.revision_of(item) == census.model(state).target:
            return []  # the Pod has the current template
        fact = f"It has an earlier template of its {census.key.kind}"
        if is_left_outdated(item, state):
            fact += f", which does not replace it: delete pod/{item.name}"
        return [f"{fact}."]

    async def _root_cause(self, item: Item, ref: ItemRef, wait: WaitCause) -> WaitCause:
        """Return the deeper cause if the item is outdated, or only waits for terminating items. Else return `wait`."""
        if not self._needs_remedy(item, wait):
            return wait
        if is_left_outdated(item, self._reader.state):
            clause = "it has an earlier template, and its StatefulSet does not replace it"
            summary = "an earlier template, which the StatefulSet does not replace"
            return _behind(Cause("OutdatedPod", clause, summary=summary), "With that template", wait)
        # The end of other items cannot help an item that would not fit an empty cluster. For a group's member that is
        # not certain, because other members may meet its affinity.
        fits_no_empty_cluster = wait.is_lasting
        if fits_no_empty_cluster and not item.group:
            return wait
        waiting = await self._remedies.waiting(Goal(item, ref, wait.is_surplus))
        if not waiting.proven:
            return wait
        count = waiting.proven[0].count
        clause = f"it waits for a terminating {item.kind}" if count == 1 else f"it waits for terminating {item.kind}s"
        summary = f"waiting for terminating {item.kind}s ({wait.summary})"
        return _behind(Cause(_WAITING, clause, summary=summary), "For now", wait)

    def _needs_remedy(self, item: Item, wait: WaitCause) -> bool:
        """Whether the item does not fit, and its kind can propose remedies."""
        is_rejected = wait.unschedulable and wait.verdict.code is VerdictCode.UNSCHEDULABLE
        return is_rejected and wait.cause is not None and self._reader.kind(item).advice.proposes


def _with_remedies(answer: ExplainResult, wait: WaitCause, remedies: Remedies) -> ExplainResult:
    return replace(
        answer,
        cause=wait.cause,
        remedies=remedies.proven,
        remedies_incomplete=remedies.incomplete,
        would_fit_if=[remedy.phrase for remedy in remedies.proven],
    )


def _held_by(pod: Item, held: tuple[Item, VolumeUse], wait: WaitCause) -> WaitCause:
    cause = held_volumes.cause(pod, *held)
    return replace(wait, summary=cause.summary, cause=cause)


def _last_restart(item: Item, now: datetime) -> list[str]:
    """Return a sentence on when a Pod last restarted, if known. That tells a crash loop from last month's reboot."""
    restarts = unready.restarts_of(item)  # the latest first
    if not restarts or not restarts[0].restarted_at:
        return []
    ended = instant(restarts[0].restarted_at)
    age = int((now - ended).total_seconds())
    when = f"{span(age)} ago" if age > 0 else f"at {format_time(ended)}"
    return [f"Its container {restarts[0].container} last exited {when}."]


def _deadline(deadline: datetime, now: datetime) -> str:
    overdue = int((now - deadline).total_seconds())
    when = f"passed {span(overdue)} ago" if overdue > 0 else f"is {format_time(deadline)}"
    return f"The deadline of its deletion {when}."


def _behind(root: Cause, lead: str, wait: WaitCause) -> WaitCause:
    """Make `root` the cause. The cause that the filters found becomes a fact that begins with `lead`."""
    assert wait.cause is not None
    cause = replace(root, facts=wait.cause.as_facts(lead), public=root.message, mentions=wait.cause.mentions)
    return replace(wait, summary=root.summary, cause=cause)
