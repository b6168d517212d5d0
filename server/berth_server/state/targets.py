"""Which items are where, by label, in one namespace: what affinity attracts to and what anti-affinity repels from.

Items with equal labels on one candidate are one entry with a count, and a selector is asked once per distinct label
set, so a query costs with the variety of labels, not with the number of items. Whether a candidate is in view is the
caller's to say. Written by `ClusterState` alone.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any, Final

from msgspec import Struct

from berth_server.objects.selectors import Operator, Selector

LabelSet = frozenset[tuple[str, str]]
LOG_LENGTH: Final = 64


class Target(Struct, frozen=True):
    """An item as others see it: its labels, and the terms by which it bears on them where it is (`Item.terms`).

    `leaving`: it is being deleted, and some rules count it no more.
    """

    labels: LabelSet
    terms: tuple[Hashable, ...]
    leaving: bool = False


Change = tuple[Target, str, int]
"""An item, the UID of a candidate, and 1 if it came there or -1 if it left."""


class Counts(dict[str, int]):
    """candidate UID -> how many."""

    def add(self, candidate: str, amount: int) -> None:
        """Add, forgetting what comes to zero."""
        left = self.get(candidate, 0) + amount
        if left:
            self[candidate] = left
        else:
            del self[candidate]


class Targets:
    """The targets of one namespace."""

    __slots__ = ("_by_labels", "_by_pair", "_by_term", "_leaving", "_log", "generation")

    def __init__(self) -> None:
        self._by_labels: dict[LabelSet, Counts] = {}
        self._by_pair: dict[tuple[str, str], set[LabelSet]] = {}
        self._by_term: dict[Hashable, Counts] = {}
        self._leaving: dict[LabelSet, Counts] = {}
        self._log: deque[Change] = deque(maxlen=LOG_LENGTH)
        self.generation = 0
        """Rises by one with every change."""

    def add(self, target: Target, candidate: str) -> bool:
        """An item with these labels and terms is on `candidate`. Return whether any of the terms is new here."""
        self.generation += 1
        self._log.append((target, candidate, 1))
        counts = self._by_labels.get(target.labels)
        if counts is None:
            counts = self._by_labels[target.labels] = Counts()
            for pair in target.labels:
                self._by_pair.setdefault(pair, set()).add(target.labels)
        counts.add(candidate, 1)
        if target.leaving:
            self._leaving.setdefault(target.labels, Counts()).add(candidate, 1)
        known = len(self._by_term)
        for term in target.terms:
            self._by_term.setdefault(term, Counts()).add(candidate, 1)
        return len(self._by_term) != known

    def remove(self, target: Target, candidate: str) -> bool:
        """Undo one `add` with the same arguments. Return whether any of the terms is gone from here."""
        self.generation += 1
        self._log.append((target, candidate, -1))
        counts = self._by_labels[target.labels]
        counts.add(candidate, -1)
        if target.leaving:
            self._leaving[target.labels].add(candidate, -1)
            if not self._leaving[target.labels]:
                del self._leaving[target.labels]
        if not counts:
            del self._by_labels[target.labels]
            for pair in target.labels:
                self._by_pair[pair].discard(target.labels)
                if not self._by_pair[pair]:
                    del self._by_pair[pair]
        known = len(self._by_term)
        for term in target.terms:
            self._by_term[term].add(candidate, -1)
            if not self._by_term[term]:
                del self._by_term[term]
        return len(self._by_term) != known

    def matching(self, selector: Selector, besides: Mapping[str, Target]) -> set[str]:
        """UIDs of the candidates with a target that `selector` selects, leaving out one item.

        `besides`: where that item itself is, candidate UID -> as it was added there.
        """
        found: set[str] = set()
        for labels in self._label_sets(selector):
            if selector.matches(dict(labels)):
                counts = self._by_labels[labels]
                found.update(
                    candidate
                    for candidate, count in counts.items()
                    if count > (candidate in besides and besides[candidate].labels == labels)
                )
        return found

    def bearing(self, bears: Callable[[Any], bool], besides: Mapping[str, Target]) -> set[str]:
        """UIDs of the candidates with an item that has a term for which `bears` holds, leaving out one item."""
        found: set[str] = set()
        for term, counts in self._by_term.items():
            if bears(term):
                found.update(
                    candidate
                    for candidate, count in counts.items()
                    if count > (besides[candidate].terms.count(term) if candidate in besides else 0)
                )
        return found

    def selected(self, selector: Selector) -> Iterator[Counts]:
        """Yield where the items are that `selector` matches, one entry for each distinct set of labels."""
        return (self._by_labels[labels] for labels in self._label_sets(selector) if selector.matches(dict(labels)))

    def leaving(self, selector: Selector) -> Iterator[Counts]:
        """Yield the part of `selected` that is being deleted."""
        return (counts for labels, counts in self._leaving.items() if selector.matches(dict(labels)))

    def changes_since(self, generation: int) -> Iterable[Change] | None:
        """Return the changes after `generation`, newest first; None if the log no longer has all of them."""
        missed = self.generation - generation
        return islice(reversed(self._log), missed) if missed <= len(self._log) else None

    def terms(self) -> Iterator[Any]:
        """Yield every term."""
        return iter(self._by_term)

    def having(self, term: Hashable) -> Mapping[str, int]:
        """Return how often a term is where, by candidate UID."""
        return self._by_term.get(term, {})

    @property
    def bears(self) -> bool:
        """Whether any item of the namespace has any term at all."""
        return bool(self._by_term)

    def __bool__(self) -> bool:
        return bool(self._by_labels)

    def _label_sets(self, selector: Selector) -> Iterable[LabelSet]:
        """The label sets that could match: by the rarest In requirement where there is one, else all of them."""
        if selector.requirements is None:
            return ()
        sources = [
            [self._by_pair.get((wanted.key, value), ()) for value in wanted.values]
            for wanted in selector.requirements
            if wanted.operator is Operator.IN
        ]
        if not sources:
            return self._by_labels
        rarest = min(sources, key=lambda sets: sum(map(len, sets)))
        return [labels for sets in rarest for labels in sets]
