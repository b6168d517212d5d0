"""Redacts results for a caller who may not list candidates.

Such a caller still sees where its own Pod or Run is placed, and how many candidates were rejected for each reason.
These functions check no rights themselves. The names of other items, such as the victims of a preemption, depend on
another right, and `item_redactor` hides them.
"""

from collections.abc import Sequence
from dataclasses import replace

from berth_server.api import results
from berth_server.api.explanation import ExplainResult, PendingCause
from berth_server.api.group_results import GroupResult, MemberResult, PlanGroupResult
from berth_server.api.simulation import RolloutResult, StepForecast, StepResult
from berth_server.api.verdict import Verdict
from berth_server.objects.advice import Cause
from berth_server.objects.conditions import SCHEDULER_ERROR


def redact_diagnosis(diagnosis: results.Diagnosis) -> results.Diagnosis:
    """Return the diagnosis with only the count of each reason, without candidate names or amounts."""
    reasons = [results.ReasonCount(reason.plugin, reason.reason, reason.count) for reason in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def redact_explanation(answer: ExplainResult) -> ExplainResult:
    """Return an explanation with only the reason and the counts."""
    plan = replace(answer.plan, diagnosis=redact_diagnosis(answer.plan.diagnosis), best=())
    return replace(
        answer,
        plan=plan,
        cause=_redact_cause(answer.cause),
        would_fit_if=(),
        remedies=(),
        remedies_incomplete=False,
        matrix=None,
        nearest=None,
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
