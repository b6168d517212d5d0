"""Hides the parts of a result that the caller has no right to see.

The `redact_` functions hide the candidates from a caller who may not list them, and check no rights themselves. Such a
caller still sees where its own Pod or Run is placed, and how many candidates were rejected for each reason.

`ItemRedactor` hides the Pods and Runs of other tenants. An answer about the caller's own Pod may name other items, such
as the victims of a preemption or a terminating Pod that is in the way. The caller sees such a name only if it may list
the items of that namespace.
"""

from collections.abc import Container, Sequence
from dataclasses import replace

from berth_server.api import results
from berth_server.api.explanation import ExplainResult, PendingCause
from berth_server.api.group_results import GroupResult, MemberResult, PlanGroupResult
from berth_server.api.preemption import PreviewResult
from berth_server.api.simulation import RolloutResult, StepForecast, StepResult
from berth_server.api.verdict import Verdict
from berth_server.auth import rights
from berth_server.auth.access import Authorizer
from berth_server.objects.advice import Cause, Remedy
from berth_server.objects.conditions import SCHEDULER_ERROR


def redact_diagnosis(diagnosis: results.Diagnosis) -> results.Diagnosis:
    """Return the diagnosis with only the count of each reason, without candidate names or amounts."""
    reasons = [results.ReasonCount(reason.plugin, reason.reason, reason.count) for reason in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def redact_explanation(answer: ExplainResult) -> ExplainResult:
    """Return an explanation with only the reason and the counts."""
    plan = replace(answer.plan, diagnosis=redact_diagnosis(answer.plan.diagnosis), best=())
    answer = _redact_notes(answer, visible=())
    return replace(
        answer,
        plan=plan,
        cause=_redact_cause(answer.cause),
        would_fit_if=(),
        remedies=(),
        remedies_incomplete=False,
        matrix=None,
        nearest=None,
        notes=[note for note in answer.notes if note not in answer.private_notes],
        private_notes=(),
    )


def _redact_cause(cause: Cause | None) -> Cause | None:
    """Return the cause as a caller sees it who may not list candidates."""
    if cause is None:
        return None
    public_message = cause.public
    if public_message is None:  # the cause has nothing to hide
        return cause
    return Cause(cause.reason, public_message, _public_facts(cause), missing_kind=cause.missing_kind)


def _public_facts(cause: Cause) -> Sequence[str]:
    if cause.private_facts is None:  # the cause does not say which facts are private, so all of them are
        return ()
    return [fact for fact in cause.facts if fact not in cause.private_facts]


def redact_pending_cause(pending: PendingCause) -> PendingCause:
    """Return a cause whose summary has no labels, taints, conditions or amounts of candidates."""
    return replace(pending, summary=_public_summary(pending), example=redact_explanation(pending.example))


def _public_summary(pending: PendingCause) -> str:
    if pending.unschedulable:
        return ", ".join(pending.reasons)
    cause = pending.example.cause
    if cause is None or cause.public is None or cause.public == cause.message:
        return pending.summary
    # The example's message has something to hide, so the summary may have too.
    return cause.reason


def redact_group_plan(answer: PlanGroupResult) -> PlanGroupResult:
    """Return a group's result without the details of the topology domains and candidates that were not chosen."""
    return answer if answer.root is None else replace(answer, root=_redact_group(answer.root))


def redact_step_result(result: StepResult) -> StepResult:
    """Return a simulation result that says how many copies of a workload fit, but not where.

    The placements would reveal the candidates and their capacity.
    """
    return replace(
        result,
        placements={},
        would_fit_if=(),
        diagnosis=None if result.diagnosis is None else redact_diagnosis(result.diagnosis),
        cause=_redact_cause(result.cause),
        last=_redact_verdict(result.last),
        group=_redacted_group_of(result),
        rollout=_redact_rollout(result.rollout),
        forecast=_redact_forecast(result.forecast),
    )


def _redacted_group_of(result: StepResult) -> PlanGroupResult | None:
    if result.group is None:
        return None
    # If a plugin has failed on the last copy that was tried, the group's messages repeat its error.
    if result.last.reason == SCHEDULER_ERROR:
        return None
    return redact_group_plan(result.group)


def _redact_rollout(rollout: RolloutResult | None) -> RolloutResult | None:
    if rollout is None:
        return None
    return replace(rollout, verdict=_redact_verdict(rollout.verdict))


def _redact_forecast(forecast: StepForecast | None) -> StepForecast | None:
    if forecast is None:
        return None
    fix = forecast.public_fix or forecast.fix  # `public_fix` is set if `fix` names a zone
    return replace(forecast, verdict=_redact_verdict(forecast.verdict), fix=fix)


def _redact_verdict(verdict: Verdict) -> Verdict:
    """Hide the message of a plugin's failure: the error of a custom plugin names the candidate on which it failed."""
    if verdict.reason == SCHEDULER_ERROR:
        return Verdict(verdict.code, verdict.reason, "a plugin fails")
    return verdict


def _redact_group(answer: GroupResult) -> GroupResult:
    return replace(
        answer,
        domains=(),
        nearest_miss=None,
        members=[_redact_member(member) for member in answer.members],
        children=[_redact_group(child) for child in answer.children],
    )


def _redact_member(answer: MemberResult) -> MemberResult:
    return answer if answer.diagnosis is None else replace(answer, diagnosis=redact_diagnosis(answer.diagnosis))


# --- the items of other tenants -----------------------------------------------------------------------------------


class ItemRedactor:
    """Each method finds the namespaces that a result names, checks the current caller's right there, and redacts."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._authorizer = authorizer

    async def redact_explanation(self, answer: ExplainResult) -> ExplainResult:
        """Hide the other items in the notes, the cause and the remedies."""
        named_namespaces = {other.namespace for other in answer.mentions}
        answer = _redact_notes(answer, await self._visible_among(named_namespaces))
        cause = await self._redact_cause(answer.cause)
        if not answer.remedies:
            return replace(answer, cause=cause)
        return replace(answer, cause=cause, remedies=await self.redact_remedies(answer.remedies))

    async def redact_step(self, step: StepResult) -> StepResult:
        """Hide the other items in the result for one workload of a simulation."""
        cause = await self._redact_cause(step.cause)
        if step.preemption is None:
            return replace(step, cause=cause)
        return replace(step, cause=cause, preemption=await self.redact_preview(step.preemption))

    async def redact_preview(self, answer: PreviewResult) -> PreviewResult:
        """Hide the victims of a preemption, their gangs, their Jobs and their PodDisruptionBudgets."""
        named_namespaces = _namespaces_named_in(answer)
        visible_namespaces = await self._visible_among(named_namespaces)
        if visible_namespaces == named_namespaces:
            return answer
        return _redact_evictions(answer, visible_namespaces)

    async def redact_remedies(self, remedies: Sequence[Remedy]) -> list[Remedy]:
        """Hide the terminating items whose end a remedy waits for. `count` still counts all."""
        visible = await self._visible_among({item.namespace for remedy in remedies for item in remedy.awaited})
        redacted = []
        for remedy in remedies:
            visible_items = [item for item in remedy.awaited if item.namespace in visible]
            redacted.append(replace(remedy, awaited=visible_items))
        return redacted

    async def _redact_cause(self, cause: Cause | None) -> Cause | None:
        if cause is None:
            return None
        named_namespaces = {other_item.namespace for other_item in cause.mentions}
        return _redact_mentions(cause, await self._visible_among(named_namespaces))

    async def _visible_among(self, namespaces: set[str]) -> set[str]:
        """Return the namespaces in which the caller may list items."""
        if not namespaces:
            return namespaces
        if await self._authorizer.allows(rights.ITEMS):  # a right without a namespace is cluster-wide
            return namespaces
        return {name for name in namespaces if await self._authorizer.allows(rights.ITEMS.within(name))}


def _redact_notes(answer: ExplainResult, visible: Container[str]) -> ExplainResult:
    """Return an explanation whose notes name other work only in the `visible` namespaces."""
    notes = answer.notes
    for other in answer.mentions:
        if other.namespace not in visible:
            notes = [note.replace(f"{other.title} ", "Work of another namespace ") for note in notes]
    return replace(answer, notes=notes, mentions=())


def _redact_mentions(cause: Cause, visible: Container[str]) -> Cause:
    """Return a cause that names other items only in the `visible` namespaces."""
    # A fact about another item begins with that item's title, which is replaced.
    facts = cause.facts
    for other_item in cause.mentions:
        if other_item.namespace not in visible:
            facts = [fact.replace(f"{other_item.title} ", "A Pod that you may not list ") for fact in facts]
    return replace(cause, facts=facts, mentions=())


def _namespaces_named_in(answer: PreviewResult) -> set[str]:
    """Return the namespaces of the victims and awaited items. What victims harm is in their namespace."""
    return {victim.namespace for victim in (*answer.evictions.victims, *answer.evictions.awaited)}


def _redact_evictions(answer: PreviewResult, visible: Container[str]) -> PreviewResult:
    """Return a preview that names victims, gangs, Jobs and budgets only in the `visible` namespaces, and counts all."""
    evictions = answer.evictions
    stopped_gangs = [gang for gang in evictions.stopped_gangs if gang.namespace in visible]
    failing_jobs = [job for job in evictions.failing_jobs if job.namespace in visible]
    shown = replace(
        evictions,
        victims=[victim for victim in evictions.victims if victim.namespace in visible],
        awaited=[victim for victim in evictions.awaited if victim.namespace in visible],
        stopped_gangs=stopped_gangs,
        failing_jobs=failing_jobs,
        budgets=[budget for budget in evictions.budgets if budget.namespace in visible],
    )
    return replace(answer, evictions=shown)
