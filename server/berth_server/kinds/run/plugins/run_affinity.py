"""Enforces a Run's own required affinity and anti-affinity to other Runs on the same Runtime Pod (row).

A term's targets are the matching Runs that are assigned or reserved on a Runtime Pod of any runtime in the namespace.
If an affinity term has no target and the new Run matches that term, the term does not restrict the Run: the Run "seeds"
the term. kruntimes applies this rule to each term separately, whereas Kubernetes applies it to all terms of a Pod
together. Without seeding, the first of several Runs that must share a Pod could go nowhere.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray
from typing_extensions import override

from berth_server.framework.contracts import Codes, Filter, Nearest
from berth_server.kinds.run.spec import parsed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item
from berth_server.objects.selectors import Selector
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.view import Rows, View

# A filter returns a code for each row: 0 if the row is feasible, or else the position in REASONS, counted from 1.
_AFFINITY = 1
_ANTI_AFFINITY = 2


class _Terms(Frozen):
    """The Run's required terms, evaluated on every row."""

    attracted: NDArray[np.bool_]
    """True for rows that satisfy all affinity terms."""
    repelled: NDArray[np.bool_]
    """True for rows that have a target of an anti-affinity term."""
    targets: tuple[tuple[Selector, Rows], ...]
    """The affinity terms that this Run cannot seed, each with the rows that have a target."""


class RunAffinity(Filter):
    """Filter: accepts the Pods that satisfy the Run's required terms."""

    NAME: ClassVar[str] = "RunAffinity"
    ARGUMENTS: ClassVar[Mapping[str, Sequence[object]]] = {}
    ROW_LOCAL: ClassVar[bool] = False
    REASONS: ClassVar[tuple[str, ...]] = ("UnsatisfiedRunAffinity", "UnsatisfiedRunAntiAffinity")

    RESOLVABLE: ClassVar[tuple[str, ...]] = REASONS
    HINTS: ClassVar[QueueingHints] = {
        # Adding or removing a Pod in any pool of the namespace can add or remove targets. Removing the last target
        # allows seeding.
        "UnsatisfiedRunAffinity": frozenset(
            QueueingHint(kind, Scope.NAMESPACE)
            for kind in (
                ChangeKind.TARGET_ADDED,
                ChangeKind.TARGET_REMOVED,
                ChangeKind.CANDIDATE_ADDED,
                ChangeKind.CANDIDATE_REMOVED,
            )
        ),
        "UnsatisfiedRunAntiAffinity": frozenset({ADDED, QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE)}),
    }

    @override
    def prepare(self, item: Item, view: View) -> _Terms | None:
        """Find the targets of every term. Return None if the Run has no required terms."""
        spec = parsed(item)
        if not spec.required_affinity and not spec.required_anti:
            return None
        attracted = np.ones(len(view.columns), np.bool_)
        targets = []
        for selector in spec.required_affinity:
            matching = view.targets(selector)
            if not matching.anywhere and selector.matches(item.labels):
                continue  # the Run seeds this term
            has_target = np.zeros(len(view.columns), np.bool_)
            has_target[matching.rows] = True
            attracted &= has_target
            targets.append((selector, matching.rows))
        repelled = np.zeros(len(view.columns), np.bool_)
        for selector in spec.required_anti:
            repelled[view.targets(selector).rows] = True
        return _Terms(attracted, repelled, tuple(targets))

    @override
    def class_key(self, item: Item) -> Hashable:
        """Return the terms, and the Run's labels if it has affinity terms. The labels decide whether it can seed."""
        spec = parsed(item)
        labels = frozenset(item.labels.items()) if spec.required_affinity else None
        return spec.required_affinity, spec.required_anti, labels

    @override
    def filter(self, prepared: _Terms, view: View, rows: Rows | slice) -> Codes:
        repelled = np.where(prepared.repelled[rows], np.uint8(_ANTI_AFFINITY), np.uint8(0))
        return np.where(prepared.attracted[rows], repelled, np.uint8(_AFFINITY))

    @override
    def detail(self, prepared: _Terms, view: View, row: int, code: int) -> str:
        """Explain which rule failed, and whether the pool has a target at all."""
        if code == _ANTI_AFFINITY:
            return "a Run on this Pod matches the anti-affinity"
        lacks_target = any(not len(rows) for _, rows in prepared.targets)
        return (
            "no Run on a Pod of this runtime matches the affinity"
            if lacks_target
            else "the matching Runs are on other Pods"
        )

    @override
    def nearest(self, prepared: _Terms, view: View, rows: Rows, code: int) -> Nearest | None:
        """Report where the targets are, for the affinity term whose targets are on the fewest Pods.

        The result names no row, because no Pod is closer to fitting than another.
        """
        if code == _ANTI_AFFINITY:
            return None
        rows_by_term = dict(prepared.targets)
        selector = min(rows_by_term, key=lambda term: len(rows_by_term[term]))
        targets = rows_by_term[selector]
        where = (
            f"{view.columns.names[targets[0]]} only"
            if len(targets) == 1
            else f"{len(targets) or 'none'} of the runtime pods"
        )
        return Nearest(row=-1, note=f"target {selector!s:.200} is on {where}")  # the selector is cut to 200 characters
