"""Redacts results for a caller who may not list candidates.

Such a caller still sees where its own Pod or Run is placed, and how many candidates were rejected for each reason. The
victims of a preemption are redacted by another right: that to list the items of their namespace.
"""

from collections.abc import Container, Sequence
from dataclasses import replace

from berth_server.api import results
from berth_server.api.explanation import ExplainResult, PendingCause
from berth_server.api.group_results import GroupResult, MemberResult, PlanGroupResult
from berth_server.api.preemption import PreviewResult
from berth_server.api.simulation import StepResult
from berth_server.api.verdict import Verdict
from berth_server.objects.advice import Cause, Remedy
from berth_server.objects.conditions import SCHEDULER_ERROR


def counts(diagnosis: results.Diagnosis) -> results.Diagnosis:
    """Return the diagnosis with only the count of each reason, without candidate names or amounts."""
    reasons = [results.ReasonCount(reason.plugin, reason.reason, reason.count) for reason in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def explained(answer: ExplainResult) -> ExplainResult:
    """Return an explanation with only the reason and the counts."""
    plan = replace(answer.plan, diagnosis=counts(answer.plan.diagnosis), best=())
    bare = replace(answer, would_fit_if=(), remedies=(), remedies_incomplete=False, matrix=None, nearest=None)
    return replace(bare, plan=plan, cause=_public(answer.cause))


def _public(why: Cause | None) -> Cause | None:
    if why is None or why.public is None:
        return why
    facts = () if why.private_facts is None else [fact for fact in why.facts if fact not in why.private_facts]
    return Cause(why.reason, why.public, facts, missing_kind=why.missing_kind)


def awaiting(remedies: Sequence[Remedy], visible: Container[str]) -> list[Remedy]:
    """Return remedies that name terminating items only in the `visible` namespaces. `count` includes the others."""
    return [
        replace(remedy, awaited=[item for item in remedy.awaited if item.namespace in visible]) for remedy in remedies
    ]


def mentioning(why: Cause, visible: Container[str]) -> Cause:
    """Return a cause that names other items only in the `visible` namespaces."""
    facts = why.facts
    for hidden in (mention for mention in why.mentions if mention.namespace not in visible):
        facts = [fact.replace(f"{hidden.title} ", "A Pod that you may not list ") for fact in facts]
    return replace(why, facts=facts, mentions=())


def cause(found: PendingCause) -> PendingCause:
    """Return a cause whose summary has no labels, taints, conditions or amounts of candidates."""
    why = found.example.cause
    summary = found.summary
    if found.unschedulable:
        summary = ", ".join(found.reasons)
    elif why is not None and why.public not in (None, why.message):
        summary = why.reason
    return replace(found, summary=summary, example=explained(found.example))


def decided(answer: PlanGroupResult) -> PlanGroupResult:
    """Return a group's result without the details of the topology domains and candidates that were not chosen."""
    return answer if answer.root is None else replace(answer, root=_group(answer.root))


def simulated(result: StepResult) -> StepResult:
    """Return a simulation result that says how many copies of a workload fit, but not where.

    The placements would reveal the candidates and their capacity.
    """
    diagnosis = None if result.diagnosis is None else counts(result.diagnosis)
    has_failed = result.last.reason == SCHEDULER_ERROR  # the messages of a group then repeat the error
    group = None if result.group is None or has_failed else decided(result.group)
    rollout = None if result.rollout is None else replace(result.rollout, verdict=_verdict(result.rollout.verdict))
    forecast = result.forecast and replace(result.forecast, verdict=_verdict(result.forecast.verdict))
    if forecast and forecast.public_fix:
        forecast = replace(forecast, fix=forecast.public_fix)
    bare = replace(result, placements={}, would_fit_if=(), diagnosis=diagnosis, group=group, forecast=forecast)
    return replace(bare, cause=_public(result.cause), last=_verdict(result.last), rollout=rollout)


def _verdict(verdict: Verdict) -> Verdict:
    """The error of a custom plugin names the candidate on which it failed."""
    return Verdict(verdict.code, verdict.reason, "a plugin fails") if verdict.reason == SCHEDULER_ERROR else verdict


def namespaces_of(answer: PreviewResult) -> set[str]:
    """Return the namespaces of the victims and awaited items. A budget shares the namespace of its victims."""
    return {victim.namespace for victim in (*answer.evictions.victims, *answer.evictions.awaited)}


def previewed(answer: PreviewResult, visible: Container[str]) -> PreviewResult:
    """Return a preview that names victims and budgets only in the `visible` namespaces, and counts the others."""
    gone = answer.evictions
    shown = replace(
        gone,
        victims=[victim for victim in gone.victims if victim.namespace in visible],
        awaited=[victim for victim in gone.awaited if victim.namespace in visible],
        budgets=[budget for budget in gone.budgets if budget.namespace in visible],
    )
    return replace(answer, evictions=shown)


def _group(answer: GroupResult) -> GroupResult:
    return replace(
        answer,
        domains=(),
        nearest_miss=None,
        members=[_member(member) for member in answer.members],
        children=[_group(child) for child in answer.children],
    )


def _member(answer: MemberResult) -> MemberResult:
    return answer if answer.diagnosis is None else replace(answer, diagnosis=counts(answer.diagnosis))
