"""Words the parts of a simulation's last line, which `simulation_report` joins.

An example of that line is `2 of 3 workloads fit (7 of 9 Pods), but 1 rollout may get stuck, 1 with caveats`.
The `results` that these functions take have one entry for each workload.
"""

from collections.abc import Sequence

from berth.cli.simulate.simulation_sums import caveats_of, is_runs
from berth.cli.simulate.simulation_text import LIMIT_REACHED, is_stuck, may_get_stuck
from berth.cli.wording.group_text import counted
from berth.v1 import simulation_pb2 as pb


def format_fitting_copies(copies: int, results: Sequence[pb.SimulationResult]) -> str:
    """Format how often the whole input fits, such as `3 whole copies fit`."""
    text = "1 whole copy fits" if copies == 1 else f"{copies} whole copies fit"
    has_reached_limit = any(result.reason == LIMIT_REACHED for result in results)
    return f"at least {text}" if has_reached_limit else text


def format_fitting_workloads(results: Sequence[pb.SimulationResult]) -> str:
    """Format how many workloads fit, such as `2 of 3 workloads fit`."""
    fitting = [result for result in results if result.fits]
    verb = "fits" if len(results) == 1 else "fit"
    return f"{len(fitting)} of {counted(len(results), 'workload')} {verb}"


def format_placed_items(results: Sequence[pb.SimulationResult]) -> str:
    """Format how many items were placed, such as `7 of 9 Pods` or `3 of 3 Pods and Runs`."""
    placed = sum(result.items_placed for result in results)
    requested = sum(result.items_requested for result in results)

    kinds = {"Run" if is_runs(result) else "Pod" for result in results}
    nouns = sorted(kinds) or ["Pod"]
    if requested != 1:
        nouns = [f"{noun}s" for noun in nouns]
    return f"{placed} of {requested} {' and '.join(nouns)}"


def format_stuck_changes(rollouts: Sequence[pb.SimulationResult], drained: Sequence[pb.SimulationResult]) -> list[str]:
    """Return clauses such as `2 rollouts would get stuck` and `the drain may get stuck`."""
    clauses = []
    stuck = [result for result in rollouts if is_stuck(result)]
    if stuck:
        clauses.append(f"{counted(len(stuck), 'rollout')} would get stuck")
    uncertain = [result for result in rollouts if may_get_stuck(result)]
    if uncertain:
        clauses.append(f"{counted(len(uncertain), 'rollout')} may get stuck")

    if any(is_stuck(result) for result in drained):
        clauses.append("the drain would get stuck")
    elif any(may_get_stuck(result) for result in drained):
        clauses.append("the drain may get stuck")
    return clauses


def count_with_caveats(results: Sequence[pb.SimulationResult]) -> int:
    """Return how many results have a caveat that the last line does not mention otherwise."""
    count = 0
    for result in results:
        # What a forecast depends on is also among the caveats, but "may get stuck" has covered that.
        if any(caveat != result.forecast.depends_on for caveat in caveats_of(result)):
            count += 1
    return count


def format_running_pods_note(running_pods: int) -> str:
    """Say that a workload was placed beside its running Pods, although the user may have meant to replace them."""
    verb = "runs" if running_pods == 1 else "run"
    return f"counted in addition to {counted(running_pods, 'Pod')} that already {verb}, see simulate --update"


def format_new_workloads_note(new_workloads: int) -> str:
    """Say that an update found nothing to replace for some workloads."""
    verb = "counts" if new_workloads == 1 else "count"
    return f"no running Pods were found for {counted(new_workloads, 'workload')}, which {verb} as new"
