"""What Plan and Bind of each attempt came to. The caller of Done brings no result: the server knows.

An attempt is one taking of a key from the queue. Whoever plans under it must be inside its lease; a late call answers
ATTEMPT_OVER and changes nothing.
"""

import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from math import inf

from berth_server.api.errors import PlacementError, Reason
from berth_server.objects.clock import ScheduleWakeup, ignored
from berth_server.objects.heap import LazyHeap


class CycleStatus(Enum):
    """What is known last of an attempt."""

    NOTHING = "nothing"
    """Nobody planned under it."""
    BOUND = "bound"
    SETTLED = "settled"
    """Already assigned, gone, terminal, terminating: nothing is left to decide."""
    UNSCHEDULABLE = "unschedulable"
    """The filters found no candidate."""
    NOT_JUDGED = "not_judged"
    """Something bears on it that nobody here judges."""
    HELD = "held"
    """Unsupported or a member of a group: only a change of the item (or its group) can cure it."""
    RESERVED = "reserved"
    """Room is held, and nobody has bound it yet."""
    RESERVED_BY_OTHER = "reserved_by_other"
    CONFLICT = "conflict"
    INVALID = "invalid"
    CANCELLED = "cancelled"
    RETRY_DELAY = "retry_delay"
    REFUSED = "refused"
    """The API server refused the assignment, and not because it is old."""
    SELECTION_ERROR = "selection_error"
    """A plugin failed or broke its contract."""
    ERROR = "error"


@dataclass(slots=True)
class Attempt:
    """One key in flight. `number` names it in the queue; times are monotonic seconds; `trace`: the span of its cycle.

    `until`: not before that. `refused`: the version that a conflict proved to be old, 0 if none did.

    Of a tree of groups (`is_group`) `uid` is its root, `size` how many members it was to place, and `parts` has, by
    the UID of the member, the attempt of each that got room: what its write came to is told there.
    """

    id: str
    number: int
    uid: str
    started: float
    lease_until: float
    verdict: CycleStatus = CycleStatus.NOTHING
    reasons: tuple[str, ...] = ()
    message: str = ""
    until: float = 0.0
    refused: int = 0
    trace: object = None
    decision_id: str = ""
    is_group: bool = False
    size: int = 1
    lease: float = 0.0
    parts: "dict[str, Attempt]" = field(default_factory=dict)


class Attempts:
    """Attempt id -> attempt, of what is in flight. Written by `placement.work` and by those who decide under one."""

    def __init__(self, schedule_wakeup: ScheduleWakeup = ignored) -> None:
        """`schedule_wakeup` is told when a lease ends."""
        self._attempts: dict[str, Attempt] = {}
        self._parts: dict[str, Attempt] = {}
        self._leases: LazyHeap[str, float] = LazyHeap()
        self._schedule_wakeup = schedule_wakeup

    def start(self, number: int, uid: str, *, now: float, lease: float, is_group: bool = False) -> Attempt:
        """Begin an attempt on that item, or on the tree of groups with that root."""
        attempt = Attempt(secrets.token_hex(16), number, uid, now, now + lease, is_group=is_group, lease=lease)
        self._attempts[attempt.id] = attempt
        self._leases.push(attempt.id, attempt.lease_until)
        self._schedule_wakeup(attempt.lease_until)
        return attempt

    def part(self, whole: Attempt, uid: str) -> Attempt:
        """Begin a member's part of an attempt on a tree of groups. It ends with the whole."""
        attempt = Attempt(f"{whole.id}/{uid}", whole.number, uid, whole.started, whole.lease_until, trace=whole.trace)
        whole.parts[uid] = self._parts[attempt.id] = attempt
        return attempt

    def extend(self, attempt_id: str, now: float) -> None:
        """Start the lease again: the server has made progress on the attempt, or on that part of it."""
        attempt = self._attempts.get(attempt_id.partition("/")[0])
        if attempt is not None:
            attempt.lease_until = now + attempt.lease
            self._leases.push(attempt.id, attempt.lease_until)

    def end(self, attempt_id: str) -> Attempt:
        """Take the attempt out, with all its parts. Raises PlacementError ATTEMPT_OVER."""
        attempt = self._attempts.pop(attempt_id, None)
        if attempt is None:
            raise _over(attempt_id)
        self._leases.discard(attempt_id)
        for part in attempt.parts.values():
            del self._parts[part.id]
        return attempt

    def of(self, attempt_id: str, uid: str | None = None) -> Attempt | None:
        """Return the attempt that a call belongs to; None if it names none.

        Raises PlacementError ATTEMPT_OVER, also if the attempt is on another item than `uid`.
        """
        if not attempt_id:
            return None
        attempt = self.find(attempt_id)
        if attempt is None or (uid is not None and attempt.uid != uid):
            raise _over(attempt_id)
        return attempt

    def find(self, attempt_id: str) -> Attempt | None:
        """Return the attempt, or the part of one, if it is in flight."""
        return self._attempts.get(attempt_id) or self._parts.get(attempt_id)

    def overdue(self, now: float) -> Iterator[Attempt]:
        """Yield those whose lease has ended. Each must be ended before the next is taken."""
        while (head := self._leases.head()) is not None and head[0] <= now:
            yield self._attempts[head[1]]

    def next_end(self) -> float:
        """Monotonic time at which the next lease ends; infinity: none is in flight."""
        head = self._leases.head()
        return inf if head is None else head[0]

    def __iter__(self) -> Iterator[Attempt]:
        return iter(self._attempts.values())

    def __len__(self) -> int:
        return len(self._attempts)


def _over(attempt_id: str) -> PlacementError:
    return PlacementError(
        Reason.ATTEMPT_OVER,
        f"attempt {attempt_id} is over: its lease ended or it was done. Nothing was changed; pop again.",
        metadata={"attempt_id": attempt_id},
    )
