"""Combines the results of filters that run at different times, as if they had all run in the order of the profile.

The class cache runs a filter just once if the filter reads only labels and status. It runs the other filters later,
although they may come earlier in the profile. Codes ascend in profile order, so the first rejection is the smallest
nonzero code. For example, the codes [0, 5, 5] and [0, 0, 2] of three rows merge to [0, 5, 2].
"""

from collections.abc import Container, Sequence
from typing import Final

import numpy as np

from berth_server.framework.cycle import ALL
from berth_server.framework.cycle_state import (
    ActiveFilter,
    CycleState,
    call_on_feasible_rows,
    guarded,
    to_profile_codes,
)
from berth_server.framework.extension_points import Codes
from berth_server.framework.profile import Profile
from berth_server.state.view import Rows, View

_ONE: Final = np.uint8(1)


def fixed_filter_codes(profile: Profile, cycle_state: CycleState, view: View) -> Codes:
    """Return each row's first rejection by a fixed filter, or FEASIBLE."""
    fixed_filters = [
        (plugin, offset, prepared) for plugin, offset, prepared in cycle_state.filters if plugin.NAME in profile.fixed
    ]
    all_feasible = np.zeros(len(view.columns), np.uint8)
    return merge_codes(fixed_filters, view, ALL, all_feasible, custom=())


def merge_codes(
    filters: Sequence[ActiveFilter], view: View, rows: Rows | slice, codes: Codes, custom: Container[str]
) -> Codes:
    """Run the filters on `rows`, and return `codes` with their rejections added. `codes` itself is not changed.

    Each row keeps its first rejection, which is the smallest nonzero code. `custom` has the names of the custom
    plugins.
    """
    merged = codes
    for plugin, offset, prepared in filters:
        if plugin.NAME in custom:
            local_codes = call_on_feasible_rows(plugin.filter, prepared, view, rows, merged)
        else:
            local_codes = guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        if not np.count_nonzero(local_codes):
            continue

        new_codes = to_profile_codes(local_codes, offset) if offset else local_codes
        merged = _first_rejections(merged, new_codes) if np.count_nonzero(merged) else new_codes
    return merged


def _first_rejections(codes: Codes, other_codes: Codes) -> Codes:
    """Return for each row the smaller of its two codes, where FEASIBLE counts as the largest."""
    # Codes are bytes, so subtracting 1 wraps FEASIBLE from 0 to 255, and adding 1 wraps it back.
    first: Codes = np.minimum(codes - _ONE, other_codes - _ONE) + _ONE
    return first
