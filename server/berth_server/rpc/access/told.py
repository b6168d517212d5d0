"""What an answer tells a caller who may not list candidates: what was decided for it, and counts of all else."""

from dataclasses import replace

from berth_server.placement import answers
from berth_server.placement.group_answers import GroupAnswer, MemberAnswer, PlanGroupAnswer
from berth_server.placement.simulation import StepResult


def counts(diagnosis: answers.Diagnosis) -> answers.Diagnosis:
    """Return the diagnosis without names and numbers of candidates."""
    reasons = [answers.ReasonCount(each.plugin, each.reason, each.count) for each in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def decided(answer: PlanGroupAnswer) -> PlanGroupAnswer:
    """Return the decision on a tree of groups without the domains that there are besides."""
    return answer if answer.root is None else replace(answer, root=_group(answer.root))


def simulated(result: StepResult) -> StepResult:
    """Return how many copies fit, but not where: filling a pool would list its candidates and their free room."""
    diagnosis = None if result.diagnosis is None else counts(result.diagnosis)
    group = None if result.group is None else decided(result.group)
    return replace(result, placements={}, diagnosis=diagnosis, group=group)


def _group(answer: GroupAnswer) -> GroupAnswer:
    return replace(
        answer,
        domains=(),
        nearest_miss=None,
        members=[_member(each) for each in answer.members],
        children=[_group(each) for each in answer.children],
    )


def _member(answer: MemberAnswer) -> MemberAnswer:
    return answer if answer.diagnosis is None else replace(answer, diagnosis=counts(answer.diagnosis))
