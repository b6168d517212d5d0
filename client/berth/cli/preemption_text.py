"""Formats the preview of a preemption as text. It must not call a server or print."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from berth.cli.group_text import counted
from berth.cli.item_text import caveat
from berth.cli.table import Table, printable, some
from berth.v1 import preemption_pb2 as pb

CAVEAT: Final = "DefaultPreemption"
"""The caveat of an answer that ignores preemption. A preview replaces it."""
_NAMES_WIDTH: Final = 96
_MAX_LISTED: Final = 5000


def lines(answer: pb.PreviewPreemptionResponse) -> list[str]:
    """Return the lines of `berth preempt`."""
    is_evaluated = answer.outcome not in (pb.PREEMPTION_OUTCOME_NOT_EVALUATED, pb.PREEMPTION_OUTCOME_SCHEDULED)
    head = [f"{answer.title} has priority {answer.priority}. {answer.message}" if is_evaluated else answer.message]
    parts = [
        head,
        _table("Victims", answer.victims, answer.victim_count),
        _table("Already terminating", answer.awaited, answer.awaited_count),
        list(_budgets(answer)),
        _placement(answer),
        [*map(caveat, answer.caveats), *answer.notes],
    ]
    return [printable(line) for part in parts if part for line in ("", *part)][1:]


def is_relevant(answer: pb.PreviewPreemptionResponse) -> bool:
    """Whether a preview is worth a line in an explanation. It is not if nothing has a lower priority."""
    if answer.victim_count or answer.awaited_count:
        return True
    return answer.outcome == pb.PREEMPTION_OUTCOME_UNSCHEDULABLE and answer.reason != "NoLowerPriority"


def summary(answer: pb.PreviewPreemptionResponse, *, wide: bool = False) -> Iterator[str]:
    """Yield the outcome, and the first victims by name. With `wide`, yield all of them in a table."""
    yield answer.message
    if wide:
        yield from (f"  {line}" for line in _table("Victims", answer.victims, answer.victim_count))
    elif answer.victims:
        names = [f"{each.namespace}/{each.name}" for each in answer.victims[:_NAMES_WIDTH]]
        shown = some(names, _NAMES_WIDTH).partition(", +")[0]
        more = answer.victim_count - len(shown.split(", "))
        yield f"  Victims: {shown}" + (f" and {more} more" if more else "")
    elif answer.victim_count:
        yield f"  Victims: {_left_out(0, answer.victim_count)[0]}"
    yield from (f"  {line}" for line in (*_budgets(answer), *answer.notes))


def merged(answers: Iterable[pb.PreviewPreemptionResponse]) -> pb.PreviewPreemptionResponse:
    """Add up the evictions of several steps of a simulation. A budget counts from the step that first breaks it."""
    total = pb.PreviewPreemptionResponse(outcome=pb.PREEMPTION_OUTCOME_FITS)
    budgets: dict[tuple[str, str], pb.BrokenBudget] = {}
    for each in answers:
        total.victims.extend(each.victims)
        total.awaited.extend(each.awaited)
        for budget in each.broken_budgets:
            if (key := (budget.namespace, budget.name)) in budgets:
                budgets[key].evictions += budget.evictions
                total.broken_budget_count -= 1
            else:
                total.broken_budgets.append(budget)
                budgets[key] = total.broken_budgets[-1]
        total.victim_count += each.victim_count
        total.awaited_count += each.awaited_count
        total.broken_budget_count += each.broken_budget_count
        total.budget_violations += each.budget_violations
    if total.victim_count or total.awaited_count:
        total.outcome = pb.PREEMPTION_OUTCOME_EVICTS if total.victim_count else pb.PREEMPTION_OUTCOME_WAITS
        total.message = f"Preemption would make {counted(total.victim_count, 'eviction')}."
    return total


def _table(title: str, items: Sequence[pb.Victim], count: int) -> list[str]:
    if not count:
        return []
    where = "NODE" if all(each.kind == "Pod" for each in items) else "ON"
    head = ["NAMESPACE", "NAME", where, "PRIORITY", "OWNER", "EVICTED-WITH"]
    rows = [[each.namespace, each.name, each.candidate, str(each.priority), each.owner, each.unit] for each in items]
    kept = [at for at in range(len(head)) if any(row[at] for row in rows)]
    table = Table([head[at] for at in kept], [[row[at] for at in kept] for row in rows])
    return [f"{title}:", *(f"  {line}" for line in (*(table.lines() if rows else ()), *_left_out(len(items), count)))]


def _budgets(answer: pb.PreviewPreemptionResponse) -> Iterator[str]:
    if answer.broken_budget_count:
        yield "Broken budgets:"
    for each in answer.broken_budgets:
        yield f"  {each.namespace}/{each.name}: {counted(each.evictions, 'eviction')}, {each.allowed} allowed"
    yield from (f"  {line}" for line in _left_out(len(answer.broken_budgets), answer.broken_budget_count))


def _left_out(shown: int, count: int) -> list[str]:
    if shown >= count:
        return []
    why = "" if shown >= _MAX_LISTED else " in namespaces that you may not list"
    return [f"{count - shown}{' more' if shown else ''}{why}"]


def _placement(answer: pb.PreviewPreemptionResponse) -> list[str]:
    if not answer.placements:
        return []
    where = "NODE" if all(each.kind == "Pod" for each in answer.placements) else "ON"
    table = Table(["NAME", where], [[each.name, each.candidate] for each in answer.placements])
    left = [f"{counted(answer.unplaced)} would stay Pending."] if answer.unplaced else []
    return ["Placement:", *(f"  {line}" for line in (*table.lines(), *left))]
