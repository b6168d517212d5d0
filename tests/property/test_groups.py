"""Group trees on random worlds: placements match the oracle exactly, and GANG holds regardless of scoring."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from itertools import permutations
from random import Random

import pytest

from berth_server.groups.algorithm import batch_placer, evaluators, greedy
from berth_server.groups.model.outcome import Outcome
from berth_server.groups.model.tree import Composite, Leaf, Tree, leaves
from testkit.invariants import canonical
from testkit.oracle import groups as oracle
from testkit.property.group_worlds import World, engines_evaluated, evaluated, no_shapes, pod_gangs, where


def test_everybody_goes_where_the_oracle_says(seed: int) -> None:
    """Each world has one tree, with either identical or mixed members."""
    placed = 0
    for number in range(400):
        world = World(Random(f"{seed}/{number}"), alike=bool(number % 2))
        want = oracle.decide(world.places, world.oracle)
        got = evaluated(world.state, world.server)
        assert (where(got) if got.fits else None) == (None if want is None else dict(want)), f"world {seed}/{number}"
        placed += got.fits
    assert placed > 50


@pytest.mark.costly
def test_every_order_of_members(seed: int) -> None:
    """Placement is greedy, so the order of mixed members matters. Each order gives the oracle's result."""
    order_mattered = 0
    for number in range(200):
        world = World(Random(f"{seed}/orders/{number}"))
        leaf, group = world.server, world.oracle
        if not isinstance(leaf, Leaf) or not isinstance(group, oracle.PodGroup) or len(leaf.pending) > 4:
            continue
        results = set()
        for pending, members in zip(permutations(leaf.pending), permutations(group.members), strict=True):
            want = oracle.decide(world.places, replace(group, members=members))
            got = evaluated(world.state, replace(leaf, pending=pending))
            assert (where(got) if got.fits else None) == want, f"world {seed}/orders/{number}"
            results.add(frozenset(where(got).items()))
        order_mattered += len(results) > 1
    assert order_mattered


@pytest.mark.costly
def test_all_or_nothing(seed: int) -> None:
    """GANG: a placed leaf has its minimum in one domain, and no member is placed twice or for a failed group."""
    for number in range(200):
        world = World(Random(f"{seed}/gang/{number}"))
        before = canonical(world.state)
        outcome = evaluated(world.state, world.server)
        assert canonical(world.state) == before
        _check(world, outcome)


@pytest.mark.costly
@pytest.mark.parametrize("alike", [True, False], ids=["alike", "mixed"])
def test_surveys_of_runs_equal_one_by_one(seed: int, monkeypatch: pytest.MonkeyPatch, *, alike: bool) -> None:
    """Batch and one-by-one evaluation agree on each domain's result, the placements, the rejections and the reasons."""
    for number in range(200):
        world = World(Random(f"{seed}/surveyed/{number}"), alike=alike)
        with monkeypatch.context() as patch:
            patch.setattr(batch_placer, "MIN_MERGED", 2 + number % 3)
            surveyed = evaluated(world.state, world.server)
            patch.setattr(greedy, "classes_of", no_shapes)
            assert evaluated(world.state, world.server) == surveyed, f"world {seed}/surveyed/{number}"


@pytest.mark.slow
@pytest.mark.parametrize("alike", [True, False], ids=["alike", "mixed"])
def test_surveys_of_pods_equal_one_by_one(seed: int, monkeypatch: pytest.MonkeyPatch, *, alike: bool) -> None:
    """Both also agree on Nodes with several resources and taints, for spreading and packing, at any batch size."""
    count = 0
    for number in range(150):
        rng = Random(f"{seed}/pods/{number}")
        state, tree = pod_gangs(rng, alike=alike)
        strategy = rng.choice(("LeastAllocated", "MostAllocated"))
        with monkeypatch.context() as patch:
            patch.setattr(batch_placer, "MIN_MERGED", rng.choice((2, 8)))
            patch.setattr(batch_placer, "_MAX_MERGED", rng.choice((9, 999)))
            patch.setattr(evaluators, "_MAX_CELLS", rng.choice((20, 999)))
            got = engines_evaluated(state, tree, strategy)
            patch.setattr(greedy, "classes_of", no_shapes)
            want = engines_evaluated(state, tree, strategy)
        if not alike:
            got, want = _one_reason_a_class(got), _one_reason_a_class(want)
        assert got == want, f"world {seed}/pods/{number}"
        count += got.fits
    assert count > 20


def _one_reason_a_class(outcome: Outcome) -> Outcome:
    """Give each rejected member the reason of the first member with the same requests, as batch evaluation does."""
    whys: dict[object, object] = {}
    rejected = tuple(replace(each, why=whys.setdefault(each.item.requests, each.why)) for each in outcome.rejected)
    return replace(outcome, rejected=rejected, children=tuple(map(_one_reason_a_class, outcome.children)))


@pytest.mark.costly
def test_a_tree_that_was_decided_can_be_taken(seed: int) -> None:
    """Reserving all placed members overcommits no candidate, whatever the evaluation tried and rolled back."""
    for number in range(200):
        world = World(Random(f"{seed}/taken/{number}"))
        before = set(world.state.overcommits)
        outcome = evaluated(world.state, world.server)
        for each in outcome.placed:
            world.state.reserve(each.item, each.candidate)
            world.state.put_item(each.item)
        assert set(world.state.overcommits) == before


def _check(world: World, outcome: Outcome) -> None:
    """Check the outcome for a root group against the tree and the world."""
    placed = Counter(each.item.uid for each in outcome.placed)
    assert not placed or max(placed.values()) == 1
    if not outcome.fits:
        assert not outcome.placed
        return
    assert outcome.placed
    candidates = {each.item.uid: each.candidate for each in outcome.placed}
    for group, found in _successes(outcome):
        got = sum(each.uid in candidates for leaf in leaves(group) for each in leaf.pending)
        if isinstance(group, Leaf):
            assert got + len(group.seats) >= group.minimum
        else:
            assert sum(child.fits for child in found.children) >= group.minimum
        if group.key:
            homes = [candidates[each.uid] for leaf in leaves(group) for each in leaf.pending if each.uid in candidates]
            homes += [seat for leaf in leaves(group) for seat in leaf.seats]
            assert len({_domain(world, home, group.key) for home in homes}) <= 1
    for group, found in _failures(outcome):
        assert not found.placed
        assert not {each.uid for leaf in leaves(group) for each in leaf.pending} & set(candidates)


def _domain(world: World, candidate: str, key: str) -> str:
    return world.places[candidate.removeprefix("ns/")].labels.get(key, "")


def _successes(outcome: Outcome) -> Iterator[tuple[Tree, Outcome]]:
    if outcome.fits:
        yield outcome.group, outcome
        for child in outcome.children:
            yield from _successes(child)


def _failures(outcome: Outcome) -> Iterator[tuple[Tree, Outcome]]:
    if not outcome.fits:
        yield outcome.group, outcome
    elif isinstance(outcome.group, Composite):
        for child in outcome.children:
            yield from _failures(child)
