"""Writes the status conditions of groups, with one write in flight per group.

Writes that change nothing are skipped, and writes that change only a message are rate-limited. A failed write is
retried with the conditions that are current at the time of the retry. The writes share their rate limit with the status
messages of items. `group_reporter` decides what the conditions are; this module must not interpret them.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError, ObjectRef, Outgoing
from berth_server.groups.model.succeeded import MEMBERS_SUCCEEDED
from berth_server.groups.status.conditions import EVENTS, INVALID
from berth_server.objects.conditions import SCHEDULER_ERROR, TRUE, OwnCondition, read_conditions
from berth_server.objects.group import Group
from berth_server.objects.tasks import Tasks
from berth_server.objects.timestamps import instant
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.api_client import ApiClient
from berth_server.placement.context.declared_groups import DeclaredGroups
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.status.reporter import same_reasons
from berth_server.queue.backoff import backoff

TEXT_PAUSE_SECONDS: Final = 60.0
"""A write that changes only messages waits until this long after the group's previous write."""
RETRY_LIMIT: Final = 60.0
INVALID_SINCE: Final = 38
"""The first minor version of Kubernetes that has a dedicated reason for an invalid group."""

Again = Callable[[str, float], None]
"""Schedules another reconcile of the group with this UID, after the given number of seconds."""


@dataclass(slots=True)
class _Sent:
    """The state of a group's last status write."""

    at: float = -inf
    """When the write was sent, in monotonic seconds."""
    under_way: bool = False
    version: int = 0
    """The version that the write produced."""
    failures: int = 0
    """The number of consecutive failures. After a failure, the next write waits until `not_before`."""
    not_before: float = -inf


class GroupConditions:
    """Sends the status writes of groups. Not thread-safe."""

    def __init__(
        self, reader: Reader, api: ApiClient, telemetry: Telemetry, again: Again, declared: DeclaredGroups
    ) -> None:
        self._declared = declared
        self._reader = reader
        self._api = api
        self._telemetry = telemetry
        self._again = again
        self._sent: dict[str, _Sent] = {}
        """The last write of each group, by UID."""
        self._tasks = Tasks()

    def offer(self, group: Group, conditions: Sequence[OwnCondition], now: float) -> None:
        """Write these conditions if they differ from the stored ones. If rate-limited, reconcile again later."""
        sent = self._sent.get(group.uid) or _Sent()
        if sent.under_way or sent.version > group.version:
            return  # the watch event of the last write triggers another reconcile
        news, texts = _changes(group, conditions)
        if not news and not texts:
            return
        due = max(sent.not_before, -inf if news else sent.at + TEXT_PAUSE_SECONDS)
        if due > now:
            self._again(group.uid, due - now)
            return
        sent.at, sent.under_way = now, True
        self._sent[group.uid] = sent
        self._api.budget.record_message(now)
        self._tasks.start(self._write(group, sent, news, texts), f"status of {group.title}")

    def forget(self, uid: str) -> None:
        """Forget a deleted group."""
        self._sent.pop(uid, None)

    async def drain(self) -> None:
        """Wait until no write is in flight."""
        await self._tasks.drain()

    def rewound(self) -> None:
        """Forget the versions of earlier writes, because the store was restored from a backup."""
        for sent in self._sent.values():
            sent.version = 0

    async def _write(
        self, group: Group, sent: _Sent, news: Sequence[OwnCondition], texts: Sequence[OwnCondition]
    ) -> None:
        try:
            version = await self._store(group, [*news, *texts])
        except KubeError as error:
            if not isinstance(error, NotFoundError):  # the watch will report a deletion
                self._telemetry.log.warning(
                    "failed to write a group's status; retrying", group=group.title, reason=str(error)
                )
            sent.failures += 1
            wait = backoff(sent.failures, lambda: 0.0, RETRY_LIMIT)
            sent.not_before = self._reader.clock.monotonic() + wait
            self._again(group.uid, wait)
        else:
            sent.version, sent.failures = version or 0, 0
            self._again(group.uid, 0.0)  # the watch event may have arrived, and been skipped, before this response
            for condition in news:
                if condition.reason in EVENTS:
                    reason, note = EVENTS[condition.reason]
                    self._telemetry.recorder.record(ref_of(group), reason, condition.message or note)
        finally:
            sent.under_way = False

    async def _store(self, group: Group, conditions: Sequence[OwnCondition]) -> int | None:
        """Set the conditions, and return the group's new version if it has one."""
        if group.source:
            self._declared.keep_conditions(group.uid, conditions, instant(self._reader.clock.wall()))
            return None
        patch = StatusPatch({}, [await self._known(condition) for condition in conditions])
        return await self._api.writer.note(Outgoing(ref_of(group), group.version, group.conditions), patch)

    async def _known(self, condition: OwnCondition) -> OwnCondition:
        """Return the condition with a reason that this version of Kubernetes defines."""
        if condition.reason in INVALID.values() and await self._api.store.minor() < INVALID_SINCE:
            return OwnCondition(condition.type, condition.status, SCHEDULER_ERROR, condition.message, condition.final)
        return condition


def ref_of(group: Group) -> ObjectRef:
    """Return the ObjectRef of a group."""
    return ObjectRef(group.kind, group.namespace, group.name, group.uid)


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
            (news if condition.type == MEMBERS_SUCCEEDED else texts).append(condition)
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
