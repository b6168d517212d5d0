"""Chooses a candidate for each item, and caches results between items.

`placement` creates a `Cycle` for the item with `Engine.cycle`, and passes it to `Engine.decide`. Each candidate is a
row of the item's pool. There are two paths. The full path runs every plugin on every row. The cached path re-evaluates
only the rows that changed since the last item of the same class, that is, with the same scheduling inputs. A property
test checks that both paths give the same result.
"""

from collections.abc import Hashable, Mapping, Sequence

import numpy as np
from msgspec import Struct
from typing_extensions import override

from berth_server.framework.class_cache import ClassCache
from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.extension_points import Codes
from berth_server.framework.profile import Profile
from berth_server.objects.item import Item
from berth_server.state.view import View


class Choice(Struct, frozen=True):
    """The result of a decision."""

    row: int
    """The chosen row, or -1 if no row is feasible."""
    counts: Sequence[int]
    """The number of rows with each filter code (0 means feasible). Valid until the next decision."""


class Engine:
    """Runs the scheduling cycles of one profile. The class cache is the only state that it modifies."""

    def __init__(self, profile: Profile) -> None:
        self.profile = profile
        self.classes = ClassCache()

    def profile_of(self, item: Item) -> Profile:
        """Return the profile that evaluates `item`."""
        del item
        return self.profile

    def fresh(self) -> "Engine":
        """Return an engine with the same profile and an empty cache, for a simulation. It records no trace spans."""
        return Engine(self.profile)

    def cycle(self, item: Item, view: View) -> Cycle:
        """Create a cycle for `item` on `view`."""
        return Cycle(self.profile, item, view)

    def signature(self, item: Item, view: View) -> tuple[Hashable, ...]:
        """Return the parts of the item that the filters read on this view.

        Items with equal signatures get equal results, so the queue lets them wait as one class. The first parts are
        those of the profile's filters, in their order.
        """
        parts: list[Hashable] = []
        for plugin, signer in self.profile.sign_plugins:
            if signer is None:
                parts.append(guarded(plugin.NAME, plugin.class_key, item))  # all that the filter may read of an item
            else:
                # This filter can leave out what does not matter now, such as a label that no affinity term selects.
                parts.append(guarded(plugin.NAME, signer.signature, item, view))

        # The item's priority and its own nomination decide which nominations count against it. The nominated items
        # themselves are left out, because each new one would change the signature of every waiting item.
        parts.append(view.rank_among_kept_places(item))
        return tuple(parts)

    def decide(self, cycle: Cycle) -> Choice:
        """Choose a row for the cycle's item, from the class cache if possible."""
        # The cache is valid only for the view that all items share. An item has a view of its own in a trial, or if a
        # nomination or its own reservation changes what it sees.
        if cycle.view.shared:
            cached_result = self.classes.decide(cycle)
            if cached_result is not None:
                row, counts = cached_result
                return Choice(row, counts)

        codes = cycle.filter()
        return Choice(cycle.choose(codes), _count_rows_by_code(codes))


def _count_rows_by_code(codes: Codes) -> list[int]:
    if not np.count_nonzero(codes):
        return [len(codes)]  # every row has the code 0
    counts: list[int] = np.bincount(codes).tolist()
    return counts


class RoutingEngine(Engine):
    """Hands each item to the engine whose profile lists the item's scheduler name, or else to the default engine."""

    def __init__(self, engines: Sequence[Engine]) -> None:
        """The first of `engines` is the default."""
        super().__init__(engines[0].profile)
        self._engines = engines
        self._by_scheduler: dict[str, Engine] = {}
        for engine in engines:
            for scheduler_name in engine.profile.scheduler_names:
                self._by_scheduler[scheduler_name] = engine

    def _engine_of(self, item: Item) -> Engine:
        return self._by_scheduler.get(item.scheduler, self._engines[0])

    @override
    def profile_of(self, item: Item) -> Profile:
        return self._engine_of(item).profile

    @override
    def fresh(self) -> Engine:
        return RoutingEngine([engine.fresh() for engine in self._engines])

    @override
    def cycle(self, item: Item, view: View) -> Cycle:
        return self._engine_of(item).cycle(item, view)

    @override
    def signature(self, item: Item, view: View) -> tuple[Hashable, ...]:
        engine = self._engine_of(item)
        return *engine.signature(item, view), engine.profile.name

    @override
    def decide(self, cycle: Cycle) -> Choice:
        return self._engine_of(cycle.item).decide(cycle)


def routed(engines: Sequence[Engine]) -> Engine:
    """Return the engine for calls that name no profile. `engines` has each profile's engine for one kind of item.

    The first is the default. A RoutingEngine is needed only if another profile has scheduler names of its own.
    """
    default_engine, *other_engines = engines
    if any(engine.profile.scheduler_names for engine in other_engines):
        return RoutingEngine(engines)
    return default_engine


Engines = Mapping[str, Mapping[str, Engine]]
"""Engines by profile name, then by item kind. The first profile is the default."""
