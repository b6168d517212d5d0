"""Occupancy: an item counts where it is assigned and where it is reserved, on each candidate once.

Its ledger keeps the exact sums by candidate UID, and leaves nothing behind.
"""

from fractions import Fraction
from random import Random

import pytest

from berth_server.objects.item import Item
from berth_server.state.occupancy import Ledger, Occupancy, Presence
from testkit.builders import avoids, item, selector, term

WEB = selector(app="web")
ONE_RUN = {"runs": 1}

HUGE = 2**63 - 1


class Places:
    """An Occupancy, its mapping of candidate names to UIDs, and a record of its callbacks."""

    def __init__(self, **names: str) -> None:
        self.names = names
        self.told: list[tuple[str, str, bool, bool]] = []
        self.occupancy = Occupancy(self._resolve, self._touched)

    def _resolve(self, named: tuple[str, str, str]) -> str | None:
        return self.names.get(named[2])

    def _touched(self, candidate: str, uid: str, before: Presence | None, after: Presence | None) -> None:
        self.told.append((candidate, uid, before is not None, after is not None))

    def use(self, candidate: str) -> dict[str, int]:
        return dict(self.occupancy.ledger.use(candidate))


@pytest.mark.parametrize(
    ("phase", "want"),
    [
        pytest.param("", {}, id="no phase"),
        pytest.param("Pending", {}, id="Pending"),
        pytest.param("Scheduled", ONE_RUN, id="Scheduled"),
        pytest.param("Running", ONE_RUN, id="Running"),
        pytest.param("Ready", ONE_RUN, id="Ready"),
        pytest.param("Hibernating", ONE_RUN, id="a phase that this version does not know"),
        pytest.param("Succeeded", {}, id="Succeeded"),
        pytest.param("Failed", {}, id="Failed"),
        pytest.param("Timeout", {}, id="Timeout"),
        pytest.param("Cancelled", {}, id="Cancelled"),
    ],
)
def test_a_phase_holds_capacity_or_not(phase: str, want: dict[str, int]) -> None:
    """Items in active or unknown phases count on their assigned candidate. Other items do not count."""
    places = Places()
    assigned = item(on="p1", phase=phase) if phase else item(phase="Pending")
    places.occupancy.place(assigned, None)
    assert places.use("ns/p1") == want


@pytest.mark.parametrize("phase", [pytest.param("Running", id="active"), pytest.param("Odd", id="unknown")])
def test_without_an_assignment_it_is_nowhere(phase: str) -> None:
    """An active item that names no candidate counts nowhere."""
    places = Places()
    places.occupancy.place(item(phase=phase), None)
    assert dict(places.occupancy.where("ns/a")) == {}


def test_assigned_and_reserved_on_one_candidate_counts_once() -> None:
    """While the assignment replaces the reservation, the item always counts exactly once."""
    places = Places()
    pending, assigned = item(requests={"gpu": 2}), item(on="p1", requests={"gpu": 2})
    uses = []
    for seen, reserved in ((pending, "ns/p1"), (assigned, "ns/p1"), (assigned, None)):
        places.occupancy.place(seen, reserved)
        uses.append(places.use("ns/p1"))
    assert uses == [{"gpu": 2, "runs": 1}] * 3
    assert places.told == [("ns/p1", "ns/a", False, True)]


def test_assigned_here_and_reserved_there_counts_on_both() -> None:
    """Another scheduler's assignment does not free what is reserved."""
    places = Places()
    places.occupancy.place(item(on="p1"), "ns/p2")
    assert places.use("ns/p1") == places.use("ns/p2") == ONE_RUN


def test_moves_and_leaves() -> None:
    """A move discharges the old candidate and charges the new ones. A deletion discharges all of them."""
    places = Places()
    places.occupancy.place(item(on="p1"), None)
    places.occupancy.place(item(on="p2"), "ns/p3")
    assert (places.use("ns/p1"), places.use("ns/p2"), places.use("ns/p3")) == ({}, ONE_RUN, ONE_RUN)
    places.occupancy.vacate("ns/a")
    assert (places.use("ns/p2"), places.use("ns/p3")) == ({}, {})
    assert places.occupancy.targets == {}
    assert places.occupancy._where == {}


def test_changed_labels_and_terms_are_those_last_observed() -> None:
    """Affinity uses an item's latest labels, and anti-affinity uses its latest terms."""
    places = Places()
    places.occupancy.place(item(on="p1", labels={"app": "web"}, affinity=avoids(term(app="web"))), None)
    places.occupancy.place(item(on="p1", labels={"app": "db"}), None)
    targets = places.occupancy.targets["Run", "ns"]
    assert targets.matching(WEB, {}) == set()
    assert targets.matching(selector(app="db"), {}) == {"ns/p1"}
    assert not targets.has_effects


def test_an_observation_that_changes_no_presence_tells_nobody() -> None:
    """A new message or version triggers no callback."""
    places = Places()
    places.occupancy.place(item(on="p1"), None)
    places.told.clear()
    places.occupancy.place(item(on="p1", version=2, message="still here", attempt=3), None)
    assert places.told == []


def test_without_uid_it_follows_the_name() -> None:
    """An assignment without a UID counts on the candidate that has the name, or nowhere if there is none."""
    places = Places()
    named = item(on="p1", on_uid="")
    places.occupancy.place(named, None)
    assert dict(places.occupancy.where("ns/a")) == {}
    assert places.occupancy.assigned_by_name(("Run", "ns", "p1")) == ["ns/a"]
    for uid in ("first", "second"):
        places.names["p1"] = uid
        places.occupancy.place(named, None)
        assert list(places.occupancy.where("ns/a")) == [uid]
    assert places.use("first") == {}


@pytest.mark.parametrize(
    "later",
    [
        pytest.param(item(on="p1"), id="the UID is written"),
        pytest.param(item(on="p1", on_uid="", phase="Succeeded"), id="it ends"),
        pytest.param(item(on="p2", on_uid=""), id="it is on another name"),
    ],
)
def test_stops_following_a_name(later: Item) -> None:
    """An item that is no longer assigned by that name alone is removed from the name index."""
    places = Places()
    places.occupancy.place(item(on="p1", on_uid=""), None)
    places.occupancy.place(later, None)
    assert places.occupancy.assigned_by_name(("Run", "ns", "p1")) == []


def test_forgets_names_with_the_item() -> None:
    """A deleted item leaves no entry behind."""
    places = Places()
    places.occupancy.place(item(on="p1", on_uid=""), None)
    places.occupancy.vacate("ns/a")
    assert (places.occupancy._by_name, places.occupancy._name_of) == ({}, {})


def test_namespaces_are_apart() -> None:
    """A target in one namespace does not match in another."""
    places = Places()
    places.occupancy.place(item(on="p1", labels={"app": "web"}), None)
    places.occupancy.place(item(namespace="other", on="p1", labels={"app": "web"}), None)
    assert places.occupancy.targets["Run", "ns"].matching(WEB, {}) == {"ns/p1"}
    assert places.occupancy.targets["Run", "other"].matching(WEB, {}) == {"other/p1"}


def test_unreadable_requests_count_one_run() -> None:
    """An active item with unreadable requests still uses one slot."""
    places = Places()
    places.occupancy.place(item(on="p1", requests={"gpu": "many", "mem": 5}), None)
    assert places.use("ns/p1") == ONE_RUN


def test_counts_what_every_item_takes() -> None:
    """A candidate's usage is the sum over its items, for each resource."""
    ledger = Ledger()
    ledger.charge("p", "a", (("gpu", 1), ("runs", 2)))
    ledger.charge("p", "b", (("runs", 3),))
    ledger.charge("q", "c", (("runs", 5),))
    assert dict(ledger.use("p")) == {"gpu": 1, "runs": 5}
    assert dict(ledger.use("q")) == {"runs": 5}
    assert len(ledger) == 3
    assert sorted(ledger.candidates()) == ["p", "q"]


def test_a_second_charge_replaces_the_first() -> None:
    """An item counts once on a candidate, with its latest requests."""
    ledger = Ledger()
    ledger.charge("p", "a", (("gpu", 1), ("runs", 2)))
    ledger.charge("p", "a", (("runs", 1),))
    assert dict(ledger.use("p")) == {"runs": 1}
    assert ledger.own("p", "a") == (("runs", 1),)
    assert len(ledger) == 1


def test_discharging_what_was_never_charged_changes_nothing() -> None:
    """A second release frees nothing twice."""
    ledger = Ledger()
    ledger.charge("p", "a", (("runs", 1),))
    ledger.discharge("p", "b")
    ledger.discharge("q", "a")
    ledger.discharge("p", "a")
    ledger.discharge("p", "a")
    assert dict(ledger.use("p")) == {}
    assert list(ledger.candidates()) == []
    assert len(ledger) == 0


def test_leaves_one_item_out() -> None:
    """`use_without` subtracts one item's requests. For an item that is not charged, it returns the full usage."""
    ledger = Ledger()
    ledger.charge("p", "a", (("gpu", 1), ("runs", 2)))
    ledger.charge("p", "b", (("runs", 3),))
    assert dict(ledger.use_without("p", "a")) == {"gpu": 0, "runs": 3}
    assert dict(ledger.use_without("p", "z")) == {"gpu": 1, "runs": 5}
    assert dict(ledger.use_without("q", "a")) == {}
    assert dict(ledger.use("p")) == {"gpu": 1, "runs": 5}, "a read has changed the sums"


def test_sums_do_not_wrap() -> None:
    """Sums beyond 64 bits stay exact, and come back down exactly."""
    ledger = Ledger()
    for uid in range(5):
        ledger.charge("p", str(uid), (("mem", HUGE),))
    assert ledger.use("p")["mem"] == 5 * HUGE
    for uid in range(4):
        ledger.discharge("p", str(uid))
    assert ledger.use("p")["mem"] == HUGE


def test_random_churn_agrees_with_a_recount(seed: int) -> None:
    """After any series of charges and discharges, the sums equal those of the remaining charges."""
    rng = Random(seed)
    ledger = Ledger()
    stand: dict[tuple[str, str], tuple[tuple[str, int], ...]] = {}
    for _ in range(2000):
        key = (rng.choice("pqr"), rng.choice("abcdef"))
        if rng.random() < 0.5:
            stand[key] = tuple(
                sorted((name, rng.randrange(1, 9)) for name in rng.sample(("gpu", "mem", "runs"), rng.randrange(4)))
            )
            ledger.charge(*key, stand[key])
        else:
            stand.pop(key, None)
            ledger.discharge(*key)
        want: dict[str, Fraction] = {}
        for (candidate, _), requests in stand.items():
            if candidate == key[0]:
                for name, amount in requests:
                    want[name] = want.get(name, Fraction(0)) + amount
        assert dict(ledger.use(key[0])) == want
    assert len(ledger) == len(stand)
