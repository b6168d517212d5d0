"""Formats the preview of a preemption as text. It must not call a server or print.

A preview has the *victims* that would be evicted, the *awaited* items that are already terminating, the
PodDisruptionBudgets that would be broken, and the placement. Each list comes with a count, which is larger than the
list if the list was cut or the user may not see some entries.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from berth.cli.group_text import counted
from berth.cli.item_text import caveat
from berth.cli.lines import Line, indented
from berth.cli.table import Table, cut, printable
from berth.v1 import preemption_pb2 as pb

CAVEAT: Final = "not_judged: DefaultPreemption (see berth preempt --dry-run)"
"""The caveat of an answer that ignores preemption. A preview replaces it."""
_NAMES_WIDTH: Final = 88
_MAX_LISTED: Final = 5000
"""The length at which the server cuts a list. A shorter list is incomplete only for lack of rights."""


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
    paragraphs = [part for part in parts if part]
    # An empty line precedes each paragraph but the first.
    return [printable(line) for paragraph in paragraphs for line in ("", *paragraph)][1:]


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
        yield from indented(_table("Victims", answer.victims, answer.victim_count))
    elif answer.victim_count:
        yield from indented([f"Victims: {_first_victims(answer)}"])
    yield from indented([*_budgets(answer), *answer.notes])


def _first_victims(answer: pb.PreviewPreemptionResponse) -> str:
    """Name the victims that fit on a line, at least one, and count the others."""
    # Every name takes at least a character, so more victims than this cannot fit.
    names = [f"{victim.namespace}/{victim.name}" for victim in answer.victims[:_NAMES_WIDTH]]
    if not names:
        (hidden_count,) = _left_out(shown=0, count=answer.victim_count)
        return hidden_count
    while len(names) > 1 and len(", ".join(names)) > _NAMES_WIDTH:
        names.pop()
    more = answer.victim_count - len(names)
    return cut(", ".join(names), _NAMES_WIDTH) + (f" and {more} more" if more else "")


def merged(answers: Iterable[pb.PreviewPreemptionResponse]) -> pb.PreviewPreemptionResponse:
    """Add up the evictions of several steps of a simulation. A budget counts from the step that first breaks it."""
    total = pb.PreviewPreemptionResponse(outcome=pb.PREEMPTION_OUTCOME_FITS)
    budgets: dict[tuple[str, str], pb.BrokenBudget] = {}
    for answer in answers:
        total.victims.extend(answer.victims)
        total.awaited.extend(answer.awaited)
        for budget in answer.broken_budgets:
            if (key := (budget.namespace, budget.name)) in budgets:
                budgets[key].evictions += budget.evictions
                total.broken_budget_count -= 1  # the sum below would count this budget again
            else:
                total.broken_budgets.append(budget)
                budgets[key] = total.broken_budgets[-1]
        total.victim_count += answer.victim_count
        total.awaited_count += answer.awaited_count
        total.broken_budget_count += answer.broken_budget_count
        total.budget_violations += answer.budget_violations
    if total.victim_count or total.awaited_count:
        total.outcome = pb.PREEMPTION_OUTCOME_EVICTS if total.victim_count else pb.PREEMPTION_OUTCOME_WAITS
        total.message = f"Preemption would make {counted(total.victim_count, 'eviction')}."
    return total


def _table(title: str, items: Sequence[pb.Victim], count: int) -> list[str]:
    """Return a titled table of `items`, of which there are `count` in all. Empty columns are left out."""
    if not count:
        return []
    where = "NODE" if all(item.kind == "Pod" for item in items) else "ON"
    head = ["NAMESPACE", "NAME", where, "PRIORITY", "OWNER", "EVICTED-WITH"]
    # `unit` names the group of disruption mode `all` with which a victim is evicted.
    rows = [[item.namespace, item.name, item.candidate, str(item.priority), item.owner, item.unit] for item in items]
    filled = [column for column in range(len(head)) if any(row[column] for row in rows)]
    table = Table([head[column] for column in filled], [[row[column] for column in filled] for row in rows])
    lines = list(table.lines()) if rows else []
    lines += _left_out(len(items), count)
    return [f"{title}:", *(f"  {line}" for line in lines)]


def _budgets(answer: pb.PreviewPreemptionResponse) -> Iterator[str]:
    if answer.broken_budget_count:
        yield "Broken budgets:"
    yield from indented(
        f"{budget.namespace}/{budget.name}: {counted(budget.evictions, 'eviction')}, {budget.allowed} allowed"
        for budget in answer.broken_budgets
    )
    yield from indented(_left_out(len(answer.broken_budgets), answer.broken_budget_count))


def _left_out(shown: int, count: int) -> list[str]:
    """Return a line that counts the entries which a list leaves out, or no line if the list is complete."""
    if shown >= count:
        return []
    why = "" if shown >= _MAX_LISTED else " in namespaces that you may not list"
    return [f"{count - shown}{' more' if shown else ''}{why}"]


def _placement(answer: pb.PreviewPreemptionResponse) -> list[str]:
    if not answer.placements:
        return []
    where = "NODE" if all(placement.kind == "Pod" for placement in answer.placements) else "ON"
    table = Table(["NAME", where], [[placement.name, placement.candidate] for placement in answer.placements])
    left = [f"{counted(answer.unplaced)} would stay Pending."] if answer.unplaced else []
    return ["Placement:", *(f"  {line}" for line in (*table.lines(), *left))]
