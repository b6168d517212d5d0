"""Builds the `Result` of a decision. Live scheduling and replay share this module, so their results are comparable."""

from berth_server.api.decisions import Placement, Result
from berth_server.api.results import Diagnosis
from berth_server.framework.cycle import Cycle
from berth_server.groups.model.outcome import Outcome
from berth_server.state.cluster import ClusterState


def of_cycle(cycle: Cycle, row: int, diagnosis: Diagnosis) -> Result:
    """Return the result for an item placed on the candidate at index `row`. A negative index means unschedulable."""
    if row < 0:
        return Result((), diagnosis)
    item = cycle.item
    columns = cycle.view.columns
    return Result((Placement(item.kind, item.name, item.uid, columns.names[row], columns.uids[row]),), diagnosis)


def of_group(state: ClusterState, outcome: Outcome) -> Result:
    """Return the result for a tree of groups. The candidates of its placements must be in `state`."""
    placements = tuple(
        Placement(
            member.item.kind,
            member.item.name,
            member.item.uid,
            state.candidates[member.candidate].name,
            member.candidate,
        )
        for member in outcome.placed
    )
    # A tree has no counts of rejected candidates, only a message.
    return Result(placements, Diagnosis(considered=0, feasible=0, reasons=(), message=outcome.message))
