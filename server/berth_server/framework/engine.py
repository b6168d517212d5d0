"""Decides for one item after another, and keeps what can be kept between them.

Two ways lead to a choice. The full one asks every plugin about every row; the short one names the best row without
ranking the rest, where one plugin alone decides. They agree, and a property test holds both to it.
"""

from collections.abc import Hashable, Mapping, Sequence

import numpy as np
from msgspec import Struct

from berth_server.framework.classes import ClassCache
from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.fast_paths import Alike
from berth_server.framework.profile import Profile
from berth_server.objects.item import Item
from berth_server.state.view import View


class Choice(Struct, frozen=True):
    """The row that an item goes to (-1: none), and how many rows have each code; live until the next decision."""

    row: int
    counts: Sequence[int]


class Engine:
    """Runs the cycles of one profile and keeps what can be kept between them. Reads change nothing but that."""

    def __init__(self, profile: Profile) -> None:
        self.profile = profile
        self.classes = ClassCache()
        # A test against a Protocol is slow: it is made once.
        self._alike = [(plugin, plugin if isinstance(plugin, Alike) else None) for plugin in profile.filters]

    def cycle(self, item: Item, view: View) -> Cycle:
        """Prepare `item` for `view`."""
        return Cycle(self.profile, item, view)

    def signature(self, item: Item, view: View) -> tuple[Hashable, ...]:
        """Return all that the filters look at in an item on this view: alike ones come to the same verdict there."""
        return tuple(
            guarded(plugin.NAME, plugin.class_key, item)
            if alike is None
            else guarded(plugin.NAME, alike.signature, item, view)
            for plugin, alike in self._alike
        )

    def decide(self, cycle: Cycle) -> Choice:
        """Choose, looking only at what changed since an item of the same class was seen, where that is possible."""
        found = self.classes.decide(cycle) if cycle.view.shared else None
        if found is not None:
            return Choice(*found)
        codes = cycle.filter()
        counts = np.bincount(codes).tolist() if np.count_nonzero(codes) else [len(codes)]
        return Choice(cycle.choose(codes), counts)


Engines = Mapping[str, Mapping[str, Engine]]
"""By name of the profile, then by kind of the items. The first profile is the default."""
