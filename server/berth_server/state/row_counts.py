"""Counts the matching items on each row of a pool, for affinity and topology spread.

A row is the index of one of a pool's N candidates. `Targets` indexes the items that are placed on them.

Counting from scratch visits every match, and all Pods of a Deployment run the same query. So the latest counts are
cached, and updated from the log of changes in `Targets`. The cache is bounded, and dropping it changes no result.

A query has two forms that must agree: `by_candidate` gives all matches for a count from scratch, and `weight` gives the
effect of one added or removed item.

A *target* is a placed item as its neighbours see it: its labels and its effects. An *effect* is something by which it
restricts other items, such as an anti-affinity term or a host port.
"""

from collections import OrderedDict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from itertools import chain, repeat
from typing import Final

import numpy as np
from msgspec import Struct

from berth_server.objects.frozen import Mutable
from berth_server.objects.selectors import Selector
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.targets import Change, Target, Targets

MAX_CACHED: Final = 256
"""The most cached queries for each pool. They take 10 MB at 5,000 rows."""


class Selected(Struct, frozen=True):
    """A query for the items that a selector matches. With `leaving`, terminating items count too."""

    selector: Selector
    leaving: bool

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: 1 if it matches, else 0."""
        if target.leaving and not self.leaving:
            return 0  # the item is terminating, and this query leaves such items out
        return int(self.selector.matches(dict(target.labels)))

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts by candidate UID, as mappings to add up. Terminating items are always included."""
        return targets.selected(self.selector)


class Having(Struct, frozen=True):
    """A query for the items that have a given effect, such as an anti-affinity term or a host port."""

    effect: Hashable

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: the number of times it has the effect."""
        return target.effects.count(self.effect)

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts of the matches by candidate UID, as mappings to add up."""
        return [targets.having(self.effect)]


class OfTypes(Struct, frozen=True):
    """A query for the effects that have one of several types."""

    types: tuple[type, ...]

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: the number of such effects that it has."""
        return sum(isinstance(effect, self.types) for effect in target.effects)

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts of the matches by candidate UID, as mappings to add up."""
        return (targets.having(effect) for effect in targets.effects() if isinstance(effect, self.types))


Query = Selected | Having | OfTypes


class _Cached(Mutable):
    """The counts of one query over `sources`. `generations` has the generation of each source that they include."""

    sources: list[Targets]
    generations: list[int]
    counts: Int64s

    def catch_up(self, query: Query, columns: Columns) -> bool:
        """Apply the changes of the sources. Return False, and leave the counts unusable, if a log has lost some."""
        for position, targets in enumerate(self.sources):
            if targets.generation == self.generations[position]:
                continue
            changes = targets.changes_since(self.generations[position])
            if changes is None:
                return False
            self._apply(changes, query, columns)
            self.generations[position] = targets.generation
        return True

    def _apply(self, changes: Iterable[Change], query: Query, columns: Columns) -> None:
        for target, candidate, sign in changes:  # `sign` is 1 for an added item, and -1 for a removed one
            row = columns.row_of_uid.get(candidate)
            if row is None:
                continue
            weight = query.weight(target)
            if weight:
                self.counts[row] += sign * weight


def row_counts(pool: Pool, sources: list[Targets], query: Query, cache_name: Hashable) -> Int64s:
    """Return the query's count for each row as int64[N]. The caller must neither change nor keep the array.

    `sources` has the placed items of each namespace to count. Their sum is cached under `cache_name` and `query`, so a
    query takes one entry however many namespaces it covers. If the entry was last used with other sources, such as
    those of an earlier `Trial`, the sum is recomputed.
    """
    columns = pool.columns()  # this comes first, because a new layout empties the pool's cache `derived`
    cache: OrderedDict[Hashable, _Cached] = pool.derived.setdefault("row counts", OrderedDict())
    cache_key = (cache_name, query)

    cached = cache.pop(cache_key, None)  # stored again below, as the most recently used
    if cached is None or cached.sources != sources or not cached.catch_up(query, columns):
        generations = [targets.generation for targets in sources]
        cached = _Cached(sources, generations, _count_from_scratch(sources, query, columns))

    cache[cache_key] = cached
    if len(cache) > MAX_CACHED:
        cache.popitem(last=False)
    return cached.counts


def _count_from_scratch(sources: list[Targets], query: Query, columns: Columns) -> Int64s:
    matches = [by_candidate for targets in sources for by_candidate in query.by_candidate(targets)]
    counts = _sum_by_row(matches, columns)
    if isinstance(query, Selected) and not query.leaving:
        # The matches include terminating items, so take them out again.
        terminating = [by_candidate for targets in sources for by_candidate in targets.leaving(query.selector)]
        counts -= _sum_by_row(terminating, columns)
    return counts


def _sum_by_row(parts: Sequence[Mapping[str, int]], columns: Columns) -> Int64s:
    """Add up mappings from candidate UID to count. There can be thousands of entries, so numpy does the loop."""
    # Candidates outside the pool are counted on an extra row after the last, which is cut off at the end.
    extra_row = len(columns)
    all_uids = chain.from_iterable(parts)
    all_counts = chain.from_iterable(part.values() for part in parts)
    row_of_each_uid = map(columns.row_of_uid.get, all_uids, repeat(extra_row))  # `get(uid, extra_row)` for each UID

    rows = np.fromiter(row_of_each_uid, np.intp)
    weights = np.fromiter(all_counts, np.float64)
    sums = np.bincount(rows, weights=weights, minlength=extra_row + 1)
    return sums[:extra_row].astype(np.int64)
