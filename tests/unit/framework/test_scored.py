"""Scores normalized over the feasible rows, when a row with the minimum or maximum joins or leaves that set."""

import pytest

from berth_server.framework.engine import Engine
from berth_server.kinds.pod.model.node import candidate_of
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from testkit.objects.decoded import PROFILE, node, pod, state_of

MILD = [{"key": key, "effect": "PreferNoSchedule"} for key in "mno"]
LIKES_THE_SECOND = {
    "nodeAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {"weight": 1, "preference": {"matchExpressions": [{"key": "wanted", "operator": "Exists"}]}}
        ]
    }
}
"""Adds 200 to the total. Each taint costs 300, 150 or 100 when the worst feasible Node has 1, 2 or 3 taints."""


@pytest.mark.parametrize(
    ("full", "then_full", "want"),
    [
        pytest.param("", "", "mild-1", id="one taint of two costs less than the affinity is worth"),
        pytest.param("", "mild-2", "mild-0", id="the worst leaves: one taint of one costs more"),
        pytest.param("mild-2", "", "mild-1", id="the worst joins"),
        pytest.param("mild-2", "mild-2", "mild-0", id="the worst stays away"),
        pytest.param("", "mild-0 mild-2", "mild-1", id="both ends leave: one is left"),
        pytest.param("mild-0 mild-1 mild-2", "", "mild-1", id="all join those that were none"),
        pytest.param("mild-0 mild-1 mild-2", "mild-2", "mild-0", id="some join those that were none"),
        pytest.param("", "mild-0 mild-1 mild-2", "", id="none is left"),
    ],
)
def test_what_is_kept_is_scaled_by_the_ends_of_those_that_are_feasible(full: str, then_full: str, want: str) -> None:
    """An engine with cached results makes the same choice as a fresh engine."""
    state, engine, asked = state_of(), Engine(PROFILE), pod(affinity=LIKES_THE_SECOND)
    for number in range(3):
        labels = {"wanted": "yes"} if number == 1 else {}
        there = node(f"mild-{number}", labels=labels, room={"pods": "1"}, taints=MILD[:number])
        state.put_candidate(candidate_of(there), monotonic=0.0, wall=0)
    _fill(state, full)
    _chosen(engine, state, asked)
    _fill(state, then_full)

    assert _chosen(engine, state, asked) == _chosen(Engine(PROFILE), state, asked) == want
    assert len(engine.classes) == 1


def _fill(state: ClusterState, full: str) -> None:
    """Put a Pod on each named Node and empty the others, one Node at a time."""
    for number in range(3):
        name = f"mild-{number}"
        if name in full.split():
            state.put_item(pod(f"on-{name}", on=name, cpu="1"))
        else:
            state.remove_item(f"on-{name}")
        state.take_events()


def _chosen(engine: Engine, state: ClusterState, asked: Item) -> str:
    view = state.view(asked)
    row = engine.decide(engine.cycle(asked, view)).row
    return view.columns.names[row] if row >= 0 else ""
