"""A decision finds every term and label that concerns it, and reads no others."""

from itertools import product
from random import Random

from berth_server.kinds.pod.model.affinity import PlacedTerm, Term, TermRole
from berth_server.objects.selectors import EVERYTHING, NOTHING, Operator, Requirement, Selector
from berth_server.state.row_counts import MAX_CACHED
from berth_server.state.targets import Target, TargetCatalog, Targets
from testkit.builders import selector
from testkit.pods import node_json, pod_json
from testkit.victims.preemption import World


def repelling(chosen, namespaces, namespace_selector=NOTHING):
    return PlacedTerm(TermRole.REPELS, Term(chosen, "zone", frozenset(namespaces), namespace_selector))


def random_target(rng):
    requirements = [
        Requirement(rng.choice("ab"), operator, frozenset(rng.choices("123", k=2 * operator.endswith("In"))))
        for operator in rng.choices(list(Operator), k=rng.randrange(3))
    ]
    chosen = Selector(tuple(requirements)) if rng.random() < 0.9 else NOTHING
    term = repelling(chosen, rng.sample("xyz", rng.randrange(3)), rng.choice([NOTHING, EVERYTHING]))
    return Target(frozenset((key, rng.choice("123")) for key in rng.sample("ab", rng.randrange(3))), (term, "port"))


def test_nothing_is_missed_and_nothing_stays(seed):
    rng, catalog = Random(seed), TargetCatalog()
    targets = {namespace: Targets(catalog, namespace) for namespace in "xyz"}
    placed = [(rng.choice("xyz"), random_target(rng)) for _ in range(40)]
    for namespace, target in placed:
        targets[namespace].add(target, "node")
    while placed:
        assert set(catalog.of_type(str)) == {(namespace, "port") for namespace, _ in placed}
        for (home, owner), (namespace, other) in product(placed, placed[:8]):
            term, labels = owner.effects[0], dict(other.labels)
            if term.term.matches(namespace, {}, labels):
                assert list(catalog.selecting(namespace, labels)).count((home, term)) == 1
                assert catalog.namespaces(term.selector) is None or namespace in catalog.namespaces(term.selector)
        namespace, target = placed.pop(rng.randrange(len(placed)))
        targets[namespace].remove(target, "node")
    assert not any(getattr(catalog, name) for name in catalog.__slots__)


def test_other_releases_and_other_namespaces_are_not_read():
    catalog = TargetCatalog()
    for namespace, release in product("uvwxyz", "0123456789"):
        labels = {"chart": "web", "release": namespace + release}
        Targets(catalog, namespace).add(
            Target(frozenset(labels.items()), (repelling(selector(**labels), namespace),)), "n"
        )
    assert len(list(catalog.selecting("x", {"chart": "web", "release": "x5"}))) <= 2
    assert catalog.namespaces(selector(chart="web", release="x5")) == {"x"}


def test_a_count_over_many_namespaces_is_cached_once():
    web, size = selector(app="web"), MAX_CACHED + 1
    pods = [pod_json(namespace=f"team-{at}", on="n1", labels={"app": "web"}) for at in range(size)]
    world = World(
        [node_json(), pod_json("new"), *pods, pod_json("b", namespace="team-9", on="n1", labels={"app": "web"})]
    )
    for want, leaves in ((size + 1, "team-9/b"), (size, "team-9/a"), (size - 1, "")):
        view = world.state.view(world.pod("ns", "new"))
        assert view.counts(web, *view.namespaces(web)).tolist() == [want]
        assert len(view.pool.derived["row counts"]) <= 2
        world.state.remove_item(leaves)
