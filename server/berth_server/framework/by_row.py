"""One row at a time, in plain integers: what brings a kept class up to date when few rows have changed.

A numpy call on an array of one costs ten times the arithmetic in it. Whether the plugins of a class can be asked so is
found once, when it is computed; nothing here keeps a verdict.
"""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from berth_server.framework.contracts import Prepared
from berth_server.framework.cycle_state import SpeakingFilter, guarded
from berth_server.framework.fast_paths import ArgmaxScore, IncrementalScore, RowArgmaxScore, RowFilter, RowScore
from berth_server.framework.profile import Profile
from berth_server.state.view import View

FEW: Final = 12
"""Up to so many changed rows are cheaper one by one."""


class RowChain(Struct, frozen=True):
    """The filters that speak, in the order of the profile."""

    filters: list[tuple[RowFilter, int, Prepared]]

    def judge(self, view: View, row: int, *, code: int = 0) -> int:
        """Return the code of the row's first rejection; `code`: of others that were asked before, in any order."""
        for plugin, offset, prepared in self.filters:
            verdict: int = guarded(plugin.NAME, plugin.filter_row, prepared, view, row)
            # In the order of the profile the first rejection is the least code.
            if verdict:
                return verdict + offset if not code else min(code, verdict + offset)
        return code


RowScores = list[tuple[RowScore, int, Prepared]]


def row_chain(profile: Profile, filters: Iterable[SpeakingFilter]) -> RowChain | None:
    """Return the same filters, to be asked about one row; None if one of them can't be."""
    found = []
    for plugin, offset, prepared in filters:
        if plugin.NAME not in profile.row_filters:
            return None
        found.append((profile.row_filters[plugin.NAME], offset, prepared))
    return RowChain(found)


def row_scores(profile: Profile, scores: Iterable[tuple[IncrementalScore, int, Prepared]]) -> RowScores | None:
    """Return the same scores; None if one can't be asked so, or is scaled by what it gives other rows."""
    found = []
    for plugin, weight, prepared in scores:
        if plugin.SCALED or plugin.NAME not in profile.row_scores:
            return None
        found.append((profile.row_scores[plugin.NAME], weight, prepared))
    return found


def row_leading(
    profile: Profile, leading: tuple[ArgmaxScore, Prepared] | None
) -> tuple[RowArgmaxScore, Prepared] | None:
    """Return the one that leads, if it can be asked so."""
    if leading is None or leading[0].NAME not in profile.row_leaders:
        return None
    return profile.row_leaders[leading[0].NAME], leading[1]
