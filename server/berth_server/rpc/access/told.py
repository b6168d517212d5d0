"""What an answer tells a caller who may not list candidates: what was decided for it, and counts of all else."""

from dataclasses import replace

from berth_server.placement import answers
from berth_server.placement.group_answers import GroupAnswer, MemberAnswer, PlanGroupAnswer


def counts(diagnosis: answers.Diagnosis) -> answers.Diagnosis:
    """Return the diagnosis without names and numbers of candidates."""
    reasons = [answers.ReasonCount(each.plugin, each.reason, each.count) for each in diagnosis.reasons]
    return replace(diagnosis, reasons=reasons)


def decided(answer: PlanGroupAnswer) -> PlanGroupAnswer:
    """Return the decision on a tree of groups without the domains that there are besides."""
    return answer if answer.root is None else replace(answer, root=_group(answer.root))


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
