"""Builds the table of queueing hints: which events make the queue try a rejected entry again."""

from typing import Final

from berth_server.framework.engine import Engines
from berth_server.framework.kinds import Kinds
from berth_server.framework.profile import merged_hints
from berth_server.objects.changes import ChangeKind
from berth_server.objects.eligibility import IneligibleReason
from berth_server.placement.groups.rejections import HINTS as HINTS_OF_GROUPS
from berth_server.queue.events import ADDED, QueueingHint, QueueingHints, Scope

_CANDIDATE_LOST: Final = frozenset(
    QueueingHint(change, Scope.POOL) for change in (ChangeKind.CANDIDATE_UNAVAILABLE, ChangeKind.CANDIDATE_REMOVED)
)
"""These events let no item fit, but they change why it waits."""


def queueing_hints(kinds: Kinds, engines: Engines) -> QueueingHints:
    """Return, for each rejection reason, the cluster events that wake an entry which was rejected for it."""
    # An entry whose pool has no candidate at all is rejected with the reason `messages.none`, and waits for a new one.
    hints_without_plugin = {kind.messages.none: frozenset({ADDED}) for kind in kinds}
    # A caveat comes from the item itself, a related object such as an unbound claim, or another item's affinity term.
    changes = ChangeKind.RELATED_CHANGED, ChangeKind.TARGET_REMOVED
    hints_of_caveats = frozenset(QueueingHint(change, Scope.NAMESPACE) for change in changes)
    hints_without_plugin[IneligibleReason.NOT_JUDGED.value] = hints_of_caveats

    hints_of_plugins = []
    for engines_by_kind in engines.values():
        for kind_name, engine in engines_by_kind.items():
            hints_of_plugins.append(engine.profile.hints)
            if kind_name in kinds and kinds[kind_name].messages.follows_availability:
                hints_of_plugins.append(dict.fromkeys(engine.profile.hints, _CANDIDATE_LOST))
    return merged_hints([*hints_of_plugins, hints_without_plugin, HINTS_OF_GROUPS])
