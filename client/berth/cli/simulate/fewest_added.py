"""Searches for the fewest Nodes or Runtime Pods to add so that everything fits, for `--add nodes=auto`.

Each try is a Simulate call. The search doubles the number until everything fits, and then bisects. If 5 are needed, it
tries 0, 1, 2, 4, 8, 6 and 5.
"""

from collections.abc import Awaitable, Callable
from dataclasses import replace

from berth.cli.simulate.simulation_report import SimulationReport
from berth.cli.simulate.simulation_text import LIMIT_REACHED

SimulateAdding = Callable[[int], Awaitable[SimulationReport]]
"""Simulates with the given number of added candidates."""


async def find_fewest_added(simulate_adding: SimulateAdding, max_added: int, copies: int) -> SimulationReport:
    """Return the report for the fewest added candidates. Its conclusion gives the number, or says why there is none.

    `copies` is the value of --copies: how often the whole input must fit. The results of a report are about one copy.
    """
    report = await simulate_adding(0)
    if report.answer.fits:
        return replace(report, conclusion="nothing needs to be added")

    # More than one candidate for each Pod or Run cannot help.
    item_count = copies * sum(result.items_requested for result in report.results())
    most_useful = min(max_added, item_count)
    limit = max(most_useful, 1)

    too_few = 0
    added = 0
    while not report.answer.fits:
        if any(result.reason == LIMIT_REACHED for result in report.results()):
            return replace(report, conclusion=f"the search reached a limit after adding {added}")
        if added == limit:
            return replace(report, conclusion=f"adding {added} like {_copied_candidate(report)} is not enough")
        too_few = added
        doubled = max(added * 2, 1)
        added = min(doubled, limit)
        report = await simulate_adding(added)
    return await _bisect(simulate_adding, too_few, added, report)


async def _bisect(
    simulate_adding: SimulateAdding, too_few: int, enough: int, report_of_enough: SimulationReport
) -> SimulationReport:
    while enough - too_few > 1:
        middle = (too_few + enough) // 2
        report = await simulate_adding(middle)
        if report.answer.fits:
            enough = middle
            report_of_enough = report
        else:
            too_few = middle
    return replace(report_of_enough, conclusion=f"add {enough} like {_copied_candidate(report_of_enough)}")


def _copied_candidate(report: SimulationReport) -> str:
    """Return the name of the candidate that the server has copied for `auto`, which is the last of the additions."""
    return report.answer.added[-1].like
