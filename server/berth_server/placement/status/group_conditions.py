"""Decides whether and when the conditions of a group are written.

`group_reporter` computes the conditions, and *offers* them here. This module must not interpret them. It compares them
with the stored conditions:

- A new status or reason is written at once. Such conditions are called `news`.
- A change of only the message waits until TEXT_PAUSE_SECONDS after the last write. Those are called `texts`.
- If nothing differs, nothing is written.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import Final

from berth_server.groups.model.succeeded import MEMBERS_SUCCEEDED
from berth_server.groups.status.conditions import EVENTS, INVALID
from berth_server.objects.conditions import SCHEDULER_ERROR, TRUE, OwnCondition, read_conditions
from berth_server.objects.frozen import Mutable
from berth_server.objects.group import Group
from berth_server.objects.timestamps import instant
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.status.reporter import same_reasons
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, note_group, ref_of

TEXT_PAUSE_SECONDS: Final = 60.0
"""A write that changes only messages waits until this long after the group's previous write."""
_WHAT: Final = "a group's status"
"""With a group's UID, the key of its write in the reconciler."""
INVALID_SINCE: Final = 38
"""The first minor version of Kubernetes that has a dedicated reason for an invalid group."""

Again = Callable[[str, float], None]
"""Schedules another reconcile of the group with this UID, after the given number of seconds."""


class _Sent(Mutable):
    """The state of a group's last status write."""

    at: float = -inf
    """When the write succeeded, in monotonic seconds."""
    version: int = 0
    """The version that the write produced."""


@dataclass(eq=False)
class GroupConditions:
    """Writes the conditions that were last offered for each group.

    It never writes for an outdated version of the group, and never changes a `final` condition that is True.
    """

    _reader: Reader
    _reconciler: Reconciler
    _telemetry: Telemetry
    _again: Again
    _declared: DeclaredGroups
    _sent: dict[str, _Sent] = field(default_factory=dict)
    """The last write of each group, by UID."""

    def offer(self, group: Group, conditions: Sequence[OwnCondition]) -> None:
        """Write these conditions if they differ from the stored ones. They replace those that were offered before."""
        news, texts = _changes(group, conditions)
        pause = self._sent.get(group.uid, _Sent()).at + TEXT_PAUSE_SECONDS - self._reader.clock.monotonic()
        are_texts_due = bool(texts) and pause <= 0
        if not news and not are_texts_due:
            self._reconciler.forget((_WHAT, group.uid))
            if texts:
                self._again(group.uid, pause)
        elif group.source:
            # A derived group has no object, so its conditions exist only in the state.
            self._declared.keep_conditions(group.uid, [*news, *texts], instant(self._reader.clock.wall()))
            self._written(group, news, version=None)
        else:
            self._reconciler.reconcile((_WHAT, group.uid), partial(self._desired, group, news, texts), Lane.URGENT)

    def forget(self, uid: str) -> None:
        """Forget a deleted group."""
        self._sent.pop(uid, None)
        self._reconciler.forget((_WHAT, uid))

    def rewound(self) -> None:
        """Forget the versions of earlier writes, because the store was restored from a backup."""
        for sent in self._sent.values():
            sent.version = 0

    def _desired(
        self, group: Group, news: Sequence[OwnCondition], texts: Sequence[OwnCondition]
    ) -> WriteRequest[int | None] | None:
        """Return the write of these conditions, or None if the group has changed since the offer.

        The reconciler calls this before each try.
        """
        current = self._reader.state.groups.get(group.uid)
        if current is None:
            return None
        newest_version = max(current.version, self._sent.get(group.uid, _Sent()).version)
        if newest_version > group.version:
            return None  # the watch event of the newer version leads to another offer
        changed = [*news, *texts]
        # Before INVALID_SINCE, an invalid group gets the general reason SchedulerError.
        for_older_kubernetes = [
            replace(condition, reason=SCHEDULER_ERROR) if condition.reason in INVALID.values() else condition
            for condition in changed
        ]
        request = note_group(group, StatusPatch({}, changed), StatusPatch({}, for_older_kubernetes), INVALID_SINCE)
        return request.then(partial(self._written, group, news))

    def _written(self, group: Group, news: Sequence[OwnCondition], version: int | None) -> None:
        """Remember a successful write, and record an Event for each new condition that has one."""
        if self._reader.state.groups.get(group.uid) is not None:
            self._sent[group.uid] = _Sent(self._reader.clock.monotonic(), version or 0)
        for condition in news:
            if condition.reason in EVENTS:
                reason, note = EVENTS[condition.reason]
                self._telemetry.recorder.record(ref_of(group), reason, condition.message or note)


def _changes(group: Group, conditions: Sequence[OwnCondition]) -> tuple[list[OwnCondition], list[OwnCondition]]:
    """Return the conditions whose status or reason changes, and those where only the message changes."""
    stored = read_conditions(group.conditions)
    news: list[OwnCondition] = []
    texts: list[OwnCondition] = []
    for condition in conditions:
        before = stored.get(condition.type)
        if before is not None and condition.final and before.status == TRUE:
            continue
        if before is None or before.status != condition.status or not _same_reason(before.reason, condition.reason):
            news.append(condition)
        elif not _same_text(before, condition):
            # The record of succeeded members affects decisions, so it must not wait.
            if condition.type == MEMBERS_SUCCEEDED:
                news.append(condition)
            else:
                texts.append(condition)
    return news, texts


def _same_reason(before: str, now: str) -> bool:
    """Whether two reasons are equal, allowing for the fallback reason of older Kubernetes versions."""
    return before == now or (before == SCHEDULER_ERROR and now in INVALID.values())


def _same_text(before: OwnCondition, now: OwnCondition) -> bool:
    """Whether the messages are equivalent.

    A `final` condition, which is never changed once it is True, reports the last attempt while it is False. The numbers
    in that message are ignored, because they change with every attempt.
    """
    return same_reasons(before.message, now.message) if now.final else before.message == now.message
