"""Looks behind the cause that the filters have found, and adds remedies to an explanation.

"Insufficient cpu" may be only a symptom. If a terminating Pod holds that cpu, the root cause is "it waits for a
terminating Pod", and nothing needs to change. If the Pod has an earlier template that its StatefulSet does not replace,
the root cause is that. The filters' cause then becomes one of the facts.

A bound Pod may wait too, for a volume that another Pod has on another Node. That case is also handled here.
"""

from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple

from berth.durations import span
from berth_server.api.explanation import ExplainResult
from berth_server.api.requests import ItemRef
from berth_server.api.verdict import VerdictCode
from berth_server.framework.standing import REASON as RESERVED_FOR_WAITING
from berth_server.inspection.advice import attached_volumes, unready, wording
from berth_server.inspection.advice.cause_text import describe_conditions
from berth_server.inspection.controllers.census import OwnerKey, is_left_outdated
from berth_server.inspection.controllers.kubelet import VolumeUse
from berth_server.inspection.explain.causes import CauseFinder
from berth_server.inspection.explain.explainer import ExplainedItem
from berth_server.inspection.explain.reason import FitReason
from berth_server.inspection.explain.run_notes import ASSUMED_ORDER
from berth_server.inspection.explain.wait_cause import WaitCause
from berth_server.inspection.remedies.pending import RemedyFinder
from berth_server.inspection.remedies.pending_set import Goal
from berth_server.inspection.remedies.runs import SEE_ESTIMATE
from berth_server.inspection.remedies.search import Remedies
from berth_server.kinds.pod.model.node import facts_of
from berth_server.kinds.pod.plugins.culprits import join_first_few
from berth_server.objects.advice import Cause, RemedyKind
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item, Stage
from berth_server.objects.timestamps import format_time, instant
from berth_server.objects.workload import revision_name
from berth_server.placement.context.reader import Reader

_WAITING_FOR_TERMINATION: Final = "WaitingForTermination"
_REASONS_THAT_MORE_NODES_MAY_FIX: Final = (FitReason.MEMBER_OF_GROUP.value, wording.INSUFFICIENT, wording.TOO_SMALL)
"""With these causes, the owner of a group may be waiting for an autoscaler."""
_REASONS_THAT_HIDE_NO_NODE: Final = (wording.UNHEALTHY, RESERVED_FOR_WAITING)
"""The first names an unhealthy Node already. With the second, the healthy Nodes have enough capacity."""
_BLOCKS_ITSELF: Final = (
    "The rollout blocks itself: the Deployment keeps the old Pod until the new one is ready."
    " The strategy Recreate stops the old Pods first, with an outage."
)


class _VolumeConflict(NamedTuple):
    """A volume that a Pod needs, and the other Pod that has it."""

    volume_user: Item
    volume: VolumeUse


class Advisor:
    """Serves one call. A Run gets remedies too, but its rejections serve as its cause."""

    def __init__(self, reader: Reader, causes: CauseFinder, remedies: RemedyFinder, *, knows_settings: bool) -> None:
        self._knows_settings = knows_settings
        self.causes = causes
        self._reader = reader
        self._remedies = remedies

    async def root_cause(self, item: Item, ref: ItemRef) -> WaitCause:
        """Return why an item of the cluster waits, in enough detail to group it with others."""
        wait = await self.causes.shared_cause(item)
        conflict = self._find_volume_conflict(item, wait)
        if conflict is not None:
            return _with_volume_as_cause(wait, item, conflict)
        if self._needs_remedy(item, wait):
            return await self._look_behind_rejection(item, ref, wait)
        return wait

    async def add_advice(self, explained: ExplainedItem, ref: ItemRef) -> ExplainResult:
        """Add the cause and the remedies to an item's answer. `ref` is how the request names the item."""
        item, wait, answer = explained
        conflict = self._find_volume_conflict(item, wait)
        if conflict is not None:
            wait = _with_volume_as_cause(wait, item, conflict)
            return await self._advise_on_volume(answer, Goal(item, ref), conflict.volume_user, wait)

        if wait.cause is not None:
            facts = await self._facts_of_pod(item, answer.now)
            wait = wait.with_facts(*facts)
        if self._needs_remedy(item, wait):
            return await self._advise_on_rejection(answer, item, ref, wait)
        if self._kind_has_remedies(item):
            return replace(answer, cause=wait.cause)
        if wait.unschedulable and wait.verdict.code is VerdictCode.UNSCHEDULABLE:
            remedies = await self._remedies.runs.find(Goal(item, ref, domain=wait.domain))
            has_competitors = any(remedy.steps for remedy in remedies.proven)
            if has_competitors and item.share is None and not self._knows_settings:
                answer = replace(answer, notes=[ASSUMED_ORDER, *answer.notes])
            if remedies.incomplete and not remedies.proven:
                answer = replace(answer, notes=[SEE_ESTIMATE, *answer.notes])
            return _with_remedies(answer, replace(wait, cause=None), remedies)
        return answer

    def _needs_remedy(self, item: Item, wait: WaitCause) -> bool:
        """Whether the item does not fit, and its kind can propose remedies."""
        is_rejected = wait.unschedulable and wait.verdict.code is VerdictCode.UNSCHEDULABLE
        return is_rejected and wait.cause is not None and self._kind_has_remedies(item)

    def _kind_has_remedies(self, item: Item) -> bool:
        return self._reader.kind(item).advice.describes_causes

    async def _advise_on_rejection(
        self, answer: ExplainResult, item: Item, ref: ItemRef, rejection: WaitCause
    ) -> ExplainResult:
        wait = await self._look_behind_rejection(item, ref, rejection)
        assert wait.cause is not None
        reason = wait.cause.reason
        goal = Goal(item, ref, is_surplus=wait.is_surplus, domain=wait.domain)

        if reason == _WAITING_FOR_TERMINATION:
            remedies = await self._remedies.find_waiting(goal)
        else:
            remedies = await self._remedies.find_changes(goal)

        facts = []
        if reason in _REASONS_THAT_MORE_NODES_MAY_FIX:
            facts += await self._remedies.facts_of_autoscalers(goal)
        facts += await self._remedies.facts_of_controller(item)
        return _with_remedies(answer, wait.with_facts(*facts), remedies)

    async def _look_behind_rejection(self, item: Item, ref: ItemRef, rejection: WaitCause) -> WaitCause:
        """Return the deeper cause if the item is outdated, or waits for terminating items or for a dead Node."""
        if is_left_outdated(item, self._reader.state):
            return _with_outdated_template_as_cause(rejection)

        # The end of other items cannot help an item that would not fit an empty cluster. For a group's member that is
        # not certain, because other members may meet its affinity.
        goal = Goal(item, ref, rejection.is_surplus)
        if item.group or not rejection.fits_no_empty_cluster:
            waiting = await self._remedies.find_waiting(goal)
            if waiting.proven:
                return _with_termination_as_cause(rejection, item.kind, awaited_count=waiting.proven[0].count)

        assert rejection.cause is not None
        if rejection.cause.reason in _REASONS_THAT_HIDE_NO_NODE:
            return rejection
        missed_nodes = await self._remedies.find_missed_nodes(goal)
        if not missed_nodes:
            return rejection
        # Who would get a Node depends on the order and the times at which Nodes return, so Berth does not predict it.
        if await self._remedies.has_work_ahead(item):
            return _with_dead_nodes_as_fact(rejection, missed_nodes)
        return _with_dead_nodes_as_cause(rejection, missed_nodes)

    def _find_volume_conflict(self, item: Item, wait: WaitCause) -> _VolumeConflict | None:
        if wait.cause is None:
            return None
        # `public` is a second wording for callers who may not list Nodes, so only a cause about a Node has it.
        is_about_node = wait.cause.public is not None or wait.cause.reason == unready.NODE_GONE
        if is_about_node:
            return None  # trouble with the Pod's own Node goes first
        user_and_volume = attached_volumes.find_volume_user(item, self._reader.state)
        return _VolumeConflict(*user_and_volume) if user_and_volume else None

    async def _advise_on_volume(
        self, answer: ExplainResult, goal: Goal, volume_user: Item, wait: WaitCause
    ) -> ExplainResult:
        """Add to the answer what would free the volume that `volume_user` has. A terminating Pod needs no help."""
        if volume_user.terminating:
            return _with_remedies(answer, wait, Remedies())

        remedies = Remedies()
        if _are_revisions_of_one_deployment(goal.item, volume_user):
            # See whether the rollout ends by itself, or with a higher maxUnavailable.
            remedies = await self._remedies.find_end_of_rollout(goal)
            ends_by_itself = any(remedy.kind is RemedyKind.WAIT for remedy in remedies.proven)
            if not ends_by_itself:
                wait = wait.with_facts(_BLOCKS_ITSELF)
        if not remedies.proven:
            wait = wait.with_facts(attached_volumes.SHARING_ADVICE)
        return _with_remedies(answer, wait, remedies)

    async def _facts_of_pod(self, item: Item, now: datetime) -> list[str]:
        """Return sentences about a Pod's last restart, and about its deletion or its template."""
        facts = _facts_of_last_restart(item, now)
        end_of_grace_period = item.gone_by
        if end_of_grace_period:
            facts.append(_describe_deletion_deadline(instant(end_of_grace_period), now))
        elif item.stage is Stage.ACTIVE:
            facts += await self._facts_of_template(item)
        return facts

    async def _facts_of_template(self, item: Item) -> list[str]:
        """Return a sentence if a bound Pod has an earlier template than its controller."""
        census = await self._remedies.rollouts.census_of(item)
        state = self._reader.state
        if census is None or not census.stored:
            return []  # the controller's templates are not known
        if census.revision_of(item) == census.model(state).target_revision:
            return []  # the Pod has the current template
        fact = f"It has an earlier template of its {census.key.kind}"
        if is_left_outdated(item, state):
            fact += f", which does not replace it: delete pod/{item.name}"
        return [f"{fact}."]


def _with_remedies(answer: ExplainResult, wait: WaitCause, remedies: Remedies) -> ExplainResult:
    return replace(
        answer,
        cause=wait.cause,
        remedies=remedies.proven,
        remedies_incomplete=remedies.incomplete,
        would_fit_if=[remedy.phrase for remedy in remedies.proven],
    )


def _are_revisions_of_one_deployment(pod: Item, other: Item) -> bool:
    """Whether two Pods belong to different ReplicaSets of the same Deployment."""
    controller = OwnerKey.of_item(pod)
    if controller.kind != "Deployment" or controller != OwnerKey.of_item(other):
        return False
    return revision_name(pod) != revision_name(other)


def _with_volume_as_cause(wait: WaitCause, pod: Item, conflict: _VolumeConflict) -> WaitCause:
    cause = attached_volumes.cause(pod, conflict.volume_user, conflict.volume)
    return replace(wait, summary=cause.summary, cause=cause)


def _with_outdated_template_as_cause(rejection: WaitCause) -> WaitCause:
    clause = "it has an earlier template, and its StatefulSet does not replace it"
    summary = "an earlier template, which the StatefulSet does not replace"
    return _with_root_cause(rejection, Cause("OutdatedPod", clause, summary=summary), lead="With that template")


def _with_termination_as_cause(rejection: WaitCause, kind: str, awaited_count: int) -> WaitCause:
    clause = f"it waits for a terminating {kind}" if awaited_count == 1 else f"it waits for terminating {kind}s"
    summary = f"waiting for terminating {kind}s ({rejection.summary})"
    return _with_root_cause(rejection, Cause(_WAITING_FOR_TERMINATION, clause, summary=summary), lead="For now")


def _with_dead_nodes_as_cause(rejection: WaitCause, nodes: list[Candidate]) -> WaitCause:
    names = join_first_few(node.name for node in nodes)
    if len(nodes) == 1:
        clause = f"Node {names} is down, and the Pod would fit if that Node were back"
    else:
        clause = f"the Nodes {names} are down, and the Pod would fit if they were back"
    summary = f"a Node is down ({rejection.summary})"
    root = Cause(wording.UNHEALTHY, clause, describe_conditions(nodes[0]), summary=summary, public="a Node is down")
    return _with_root_cause(rejection, root, lead="For now")


def _with_dead_nodes_as_fact(rejection: WaitCause, nodes: list[Candidate]) -> WaitCause:
    names = join_first_few(map(_name_with_downtime, nodes))
    subject, them = (f"Node {names} is", "it") if len(nodes) == 1 else (f"The Nodes {names} are", "them")
    # "With", because a part of the work may go to healthy Nodes.
    fact = f"{subject} down. This work would fit with {them}, but other work is ahead in the queue."

    cause = rejection.cause
    assert cause is not None
    # Only a caller who may list Nodes gets the new fact. The others stay as private as they are.
    private_facts = () if cause.public is None else cause.private_facts
    cause = replace(
        cause,
        facts=[fact, *cause.facts],
        public=cause.public or cause.message,
        private_facts=None if private_facts is None else [fact, *private_facts],
    )
    return replace(rejection, cause=cause)


def _name_with_downtime(node: Candidate) -> str:
    since = facts_of(node).unready_since
    return f"{node.name} (not ready since {format_time(instant(since))})" if since else node.name


def _with_root_cause(rejection: WaitCause, root: Cause, lead: str) -> WaitCause:
    """Make `root` the cause. The cause that the filters found becomes a fact that begins with `lead`."""
    symptom = rejection.cause
    assert symptom is not None
    facts = [*root.facts, *symptom.as_facts(lead)]
    cause = replace(root, facts=facts, public=root.public or root.message, mentions=symptom.mentions)
    return replace(rejection, summary=root.summary, cause=cause)


def _facts_of_last_restart(item: Item, now: datetime) -> list[str]:
    """Return a sentence on when a Pod last restarted, if known. That tells a crash loop from last month's reboot."""
    restarts = unready.restarts_of(item)
    if not restarts:
        return []
    latest = restarts[0]
    if not latest.restarted_at:
        return []
    exited_at = instant(latest.restarted_at)
    seconds_ago = int((now - exited_at).total_seconds())
    when = f"{span(seconds_ago)} ago" if seconds_ago > 0 else f"at {format_time(exited_at)}"
    return [f"Its container {latest.container} last exited {when}."]


def _describe_deletion_deadline(deadline: datetime, now: datetime) -> str:
    seconds_overdue = int((now - deadline).total_seconds())
    if seconds_overdue > 0:
        return f"The deadline of its deletion passed {span(seconds_overdue)} ago."
    return f"The deadline of its deletion is {format_time(deadline)}."
