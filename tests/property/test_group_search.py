"""The search for a gang's placement: known cases that defeat the first attempt, and random worlds by brute force."""

from itertools import product
from random import Random

import pytest

import berth
from berth.cli.wording.group_text import paragraph
from berth.testing import Cluster
from berth_server.groups.algorithm import search
from berth_server.groups.model.outcome import SearchEnd
from berth_server.groups.model.tree import Composite, Leaf
from testkit.builders import item, joins, state_of, term
from testkit.groups.group_objects import RACK, composite, member_pod, member_run, pod_group, stage
from testkit.groups.members import KINDS, Pods
from testkit.pods import condition_of
from testkit.property.group_worlds import evaluated, place, where

kinds = pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.kind)


def sized(kind, name, size, group="g"):
    if kind.kind == "Pod":
        return member_pod(name, group, cpu=str(size))
    return member_run(name, group, requests={"runs": str(size)})


def follower(kind, name, key="kubernetes.io/hostname", **more):
    if kind.kind == "Run":
        return member_run(name, affinity=joins(term(app="x")), **more)
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term(app="x") | {"topologyKey": key}]}
    return member_pod(name, affinity={"podAffinity": required}, **more)


async def placed(kind, *things):
    harness = await stage(*things)
    await harness.drive()
    return kind.placed(harness)


@kinds
@pytest.mark.parametrize(("rooms", "sizes"), [((5, 3), (3, 5)), ((2, 4, 3), (1, 2, 2, 2, 2))], ids=str)
async def test_members_of_different_sizes(kind, rooms, sizes):
    places = [thing for number, room in enumerate(rooms) for thing in kind.place(f"p{number}", room)]
    members = [sized(kind, f"m{number}", size) for number, size in enumerate(sizes)]
    assert len(await placed(kind, pod_group(minimum=len(sizes)), *places, *members)) == len(sizes)


@kinds
async def test_a_worker_sorts_before_its_leader(kind):
    members = [follower(kind, "a"), kind.member("z", labels={"app": "x"})]
    assert await placed(kind, pod_group(), *members, *kind.place("p", 2)) == {"a": "p", "z": "p"}


async def test_self_affinity_avoids_a_rack_that_is_too_small():
    pods = Pods()
    places = [*pods.place("a", 2, rack="r1"), *(node for name in "bcd" for node in pods.place(name, 1, rack="r2"))]
    members = [follower(pods, name, RACK, labels={"app": "x"}) for name in "xyz"]
    assert sorted((await placed(pods, pod_group(minimum=3), *places, *members)).values()) == list("bcd")


@kinds
async def test_spare_members_leave_capacity_for_a_sibling(kind):
    groups = [composite(), pod_group("g", 1, parent="c"), pod_group("h", 1, parent="c")]
    members = [*map(kind.member, "abc"), kind.member("z", "h")]
    assert set(await placed(kind, *groups, *members, *kind.place("p", 3))) == {"a", "b", "z"}


@pytest.mark.parametrize(("steps", "want"), [(1000, SearchEnd.PROVEN), (0, SearchEnd.OUT_OF_STEPS)])
def test_the_answer_says_whether_it_is_proven(monkeypatch, steps, want):
    monkeypatch.setattr(search, "STEPS", steps)
    state = state_of(*(place(f"p{number}", {}, runs=7) for number in range(3)))  # no count rules this out
    members = tuple(item(f"m{number}", requests={"runs": size}) for number, size in enumerate((3, 5, 5, 5)))
    assert evaluated(state, Leaf("g", 4, members), search=True).search is want


def is_valid(rooms, racks, sizes, tree, on):
    """Whether an assignment, with None for members that are left out, fits and satisfies every group."""
    below = [tree] if isinstance(tree, Leaf) else tree.children
    seats = [[on[each.name] for each in leaf.pending if on.get(each.name)] for leaf in below]
    return all(sum(sizes[m] for m in on if on[m] == name) <= room for name, room in rooms.items()) and all(
        len(found) >= leaf.minimum and (not leaf.key or len({racks[name] for name in found}) == 1)
        for leaf, found in zip(below, seats, strict=True)
    )


@pytest.mark.slow
def test_the_search_places_what_brute_force_can(seed, capsys):
    possible = first = searched = 0
    for number in range(2000):
        rng = Random(f"{seed}/search/{number}")
        rooms = {f"p{each}": rng.randrange(2, 7) for each in range(rng.randrange(2, 4))}
        racks = {name: rng.choice("aab") for name in rooms}
        sizes = {f"m{each}": rng.randrange(1, 5) for each in range(rng.randrange(2, 6))}
        members = tuple(item(name, requests={"runs": size}) for name, size in sizes.items())
        cut = rng.choice((0, rng.randrange(len(members))))
        below = tuple(
            Leaf(name, max(len(part) - rng.choice((0, 0, 1)), 1), part, key=rng.choice(("", "", "rack")))
            for name, part in (("g", members[:cut]), ("h", members[cut:]))
            if part
        )
        tree = below[0] if len(below) == 1 else Composite("c", 2, below)
        state = state_of(*(place(name, {"rack": racks[name]}, runs=room) for name, room in rooms.items()))
        assignments = (dict(zip(sizes, on, strict=True)) for on in product((*rooms, None), repeat=len(sizes)))
        can = any(is_valid(rooms, racks, sizes, tree, on) for on in assignments)
        got = evaluated(state, tree, search=True)
        assert not got.fits or is_valid(rooms, racks, sizes, tree, where(got)), f"world {seed}/{number}"
        assert got.fits or not can or got.search is SearchEnd.OUT_OF_STEPS, f"world {seed}/{number}: a false proof"
        possible, searched, first = possible + can, searched + got.fits, first + (can and evaluated(state, tree).fits)
    with capsys.disabled():
        print(  # noqa: T201 - the result to report
            f"\nof {possible} possible gangs: {searched / possible:.1%} placed, {first / possible:.1%} at first attempt"
        )
    assert searched >= 0.99 * possible


async def test_a_member_at_fault_is_named():
    harness = await stage(pod_group(), member_pod("a"), member_pod("z", cpu="9"), *Pods().place("p", 4))
    await harness.drive()
    await harness.advance(1)
    await harness.drive()
    assert "Pod ns/z does not fit: 0/1 nodes" in condition_of(harness, "a")["message"]


def test_why_suggests_no_capacity_if_a_selector_is_the_obstacle():
    with Cluster() as cluster:
        cluster.add_node("n")
        cluster.create(pod_group())
        for name in "ab":
            cluster.create(member_pod(name, nodeSelector={"disk": "ssd"}))
        text = "\n".join(paragraph(cluster.client.plan_group(berth.pod_group("g", namespace="ns"))))
    assert "pod/a: 0/1 nodes: 1 node(s) didn't match Pod's node affinity/selector" in text
    assert "capacity" not in text
