"""Capacity kept for nominated items: which items it is kept from, for how long, and the events when it is freed."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item, Stage
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from testkit.builders import candidate, item, state_of

COMING = replace(item("coming"), priority=5, nominated="p1")


def kept(state: ClusterState, asker: Item) -> dict[str, int]:
    """Return the `runs` slots that nominations keep from `asker`, by candidate."""
    view = state.view(asker)
    if view.nominated is None:
        return {}
    row = view.nominated[view.columns.resources["runs"]].tolist()
    return {name: amount for name, amount in zip(view.columns.names, row, strict=True) if amount}


@pytest.mark.parametrize(
    ("coming", "asker", "want"),
    [
        pytest.param(COMING, replace(item("b"), priority=4), {"p1": 1}, id="from the less important"),
        pytest.param(COMING, replace(item("b"), priority=5), {"p1": 1}, id="from its equals"),
        pytest.param(COMING, replace(item("b"), priority=6), {}, id="not from the more important"),
        pytest.param(COMING, COMING, {}, id="not from itself"),
        pytest.param(COMING, replace(item("b"), uid=""), {"p1": 1}, id="from one that nobody has submitted"),
        pytest.param(replace(COMING, nominated="p9"), item("b"), {}, id="on a candidate that is not there"),
        pytest.param(replace(COMING, terminating=True), item("b"), {}, id="not for one that is going"),
        pytest.param(replace(COMING, stage=Stage.TERMINAL), item("b"), {}, id="not for one that is over"),
        pytest.param(
            replace(item("coming", on="p2"), nominated="p1", priority=5), item("b"), {}, id="not for one that is there"
        ),
    ],
)
def test_room_is_kept(coming: Item, asker: Item, want: dict[str, int]) -> None:
    """Nominated capacity is not usage, so scores ignore it. A view that includes it cannot share cached results."""
    state = state_of(candidate("p1"), candidate("p2"), coming)
    assert kept(state, asker) == want
    assert state.view(asker).shared == (not want)


def test_each_view_follows_the_asker_and_every_change() -> None:
    """Views share a cache, which must neither go stale nor keep what one asker leaves out."""
    second = replace(item("second"), priority=5, nominated="p1")
    state = state_of(candidate("p1"), candidate("p2"), COMING, second)
    asker = replace(item("b"), priority=5)
    askers = (asker, COMING, asker, replace(asker, priority=6), asker)
    assert [kept(state, each) for each in askers] == [{"p1": 2}, {"p1": 1}, {"p1": 2}, {}, {"p1": 2}]
    state.put_item(replace(second, nominated="p2"))
    assert kept(state, asker) == {"p1": 1, "p2": 1}
    state.put_candidate(candidate("p0"), monotonic=0, wall=0)
    assert kept(state, asker) == {"p1": 1, "p2": 1}
    state.put_item(replace(second, nominated=""))
    assert kept(state, asker) == {"p1": 1}


def test_the_sums_follow_random_changes() -> None:
    """The asker seldom changes, so most answers come from sums that were updated and not computed anew."""
    rng, state = Random(1), state_of(candidate("p1"), candidate("p2"))
    priority = 5
    for _ in range(500):
        places = ("p1", "p2", "p9", "")
        other = replace(item(f"n{rng.randrange(6)}"), priority=rng.randint(4, 6), nominated=rng.choice(places))
        if rng.random() < 0.2:
            state.remove_item(other.uid)
        else:
            state.put_item(other)
        priority = rng.randint(4, 6) if rng.random() < 0.05 else priority
        asker = replace(item(f"n{rng.randrange(12)}"), priority=priority)
        counting = [
            each
            for each in state.items.values()
            if each.uid != asker.uid and each.priority >= priority and each.nominated in places[:2]
        ]
        assert kept(state, asker) == Counter(each.nominated for each in counting)
        assert {each.uid: each for _, each in state.view(asker).nominees} == {each.uid: each for each in counting}


def test_the_end_of_it_is_told_as_room_that_came_free() -> None:
    """The event also fires when less is kept than before, but never when other items are unaffected."""
    state = state_of(candidate("p1"), candidate("p2"), COMING)

    def told() -> list[str]:
        return [fact.subject for fact in state.take_events() if fact.change is ChangeKind.CAPACITY_RELEASED]

    told()
    state.put_item(replace(COMING, version=2, message="waits"))
    assert told() == []
    state.put_item(replace(COMING, priority=1))
    assert told() == ["ns/p1"]
    state.put_item(replace(COMING, nominated="p2"))
    assert told() == ["ns/p1"]
    state.reserve(replace(COMING, nominated="p2"), "ns/p1")
    assert told() == ["ns/p2"]
    assert kept(state, item("b")) == {}
    state.unreserve(COMING.uid)
    assert told() == ["ns/p1"]
    assert kept(state, item("b")) == {"p2": 1}
    state.remove_item(COMING.uid)
    assert told() == ["ns/p2"]
    assert not state.kept_places


def test_one_that_is_placed_in_a_trial_takes_its_room_there() -> None:
    """The capacity that was kept for it becomes free for the other items in the trial."""
    state = state_of(candidate("p1"), candidate("p2"), COMING)
    trial = Trial(state)
    trial.place(COMING, "ns/p2")
    view = trial.view(item("b"))
    assert view.nominated is None
    assert view.used[view.columns.resources["runs"]].tolist() == [0, 1]
    assert kept(state, item("b")) == {"p1": 1}
