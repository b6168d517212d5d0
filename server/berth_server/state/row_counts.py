"""Counts the matching items on each row of a pool, for affinity and topology spread.

A row is the index of one of a pool's N candidates. `Targets` indexes the items that are placed on them.

Counting from scratch visits every match, and all Pods of a Deployment run the same query. So the latest counts are
cached, and updated from the log of changes in `Targets`. The cache is bounded, and dropping it changes no result.
"""

from collections import OrderedDict
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass
from itertools import chain, repeat
from typing import Final

import numpy as np
from msgspec import Struct

from berth_server.objects.selectors import Selector
from berth_server.state.pool import Columns, Int64s, Pool
from berth_server.state.targets import Target, Targets

MAX_CACHED: Final = 256
"""The most cached queries for each pool. They take 10 MB at 5,000 rows."""


class Selected(Struct, frozen=True):
    """A query for the items that a selector matches. With `leaving`, terminating items count too."""

    selector: Selector
    leaving: bool

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: 1 if it matches, else 0."""
        return int((self.leaving or not target.leaving) and self.selector.matches(dict(target.labels)))

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts of the matches by candidate UID, in parts. Terminating items are always included."""
        return targets.selected(self.selector)

    def count(self, targets: Targets, columns: Columns) -> Int64s:
        """Count from scratch."""
        counts = _by_row(self.by_candidate(targets), columns)
        return counts if self.leaving else counts - _by_row(targets.leaving(self.selector), columns)


class Having(Struct, frozen=True):
    """A query for the items that have a given affinity term."""

    term: Hashable

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: the number of times it has the term."""
        return target.terms.count(self.term)

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts of the matches by candidate UID, in parts."""
        return [targets.having(self.term)]

    def count(self, targets: Targets, columns: Columns) -> Int64s:
        """Count from scratch."""
        return _by_row(self.by_candidate(targets), columns)


class OfTypes(Struct, frozen=True):
    """A query for the terms that have one of several types."""

    types: tuple[type, ...]

    def weight(self, target: Target) -> int:
        """Return what one item adds to the count: the number of such terms that it has."""
        return sum(isinstance(term, self.types) for term in target.terms)

    def by_candidate(self, targets: Targets) -> Iterable[Mapping[str, int]]:
        """Return the counts of the matches by candidate UID, in parts."""
        return (targets.having(term) for term in targets.terms() if isinstance(term, self.types))

    def count(self, targets: Targets, columns: Columns) -> Int64s:
        """Count from scratch."""
        return _by_row(self.by_candidate(targets), columns)


Query = Selected | Having | OfTypes


@dataclass(slots=True)
class _Cached:
    """The counts of one query over `targets`, as of `generation`."""

    targets: Targets
    generation: int
    counts: Int64s


def row_counts(pool: Pool, targets: Targets, query: Query, slot: Hashable) -> Int64s:
    """Return the query's count for each row as int64[N]. The caller must neither change nor keep the array.

    The counts are cached under `slot` and `query`. If the slot was last used with another `Targets` object, such as
    that of an earlier what-if `Trial`, the counts are recomputed.
    """
    columns = pool.columns()  # first: a new layout empties `derived`
    cache: OrderedDict[Hashable, _Cached] = pool.derived.setdefault("row counts", OrderedDict())
    known = cache.pop((slot, query), None)
    changes = targets.changes_since(known.generation) if known is not None and known.targets is targets else None
    if known is None or changes is None:
        known = _Cached(targets, targets.generation, query.count(targets, columns))
    else:
        for target, candidate, sign in changes:
            row = columns.row_of_uid.get(candidate)
            if row is not None and (weight := query.weight(target)):
                known.counts[row] += sign * weight
        known.generation = targets.generation
    cache[slot, query] = known
    if len(cache) > MAX_CACHED:
        cache.popitem(last=False)
    return known.counts


def _by_row(by_candidate: Iterable[Mapping[str, int]], columns: Columns) -> Int64s:
    """Sum up counts by candidate UID. Candidates outside the pool go to an extra row, which is cut off."""
    parts, size = list(by_candidate), len(columns)
    rows = np.fromiter(map(columns.row_of_uid.get, chain.from_iterable(parts), repeat(size)), np.intp)
    amounts = np.fromiter(chain.from_iterable(part.values() for part in parts), np.float64)
    return np.bincount(rows, amounts, size + 1)[:size].astype(np.int64)
