"""The topology domains of a pool: each row's value of a label, encoded as a small integer.

A row is the index of one of a pool's N candidates. `View` computes the domains once for each label key, and caches them
until a candidate's labels change.

For example, four Nodes in the zones a, b, a and none have the codes [0, 1, 0, ABSENT].
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

from berth_server.objects.candidate import Candidate
from berth_server.objects.related import Related, RelatedKey
from berth_server.objects.resources import BaseNode
from berth_server.state.pool import Int64s

ABSENT = -1


@dataclass(frozen=True)
class Domains:
    """The domains of one label key."""

    codes: NDArray[np.int32]
    """int32[N]: the code of each row's label value, or ABSENT if the label is missing."""
    values: Mapping[str, int]
    """Label value -> code."""

    @cached_property
    def present(self) -> NDArray[np.bool_]:
        """A read-only mask of the rows that have the label."""
        mask: NDArray[np.bool_] = self.codes != ABSENT
        mask.flags.writeable = False
        return mask

    @cached_property
    def are_rows(self) -> bool:
        """Whether each domain is a single row, as with a host name."""
        return len(self.values) == int(np.count_nonzero(self.present))

    @cached_property
    def _present_as_integers(self) -> Int64s:
        """`present` as integers, because a product of mixed types is slow."""
        return self.present.astype(np.int64)

    @cached_property
    def _padded_codes(self) -> NDArray[np.intp]:
        """`codes`, with one more domain after the last for the rows without the label."""
        return np.where(self.present, self.codes, len(self.values)).astype(np.intp)

    def sums(self, amounts: Int64s, included: NDArray[np.bool_] | None = None) -> Int64s:
        """Return the sum of `amounts` by domain, over the rows that have the label and are `included`."""
        is_counted = amounts != 0
        if included is not None:
            is_counted = is_counted & included
        (rows,) = is_counted.nonzero()
        # bincount sums in float64, which is exact here because counts are far below 2^53.
        sums = np.bincount(self._padded_codes[rows], weights=amounts[rows], minlength=len(self.values) + 1)
        return sums[:-1].astype(np.int64)  # the last entry is for the rows without the label

    def around(self, amounts: Int64s) -> Int64s:
        """Return for each row the sum of `amounts` in its domain; 0 where the label is missing.

        With the codes [0, 1, 0, ABSENT], the amounts [1, 2, 3, 4] give [4, 2, 4, 0].
        """
        if self.are_rows:
            return amounts * self._present_as_integers  # each row is alone in its domain, so there is nothing to sum up
        return self.spread(self.sums(amounts))

    def spread(self, by_domain: Int64s) -> Int64s:
        """Return for each row the amount that `by_domain` has for its domain; 0 where the label is missing."""
        padded = np.zeros(len(by_domain) + 1, np.int64)  # the rows without the label read the last entry
        padded[:-1] = by_domain
        return padded.take(self._padded_codes)


WHOLE_POOL: Final = "*"
ONE_CANDIDATE: Final = ""
"""These two stand for topology keys: one with all candidates in one domain, and one with a domain for each."""


def domains_of(candidates: Sequence[Candidate], key: str) -> Domains:
    """Return the domains of a label key."""
    return domains_by([(candidate.labels or {}).get(key) for candidate in candidates])


def domains_by(values: Sequence[str | None]) -> Domains:
    """Return the domains for one label value per row. A row whose value is None is in no domain."""
    index: dict[str, int] = {}
    codes = np.full(len(values), ABSENT, np.int32)
    for row, value in enumerate(values):
        if value is not None:
            codes[row] = index.setdefault(value, len(index))  # a new value gets the next code
    return Domains(codes, index)


def topology_value(candidate: Candidate, key: str, related: Mapping[RelatedKey, Related]) -> str | None:
    """Return a candidate's topology domain from its Node's label, else from its own label, else None.

    An empty label value counts as missing, as in kube-scheduler 1.38.
    """
    # A Node is stored as a related object without a namespace, and its value is the Node's labels.
    node = related.get((candidate.pool.kind, BaseNode.kind, "", candidate.node))
    if node is not None:
        value_on_node: str | None = node.value.get(key)
        if value_on_node:
            return value_on_node
    own_labels = candidate.labels or {}
    return own_labels.get(key) or None
