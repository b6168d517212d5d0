"""Redacts results for a caller who may not list candidates.

Such a caller still sees where its own Pod or Run is placed, and how many candidates were rejected for each reason. The
names of other items, such as the victims of a preemption, depend on another right: the right to list the items of their
namespace. `authorizing` checks the rights and calls these functions; `visible` are the namespaces that passed.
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


def redact_diagnosis(diagnosis: results.Diagnosis) -> results.Diagnosis:
    """Return the diagnosis with only the count of each reason, without candidate names or amounts."""
    reasons = [results.ReasonCount(reason.plugin, reason.reason, reason.count) for reason in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def redact_explanation(answer: ExplainResult) -> ExplainResult:
    """Return an explanation with only the reason and the counts."""
    plan = replace(answer.plan, diagnosis=redact_diagnosis(answer.plan.diagnosis), best=())
    bare = replace(answer, would_fit_if=(), remedies=(), remedies_incomplete=False, matrix=None, nearest=None)
    return replace(bare, plan=plan, cause=_public(answer.cause))


def _public(item_cause: Cause | None) -> Cause | None:
    """Return the cause as a caller sees it who may not list candidates.

    `public` is the message for such a caller, or None if nothing needs hiding. `private_facts` are the facts to hide,
    and None there means all of them.
    """
    if item_cause is None or item_cause.public is None:
        return item_cause
    facts: Sequence[str] = ()
    if item_cause.private_facts is not None:
        facts = [fact for fact in item_cause.facts if fact not in item_cause.private_facts]
    return Cause(item_cause.reason, item_cause.public, facts, missing_kind=item_cause.missing_kind)


def redact_awaited(remedies: Sequence[Remedy], visible: Container[str]) -> list[Remedy]:
    """Return remedies that name terminating items only in the `visible` namespaces. `count` still counts all."""
    return [
        replace(remedy, awaited=[item for item in remedy.awaited if item.namespace in visible]) for remedy in remedies
    ]


def redact_mentions(item_cause: Cause, visible: Container[str]) -> Cause:
    """Return a cause that names other items only in the `visible` namespaces."""
    facts = item_cause.facts
    for hidden in (mention for mention in item_cause.mentions if mention.namespace not in visible):
        facts = [fact.replace(f"{hidden.title} ", "A Pod that you may not list ") for fact in facts]
    return replace(item_cause, facts=facts, mentions=())


def redact_pending_cause(pending: PendingCause) -> PendingCause:
    """Return a cause whose summary has no labels, taints, conditions or amounts of candidates."""
    example_cause = pending.example.cause
    summary = pending.summary
    if pending.unschedulable:
        summary = ", ".join(pending.reasons)
    elif example_cause is not None and example_cause.public not in (None, example_cause.message):
        # The example's message has something to hide, so the summary may have too.
        summary = example_cause.reason
    return replace(pending, summary=summary, example=redact_explanation(pending.example))


def redact_group_plan(answer: PlanGroupResult) -> PlanGroupResult:
    """Return a group's result without the details of the topology domains and candidates that were not chosen."""
    return answer if answer.root is None else replace(answer, root=_redact_group(answer.root))


def redact_step_result(result: StepResult) -> StepResult:
    """Return a simulation result that says how many copies of a workload fit, but not where.

    The placements would reveal the candidates and their capacity.
    """
    diagnosis = None if result.diagnosis is None else redact_diagnosis(result.diagnosis)
    # `last` is the verdict on the last copy that was tried.
    has_failed = result.last.reason == SCHEDULER_ERROR  # the messages of a group then repeat the error
    group = None if result.group is None or has_failed else redact_group_plan(result.group)
    rollout = (
        None if result.rollout is None else replace(result.rollout, verdict=_redact_verdict(result.rollout.verdict))
    )
    forecast = result.forecast and replace(result.forecast, verdict=_redact_verdict(result.forecast.verdict))
    if forecast and forecast.public_fix:  # set if `fix` names a zone
        forecast = replace(forecast, fix=forecast.public_fix)
    bare = replace(result, placements={}, would_fit_if=(), diagnosis=diagnosis, group=group, forecast=forecast)
    return replace(bare, cause=_public(result.cause), last=_redact_verdict(result.last), rollout=rollout)


def _redact_verdict(verdict: Verdict) -> Verdict:
    """Hide the message of a plugin's failure: the error of a custom plugin names the candidate on which it failed."""
    return Verdict(verdict.code, verdict.reason, "a plugin fails") if verdict.reason == SCHEDULER_ERROR else verdict


def namespaces_of(answer: PreviewResult) -> set[str]:
    """Return the namespaces of the victims and awaited items. A budget shares the namespace of its victims."""
    return {victim.namespace for victim in (*answer.evictions.victims, *answer.evictions.awaited)}


def redact_evictions(answer: PreviewResult, visible: Container[str]) -> PreviewResult:
    """Return a preview that names victims and budgets only in the `visible` namespaces, and counts the others."""
    evictions = answer.evictions
    shown = replace(
        evictions,
        victims=[victim for victim in evictions.victims if victim.namespace in visible],
        awaited=[victim for victim in evictions.awaited if victim.namespace in visible],
        budgets=[budget for budget in evictions.budgets if budget.namespace in visible],
    )
    return replace(answer, evictions=shown)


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
