"""The View for one decision: one pool at one generation, excluding the item itself."""

from dataclasses import replace

import numpy as np
import pytest

from berth_server.objects.candidate import PoolKey
from berth_server.objects.quantity import MAX_UNITS
from berth_server.objects.related import Related
from berth_server.objects.selectors import EVERYTHING
from berth_server.state.target_search import FoundTargets
from berth_server.state.view import View
from testkit.builders import RUN_POOL, avoids, candidate, item, seen_workspace, selector, state_of, term

WEB = {"app": "web"}
BOUND = seen_workspace()


def used(view: View, resource: str = "runs") -> dict[str, int]:
    """Return the usage of each candidate."""
    index = view.columns.resources[resource]
    return dict(zip(view.columns.names, view.used[index].tolist(), strict=True))


def rows(view: View, found: np.ndarray) -> list[str]:
    """Return the candidate names of the rows."""
    return [view.columns.names[row] for row in found.tolist()]


def repellers(view: View, labels: dict[str, str]) -> FoundTargets:
    """Find the candidates that have an item whose term selects these labels."""
    return view.with_effect(lambda term: term.matches(labels))


def workspace_in(view: View, name: str, namespace: str = "ns") -> object:
    return view.related("PersistentWorkspace", namespace, name)


@pytest.mark.parametrize(
    ("assigned", "reserved", "want"),
    [
        pytest.param("", "", {"p1": 1, "p2": 0}, id="nowhere"),
        pytest.param("p1", "", {"p1": 1, "p2": 0}, id="assigned"),
        pytest.param("", "p1", {"p1": 1, "p2": 0}, id="reserved"),
        pytest.param("p1", "p1", {"p1": 1, "p2": 0}, id="both on one"),
        pytest.param("p1", "p2", {"p1": 1, "p2": 0}, id="assigned and reserved elsewhere"),
    ],
)
def test_an_item_is_judged_as_if_it_were_nowhere(assigned: str, reserved: str, want: dict[str, int]) -> None:
    """The item's own usage and reservation are excluded from its view, but not from other items' views."""
    judged, twin = item("a", on=assigned, labels=WEB), item("twin", on="p1", labels=WEB)
    state = state_of(candidate("p1"), candidate("p2"), judged, twin)
    if reserved:
        state.reserve(judged, f"ns/{reserved}")
    view = state.view(judged)
    assert used(view) == want
    assert view.shared is (not assigned and not reserved)
    assert rows(view, view.targets(selector(app="web")).rows) == ["p1"]
    others = {"p1": 1 + ("p1" in (assigned, reserved)), "p2": int(reserved == "p2")}
    assert used(state.view(item("other"))) == others


def test_it_is_no_target_and_repels_itself_nowhere() -> None:
    """If it is the only item, its selectors match nothing in the whole namespace."""
    judged = item(on="p1", labels=WEB, affinity=avoids(term(app="web")))
    view = state_of(candidate("p1"), judged).view(judged)
    found = view.targets(selector(app="web"))
    assert (found.rows.tolist(), found.anywhere) == ([], False)
    assert repellers(view, WEB).rows.tolist() == []


def test_the_use_that_is_left_out_is_exact() -> None:
    """If other items use more than 2^62, the usage is still 2^62 after the item is excluded."""
    judged = item("a", on="p1", requests={"mem": 5})
    big = [item(name, on="p1", requests={"mem": MAX_UNITS}) for name in ("b", "c")]
    small = item("d", on="p2", requests={"mem": 7})
    state = state_of(candidate("p1", capacity={"mem": 9}), candidate("p2", capacity={"mem": 9}), judged, *big, small)
    assert used(state.view(judged), "mem") == {"p1": MAX_UNITS, "p2": 7}


def test_rows_are_ascending_and_of_this_pool() -> None:
    """A target in another pool of the namespace has no row in this view, but sets `anywhere`."""
    state = state_of(
        candidate("b"),
        candidate("a"),
        candidate("c", runtime="js"),
        *[item(f"t-{name}", on=name, labels=WEB) for name in ("b", "a", "c")],
    )
    found = state.view(item("judged")).targets(selector(app="web"))
    assert (found.rows.tolist(), found.anywhere) == ([0, 1], True)
    other = state.view(item("judged", runtime="js")).targets(selector(app="web"))
    assert other.rows.tolist() == [0]
    nobody = state.view(item("judged", runtime="go")).targets(selector(app="web"))
    assert (nobody.rows.tolist(), nobody.anywhere) == ([], True)


@pytest.mark.parametrize(
    "elsewhere",
    [
        pytest.param([item("t", namespace="other", on="p1", labels=WEB)], id="another namespace, a Pod of that name"),
        pytest.param([item("t", on="p1", on_uid="not in view", labels=WEB)], id="a Pod that is not in view"),
        pytest.param([item("t", on="p1", on_uid="other/p1", labels=WEB)], id="the UID of another namespace's Pod"),
        pytest.param([item("t", phase="Pending", labels=WEB)], id="not assigned"),
    ],
)
def test_a_target_that_does_not_count(elsewhere: list[object]) -> None:
    """Such a target neither satisfies an affinity nor prevents seeding."""
    state = state_of(candidate("p1"), candidate("p1", namespace="other"), *elsewhere)  # type: ignore[arg-type]
    found = state.view(item("judged")).targets(EVERYTHING)
    assert (found.rows.tolist(), found.anywhere) == ([], False)


def test_a_reserved_item_is_a_target_and_repels() -> None:
    """A reserved item counts like an assigned one, for both affinity and anti-affinity."""
    judged = item("a", labels=WEB, affinity=avoids(term(app="db")))
    state = state_of(candidate("p1"), judged)
    assert not state.view(item("b")).has_effects
    state.reserve(judged, "ns/p1")
    view = state.view(item("b"))
    assert view.targets(selector(app="web")).rows.tolist() == [0]
    assert view.has_effects
    assert repellers(view, {"app": "db"}).rows.tolist() == [0]
    state.unreserve("ns/a")
    assert not state.view(item("b")).targets(selector(app="web")).anywhere


def test_nothing_can_be_changed_through_it() -> None:
    """Columns are read-only, including the copy that excludes the item's own usage."""
    judged = item(on="p1")
    state = state_of(candidate("p1"), judged)
    for view in (state.view(judged), state.view(item("b"))):
        with pytest.raises(ValueError, match="read-only"):
            view.used[0, 0] = 7


def test_a_pool_that_nobody_is_in() -> None:
    """A Run whose runtime has no Pods sees no rows, and creating its view adds no pool to the state."""
    state = state_of(candidate("p1"))
    view = state.view(item(runtime="go"))
    assert (len(view.columns), view.used.shape) == (0, (0, 0))
    assert list(state.pools) == [RUN_POOL]


def test_workspaces_and_names_of_the_namespace() -> None:
    """Workspaces and Pods are looked up in the item's namespace, and Pods in any of its pools."""
    state = state_of(candidate("p1"), candidate("p2", runtime="js"), candidate("p3", namespace="other"), BOUND)
    view = state.view(item())
    assert workspace_in(view, "w") is BOUND.value
    assert workspace_in(view, "v") is None
    assert workspace_in(state.view(item(namespace="other")), "w", "other") is None
    assert view.candidate_named("p2") is state.candidates["ns/p2"]
    assert view.candidate_named("p3") is None


def test_it_says_of_which_generation_it_is() -> None:
    """A view created after a change has a higher generation."""
    state = state_of(candidate("p1"))
    view = state.view(item())
    state.put_item(item("b"))
    assert state.view(item()).generation > view.generation


def _node(name: str, **labels: str) -> Related:
    return Related(PoolKey("Run", "", ""), "Node", "", name, f"node/{name}", 1, labels)


def test_topology_domains_are_those_of_the_node() -> None:
    """The Node's label takes precedence over the candidate's, even if added later. An empty value is no domain."""
    on_node = replace(candidate("p1"), node="n1", labels={"rack": "own", "zone": "z"})
    state = state_of(on_node, _node("n1", rack="r1"), replace(candidate("p2"), labels={"rack": ""}))

    def domains(key: str) -> list[str | None]:
        found = state.view(item()).topology(key)
        names = {code: value for value, code in found.values.items()}
        return [names.get(code) for code in found.codes.tolist()]

    assert (domains("rack"), domains("zone"), domains("none")) == (["r1", None], ["z", None], [None, None])
    state.put_related(_node("n1", rack="r2"))
    assert domains("rack") == ["r2", None]
    state.remove_related(_node("n1").key)
    assert domains("rack") == ["own", None]
