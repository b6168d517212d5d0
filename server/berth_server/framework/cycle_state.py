"""Which plugins speak about an item, and what they prepared: the PreFilter step of a cycle.

A plugin that has nothing to say is asked nothing more. Whatever a plugin raises becomes a PluginError with its name.
"""

from collections.abc import Callable
from typing import Any

from msgspec import Struct

from berth_server.framework.contracts import Filter, Plugin, PluginError, Prepared, Score
from berth_server.framework.fast_paths import ArgmaxScore
from berth_server.framework.profile import Profile
from berth_server.objects.item import Item
from berth_server.state.view import View

SpeakingFilter = tuple[Filter, int, Prepared]
"""A filter, the offset of its codes in the profile's reasons, and what it prepared."""


class CycleState(Struct, frozen=True):
    """`scores`: all scoring plugins, with None where one has nothing to say. `silent`: all that have nothing to say."""

    filters: list[SpeakingFilter]
    scores: list[tuple[Score, int, Prepared | None]]
    leading: tuple[ArgmaxScore, Prepared] | None
    """The one plugin that alone decides among feasible rows, if there is one and it can lead."""
    beside: tuple[int, ArgmaxScore] | None
    """The position in `scores` of the one that can lead, where others speak as well."""
    speaking: tuple[Plugin, ...]
    silent: tuple[Plugin, ...]

    @property
    def leader(self) -> tuple[ArgmaxScore, Prepared] | None:
        """The plugin that can lead, alone or beside others, with what it prepared."""
        if self.beside is None:
            return self.leading
        position, plugin = self.beside
        return plugin, self.scores[position][2]

    @property
    def row_local(self) -> bool:
        """Whether the verdict of every filter on a row depends on that row and the class key alone."""
        return all(plugin.ROW_LOCAL for plugin, _, _ in self.filters)


def prepare(profile: Profile, item: Item, view: View) -> CycleState:
    """Ask every plugin of the profile. Raises PluginError."""
    filters: list[SpeakingFilter] = []
    speaking: list[Plugin] = []
    silent: list[Plugin] = []
    # What filters and scores prepares once.
    known: dict[str, Prepared | None] = {}
    offset = 0
    for plugin in profile.filters:
        prepared = known[plugin.NAME] = guarded(plugin.NAME, plugin.prepare, item, view)
        if prepared is not None:
            filters.append((plugin, offset, prepared))
        (silent if prepared is None else speaking).append(plugin)
        offset += len(plugin.REASONS)
    scores = []
    for score, weight in profile.scores:
        if score.NAME not in known:
            prepared = known[score.NAME] = guarded(score.NAME, score.prepare, item, view)
            (silent if prepared is None else speaking).append(score)
        scores.append((score, weight, known[score.NAME]))
    scoring = [index for index, (_, _, prepared) in enumerate(scores) if prepared is not None]
    able = [(index, leader) for index in scoring if (leader := profile.leaders[index]) is not None]
    leading = beside = None
    if len(able) == 1:
        index, leader = able[0]
        if len(scoring) == 1:
            leading = (leader, known[leader.NAME])
        else:
            beside = (index, leader)
    return CycleState(filters, scores, leading, beside, tuple(speaking), tuple(silent))


def guarded(plugin: str, call: Callable[..., Any], *arguments: Any) -> Any:
    """Call a plugin; what it raises becomes a PluginError."""
    try:
        return call(*arguments)
    except PluginError:
        raise
    except Exception as error:
        raise PluginError(plugin, f"{type(error).__name__}: {error}") from error
