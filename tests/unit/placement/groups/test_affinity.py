"""Members whose affinity or spread constraints select other members of their own tree."""

import asyncio

import pytest

from berth_server.api.errors import Reason
from berth_server.api.results import BindOutcome
from testkit.builders import Json, avoids, joins, term
from testkit.calls.errors import reason_of
from testkit.groups.calls import bind, reserve
from testkit.groups.group_objects import RACK, composite, member_run, pod_group, room, stage
from testkit.groups.members import Members, Pods, Runs
from testkit.groups.progress import after
from testkit.harness import Harness
from testkit.pods import node_json

JOB = {"job": "j"}
TERM = {"labelSelector": {"matchLabels": JOB}, "topologyKey": RACK}
NEAR = {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [TERM]}}}
SPREAD = {"topologySpreadConstraints": [{**TERM, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]}
constraints = pytest.mark.parametrize(
    ("kind", "constraint", "rooms"),
    [
        pytest.param(Pods(), NEAR, (1, 1), id="a Pod seeds its affinity"),
        pytest.param(Pods(), SPREAD, (2, 0), id="a Pod is spread"),
        pytest.param(Runs(), {"affinity": joins(term(**JOB))}, (1, 1), id="a Run seeds its affinity"),
    ],
)


async def reserved(kind: Members, constraint: Json, rooms: tuple[int, int]) -> Harness:
    """Reserve a gang in which `b`'s constraint is satisfied when `b` is placed, but not after `c` is placed."""
    places = [*kind.place("p", rooms[0], rack="r1"), *kind.place("q", rooms[1], rack="r2")]
    harness = await stage(
        pod_group(), kind.member("b", labels=JOB, **constraint), kind.member("c", labels=JOB), *places
    )
    assert len((await reserve(harness)).reservations) == 2
    return harness


@constraints
@pytest.mark.parametrize("early", [True, False], ids=["before the call", "before the writes"])
async def test_a_later_member_does_not_undo_an_earlier_one(
    kind: Members, constraint: Json, rooms: tuple[int, int], *, early: bool
) -> None:
    """An unrelated change makes the bind check every member again, now with the whole gang in place."""
    harness = await reserved(kind, constraint, rooms)
    harness.put(node_json("elsewhere"))
    if early:
        harness.pump()
    else:
        asyncio.get_running_loop().call_soon(harness.pump)
    assert await bind(harness) == [BindOutcome.BOUND] * 2


@constraints
async def test_other_filters_still_count(kind: Members, constraint: Json, rooms: tuple[int, int]) -> None:
    """Another scheduler takes the capacity reserved for the member with the constraint."""
    harness = await reserved(kind, constraint, rooms)
    harness.put(kind.member("squatter", "other", on="p"))
    harness.pump()
    assert await reason_of(bind(harness)) is Reason.RESERVATION_CONFLICT


async def test_trees_that_differ_in_what_a_sibling_selects_are_not_alike() -> None:
    """The older tree needs two candidates, as its leader avoids its worker. It must not block the younger tree."""
    things = []
    for name, age, labels in (("old", 90, JOB), ("new", 30, {})):
        things += [composite(name, age=age), *(pod_group(f"{name}-{n}", 1, parent=name) for n in range(2))]
        things.append(member_run(f"{name}-leader", f"{name}-0", affinity=avoids(term(**JOB))))
        things.append(member_run(f"{name}-worker", f"{name}-1", labels=labels))
    harness = await stage(*things)
    await harness.drive()
    await harness.advance(30)
    harness.put(room(2))
    await after(harness, 30)
    assert set(harness.placements()) == {"ns/new-leader", "ns/new-worker"}
