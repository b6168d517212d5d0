"""Prints the outcomes of several schedulers side by side, as Markdown tables."""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from benchmarks.days.days import FAULTS, HARD_CASES, NAMED, Class, Day, Incident, day_named
from benchmarks.days.outcomes import REMOVALS, Outcome, Outcomes, Tally, total, what_is_worse
from benchmarks.days.rules import RULES
from benchmarks.days.users import SESSION_PATIENCE
from benchmarks.days.work import WORKFLOWS

Sides = Mapping[str, Outcomes]
"""By the title of the scheduler. All have the same days."""

_SIZES: Final = (range(2, 5), range(5, 10), range(10, 41))
_LARGE_POOL: Final = _SIZES[-1]


class _Figure(NamedTuple):
    title: str
    classes: Iterable[str]
    measure: Callable[[Tally], float]
    counts: Callable[[Day], bool] = lambda _: True


def _percent_undone(tally: Tally) -> float:
    return 100 * tally.undone / tally.count


def _percent_late(tally: Tally) -> float:
    late = sum(times for seconds, times in tally.waits.items() if seconds >= SESSION_PATIENCE)
    return 100 * (late + tally.hung) / tally.count


_FIGURES: Final = (
    _Figure("mean wait of a Workflow, s", [Class.WORKFLOW], lambda tally: tally.mean),
    _Figure("mean wait of a pull request beside a matrix, s", [Class.PULL_REQUEST], lambda tally: tally.mean),
    _Figure(
        "Workflows lost in a day with a rollout, %",
        WORKFLOWS,
        _percent_undone,
        lambda day: day.has(Incident.ROLLOUT) and day.has_guard and not day.has(*FAULTS),
    ),
    _Figure(
        "all work lost in a day with a rollout, %",
        Class,
        _percent_undone,
        lambda day: day.has(Incident.ROLLOUT) and day.has_guard and not day.has(*FAULTS),
    ),
    _Figure("work lost in a day with a broken Pod, %", Class, _percent_undone, lambda day: day.has(*FAULTS)),
    _Figure(
        "sessions that miss their first minute in pools of ten Pods or more, %",
        [Class.SESSION],
        _percent_late,
        lambda day: day.pods in _LARGE_POOL,
    ),
    _Figure("mean time to drain a Node, s", [Incident.DRAIN], lambda tally: tally.mean, lambda day: day.has_guard),
)


def print_classes(sides: Sides) -> None:
    """Print the totals of each class of work."""
    groups = {name.value: [name] for name in Class} | {"all Workflows": list(WORKFLOWS), "all work": list(Class)}
    rows = []
    for title, classes in (*groups.items(), *((name, [name]) for name in REMOVALS)):
        tallies = [total(outcomes.values(), *classes) for outcomes in sides.values()]
        if tallies[-1].count:
            rows.append([title, *_cells(tallies)])
    _print_table(_heads(sides), rows)
    paused = (sum(each.paused_seconds for each in outcomes.values()) for outcomes in sides.values())
    print(f"Healthy Pods were paused for {' / '.join(map(str, paused))} s.\n")


def print_named_days(sides: Sides) -> None:
    """Print the totals of each named day."""
    days = [name for name in NAMED if all(name in outcomes for outcomes in sides.values())]
    rows = [[name, *_cells([total([outcomes[name]], *Class) for outcomes in sides.values()])] for name in days]
    _print_table(_heads(sides), rows)


def print_rules(with_rules: Outcomes, without: Mapping[str, Outcome]) -> None:
    """Print what becomes clearly worse on each rule's day without the rule."""
    rows = []
    for name, outcome in without.items():
        findings = "; ".join(what_is_worse(with_rules[outcome.day], outcome))
        rows.append([name, RULES[name].says, outcome.day, findings or "nothing is clearly worse"])
    _print_table(["rule", "says", "day", "with it -> without it"], rows)


def _heads(sides: Sides) -> list[str]:
    return [" / ".join(sides), "count", "lost", "hung", "mean wait, s", "p90, s"]


def _cells(tallies: list[Tally]) -> list[str]:
    by_side = [(each.lost, each.hung, each.mean, each.p90) for each in tallies]
    return [str(tallies[-1].count), *(" / ".join(map(_number, values)) for values in zip(*by_side, strict=True))]


def print_figures(sides: Sides) -> None:
    """Print what users feel, over all days to which it applies, except the hard cases."""
    rows = [[figure.title, *(_with_range(figure, outcomes) for outcomes in sides.values())] for figure in _FIGURES]
    _print_table(["in brackets: the range over pools of 2-4, 5-9 and 10-40 Pods", *sides], rows)


def _with_range(figure: _Figure, outcomes: Outcomes) -> str:
    days = {name: day for name in outcomes if name not in HARD_CASES and figure.counts(day := day_named(name))}

    def measure(pods: Iterable[int]) -> float:
        tally = total((outcomes[name] for name, day in days.items() if day.pods in pods), *figure.classes)
        return figure.measure(tally) if tally.count else math.nan

    overall = _number(measure([day.pods for day in days.values()]))
    by_size = sorted(value for value in map(measure, _SIZES) if not math.isnan(value))
    return f"{overall} ({_number(by_size[0])} to {_number(by_size[-1])})" if len(by_size) > 1 else overall


def _number(value: float) -> str:
    if math.isnan(value):
        return "-"
    return f"{value:.0f}" if value >= 10 or value == int(value) else f"{value:.1f}"


def _print_table(heads: list[str], rows: list[list[str]]) -> None:
    if not rows:
        return
    widths = [max(map(len, column)) for column in zip(heads, *rows, strict=True)]
    for row in (heads, ["-" * width for width in widths], *rows):
        print("|", " | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)), "|")
    print()
