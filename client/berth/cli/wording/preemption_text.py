"""Formats the preview of a preemption as text. It must not call a server or print.

A preview has the items that would be evicted (`victims`), those that are already terminating (`awaited`), the gangs
that would stop, the Jobs that would fail, the PodDisruptionBudgets that would be broken, and the placement. Each list
comes with a count, which is larger than the list if the list was cut or the user may not see some entries.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from berth.cli.output.lines import Line, indented, join_paragraphs
from berth.cli.output.table import Table, cut, printable
from berth.cli.wording.group_text import counted
from berth.cli.wording.item_text import caveat
from berth.v1 import preemption_pb2 as pb

CAVEAT: Final = "not_judged: DefaultPreemption (see berth preempt --dry-run)"
"""The caveat of an answer that ignores preemption. A preview replaces it."""
_NAMES_WIDTH: Final = 88
_MAX_LISTED: Final = 5000
"""The length at which the server cuts a list. A shorter list is incomplete only for lack of rights."""


def lines(answer: pb.PreviewPreemptionResponse) -> list[str]:
    """Return the lines of `berth preempt`."""
    paragraphs = [
        [_headline(answer)],
        _victim_section("Victims", answer.victims, answer.victim_count),
        _victim_section("Already terminating", answer.awaited, answer.awaited_count),
        _gang_section(answer),
        _job_section(answer),
        list(_budget_section(answer)),
        _placement_section(answer),
        [*map(caveat, answer.caveats), *answer.notes],
    ]
    return [printable(line) for line in join_paragraphs(paragraphs)]


def _headline(answer: pb.PreviewPreemptionResponse) -> str:
    if answer.outcome in (pb.PREEMPTION_OUTCOME_NOT_EVALUATED, pb.PREEMPTION_OUTCOME_SCHEDULED):
        return answer.message
    return f"{answer.title} has priority {answer.priority}. {answer.message}"


def is_relevant(answer: pb.PreviewPreemptionResponse) -> bool:
    """Whether a preview is worth a line in an explanation.

    That is so if items would go, or if preemption cannot help for a reason other than that nothing has a lower
    priority.
    """
    if answer.victim_count or answer.awaited_count:
        return True
    return answer.outcome == pb.PREEMPTION_OUTCOME_UNSCHEDULABLE and answer.reason != "NoLowerPriority"


def summary(answer: pb.PreviewPreemptionResponse, *, wide: bool = False) -> Iterator[str]:
    """Yield the outcome, and the first victims by name. With `wide`, yield all of them in a table."""
    yield Line(answer.message, "preview")
    if wide:
        yield from indented(_victim_section("Victims", answer.victims, answer.victim_count))
    elif answer.victim_count:
        yield from indented([f"Victims: {_first_victims(answer)}"])
    yield from indented([*losses(answer), *_budget_section(answer), *answer.notes])


def losses(answer: pb.PreviewPreemptionResponse) -> list[str]:
    """Return the sections on the gangs that would stop, and the Jobs that would fail."""
    return [*_gang_section(answer), *_job_section(answer)]


def _first_victims(answer: pb.PreviewPreemptionResponse) -> str:
    """Name the victims that fit on a line, at least one, and count the others."""
    if not answer.victims:
        return _describe_left_out(shown=0, count=answer.victim_count)

    # Every name takes at least a character, so more victims than this cannot fit.
    names = [f"{victim.namespace}/{victim.name}" for victim in answer.victims[:_NAMES_WIDTH]]
    while len(names) > 1 and len(", ".join(names)) > _NAMES_WIDTH:
        names.pop()

    text = cut(", ".join(names), _NAMES_WIDTH)
    unnamed_count = answer.victim_count - len(names)
    return f"{text} and {unnamed_count} more" if unnamed_count else text


def merged(answers: Iterable[pb.PreviewPreemptionResponse]) -> pb.PreviewPreemptionResponse:
    """Add up the evictions of several steps of a simulation. A budget counts from the step that first breaks it."""
    total = pb.PreviewPreemptionResponse(outcome=pb.PREEMPTION_OUTCOME_FITS)
    for answer in answers:
        total.victims.extend(answer.victims)
        total.victim_count += answer.victim_count
        total.awaited.extend(answer.awaited)
        total.awaited_count += answer.awaited_count
        total.stopped_gangs.extend(answer.stopped_gangs)
        total.stopped_gang_count += answer.stopped_gang_count
        _add_failing_jobs(total, answer)
        _add_broken_budgets(total, answer)

    if total.victim_count or total.awaited_count:
        total.outcome = pb.PREEMPTION_OUTCOME_EVICTS if total.victim_count else pb.PREEMPTION_OUTCOME_WAITS
        total.message = f"Preemption would make {counted(total.victim_count, 'eviction')}."
    return total


def _add_failing_jobs(total: pb.PreviewPreemptionResponse, answer: pb.PreviewPreemptionResponse) -> None:
    """Add the failing Jobs of one step to `total`. A step's evictions of a Job include those of the steps before it."""
    earlier_jobs = {(job.namespace, job.name): job for job in total.failing_jobs}
    total.failing_job_count += answer.failing_job_count
    for job in answer.failing_jobs:
        if earlier := earlier_jobs.get((job.namespace, job.name)):
            earlier.evictions = max(earlier.evictions, job.evictions)
            total.failing_job_count -= 1
        else:
            total.failing_jobs.append(job)


def _add_broken_budgets(total: pb.PreviewPreemptionResponse, answer: pb.PreviewPreemptionResponse) -> None:
    """Add the broken budgets of one step to `total`."""
    earlier_budgets = {(budget.namespace, budget.name): budget for budget in total.broken_budgets}
    total.broken_budget_count += answer.broken_budget_count
    total.budget_violations += answer.budget_violations
    for budget in answer.broken_budgets:
        if earlier := earlier_budgets.get((budget.namespace, budget.name)):
            earlier.evictions += budget.evictions
            total.broken_budget_count -= 1
        else:
            total.broken_budgets.append(budget)


def _victim_section(title: str, victims: Sequence[pb.Victim], count: int) -> list[str]:
    """Return a titled table of `victims`, of which there are `count` in all."""
    if not count:
        return []
    body: list[str] = []
    if victims:
        body += _victim_table(victims).lines()
    if len(victims) < count:
        body.append(_describe_left_out(len(victims), count))
    return _below_title(title, body)


def _victim_table(victims: Sequence[pb.Victim]) -> Table:
    candidate_header = "NODE" if all(victim.kind == "Pod" for victim in victims) else "ON"
    headers = ["NAMESPACE", "NAME", candidate_header, "PRIORITY", "OWNER", "EVICTED-WITH"]
    # `unit` names the group of disruption mode `all` with which a victim is evicted.
    rows = [
        [victim.namespace, victim.name, victim.candidate, str(victim.priority), victim.owner, victim.unit]
        for victim in victims
    ]
    return _table_without_empty_columns(headers, rows)


def _table_without_empty_columns(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> Table:
    filled_columns = [column for column in range(len(headers)) if any(row[column] for row in rows)]

    def filled_cells(row: Sequence[str]) -> list[str]:
        return [row[column] for column in filled_columns]

    return Table(filled_cells(headers), [filled_cells(row) for row in rows])


def _gang_section(answer: pb.PreviewPreemptionResponse) -> list[str]:
    if not answer.stopped_gang_count:
        return []
    body = [f"{gang.namespace}/{gang.name}: {counted(gang.members, 'member')}" for gang in answer.stopped_gangs]
    if len(body) < answer.stopped_gang_count:
        body.append(_describe_left_out(len(body), answer.stopped_gang_count))
    return _below_title("Gangs that would stop", body)


def _job_section(answer: pb.PreviewPreemptionResponse) -> list[str]:
    if not answer.failing_job_count:
        return []
    body = [
        f"{job.namespace}/{job.name}: {counted(job.evictions, 'eviction')}, {job.tolerated} tolerated"
        for job in answer.failing_jobs
    ]
    if len(body) < answer.failing_job_count:
        body.append(_describe_left_out(len(body), answer.failing_job_count))
    body.append("A Job survives evictions if its podFailurePolicy ignores DisruptionTarget.")
    return _below_title("Jobs that would fail", body)


def _budget_section(answer: pb.PreviewPreemptionResponse) -> Iterator[str]:
    if answer.broken_budget_count:
        yield "Broken budgets:"
    body = [
        f"{budget.namespace}/{budget.name}: {counted(budget.evictions, 'eviction')}, {budget.allowed} allowed"
        for budget in answer.broken_budgets
    ]
    if len(answer.broken_budgets) < answer.broken_budget_count:
        body.append(_describe_left_out(len(answer.broken_budgets), answer.broken_budget_count))
    yield from indented(body)


def _describe_left_out(shown: int, count: int) -> str:
    """Count the entries that an incomplete list leaves out, as in `3 more in namespaces that you may not list`."""
    text = str(count - shown)
    if shown:
        text += " more"
    if shown < _MAX_LISTED:
        text += " in namespaces that you may not list"
    return text


def _placement_section(answer: pb.PreviewPreemptionResponse) -> list[str]:
    if not answer.placements:
        return []
    candidate_header = "NODE" if all(placement.kind == "Pod" for placement in answer.placements) else "ON"
    rows = [[placement.name, placement.candidate] for placement in answer.placements]
    body = list(Table(["NAME", candidate_header], rows).lines())
    if answer.unplaced:
        body.append(f"{counted(answer.unplaced)} would stay Pending.")
    return _below_title("Placement", body)


def _below_title(title: str, body: Sequence[str]) -> list[str]:
    indented_body = [f"  {line}" for line in body]
    return [f"{title}:", *indented_body]
