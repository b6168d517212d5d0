"""What an answer tells a caller who may not list candidates: what was decided for it, and counts of all else."""

from dataclasses import replace

from berth_server.api import results
from berth_server.api.group_results import GroupResult, MemberResult, PlanGroupResult
from berth_server.api.simulation import StepResult


def counts(diagnosis: results.Diagnosis) -> results.Diagnosis:
    """Return the diagnosis without names and numbers of candidates."""
    reasons = [results.ReasonCount(each.plugin, each.reason, each.count) for each in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def decided(answer: PlanGroupResult) -> PlanGroupResult:
    """Return the decision on a tree of groups without the domains that there are besides."""
    return answer if answer.root is None else replace(answer, root=_group(answer.root))


def simulated(result: StepResult) -> StepResult:
    """Return how many copies fit, but not where: filling a pool would list its candidates and their free room."""
    diagnosis = None if result.diagnosis is None else counts(result.diagnosis)
    group = None if result.group is None else decided(result.group)
    return replace(result, placements={}, diagnosis=diagnosis, group=group)


def _group(answer: GroupResult) -> GroupResult:
    return replace(
        answer,
        domains=(),
        nearest_miss=None,
        members=[_member(each) for each in answer.members],
        children=[_group(each) for each in answer.children],
    )


def _member(answer: MemberResult) -> MemberResult:
    return answer if answer.diagnosis is None else replace(answer, diagnosis=counts(answer.diagnosis))
