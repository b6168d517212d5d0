"""Classifies the members of a PodGroup into shapes: sets of members that no plugin can distinguish.

A gang of one launcher and 1,000 equal workers has two shapes. `counting` and `batch_placer` then prepare the plugins
once for each shape, and not once for each member.

A row is one candidate in the members' pool. Shapes can be used only if placing a member changes the filter results of
no other row. One plugin call can then evaluate many rows in many topology domains. A member changes its own row in two
ways: it uses capacity, and it may *repel* its copies, as with anti-affinity by hostname.

The shapes of a group share a private copy of the pool's usage, so they stay valid while other tasks run. This module
changes neither the cluster state nor the tentative placements.
"""

from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from berth_server.framework.contracts import Codes, Plugin, Prepared, Score
from berth_server.framework.cycle import Cycle
from berth_server.framework.cycle_state import call_on_feasible_rows, guarded
from berth_server.framework.fast_paths import ArgmaxScore, Comparable, IncrementalScore
from berth_server.framework.steering import steering_of
from berth_server.groups.algorithm.context import PlacementContext
from berth_server.objects.item import Item
from berth_server.objects.quantity import MAX_UNITS
from berth_server.state.pool import Int64s
from berth_server.state.view import Rows

INFEASIBLE: Final = 2**63 - 1
"""The first sort key of a row that a filter rejects."""
MAX_SHAPES: Final = 32
"""The limit on shapes per group. Each shape keeps sort keys for all rows and is compared with later members."""


class IncomparableError(Exception):
    """The rows have no integer sort keys that are independent of each other, so members must be tried one by one."""


class _Demand(NamedTuple):
    """What a member uses of one resource."""

    used: Int64s
    """The usage of this resource on all rows, to which members are added."""
    amount: int


class _RepellingFilter(NamedTuple):
    """A filter by which members repel each other. Each array has the filter's rejection code for each row."""

    codes: Codes
    """The codes with the members that were added so far. The filter reads this array."""
    codes_without_members: Codes
    codes_with_member: Codes
    """The code that a row gets once it has a member."""


class Shape:
    """A set of equivalent members. `cycle` is the scheduling cycle of the first member, and stands for all of them."""

    def __init__(self, cycle: Cycle) -> None:
        self.cycle = cycle
        self._demands = _demands_of(cycle)
        self._steering = steering_of(cycle)
        """The cost of each row that a waiting gang wants, or None if no gang wants any."""
        if self._steering is not None:
            self._steering.conflicts()  # fills its cache now, because the live state may change before `keys` runs

        self._predictable_plugins: set[str] = set()
        """The names of the `Repeatable` filters that have predicted how these members affect each other."""
        self._repelling_filters: list[_RepellingFilter] = []
        for name, (codes, codes_with_member) in _predict_repulsions(cycle).items():
            self._predictable_plugins.add(name)
            if codes_with_member.any():
                self._repelling_filters.append(_RepellingFilter(codes, codes.copy(), codes_with_member))

    @property
    def scratch(self) -> list[NDArray[Any]]:
        """The arrays that `add` changes."""
        return [self.cycle.view.used] + [repelling.codes for repelling in self._repelling_filters]

    @property
    def is_row_local(self) -> bool:
        """Whether the members that fit on a row can be counted from that row alone.

        A score that compares rows, such as default topology spreading, does not change that count.
        """
        cycle_state = self.cycle.cycle_state
        if self.cycle.item.terms and not self._predictable_plugins:
            return False  # the member has affinity terms, and no plugin can say how they affect its copies
        for plugin, _offset, _prepared in cycle_state.filters:
            if not plugin.ROW_LOCAL and plugin.NAME not in self._predictable_plugins:
                return False
        has_argmax_score = cycle_state.leader is not None  # a score that picks the best row itself, as for Runs
        return self._is_comparable or not has_argmax_score

    @cached_property
    def _is_comparable(self) -> bool:
        """Whether the rows can be ordered by keys that each depend on one row alone.

        Either a single `Comparable` score supplies the keys, or each score that applies is unchanged by members or is
        not scaled by other rows.
        """
        cycle_state = self.cycle.cycle_state
        if cycle_state.leading is not None:
            only_score, _prepared = cycle_state.leading
            return isinstance(only_score, Comparable)
        active_scores = [plugin for plugin, _weight, prepared in cycle_state.scores if prepared is not None]
        # A FIXED score does not depend on usage. A SCALED score is normalized by the scores of the other rows.
        simple_scores = [plugin for plugin, _weight, _prepared in self._scores if plugin.FIXED or not plugin.SCALED]
        return len(simple_scores) + len(self._predictable_scores) == len(active_scores)

    def has(self, item: Item) -> bool:
        """Whether the item has this shape. The caller has already checked its pool and requests."""
        first = self.cycle.item
        if item.terms != first.terms:
            return False
        if item.labels == first.labels and (item.spec is first.spec or item.spec == first.spec):
            return True

        # The item differs, for example in a Job's index label. It has this shape all the same if the plugins that apply
        # read equal values, and the plugins that skip the first member skip this item too.
        if self._class_keys_of(item) != self._class_keys:
            return False
        skipped_plugins = self.cycle.cycle_state.skipped
        return all(guarded(plugin.NAME, plugin.prepare, item, self.cycle.view) is None for plugin in skipped_plugins)

    def add(self, rows: Rows | slice, counts: Int64s | None = None) -> None:
        """Add the resource usage of one member, or of `counts` members, to each of `rows`.

        `rows` must not contain duplicates. Sums are capped at MAX_UNITS.
        """
        for used, amount in self._demands:
            # Each step is capped before it is computed, so that nothing overflows an int64.
            added = amount if counts is None else np.minimum(counts, MAX_UNITS // amount) * amount
            used[rows] = np.minimum(used[rows], MAX_UNITS - added) + added

        for repelling in self._repelling_filters:
            new_codes = repelling.codes_with_member[rows]
            if counts is not None:
                new_codes = np.where(counts > 0, new_codes, 0)  # a row that gets no member repels nobody
            old_codes = repelling.codes[rows]
            repelling.codes[rows] = np.where(old_codes, old_codes, new_codes)  # an earlier rejection stays

    def reset(self) -> None:
        """Undo the rejections that members have caused by repelling each other."""
        for repelling in self._repelling_filters:
            repelling.codes[:] = repelling.codes_without_members

    def keys(self, rows: Rows) -> Int64s:
        """Return a sort key for each of `rows`, as the columns of a 2-D array. Keys compare like tuples.

        The row with the smallest key is best. Of equal rows the first wins, and rows are ordered by candidate name.

        The keys omit scores that are scaled relative to other rows (see `scaled`). Raises IncomparableError and
        PluginError.
        """
        if not self._is_comparable:
            raise IncomparableError
        rejected = self._run_filters(rows)
        only_score = self.cycle.cycle_state.leading
        if only_score is None:
            keys = self._keys_from_total_score(rows, rejected)
        else:
            keys = self._keys_from_plugin(only_score, rows)

        if self._steering is not None:
            keys = np.vstack((self._steering.costs()[rows], keys))  # the cost decides before the scores do
        np.putmask(keys[0], rejected != 0, INFEASIBLE)
        return keys

    def _keys_from_total_score(self, rows: Rows, rejected: NDArray[np.uint8]) -> Int64s:
        # A higher score gives a smaller key. Scores often tie, and adding the row breaks these ties, so that
        # BatchPlacer sorts fewer offers.
        pool_size = len(self.cycle.view.columns)
        keys: Int64s = rows - self._total_score(rows, rejected) * pool_size
        return keys[np.newaxis]

    def _keys_from_plugin(self, only_score: tuple[ArgmaxScore, Prepared], rows: Rows) -> Int64s:
        """Let the only score that applies supply the keys, as LeastLoaded does for Runs."""
        plugin, prepared = only_score
        # `_is_comparable` has checked the type, and isinstance with a Protocol is slow.
        comparable = cast("Comparable", plugin)
        parts = guarded(plugin.NAME, comparable.comparables, prepared, self.cycle.view, rows)
        if parts is None:
            raise IncomparableError
        return np.array(parts)

    def scaled(self, rows: Rows) -> Iterator[Int64s]:
        """Yield the raw scores that `keys` omits. They can be ignored if they are equal for all compared rows."""
        for plugin, _, prepared in self._scores:
            if plugin.SCALED:
                yield guarded(plugin.NAME, plugin.score, prepared, self.cycle.view, rows)
        for score, prepared in self._predictable_scores:
            yield guarded(score.NAME, score.score, prepared, self.cycle.view, rows)

    def _run_filters(self, rows: Rows) -> NDArray[np.uint8]:
        """Return a nonzero value for each of `rows` that a filter rejects. The values do not say which filter."""
        view = self.cycle.view
        custom = self.cycle.profile.custom
        rejected = np.zeros(len(rows), np.uint8)
        for plugin, _, prepared in self.cycle.cycle_state.filters:
            if plugin.NAME in custom:  # a user's plugin may see only the rows that are still feasible
                rejected |= call_on_feasible_rows(plugin.filter, prepared, view, rows, rejected)
            else:
                rejected |= guarded(plugin.NAME, plugin.filter, prepared, view, rows)
        return rejected

    def _total_score(self, rows: Rows, rejected: NDArray[np.uint8]) -> Int64s:
        """Return the weighted sum of the scores of each row, without the scores that `scaled` yields."""
        total = np.zeros(len(rows), np.int64)
        for plugin, weight, prepared in self._scores:
            if plugin.NAME in self.cycle.profile.custom:
                total += call_on_feasible_rows(plugin.score, prepared, self.cycle.view, rows, rejected) * weight
            elif not plugin.SCALED:
                raw = guarded(plugin.NAME, plugin.score, prepared, self.cycle.view, rows)
                total += guarded(plugin.NAME, plugin.scale, raw, 0, 0) * weight  # an unscaled score ignores the bounds
        return total

    @cached_property
    def _scores(self) -> list[tuple[IncrementalScore, int, Prepared]]:
        """The IncrementalScores that apply to the members, each with its weight and its prepared value."""
        # `incremental` has each score plugin whose result for a row depends on that row alone, and None for any other.
        incremental_plugins = self.cycle.profile.incremental
        scores = []
        for plugin, (_, weight, prepared) in zip(incremental_plugins, self.cycle.cycle_state.scores, strict=True):
            if plugin and prepared is not None:
                scores.append((plugin, weight, prepared))
        return scores

    @cached_property
    def _predictable_scores(self) -> list[tuple[Score, Prepared]]:
        """The scores of the `_predictable_plugins`. Placing a member does not change these scores."""
        scores = self.cycle.cycle_state.scores
        return [(plugin, prepared) for plugin, _, prepared in scores if plugin.NAME in self._predictable_plugins]

    @cached_property
    def _class_keys(self) -> list[Hashable]:
        return self._class_keys_of(self.cycle.item)

    def _class_keys_of(self, item: Item) -> list[Hashable]:
        """Return what each plugin that applies to this shape reads of an item."""
        return [self._class_key_of(plugin, item) for plugin in self.cycle.cycle_state.active]

    def _class_key_of(self, plugin: Plugin, item: Item) -> Hashable:
        key: Hashable
        if plugin.NAME in self._predictable_plugins:
            repeatable = self.cycle.profile.repeatable[plugin.NAME]
            key = guarded(plugin.NAME, repeatable.copy_key, item, self.cycle.view)
        else:
            key = guarded(plugin.NAME, plugin.class_key, item)
        return key


def _demands_of(cycle: Cycle) -> list[_Demand]:
    """Return what the cycle's item uses of each resource that its pool knows."""
    amount_by_index: dict[int, int] = {}
    # The `tally` has amounts that are summed up like requests, but that no capacity limits.
    for resource, amount in (*cycle.item.requests, *cycle.item.tally):
        index = cycle.view.columns.resources.get(resource)
        if index is not None and amount:
            amount_by_index[index] = min(amount_by_index.get(index, 0) + amount, MAX_UNITS)
    return [_Demand(cycle.view.used[index], amount) for index, amount in amount_by_index.items()]


def _predict_repulsions(cycle: Cycle) -> dict[str, tuple[Codes, Codes]]:
    """Return, for each filter that can predict it, its code for each row now and once the row has a member."""
    repulsions = {}
    for plugin, _offset, prepared in cycle.cycle_state.filters:
        repeatable = cycle.profile.repeatable.get(plugin.NAME)
        if not repeatable:
            continue
        repulsion = guarded(plugin.NAME, repeatable.repulsion, prepared, cycle.item, cycle.view)
        if repulsion is not None:
            repulsions[plugin.NAME] = repulsion
    return repulsions


class Shapes:
    """The shapes of a list of members of one PodGroup."""

    def __init__(self, context: PlacementContext, first: Item) -> None:
        cycle = context.cycle(first)
        self._profile = cycle.profile
        self._context = context
        self._by_requests: dict[Hashable, list[int]] = {}
        """The indexes in `distinct`, by the requests of the shape, so that a member is compared with few shapes."""
        self.view = cycle.view.detached()
        """A view with a private copy of the pool's usage, to which the shapes add their members."""
        self._used_without_members = self.view.used.copy()
        self.distinct: list[Shape] = []
        """The shapes, in the order of their first members."""
        self.of_member: list[int] = []
        """The index in `distinct` of each member's shape, in member order."""

    def add(self, item: Item) -> bool:
        """Classify the next member. Return False if the members must be tried one by one. Raises PluginError."""
        if item.pool != self.view.pool.key or self._context.profile_of(item) is not self._profile:
            return False
        if self._context.has_own_place(item):
            return False  # with a nomination, for example, it is unlike the members that look the same
        index = self._find_or_add_shape(item)
        if index is None:
            return False
        self.of_member.append(index)
        return True

    def reset(self) -> None:
        """Remove all members from the view."""
        self.view.used[:] = self._used_without_members
        for shape in self.distinct:
            shape.reset()

    def _find_or_add_shape(self, item: Item) -> int | None:
        """Return the index of the item's shape, or None if shapes cannot be used."""
        with_same_requests = self._by_requests.setdefault((item.requests, item.tally), [])
        for index in with_same_requests:
            if self.distinct[index].has(item):
                return index

        if self.distinct and (item.terms or self.distinct[0].cycle.item.terms):
            return None  # a shape does not know how its affinity terms affect other shapes
        shape = Shape(Cycle(self._profile, item, self.view))
        if len(self.distinct) == MAX_SHAPES or not shape.is_row_local:
            return None
        new_index = len(self.distinct)
        self.distinct.append(shape)
        with_same_requests.append(new_index)
        return new_index


async def shapes_of(context: PlacementContext, members: Sequence[Item]) -> Shapes | None:
    """Classify the members. Return None if there are none or they must be tried one by one. Raises PluginError."""
    if not members:
        return None
    shapes = Shapes(context, members[0])
    for member in members:
        await context.pause()
        if not shapes.add(member):
            return None
    return shapes
