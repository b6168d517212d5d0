"""Cached counts per row equal a direct count of the items, whatever changed between two queries."""

from random import Random

import pytest

from berth_server.objects.selectors import EVERYTHING, NOTHING
from berth_server.state.pool import Pool
from berth_server.state.row_counts import MAX_CACHED, Having, Query, Selected, row_counts
from berth_server.state.targets import LOG_LENGTH, Target, Targets
from testkit.builders import candidate, selector

CANDIDATES = [candidate(name) for name in "pqrs"]
SELECTORS = (selector(app="web"), selector(app="web", index="1"), EVERYTHING, NOTHING)
QUERIES: list[Query] = [Having("a"), *(Selected(each, leaving) for each in SELECTORS for leaving in (False, True))]


def random_target(rng: Random) -> Target:
    """Build an item with few distinct labels and terms, so that queries match often."""
    labels = {"app": rng.choice(["web", "db"]), "index": rng.choice("012")}
    return Target(frozenset(labels.items()), tuple(rng.choices("ab", k=rng.randrange(3))), rng.random() < 0.3)


@pytest.mark.one_in(3)
@pytest.mark.parametrize(
    "changes",
    [
        pytest.param(1, id="one change between questions"),
        pytest.param(LOG_LENGTH, id="as many as the log holds"),
        pytest.param(LOG_LENGTH + 1, id="one more than the log holds"),
    ],
)
def test_counts_follow_changes(seed: int, changes: int) -> None:
    """Items and rows are added and removed, and another Targets object takes over the cache slot."""
    rng, pool, targets = Random(seed), Pool(CANDIDATES[0].pool), Targets()
    placed: list[tuple[Target, str]] = []
    for _ in range(100):
        match rng.randrange(10):
            case 0:
                pool.remove(rng.choice(CANDIDATES).name)
            case 1 | 2:
                pool.put(rng.choice(CANDIDATES), 0, {})
            case 3:
                targets, placed = Targets(), []
        for _ in range(changes):
            if placed and rng.random() < 0.45:
                targets.remove(*placed.pop(rng.randrange(len(placed))))
            else:
                placed.append((random_target(rng), rng.choice(CANDIDATES).uid))
                targets.add(*placed[-1])
        for query in QUERIES:
            got = row_counts(pool, [targets], query, "slot").tolist()
            want = [sum(query.weight(each) for each, on in placed if on == uid) for uid in pool.columns().uids]
            assert got == want, query


def test_the_cache_is_bounded() -> None:
    """Queries come from users' manifests, so there can be any number of them."""
    pool, targets = Pool(CANDIDATES[0].pool), Targets()
    for term in range(2 * MAX_CACHED):
        row_counts(pool, [targets], Having(term), "slot")
    assert len(pool.derived["row counts"]) == MAX_CACHED
