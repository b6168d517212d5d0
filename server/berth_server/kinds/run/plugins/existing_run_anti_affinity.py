"""Enforces the required anti-affinity of already placed Runs against a new Run, as Kubernetes does for Pods.

For example, a Run with anti-affinity to `team: b` is on a Runtime Pod (row). A new Run with that label cannot go there,
although it has no terms of its own. The kruntimes scheduler does not have this rule. A profile can disable it.
"""

from collections.abc import Hashable, Sequence
from typing import Any, ClassVar

import numpy as np
from typing_extensions import override

from berth_server.framework.extension_points import Codes, NearestRejectedRow
from berth_server.framework.fast_paths import SignPlugin
from berth_server.kinds.run.spec import SESSION, parsed
from berth_server.objects.changes import ChangeKind
from berth_server.objects.item import Item
from berth_server.objects.selectors import as_selectors_see
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope
from berth_server.state.view import Rows, View


class ExistingRunAntiAffinity(SignPlugin):
    """Filter: rejects Pods with a Run, or kept for a Run, whose anti-affinity selects this Run."""

    NAME: ClassVar[str] = "ExistingRunAntiAffinity"
    REASONS: ClassVar[tuple[str, ...]] = ("ExistingRunAntiAffinity",)

    RESOLVABLE: ClassVar[tuple[str, ...]] = REASONS
    # A rejected Run is retried when a Runtime Pod is added, or when a Run of the namespace leaves its Pod.
    HINTS: ClassVar[QueueingHints] = {
        "ExistingRunAntiAffinity": frozenset({ADDED, QueueingHint(ChangeKind.TARGET_REMOVED, Scope.NAMESPACE)})
    }

    @override
    def prepare(self, item: Item, view: View) -> Rows | None:
        """Find the rows with a Run whose anti-affinity selects this Run. Return None if there are none."""
        if not (view.has_effects or view.standings or view.nominees):
            return None

        def repels(effect: Any) -> bool:
            return bool(effect != SESSION and effect.matches(item.labels))

        # A stream of matching Runs would otherwise keep a waiting Run from the Pod that is kept for it.
        kept_rows = [row for row, recipient in view.kept_places if any(map(repels, recipient.effects))]
        repelling_rows = view.with_effect(repels).rows
        if kept_rows:
            repelling_rows = np.union1d(repelling_rows, kept_rows)
        return repelling_rows if len(repelling_rows) else None

    @override
    def class_key(self, item: Item) -> Hashable:
        return frozenset(item.labels.items())

    @override
    def signature(self, item: Item, view: View) -> Hashable:
        """Return the labels if another Run's anti-affinity selects them, else None."""
        return None if self.prepare(item, view) is None else self.class_key(item)

    def member_keys(self, members: Sequence[Item], view: View) -> Sequence[Hashable]:
        """Return a key for each member of a gang, which is equal for members that this filter treats alike.

        The key has the other members' terms that select the member, and the rows from which placed Runs keep it away.
        """
        repelling = [item for item in members if item.effects]
        selectors = {selector for item in repelling for selector in parsed(item).required_anti}
        by_members = as_selectors_see([item.labels for item in members], selectors)
        has_terms = view.has_effects or view.standings or view.nominees
        closed = [self.prepare(item, view) if has_terms else None for item in members]
        return list(zip(by_members, (b"" if rows is None else rows.tobytes() for rows in closed), strict=True))

    @override
    def filter(self, prepared: Rows, view: View, rows: Rows | slice) -> Codes:
        codes = np.zeros(len(view.columns), np.uint8)
        codes[prepared] = 1  # the code of the only reason; 0 means feasible
        return codes[rows]

    @override
    def detail(self, prepared: Rows, view: View, row: int, code: int) -> str:
        """Explain that the rule belongs to another Run."""
        return "a Run on this Pod has anti-affinity to this Run"

    @override
    def nearest(self, prepared: Rows, view: View, rows: Rows, code: int) -> NearestRejectedRow | None:
        """Return None: no Pod is closer to fitting than another."""
        return None
