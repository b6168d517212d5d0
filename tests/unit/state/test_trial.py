"""Trial: its placements and removals count for later items in the trial, and do not change the state."""

from random import Random
from typing import Any

import numpy as np
import pytest

from berth_server.kinds.run.eligibility import RunEligibility
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.selectors import Selector
from berth_server.state.cluster import ClusterState
from berth_server.state.trial import Trial
from berth_server.state.view import View
from testkit.builders import DEFAULT_PROFILE, avoids, candidate, cycle_of, item, joins, selector, state_of, term
from testkit.invariants import canonical

WEB = {"app": "web"}


def used(trial: Trial, judged: Item, resource: str = "runs") -> dict[str, int]:
    """Return the usage of each candidate in the trial's view."""
    view = trial.view(judged)
    return dict(zip(view.columns.names, view.used[view.columns.resources[resource]].tolist(), strict=True))


def test_what_is_placed_is_seen_by_others_and_not_by_itself() -> None:
    """Other items see the placed item's usage, labels and terms. The item's own view excludes them."""
    state = state_of(candidate("p1"), candidate("p2"))
    before = canonical(state)
    trial = Trial(state)
    placed = item("a", labels=WEB, affinity=avoids(term(app="db")))
    trial.place(placed, "ns/p1")
    assert used(trial, item("b")) == {"p1": 1, "p2": 0}
    view = trial.view(item("b"))
    assert view.targets(selector(app="web")).rows.tolist() == [0]
    assert view.has_effects
    assert view.with_effect(lambda each: each.matches({"app": "db"})).rows.tolist() == [0]
    assert used(trial, placed) == {"p1": 0, "p2": 0}
    assert not trial.view(placed).targets(selector(app="web")).anywhere
    assert canonical(state) == before
    assert state.view(item("b")).shared


def test_nothing_may_be_kept_of_what_a_trial_says() -> None:
    """After a placement, views are not shared even if only labels differ, or the class cache would keep the results."""
    state = state_of(candidate("p1"), candidate("q1", runtime="js"))
    trial = Trial(state)
    assert trial.view(item("b")).shared
    trial.place(item("a", runtime="js", labels=WEB), "ns/q1")
    assert not trial.view(item("b")).shared


def test_items_without_a_uid_are_never_the_same() -> None:
    """Placing a hypothetical item twice uses two slots. Placing an existing item twice moves it."""
    state = state_of(candidate("p1"), candidate("p2"))
    trial = Trial(state)
    nameless = Item("", "Run", "ns", "new", 0, item().pool, (("runs", 1),), {})
    trial.place(nameless, "ns/p1")
    trial.place(nameless, "ns/p1")
    trial.place(item("a"), "ns/p1")
    trial.place(item("a"), "ns/p2")
    assert used(trial, nameless) == {"p1": 2, "p2": 1}
    assert len(trial) == 3


def test_undo_goes_back_to_a_mark() -> None:
    """Placements before the mark stay. Later ones lose their labels and terms as well as their usage."""
    trial = Trial(state_of(candidate("p1", capacity={"runs": 9})))
    trial.place(item("a"), "ns/p1")
    mark = trial.mark()
    trial.place(item("b", labels=WEB), "ns/p1")
    trial.place(item("c", labels=WEB), "ns/p1")
    trial.undo(mark)
    assert used(trial, item("z")) == {"p1": 1}
    assert not trial.view(item("z")).targets(selector(app="web")).anywhere
    trial.unplace("ns/a")
    assert (used(trial, item("z")), len(trial)) == ({"p1": 0}, 0)


def test_use_stops_at_its_bound() -> None:
    """Usage saturates at 2^62 instead of overflowing."""
    trial = Trial(state_of(candidate("p1", capacity={"mem": MAX_UNITS})))
    for name in "ab":
        trial.place(item(name, requests={"mem": 2**63 - 1}), "ns/p1")
    assert used(trial, item("z"), "mem") == {"p1": MAX_UNITS}


def test_the_state_goes_on_beneath() -> None:
    """The trial sees changes to the real state immediately, including the removal of a candidate."""
    state = state_of(candidate("p1"), candidate("p2"))
    trial = Trial(state)
    trial.place(item("a"), "ns/p1")
    state.put_item(item("real", on="p2"))
    assert used(trial, item("z")) == {"p1": 1, "p2": 1}
    state.remove_candidate("ns/p1")
    assert used(trial, item("z")) == {"p2": 1}


def _spec(rng: Random) -> dict[str, Any]:
    labels = {"app": rng.choice(("web", "db"))}
    wanted = term(app=rng.choice(("web", "db")))
    affinity = rng.choice((None, joins(wanted), avoids(wanted), joins(preferred=[(5, wanted)])))
    more = {} if affinity is None else {"affinity": affinity}
    return {"labels": labels, "requests": {"gpu": rng.randrange(3)}, **more}


def _world(rng: Random) -> ClusterState:
    pods = [candidate(f"p{number}", capacity={"runs": 4, "gpu": rng.randrange(5)}) for number in range(5)]
    there = [item(f"r{number}", on=f"p{rng.randrange(5)}", **_spec(rng)) for number in range(4)]
    return state_of(*pods, *there)


@pytest.mark.costly
def test_it_decides_as_the_state_would(seed: int) -> None:
    """On random clusters, a trial makes the same series of decisions as a state in which each item is reserved."""
    for number in range(60):
        rng = Random(f"{seed}/{number}")
        trial, twin = Trial(_world(Random(rng.random()))), None
        rng = Random(f"{seed}/{number}")
        twin = _world(Random(rng.random()))
        for name in range(8):
            judged = item(f"n{name}", **_spec(rng))
            assert RunEligibility().lasting_ineligibility(judged) is None
            real, tried = cycle_of(twin, judged), DEFAULT_PROFILE
            assert tried is real.profile
            codes = real.filter()
            mine = type(real)(tried, judged, trial.view(judged))
            assert mine.filter().tolist() == codes.tolist()
            row = real.choose(codes)
            assert mine.choose() == row
            feasible = np.flatnonzero(codes == 0)
            assert mine.score(feasible).total.tolist() == real.score(feasible).total.tolist()
            if row >= 0:
                uid = real.view.columns.uids[row]
                trial.place(judged, uid)
                twin.put_item(judged)
                twin.reserve(judged, uid)


def _seen(view: View) -> Any:
    """Return everything that a plugin can read of the placed items."""
    queries = [selector(app="web"), selector(app="db")]
    found = [view.targets(each) for each in queries] + [view.with_effect(lambda each: each.matches(WEB))]
    return (
        view.used.tolist(),
        [(each.rows.tolist(), each.anywhere) for each in found],
        [view.counts(each, "ns").tolist() for each in queries],
        {each: counts.tolist() for each, counts in view.effects(Selector, lambda _: True)},
    )


@pytest.mark.costly
def test_removals_and_undo_equal_a_state_built_that_way(seed: int) -> None:
    """After any series of changes, undos and deletions beneath, every item sees what a fresh state would show."""
    for number in range(25):
        rng = Random(f"{seed}/{number}")
        pods = [candidate(f"p{each}", capacity={"runs": 4, "gpu": 4}) for each in range(3)]
        there = {f"ns/r{each}": item(f"r{each}", on=f"p{rng.randrange(3)}", **_spec(rng)) for each in range(5)}
        new = [item(f"n{each}", **_spec(rng)) for each in range(3)]
        state = state_of(*pods, *there.values())
        trial, placed, removed, saved = Trial(state), {}, set(), []
        for _ in range(16):
            old, one, step = f"ns/r{rng.randrange(5)}", rng.choice(new), rng.randrange(8)
            saved.append((trial.mark(), dict(placed), set(removed)))
            if step < 2:
                trial.remove(old)
                removed.add(old)
            elif step == 2:
                trial.restore(old)
                removed.discard(old)
            elif step < 5:
                placed[one.uid] = (one, f"ns/p{rng.randrange(3)}")
                trial.place(*placed[one.uid])
            elif step == 5:
                trial.unplace(one.uid)
                placed.pop(one.uid, None)
            elif step == 6:
                del saved[rng.randrange(len(saved)) + 1 :]
                mark, placed, removed = saved.pop()
                trial.undo(mark)
            elif there.pop(old, None):
                state.remove_item(old)
            twin = _built_anew(pods, [each for uid, each in there.items() if uid not in removed], placed)
            for asker in (item("z"), one, there.get(old, one)):
                assert _seen(trial.view(asker)) == _seen(twin.view(asker))


def _built_anew(pods, running, placed):
    state = state_of(*pods, *running)
    for each, where in placed.values():
        state.put_item(each)
        state.reserve(each, where)
    return state
