"""Writes those conditions of a group that differ from the stored ones.

`group_reporter` computes the conditions that a group should have, and passes them to `set_wanted`.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

from berth_server.groups.status import EVENTS, INVALID, LOST
from berth_server.objects.conditions import SCHEDULER_ERROR, TRUE, OwnCondition, read_conditions
from berth_server.objects.frozen import Frozen, Mutable
from berth_server.objects.group import Group
from berth_server.objects.stored_texts import MEMBERS_SUCCEEDED
from berth_server.objects.timestamps import instant
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.parts import Telemetry
from berth_server.placement.context.reader import Reader
from berth_server.placement.status.wanted_status import same_reasons
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_group, ref_of

TEXT_PAUSE_SECONDS: Final = 60.0
"""A write that changes only messages waits until this long after the group's previous write."""
_GROUP_STATUS: Final = "a group's status"
"""With a group's UID, the key of its write in the reconciler."""
INVALID_SINCE: Final = 38
"""The first minor version of Kubernetes that has a dedicated reason for an invalid group."""

ReconcileLater = Callable[[str, float], None]
"""Schedules another reconcile of the group with this UID, after the given number of seconds."""


class _Sent(Mutable):
    """The state of a group's last status write."""

    at: float = -inf
    """When the write succeeded, in monotonic seconds."""
    version: int = 0
    """The version that the write produced."""


class _ConditionChanges(Frozen):
    """The wanted conditions that differ from the stored ones."""

    urgent: list[OwnCondition]
    """Those that are written at once, mostly because they have a new status or reason."""
    message_only: list[OwnCondition]

    @property
    def conditions(self) -> list[OwnCondition]:
        return [*self.urgent, *self.message_only]


@dataclass(eq=False)
class GroupConditions:
    """Writes the conditions that were last wanted for each group.

    - A new status or reason is written at once.
    - A change of only the message waits until TEXT_PAUSE_SECONDS after the last write.
    - If nothing differs, nothing is written.

    It never writes for an outdated version of the group, and never changes a `final` condition that is True.
    """

    _reader: Reader
    _reconciler: Reconciler
    _telemetry: Telemetry
    _reconcile_later: ReconcileLater
    _declared: DeclaredGroups
    _sent: dict[str, _Sent] = field(default_factory=dict)
    """The last write of each group, by UID."""

    def set_wanted(self, group: Group, conditions: Sequence[OwnCondition]) -> None:
        """Write these conditions if they differ from the stored ones. They replace those that were wanted before."""
        changes = _find_changes(group, conditions)
        pause_ends = self._last_write(group.uid).at + TEXT_PAUSE_SECONDS
        seconds_of_pause_left = pause_ends - self._reader.clock.monotonic()
        are_messages_due = bool(changes.message_only) and seconds_of_pause_left <= 0
        if changes.urgent or are_messages_due:
            self._write(group, changes)
            return

        self._reconciler.forget((_GROUP_STATUS, group.uid))
        if changes.message_only:
            self._reconcile_later(group.uid, seconds_of_pause_left)

    def forget(self, uid: str) -> None:
        """Forget a deleted group."""
        self._sent.pop(uid, None)
        self._reconciler.forget((_GROUP_STATUS, uid))

    def on_etcd_restore(self) -> None:
        """Forget the versions of earlier writes, because the store was restored from a backup."""
        for sent in self._sent.values():
            sent.version = 0

    def _last_write(self, uid: str) -> _Sent:
        return self._sent.get(uid, _Sent())

    def _write(self, group: Group, changes: _ConditionChanges) -> None:
        if group.is_declared_gang:
            # A group that is derived from a declaration has no object, so its conditions exist only in the state.
            self._declared.keep_conditions(group.uid, changes.conditions, instant(self._reader.clock.wall()))
            self._written(group, changes.urgent, version=None)
        else:
            needed_write = partial(self._needed_write, group, changes)
            self._reconciler.reconcile((_GROUP_STATUS, group.uid), needed_write, Lane.URGENT)

    def _needed_write(self, group: Group, changes: _ConditionChanges) -> WriteRequest[int | None] | None:
        """Return the write of these conditions, or None if the group has changed since they were computed.

        The reconciler calls this before each try.
        """
        current = self._reader.state.groups.get(group.uid)
        if current is None:
            return None
        newest_version = max(current.version, self._last_write(group.uid).version)
        if newest_version > group.version:
            return None  # the watch event of the newer version has them computed again

        patch = StatusPatch({}, changes.conditions)
        older_patch = StatusPatch({}, [_for_older_kubernetes(condition) for condition in changes.conditions])
        request = note_group(group, patch, older=older_patch, since=INVALID_SINCE)
        return request.then(partial(self._written, group, changes.urgent))

    def _written(self, group: Group, new_conditions: Sequence[OwnCondition], version: int | None) -> None:
        """Remember a successful write, and record an Event for each new condition that has one."""
        if self._reader.state.groups.get(group.uid) is not None:
            self._sent[group.uid] = _Sent(self._reader.clock.monotonic(), version or 0)
        for condition in new_conditions:
            if condition.reason in EVENTS:
                event_reason, default_text = EVENTS[condition.reason]
                self._telemetry.recorder.record(ref_of(group), event_reason, condition.message or default_text)


def _find_changes(group: Group, conditions: Sequence[OwnCondition]) -> _ConditionChanges:
    stored = read_conditions(group.conditions)
    changes = _ConditionChanges(urgent=[], message_only=[])
    for condition in conditions:
        before = stored.get(condition.type)
        if before is None:
            changes.urgent.append(condition)
        elif condition.final and before.status == TRUE:
            continue
        elif _is_urgent_change(before, condition):
            changes.urgent.append(condition)
        elif not _same_text(before, condition):
            changes.message_only.append(condition)
    return changes


def _is_urgent_change(before: OwnCondition, now: OwnCondition) -> bool:
    if before.status != now.status or not _same_reason(before.reason, now.reason):
        return True
    if now.message.endswith(LOST):
        return not before.message.endswith(LOST)  # the group's state is read from it
    # This message is the record of succeeded members. It affects decisions, so it must not wait.
    return now.type == MEMBERS_SUCCEEDED and not _same_text(before, now)


def _for_older_kubernetes(condition: OwnCondition) -> OwnCondition:
    """Return the condition for Kubernetes before INVALID_SINCE, where an invalid group has a general reason."""
    if condition.reason in INVALID.values():
        return replace(condition, reason=SCHEDULER_ERROR)
    return condition


def _same_reason(before: str, now: str) -> bool:
    """Whether two reasons are equal, allowing for the fallback reason of older Kubernetes versions."""
    return before == now or (before == SCHEDULER_ERROR and now in INVALID.values())


def _same_text(before: OwnCondition, now: OwnCondition) -> bool:
    """Whether the messages are equivalent.

    A `final` condition, which is never changed once it is True, reports the last attempt while it is False. The numbers
    in that message are ignored, because they change with every attempt.
    """
    return same_reasons(before.message, now.message) if now.final else before.message == now.message
