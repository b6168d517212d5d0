"""Decisions on gangs in process, on 5,000 candidates in 50 racks. Every rack is tried. Rates are in yardsticks."""

from collections.abc import Coroutine, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from benchmarks.in_process.node_decisions import item_of, node_state
from benchmarks.support import node_worlds
from benchmarks.support.measure import Figure, fixed_work, rates
from benchmarks.support.worlds import KINDS, POOL, item, state_of
from berth_server.framework.engine import Engine
from berth_server.framework.profile import build
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluation import evaluate
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Leaf
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit.groups.training import created_by, system_pods

CANDIDATES: Final = 5_000
RACKS: Final = 50
MEMBERS: Final = 1_000
RACK: Final = "example.com/rack"
MIXED: Final = 500
SHAPES: Final = (
    {"gpu": 1, "memory": 2**30},
    {"runs": 1},
    {"runs": 2, "memory": 2**29},
    {"runs": 4, "gpu": 2},
    {"memory": 2**31},
)


def gangs() -> Iterator[Figure]:
    """Yield all figures of this module."""
    state = _in_racks(state_of(CANDIDATES))
    in_turns = [number % len(SHAPES) for number in range(MIXED)]
    yield _figure("gang of 1,000, 50 racks that all take it", state, _runs([{"runs": 1}] * MEMBERS))
    yield _figure("gang of 1,000, 50 racks, none of which takes it", state, _runs([{"gpu": 8}] * MEMBERS), fits=False)
    yield _figure("gang of 500 in five shapes, 50 racks", state, _runs([SHAPES[at] for at in sorted(in_turns)]))
    yield _figure("gang of 500 in five alternating shapes, 50 racks", state, _runs([SHAPES[at] for at in in_turns]))
    state = _in_racks(node_state())
    for pod in system_pods([node.name for node in state.candidates.values()]):
        state.put_item(item_of(pod))
    yield _figure("gang of 1,000 Pods, 50 racks", state, _pods([0] * MEMBERS))
    yield _figure("gang of 500 Pods in five shapes, 50 racks", state, _pods(sorted(in_turns)))
    yield _figure("gang of 500 Pods in five alternating shapes, 50 racks", state, _pods(in_turns))


def _runs(requests: Sequence[dict[str, int]]) -> list[Item]:
    return [item(f"member-{number}", each) for number, each in enumerate(requests)]


def _pods(shapes: Sequence[int]) -> list[Item]:
    pods = (node_worlds.pod(f"member-{index}", cpu=str(1 + shape)) for index, shape in enumerate(shapes))
    return [item_of(created_by("JobSet", "member", index, pod)) for index, pod in enumerate(pods)]


def _in_racks(state: ClusterState) -> ClusterState:
    for number, candidate in enumerate(list(state.candidates.values())):
        labels = {**(candidate.labels or {}), RACK: f"rack-{number * RACKS // CANDIDATES:02}"}
        state.put_candidate(replace(candidate, labels=labels), monotonic=0.0, wall=0)
    state.take_events()
    return state


def _figure(name: str, state: ClusterState, members: Sequence[Item], *, fits: bool = True) -> Figure:
    gang = Leaf("gang", len(members), tuple(members), key=RACK)
    kinds = KINDS if members[0].pool == POOL else node_worlds.KINDS
    engines = {kind.name: Engine(build("default", (), kind.plugins)) for kind in kinds}

    def work() -> None:
        outcome = _at_once(evaluate(PlacementContext(state, engines, kinds, Trial(state)), gang))
        assert (outcome.fits, len(outcome.tried)) == (fits, RACKS)

    speed, yardstick = rates(work, fixed_work)
    return Figure(name, speed / yardstick, f"{1000 / speed:.1f} ms")


def _at_once(evaluation: Coroutine[Any, Any, Outcome]) -> Outcome:
    try:
        evaluation.send(None)
    except StopIteration as done:
        outcome: Outcome = done.value
        return outcome
    raise AssertionError("it paused")
