"""The decisions that are measured for every kind: with a cold cache, with a cached class, and with a reservation."""

from collections.abc import Callable, Iterator, Mapping

from berth_server.framework.class_cache import ClassCache
from berth_server.framework.engine import Engine
from berth_server.objects.item import Item
from berth_server.state.cluster import ClusterState


def cold(engine: Engine, state: ClusterState, asked: Item) -> Callable[[], int]:
    """Return a function that makes a decision with an empty class cache."""

    def work() -> int:
        engine.classes = ClassCache()
        return engine.decide(engine.cycle(asked, state.view(asked))).row

    return work


def seen(
    engine: Engine, state: ClusterState, asked: Item, names: Iterator[str], uses: Iterator[Mapping[str, int]]
) -> Callable[[], int]:
    """Return a function that changes the usage of one candidate and then makes a decision."""
    pool = state.pools[asked.pool]

    def work() -> int:
        pool.set_use(next(names), next(uses))
        return engine.decide(engine.cycle(asked, state.view(asked))).row

    return work


def reserved(engine: Engine, state: ClusterState, asked: Item, takers: Iterator[Item]) -> Callable[[], int]:
    """Return a function that makes a decision, releases an earlier reservation and reserves, to include the ledger."""

    def work() -> int:
        view = state.view(asked)
        row = engine.decide(engine.cycle(asked, view)).row
        taker = next(takers)
        state.unreserve(taker.uid)
        state.reserve(taker, view.columns.uids[row])
        state.take_events()
        return row

    return work
