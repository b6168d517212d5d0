"""Group placement on small clusters of Runtime Pods: the numbered Workload API test vectors, and the messages."""

from typing import Any

import pytest

from berth_server.groups.model.outcome import Outcome, OutcomeCode
from berth_server.groups.model.tree import Composite, Leaf, Tree
from berth_server.objects.candidate import Candidate
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState
from testkit.builders import item, state_of
from testkit.property.group_worlds import evaluated, place, where

RACK = "rack"


def members(count: int, name: str = "m", *, start: int = 0, **spec: Any) -> tuple[Item, ...]:
    """Build identical pending members."""
    return tuple(item(f"{name}{number}", **spec) for number in range(start, start + count))


def racks(**runs: int) -> list[Candidate]:
    """Build one Runtime Pod per rack, named after the rack, with capacity for the given number of Runs."""
    return [place(name, {RACK: name}, runs=room) for name, room in runs.items()]


def running(state: ClusterState, *names: str) -> tuple[str, ...]:
    """Add a running member on each named Pod, and return the Pods' UIDs."""
    for number, name in enumerate(names):
        state.put_item(item(f"running{number}", on=name))
    return tuple(f"ns/{name}" for name in names)


@pytest.mark.parametrize(
    ("minimum", "pending", "seats", "room", "want"),
    [
        pytest.param(4, 4, 0, 3, None, id="1 minCount 4, 4 pods, room for 3"),
        pytest.param(2, 4, 0, 3, 3, id="2 minCount 2, 4 pods, room for 3"),
        pytest.param(4, 1, 3, 4, 1, id="3 minCount 4, 3 running, 1 new that fits"),
        pytest.param(4, 1, 3, 3, None, id="3 and one that does not"),
        pytest.param(4, 1, 4, 4, None, id="4 minCount 4, 4 running, 1 new that does not fit"),
        pytest.param(1, 3, 0, 0, None, id="5 basic, room for nobody"),
        pytest.param(1, 3, 0, 1, 1, id="5 basic, room for one"),
        pytest.param(4, 0, 4, 4, None, id="all run: nothing is to be done"),
    ],
)
def test_all_or_nothing(minimum: int, pending: int, seats: int, room: int, want: int | None) -> None:
    """Running members count toward the minimum, and as many members as fit are placed."""
    state = state_of(place("p1", {}, runs=room))
    outcome = evaluated(state, Leaf("g", minimum, members(pending), running(state, *["p1"] * seats)))
    assert outcome.fits == (want is not None)
    assert len(outcome.placed) == (want or 0)


def test_a_gang_goes_where_its_members_are() -> None:
    """Vector 6: a member runs in r1, which is full. The others wait although r2 is empty."""
    state = state_of(*racks(r1=1, r2=4))
    group = Leaf("g", 2, members(2), running(state, "r1"), RACK)
    outcome = evaluated(state, group)
    assert outcome.verdict is OutcomeCode.UNSCHEDULABLE
    assert [each.region for each in outcome.tried] == [((RACK, "r1"),)]
    state.put_candidate(place("q1", {RACK: "r1"}, runs=2), monotonic=0, wall=0)
    assert evaluated(state, group).region == ((RACK, "r1"),)


@pytest.mark.parametrize(
    "labels",
    [
        pytest.param(("r1", "r2"), id="two racks"),
        pytest.param(("", "r1"), id="an empty value first"),
        pytest.param(("r1", ""), id="an empty value last"),
        pytest.param(("r1", None), id="no label"),
    ],
)
def test_members_where_the_constraint_cannot_hold(labels: tuple[str | None, str | None]) -> None:
    """Vector 7: nothing is placed, regardless of the order of the members."""
    pods = [place(f"p{number}", {} if rack is None else {RACK: rack}, runs=5) for number, rack in enumerate(labels)]
    state = state_of(*pods, place("p2", {RACK: "r1"}, runs=5))
    outcome = evaluated(state, Leaf("g", 2, members(2), running(state, "p0", "p1"), RACK))
    assert (outcome.verdict, outcome.placed) == (OutcomeCode.ERROR, ())
    assert "scheduled member" in outcome.message


def test_a_member_whose_candidate_is_gone() -> None:
    """The member's domain is unknown, so the result is an error."""
    state = state_of(*racks(r1=5))
    assert evaluated(state, Leaf("g", 2, members(2), ("ns/gone",), RACK)).verdict is OutcomeCode.ERROR


def test_candidates_without_the_label_are_in_no_domain() -> None:
    """Vector 8: an empty label value counts as no label, as in kube-scheduler 1.38."""
    state = state_of(place("p0", {}, runs=9), place("p1", {RACK: ""}, runs=9))
    outcome = evaluated(state, Leaf("g", 1, members(1), key=RACK))
    assert (outcome.verdict, outcome.message) == (OutcomeCode.UNSCHEDULABLE, "no feasible placements found")


@pytest.mark.parametrize(
    ("rooms", "used", "count", "want"),
    [
        pytest.param({"r1": 4, "r2": 8}, {}, 2, "r1", id="9 both take all: the smaller one is fuller then"),
        pytest.param({"r1": 3, "r2": 40}, {}, 4, "r1", id="9 the tighter one, though it takes fewer"),
        pytest.param({"r1": 8, "r2": 8}, {}, 2, "r1", id="9 a tie goes by name"),
        pytest.param({"r1": 4, "r2": 4}, {"r2": 2}, 1, "r2", id="9 the one that is in use"),
    ],
)
def test_which_domain_is_taken(rooms: dict[str, int], used: dict[str, int], count: int, want: str) -> None:
    """The sum of two scores decides: how many members are placed, and how full the domain would be."""
    state = state_of(*racks(**rooms))
    for rack, amount in used.items():
        running(state, *[rack] * amount)
    outcome = evaluated(state, Leaf("g", min(2, count), members(count), key=RACK))
    assert outcome.region == ((RACK, want),)
    assert [each.region[-1][1] for each in outcome.tried] == sorted(rooms)


def tree(workers: int = 8) -> Composite:
    """Build the documentation's example: two required children in one zone, each within one rack."""
    return Composite(
        "training",
        2,
        (
            Leaf("driver", 1, members(1, "driver"), key=RACK),
            Leaf("workers", workers, members(workers, "worker"), key=RACK),
        ),
        "zone",
    )


def zones() -> ClusterState:
    """Build five Runtime Pods. No rack of zone a fits eight Runs; rack b1 of zone b does."""
    rooms = [
        ("n1", "a", "a1", 5),
        ("n2", "a", "a2", 4),
        ("n3", "b", "b1", 4),
        ("n4", "b", "b1", 4),
        ("n5", "b", "b2", 2),
    ]
    return state_of(*(place(name, {"zone": zone, RACK: rack}, runs=runs) for name, zone, rack, runs in rooms))


def test_zones_and_racks() -> None:
    """Vectors 10 and 21: zone a fits only one child, so zone b wins. Both children try its racks in name order."""
    outcome = evaluated(zones(), tree())
    assert outcome.region == (("zone", "b"),)
    driver, workers = outcome.children
    assert driver.region == (("zone", "b"), (RACK, "b2"))
    assert workers.region == (("zone", "b"), (RACK, "b1"))
    assert [[each.region[-1][1] for each in child.tried] for child in outcome.children] == [["b1", "b2"]] * 2
    assert len(where(outcome)) == 9
    zone_a = outcome.tried[0]
    assert (zone_a.verdict, zone_a.blocker, zone_a.placed) == (OutcomeCode.UNSCHEDULABLE, "workers", 6)


def test_siblings_see_each_other() -> None:
    """The driver goes to the only rack that fits eight, so the workers fail. Placement is greedy, as documented."""
    state = state_of(place("p1", {"zone": "a", RACK: "r1"}, runs=8))
    outcome = evaluated(state, tree())
    assert (outcome.verdict, outcome.placed) == (OutcomeCode.UNSCHEDULABLE, ())


def test_a_child_that_may_fail() -> None:
    """Vector 11: the failed child's members stay pending, and the other child is placed."""
    state = state_of(place("p1", {}, runs=3))
    outcome = evaluated(state, Composite("c", 1, (Leaf("big", 9, members(9, "b")), Leaf("small", 2, members(2, "s")))))
    assert sorted(where(outcome)) == ["s0", "s1"]
    assert [child.verdict for child in outcome.children] == [OutcomeCode.UNSCHEDULABLE, OutcomeCode.FITS]


def test_a_child_that_fits_below_a_parent_that_does_not() -> None:
    """Vector 12: the child is not placed, and its message names the ancestor that failed."""
    state = state_of(place("p1", {}, runs=3))
    outcome = evaluated(state, Composite("c", 2, (Leaf("small", 2, members(2, "s")), Leaf("big", 4, members(4, "b")))))
    assert outcome.placed == ()
    small, big = outcome.children
    assert (small.verdict, small.message) == (
        OutcomeCode.UNSCHEDULABLE,
        'ancestor composite pod group "c" is unschedulable',
    )
    assert big.message == (
        "scheduling policy's minimum threshold (4) cannot be satisfied: 1 scheduled, 1 unschedulable, 2 not-evaluated"
    )
    assert (outcome.blocker, [each.item.name for each in outcome.rejected]) == ("big", ["b1"])


def test_a_failed_child_leaves_its_room_to_the_next() -> None:
    """The failed child's placements are rolled back before its sibling is tried."""
    state = state_of(place("p1", {}, runs=3))
    outcome = evaluated(state, Composite("c", 1, (Leaf("big", 4, members(4, "b")), Leaf("next", 3, members(3, "n")))))
    assert sorted(where(outcome)) == ["n0", "n1", "n2"]


@pytest.mark.parametrize(
    ("group", "verdict", "message"),
    [
        pytest.param(
            Leaf("g", 3, members(2)),
            OutcomeCode.UNRESOLVABLE,
            "scheduling policy's minimum threshold (3) cannot be satisfied:"
            " 0 scheduled, 0 unschedulable, 2 not-evaluated",
            id="too few members",
        ),
        pytest.param(
            Leaf("g", 2, members(2), key=RACK),
            OutcomeCode.UNSCHEDULABLE,
            "0/2 placements are available, first placement status: scheduling policy's minimum threshold (2) cannot be"
            " satisfied: 1 scheduled, 1 unschedulable, 0 not-evaluated",
            id="no rack",
        ),
        pytest.param(
            Leaf("g", 1, members(1), key="zone"),
            OutcomeCode.UNSCHEDULABLE,
            "no feasible placements found",
            id="no zone",
        ),
        pytest.param(
            Composite("c", 1, (Leaf("g", 1, ()),)),
            OutcomeCode.UNRESOLVABLE,
            "scheduling policy's minimum threshold (1) cannot be satisfied:"
            " 0 scheduled, 1 unschedulable, 0 not-evaluated",
            id="an empty child",
        ),
    ],
)
def test_what_is_said(group: Tree, verdict: OutcomeCode, message: str) -> None:
    """Messages match kube-scheduler 1.38, and the verdict shows whether more capacity would help."""
    outcome = evaluated(state_of(*racks(r1=1, r2=1)), group)
    assert (outcome.verdict, outcome.message) == (verdict, message)


def test_members_that_are_not_alike_go_one_by_one() -> None:
    """Members are tried once each, in order, so a large member that comes last does not fit."""
    state = state_of(place("p1", {}, runs=9, gpu=4), place("p2", {}, runs=9, gpu=4))
    mixed = (*members(2, "s", requests={"gpu": 2}), *members(1, "l", requests={"gpu": 4}))
    outcome = evaluated(state, Leaf("g", 2, mixed))
    assert where(outcome) == {"s0": "p1", "s1": "p2"}
    assert [each.item.name for each in outcome.rejected] == ["l0"]


def test_members_of_two_runtimes() -> None:
    """Each member is placed in its own pool, and all are in the same rack."""
    gpus = [place("g1", {RACK: "r1"}, runs=1), place("g2", {RACK: "r2"}, runs=1)]
    state = state_of(
        *racks(r1=0, r2=2),
        *(_of_runtime(each, "gpu") for each in gpus),
    )
    mixed = (*members(2), item("x", runtime="gpu"))
    outcome: Outcome = evaluated(state, Leaf("g", 3, mixed, key=RACK))
    assert where(outcome) == {"m0": "r2", "m1": "r2", "x": "g2"}


def _of_runtime(candidate: Candidate, runtime: str) -> Candidate:
    return Candidate(
        candidate.uid,
        candidate.kind,
        candidate.pool._replace(name=runtime),
        candidate.name,
        1,
        candidate.capacity,
        stamp=candidate.stamp,
        bad_heartbeat_codes=candidate.bad_heartbeat_codes,
        labels=candidate.labels,
    )
