"""Writes conditions on groups: one write at a time for each, none that changes nothing, few that change a text alone.

A write that failed is tried again with what holds by then. The budget of writes is that of all messages. This module
must not know what a condition means.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextvars import Context
from dataclasses import dataclass
from math import inf
from typing import Final

from berth_server.api.ports import KubeError, NotFoundError, ObjectRef, Outgoing
from berth_server.groups.status.conditions import EVENTS, INVALID
from berth_server.groups.status.failures import SCHEDULER_ERROR
from berth_server.objects.conditions import TRUE, OwnCondition, read_conditions
from berth_server.objects.group import Group
from berth_server.objects.writes import StatusPatch
from berth_server.placement.context.api_client import ApiClient
from berth_server.placement.context.reader import Reader
from berth_server.placement.context.telemetry import Telemetry
from berth_server.placement.status.reporter import same_reasons
from berth_server.queue.backoff import backoff

TEXT_PAUSE_SECONDS: Final = 60.0
"""Between two texts of a condition that stays as it is."""
RETRY_LIMIT: Final = 60.0
INVALID_SINCE: Final = 38
"""The minor version of Kubernetes from which on a group that is not valid has a reason of its own."""

Again = Callable[[str, float], None]
"""Asks for another look at a group, in so many seconds."""


@dataclass(slots=True)
class _Sent:
    """What became of a group's last write. `at`: when it went out; `version`: what it made, if that is not seen yet.

    `failures`: in a row; then the next one waits until `not_before`.
    """

    at: float = -inf
    under_way: bool = False
    version: int = 0
    failures: int = 0
    not_before: float = -inf


class GroupConditions:
    """Belongs to one event loop."""

    def __init__(self, reader: Reader, api: ApiClient, telemetry: Telemetry, again: Again) -> None:
        self._reader = reader
        self._api = api
        self._telemetry = telemetry
        self._again = again
        self._sent: dict[str, _Sent] = {}
        """By UID of the group."""
        self._tasks: set[asyncio.Task[None]] = set()

    def offer(self, group: Group, conditions: Sequence[OwnCondition], now: float) -> None:
        """Let a group have these conditions. What can't be written now is asked for again."""
        sent = self._sent.get(group.uid) or _Sent()
        if sent.under_way or sent.version > group.version:
            return  # what the last write made is looked at when it is seen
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
        # It falls due in whatever step looks at the time, and is no part of the trace of that.
        writing = self._write(group, sent, news, texts)
        task = asyncio.create_task(writing, name=f"status of {group.title}", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def forget(self, uid: str) -> None:
        """The group is gone."""
        self._sent.pop(uid, None)

    async def drain(self) -> None:
        """Wait until nothing is on its way."""
        while self._tasks:
            await asyncio.wait(list(self._tasks))

    def rewound(self) -> None:
        """The store was restored: forget the versions of earlier writes."""
        for sent in self._sent.values():
            sent.version = 0

    async def _write(
        self, group: Group, sent: _Sent, news: Sequence[OwnCondition], texts: Sequence[OwnCondition]
    ) -> None:
        try:
            patch = StatusPatch({}, [await self._known(each) for each in (*news, *texts)])
            version = await self._api.writer.note(Outgoing(ref_of(group), group.version, group.conditions), patch)
        except KubeError as error:
            if not isinstance(error, NotFoundError):  # of one that is gone the watch will tell
                self._telemetry.log.warning("status of a group not written yet", group=group.title, reason=str(error))
            sent.failures += 1
            wait = backoff(sent.failures, lambda: 0.0, RETRY_LIMIT)
            sent.not_before = self._reader.clock.monotonic() + wait
            self._again(group.uid, wait)
        else:
            sent.version, sent.failures = version or 0, 0
            self._again(group.uid, 0.0)  # its echo may have come, and been passed over, before this answer
            for each in news:
                if each.reason in EVENTS:
                    reason, note = EVENTS[each.reason]
                    self._telemetry.recorder.record(ref_of(group), reason, each.message or note)
        finally:
            sent.under_way = False

    async def _known(self, condition: OwnCondition) -> OwnCondition:
        """Return the condition in words that the API server's version has."""
        if condition.reason in INVALID.values() and await self._api.store.minor() < INVALID_SINCE:
            return OwnCondition(condition.type, condition.status, SCHEDULER_ERROR, condition.message, condition.final)
        return condition


def ref_of(group: Group) -> ObjectRef:
    """Name a group for a write."""
    return ObjectRef(group.kind, group.namespace, group.name, group.uid)


def _changes(group: Group, conditions: Sequence[OwnCondition]) -> tuple[list[OwnCondition], list[OwnCondition]]:
    """Return the conditions that are to change, and those of which the text alone is."""
    stored = read_conditions(group.conditions)
    news, texts = [], []
    for each in conditions:
        before = stored.get(each.type)
        if before is not None and each.final and before.status == TRUE:
            continue
        if before is None or before.status != each.status or not _same_reason(before.reason, each.reason):
            news.append(each)
        elif not _same_text(before, each):
            texts.append(each)
    return news, texts


def _same_reason(before: str, now: str) -> bool:
    """Whether a reason is the one that is there, in the words of whichever version."""
    return before == now or (before == SCHEDULER_ERROR and now in INVALID.values())


def _same_text(before: OwnCondition, now: OwnCondition) -> bool:
    """Whether a text says nothing new. Every attempt on a group that waits counts anew: that is no news."""
    return same_reasons(before.message, now.message) if now.final else before.message == now.message
