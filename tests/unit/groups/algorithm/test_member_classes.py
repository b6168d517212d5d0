"""Member classes: which members are interchangeable, how many fit on a row, and the order in which rows are filled."""

import json
from collections.abc import Sequence
from typing import Any

import numpy as np
import pytest

from berth_server.framework.engine import Engine
from berth_server.framework.extension_points import NO_ROW
from berth_server.groups.algorithm.batch_placer import BatchPlacer
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.evaluators import fill_rows
from berth_server.groups.algorithm.member_classes import MemberClasses
from berth_server.groups.algorithm.sort_keys import IncomparableError
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit.builders import DEFAULT_PROFILE, KINDS, MONOTONIC, avoids, candidate, item, joins, see, state_of, term
from testkit.pods import ENGINES, node_json, pod_json
from testkit.property.group_worlds import PODS

WEB = {"app": "web"}
JOINS, AVOIDS = joins(term(app="web")), avoids(term(app="x"))


def context(state: ClusterState) -> PlacementContext:
    """Build a placement context for Runs."""
    return PlacementContext(state, {"Run": Engine(DEFAULT_PROFILE)}, KINDS, Trial(state))


def alike(where: PlacementContext, found: Sequence[Item]) -> MemberClasses | None:
    """Return the members' MemberClasses if all have the same class, else None."""
    classes = MemberClasses(where, found[0])
    return classes if all(map(classes.add, found)) and len(classes.distinct) == 1 else None


async def sequence(them: MemberClasses | None) -> list[str] | None:
    """Return the candidates of the placed members in order, or None if they must be placed one by one."""
    assert them is not None
    names = them.view.columns.names
    try:
        rows = await BatchPlacer(context(state_of()), [np.arange(len(names))]).place(
            them.distinct[0], len(them.of_member)
        )
    except IncomparableError:
        return None
    return [names[row] for row in rows[0].tolist() if row != NO_ROW]


def members(*specs: dict[str, Any]) -> list[Item]:
    """Build one member from each dict of overrides."""
    return [item(f"m{number}", **spec) for number, spec in enumerate(specs)]


@pytest.mark.parametrize(
    ("found", "want"),
    [
        pytest.param(members({}, {}), True, id="the same"),
        pytest.param(members({"labels": {"i": "0"}}, {"labels": {"i": "1"}}), True, id="labels that nobody asks for"),
        pytest.param(members({}, {"requests": {"gpu": 1}}), False, id="another request"),
        pytest.param(members({}, {"runtime": "gpu"}), False, id="another pool"),
        pytest.param(members({"affinity": JOINS}, {"affinity": JOINS}), False, id="affinity"),
        pytest.param(members({"affinity": AVOIDS}, {"affinity": AVOIDS}), False, id="terms of its own"),
        pytest.param(members({}, {"affinity": JOINS}), False, id="one with affinity"),
    ],
)
def test_who_is_alike(found: Sequence[Item], *, want: bool) -> None:
    """Members share a shape only if the result for one does not depend on where another is placed."""
    assert (alike(context(state_of(candidate("p1"))), found) is not None) is want


def test_labels_that_somebody_repels() -> None:
    """A member that matches an existing Run's anti-affinity has a different shape from one that does not."""
    there = item("there", on="p1", affinity=avoids(term(app="web")))
    state = state_of(candidate("p1"), candidate("p2"), there)
    assert alike(context(state), members({}, {"labels": WEB})) is None
    assert alike(context(state), members({}, {})) is not None


def pods(*things: dict[str, Any]) -> tuple[PlacementContext, list[Item]]:
    """Build a placement context from Nodes and Pods, and return it with the Pods."""
    state = state_of()
    for thing in things:
        resource = PODS.decoder.decode(thing["kind"], json.dumps(thing).encode())
        seen = PODS["Pod"].decoding.translate(resource, monotonic=MONOTONIC, before=None)
        assert isinstance(seen, Item | Candidate)
        see(state, seen)
    return PlacementContext(state, ENGINES, PODS, Trial(state)), list(state.items.values())


SOFT = [{"key": "slow", "effect": "PreferNoSchedule"}]
HARD = [{"key": "no", "effect": "NoSchedule"}]


@pytest.mark.parametrize(
    ("taints", "want"),
    [
        pytest.param((None, None), ["n0", "n1", "n0", "n1"], id="none"),
        pytest.param((HARD, None), ["n1", "n1", "n1"], id="one that takes nobody"),
        pytest.param((SOFT, SOFT), ["n0", "n1", "n0", "n1"], id="all alike"),
        pytest.param((SOFT, None), None, id="a score that is scaled by who still takes some"),
    ],
)
async def test_pods_on_tainted_nodes(taints: Sequence[Any], want: list[str] | None) -> None:
    """A score that is normalized over the feasible rows can be batched only while it is equal on all of them."""
    nodes = [node_json(f"n{number}", cpu="3", taints=each) for number, each in enumerate(taints)]
    where, found = pods(*nodes, *(pod_json(f"m{number}") for number in range(4)))
    assert await sequence(alike(where, found)) == want


def test_a_nomination_is_for_one() -> None:
    """A nomination overrides all scores, so a nominated Pod does not share a shape."""
    where, found = pods(node_json(), pod_json("a"), pod_json("b", status={"nominatedNodeName": "n1"}))
    assert alike(where, found) is None


@pytest.mark.parametrize(
    ("capacity", "used", "want"),
    [
        pytest.param(9, 2, 7, id="what is left"),
        pytest.param(9, 9, 0, id="nothing"),
        pytest.param(MAX_UNITS, 0, 40, id="no more than there are members"),
        pytest.param(2, 5, 0, id="overcommitted"),
    ],
)
def test_room(capacity: int, used: int, want: int) -> None:
    """`room` returns exactly how many members fit on each requested row."""
    state = state_of(candidate("p1", capacity={"runs": capacity}), candidate("p2", capacity={"runs": 9}))
    for number in range(used):
        state.put_item(item(f"x{number}", on="p1"))
    them = alike(context(state), members(*[{}] * 40))
    assert them is not None
    assert fill_rows(them, np.array([0]))[0].tolist() == [want]
    assert state.view(item("z")).used.tolist() == [[used, 0]]


def test_a_large_request_does_not_wrap() -> None:
    """The total request of 2,000 huge members exceeds int64, and the count is still exact."""
    huge = 2**53 - 1
    state = state_of(candidate("p1", capacity={"runs": 9000, "mem": 5 * huge}))
    them = alike(context(state), members(*[{"requests": {"mem": huge}}] * 2000))
    assert them is not None
    assert fill_rows(them, np.array([0]))[0].tolist() == [5]


async def test_many_on_few() -> None:
    """A row can take hundreds of members, and load levels are computed as far as needed."""
    state = state_of(candidate("p1", capacity={"runs": 300}), candidate("p2", capacity={"runs": 100}))
    them = alike(context(state), members(*[{}] * 350))
    found = await sequence(them)
    assert found is not None
    # The load stays even: the large Pod gets three members for each one on the small Pod.
    assert found[:200].count("p1") == 150
    assert found[:5] == ["p1", "p1", "p1", "p2", "p1"]


async def test_loads_that_cannot_be_compared_as_integers() -> None:
    """If capacities have no usable common denominator, batch placement gives up and members are placed one by one."""
    primes = (1_000_003, 1_000_033, 1_000_037, 1_000_039)
    state = state_of(*(candidate(f"p{number}", capacity={"mem": prime}) for number, prime in enumerate(primes)))
    them = alike(context(state), members(*[{"requests": {"mem": 5}}] * 3))
    assert await sequence(them) is None
