"""Builds the lines that `--show` prints while the cluster changes: what was placed, has finished, or is preempted."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from berth_server.api.decisions import Decision
from berth_server.api.results import ItemSummary
from berth_server.app.demo.console_layout import line_of_names, qualified_name

_FINISHED_PHASES: Final = frozenset({"Succeeded", "Failed", "Timeout", "Cancelled"})
_MICROSECONDS_PER_SECOND: Final = 1_000_000


def describe_item_changes(
    before: Sequence[ItemSummary], after: Sequence[ItemSummary], time_of_day: str
) -> Iterator[str]:
    """Yield the lines that report the changes between two listings; none if nothing changed.

    They give the number of items in each phase, and name the items that were just placed or have just finished.
    """
    phases_before = {item.uid: item.phase for item in before}
    changed = [item for item in after if phases_before.get(item.uid) != item.phase]
    if not changed and len(before) == len(after):
        return
    yield f"{time_of_day} {_count_phases(after)}"

    assigned_before = {item.uid for item in before if item.assigned is not None}
    placed = []
    finished = []
    for item in changed:
        if item.assigned and item.uid not in assigned_before:
            placed.append(f"{qualified_name(item)} on {item.assigned.name}")
        if item.phase in _FINISHED_PHASES:
            finished.append(qualified_name(item))

    indent = " " * len(time_of_day)
    if placed:
        yield line_of_names(f"{indent}  placed: ", placed)
    if finished:
        yield line_of_names(f"{indent}  finished: ", finished)


def _count_phases(items: Sequence[ItemSummary]) -> str:
    counts = Counter(item.phase for item in items)
    waiting = counts["Pending"]
    starting = counts["Scheduled"]
    finished = sum(counts[phase] for phase in _FINISHED_PHASES)
    running = len(items) - waiting - starting - finished
    return f"{waiting:4} waiting {starting:4} starting {running:4} running {finished:4} finished"


def describe_preemptions(decisions: Sequence[Decision]) -> Iterator[str]:
    """Yield a line for each decision to evict."""
    for decision in decisions:
        preemption = decision.result.preemption
        if preemption is None or not preemption.victims:
            continue
        time_of_day = time.strftime("%H:%M:%S", time.localtime(decision.wall / _MICROSECONDS_PER_SECOND))
        prefix = f"{time_of_day}  {decision.kind} {decision.namespace}/{decision.name} preempts: "
        yield line_of_names(prefix, [f"{victim.namespace}/{victim.name}" for victim in preemption.victims])
