"""Divides the members of a PodGroup into classes: sets of members that no plugin can distinguish.

A gang of one launcher and 1,000 equal workers has two classes. `evaluators` and `batch_placer` then prepare the plugins
once for each class, and not once for each member.

A row is one candidate in the members' pool. Classes can be used only if placing a member changes the filter results of
no other row. One plugin call can then evaluate many rows in many topology domains. A member changes its own row in two
ways: it uses capacity, and it may *repel* its copies, as with anti-affinity by hostname. A filter that normally looks
beyond one row must have said that these members change only their own rows. Only InterPodAffinity can say that, through
the protocol `PredictsCopies`.

The classes of a group share one view, with a private copy of the pool's usage, so they stay valid while other tasks
run. That view is a scratch pad: `put_members`, `set_members_on_rows` and `clear_rows` write to it, and every later
filter or sort key of any class sees the result. The cluster state and the tentative placements never change.
"""

from collections.abc import Hashable, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import guarded
from berth_server.framework.extension_points import Codes, Plugin
from berth_server.framework.steering import steering_of
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.groups.algorithm.sort_keys import SortKeys
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

MAX_CLASSES: Final = 32
"""The limit on classes per group. Each class keeps sort keys for all rows and is compared with later members."""
_SKIPPED: Final = object()
"""In place of a class key: the plugin does not apply to the member."""


class _Demands(NamedTuple):
    """What a member uses of the resources that its pool knows."""

    resources: Rows
    """The index of each resource in the pool's arrays."""
    amounts: Int64s
    """As [resources, 1]."""


class _RepellingFilter(NamedTuple):
    """A filter by which members repel each other. Each array has the filter's rejection code for each row."""

    codes: Codes
    """The filter's own array, from which it takes its results. Writing a code here makes the filter reject that row."""
    codes_without_members: Codes
    codes_with_member: Codes
    """The code that a row gets once it has a member."""


class MemberClass:
    """A set of equivalent members. `cycle` is the scheduling cycle of the first member, and stands for all of them."""

    def __init__(self, cycle: Cycle) -> None:
        self.cycle = cycle
        self._demands = _demands_of(cycle)
        steering = steering_of(cycle)  # None unless a waiting gang wants some rows
        if steering is not None:
            steering.conflicts()  # fills its cache now, because the live state may change before keys are computed

        self._predictable_plugins: set[str] = set()
        self._repelling_filters: list[_RepellingFilter] = []
        for name, (codes, codes_with_member) in _predict_repulsions(cycle).items():
            self._predictable_plugins.add(name)
            if codes_with_member.any():
                self._repelling_filters.append(_RepellingFilter(codes, codes.copy(), codes_with_member))

        self.sort_keys = SortKeys(cycle, steering, self._predictable_plugins)
        """Says which rows are best for the next member."""

    @property
    def arrays_with_members(self) -> list[NDArray[Any]]:
        """The arrays that `put_members` changes."""
        return [self.cycle.view.used] + [repelling.codes for repelling in self._repelling_filters]

    @property
    def can_be_counted(self) -> bool:
        """Whether the members can be counted row by row, in place of being tried one by one."""
        return self._changes_only_own_row() and self._scores_allow_counting()

    def _changes_only_own_row(self) -> bool:
        """Whether placing a member leaves the filter results of all other rows as they are."""
        # A member's effects, such as an affinity, can reach other rows. `_predictable_plugins` rule that out.
        if self.cycle.item.effects and not self._predictable_plugins:
            return False
        for plugin, _offset, _prepared in self.cycle.cycle_state.filters:
            if not plugin.ROW_LOCAL and plugin.NAME not in self._predictable_plugins:
                return False
        return True

    def _scores_allow_counting(self) -> bool:
        """Scores do not change how many members fit, so they need no sort keys, as with default topology spreading.

        The exception is a score that picks the best row itself, as LeastLoaded does for Runs. Such members are counted
        only if they have sort keys.
        """
        return self.sort_keys.are_available or self.cycle.cycle_state.argmax_score is None

    def includes(self, item: Item) -> bool:
        """Whether the item has this class. The caller has already checked its pool and requests."""
        first = self.cycle.item
        if item.effects != first.effects:
            return False
        has_same_spec = item.spec is first.spec or item.spec == first.spec
        if has_same_spec and item.labels == first.labels:
            return True

        # The item differs, for example in a Job's index label. It has this class all the same if the plugins that apply
        # read equal values, and the plugins that skip the first member skip this item too.
        is_copy = has_same_spec and item.passes_kept_capacity == first.passes_kept_capacity
        for plugin, key in self._keys_beyond_spec if is_copy else self._class_keys:
            if key is _SKIPPED:
                if guarded(plugin.NAME, plugin.prepare, item, self.cycle.view) is not None:
                    return False
            elif key != self._class_key_of(plugin, item):
                return False
        return True

    def put_members(self, rows: Rows | slice, counts: Int64s | None = None) -> None:
        """Add the resource usage of one member, or of `counts` members, to each of `rows`.

        `rows` must not contain duplicates. Sums are capped at MAX_UNITS.
        """
        resources, amounts = self._demands
        cells = (resources, rows) if isinstance(rows, slice) else (resources[:, np.newaxis], rows)
        used = self.cycle.view.used
        # Each step is capped before it is computed, so that nothing overflows an int64.
        added = amounts if counts is None else np.minimum(counts, MAX_UNITS // amounts) * amounts
        used[cells] = np.minimum(used[cells], MAX_UNITS - added) + added

        for repelling in self._repelling_filters:
            new_codes = repelling.codes_with_member[rows]
            if counts is not None:
                new_codes = np.where(counts > 0, new_codes, 0)  # a row that gets no member repels nobody
            old_codes = repelling.codes[rows]
            repelling.codes[rows] = np.where(old_codes, old_codes, new_codes)  # an earlier rejection stays

    def undo_repulsions(self) -> None:
        """Undo the rejections that members have caused by repelling each other."""
        for repelling in self._repelling_filters:
            repelling.codes[:] = repelling.codes_without_members

    @cached_property
    def _class_keys(self) -> list[tuple[Plugin, Hashable]]:
        """What each plugin reads of the first member."""
        state = self.cycle.cycle_state
        keys = [(plugin, self._class_key_of(plugin, self.cycle.item)) for plugin in state.active]
        return keys + [(plugin, _SKIPPED) for plugin in state.skipped]

    @cached_property
    def _keys_beyond_spec(self) -> list[tuple[Plugin, Hashable]]:
        return [
            (plugin, key) for plugin, key in self._class_keys if plugin.NAME in self.cycle.profile.member_key_filters
        ]

    def _class_key_of(self, plugin: Plugin, item: Item) -> Hashable:
        """Return a value that is equal for the items that this plugin treats alike."""
        key: Hashable
        if plugin.NAME in self._predictable_plugins:
            # This key has only what matters on this view, so it leaves out a Job's index label that no term reads.
            predictor = self.cycle.profile.copy_predictors[plugin.NAME]
            key = guarded(plugin.NAME, predictor.copy_key, item, self.cycle.view)
        else:
            key = guarded(plugin.NAME, plugin.class_key, item)
        return key


def _demands_of(cycle: Cycle) -> _Demands:
    """Return what the cycle's item uses of each resource that its pool knows."""
    amount_by_index: dict[int, int] = {}
    # The `tally` has amounts that are summed up like requests, but that no capacity limits.
    for resource, amount in (*cycle.item.requests, *cycle.item.tally):
        index = cycle.view.columns.resources.get(resource)
        if index is not None and amount:
            amount_by_index[index] = min(amount_by_index.get(index, 0) + amount, MAX_UNITS)
    amounts = np.array(list(amount_by_index.values()), np.int64)
    return _Demands(np.array(list(amount_by_index), np.intp), amounts[:, np.newaxis])


def _predict_repulsions(cycle: Cycle) -> dict[str, tuple[Codes, Codes]]:
    """Return, for each filter that can predict it, its code for each row now and once the row has a member."""
    repulsions = {}
    for plugin, _offset, prepared in cycle.cycle_state.filters:
        predictor = cycle.profile.copy_predictors.get(plugin.NAME)
        if not predictor:
            continue
        repulsion = guarded(plugin.NAME, predictor.repulsion, prepared, cycle.item, cycle.view)
        if repulsion is not None:
            repulsions[plugin.NAME] = repulsion
    return repulsions


class MemberClasses:
    """The classes of a list of members of one PodGroup."""

    def __init__(self, context: PlacementContext, first: Item) -> None:
        cycle = context.cycle(first)
        self._profile = cycle.profile
        self._context = context
        self._rights = context.rights_to_kept_room(first)
        self._by_requests: dict[Hashable, list[int]] = {}
        """The indexes in `distinct`, by the requests of the class, so that a member is compared with few classes."""
        self.view = cycle.view.detach()
        """A view with a private copy of the pool's usage, to which the classes add their members."""
        self._used_without_members = self.view.used.copy()
        self.distinct: list[MemberClass] = []
        """The classes, in the order of their first members."""
        self.of_member: list[int] = []
        """The index in `distinct` of each member's class, in member order."""

    def add(self, item: Item) -> bool:
        """Classify the next member. Return False if the members must be tried one by one. Raises PluginError."""
        if item.pool != self.view.pool.key or self._context.profile_of(item) is not self._profile:
            return False
        if self._context.has_own_preferences(item) or self._context.rights_to_kept_room(item) != self._rights:
            return False  # with a nomination, for example, it is unlike the members that look the same
        index = self._find_or_add_class(item)
        if index is None:
            return False
        self.of_member.append(index)
        return True

    def set_members_on_rows(self, rows: Rows | slice, counts: Int64s) -> None:
        """Make the view show exactly `counts` members on `rows`, and none elsewhere. There must be a single class."""
        (member_class,) = self.distinct
        self.clear_rows()
        member_class.put_members(rows, counts)

    def clear_rows(self) -> None:
        """Take all members off the rows of the view. They stay classified."""
        self.view.used[:] = self._used_without_members
        for member_class in self.distinct:
            member_class.undo_repulsions()

    def _find_or_add_class(self, item: Item) -> int | None:
        """Return the index of the item's class, or None if classes cannot be used."""
        with_same_requests = self._by_requests.setdefault((item.requests, item.tally), [])
        for index in with_same_requests:
            if self.distinct[index].includes(item):
                return index

        if self.distinct and (item.effects or self.distinct[0].cycle.item.effects):
            return None  # a class does not know how its affinity terms affect other classes
        member_class = MemberClass(Cycle(self._profile, item, self.view))
        if len(self.distinct) == MAX_CLASSES or not member_class.can_be_counted:
            return None
        new_index = len(self.distinct)
        self.distinct.append(member_class)
        with_same_requests.append(new_index)
        return new_index


async def classes_of(context: PlacementContext, members: Sequence[Item]) -> MemberClasses | None:
    """Classify the members. Return None if there are none or they must be tried one by one. Raises PluginError."""
    if not members:
        return None
    classes = MemberClasses(context, members[0])
    for member in members:
        await context.pause()
        if not classes.add(member):
            return None
    return classes
