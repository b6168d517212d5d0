"""What an attempt on a tree of groups came to: from the verdict on the tree, and on the write of each member.

Members that were bound stay so, whatever became of the others: those are tried again, with the rest counted.
"""

from typing import Final

from berth_server.placement.context.attempts import Attempt, CycleStatus
from berth_server.placement.context.core import Core
from berth_server.placement.queueing.group_keys import GroupKeys
from berth_server.placement.queueing.stale_view import StaleViewTracker
from berth_server.placement.status.reporter import Reporter
from berth_server.queue.backoff import backoff
from berth_server.queue.outcomes import Conflict, Error, Forget, Held, Left, Requeue, RetryAt, Unschedulable
from berth_server.state.reservations import End, State

RESERVED_RETRY_SECONDS: Final = 1.0


class GroupEndings:
    """For `Endings`, which moves the key."""

    def __init__(self, core: Core, reporter: Reporter, behind: StaleViewTracker, groups: GroupKeys) -> None:
        self._core = core
        self._reporter = reporter
        self._behind = behind
        self._groups = groups

    def outcome(self, attempt: Attempt) -> Requeue:
        """Return where the key goes. What is still held is given back."""
        key = self._groups.key(attempt.uid)
        if key is not None:
            # Who is bound, and so how the tree ranks, has changed.
            self._core.queue.rekey(key, self._core.clock.monotonic())
        match attempt.verdict:
            case CycleStatus.UNSCHEDULABLE:
                return Unschedulable(attempt.reasons, attempt.message, size=attempt.size)
            case CycleStatus.NOT_JUDGED:
                return Unschedulable(attempt.reasons, attempt.message, shared=False, size=attempt.size)
            case CycleStatus.HELD:
                return Held(attempt.reasons[0], attempt.message)
            case CycleStatus.RESERVED_BY_OTHER:
                # A hold that gets bound changes nothing of the key, so no event would wake the members that it left.
                return RetryAt(self._core.clock.monotonic() + RESERVED_RETRY_SECONDS)
            case CycleStatus.RESERVED:
                return self._bound(attempt, is_whole=key is None)
            case _:
                return Error(attempt.message, not_before=attempt.until, size=attempt.size)

    def tell(self, attempt: Attempt, outcome: Requeue) -> None:
        """Tell the members that wait why they do. Those of a group that is not complete are told nothing."""
        is_final = attempt.verdict is CycleStatus.UNSCHEDULABLE or (isinstance(outcome, Error) and outcome.refused)
        if is_final and isinstance(outcome, (Unschedulable, Error)):
            self._reporter.group_waits(attempt.uid, outcome.message, attempt.decision_id)

    def _bound(self, attempt: Attempt, *, is_whole: bool) -> Requeue:
        """Room was taken: look what came of it. `is_whole`: nobody waits any more."""
        now = self._core.clock.monotonic()
        parts = attempt.parts.values()
        if any(part.verdict is CycleStatus.RESERVED for part in parts):
            give_back(self._core, attempt)
            return Error("reserved, but not bound before the attempt was done", size=attempt.size)
        if is_whole:
            return Forget()
        refused = [part for part in parts if part.verdict is CycleStatus.REFUSED]
        if refused:
            alone = all(self._core.breaker.is_alone(part.uid) for part in refused)
            why = f"the API server refuses to assign {len(refused)} of {len(parts)} members: {refused[0].reasons[0]}"
            until = max(part.until for part in refused)
            return Error(why, not_before=until, refused=True, alone=alone, size=attempt.size)
        failed = [part for part in parts if part.verdict is CycleStatus.ERROR]
        if failed:
            until = max(part.until for part in failed)
            return Error(failed[0].message, not_before=until, size=attempt.size)
        behind = [times for part in parts if part.verdict is CycleStatus.CONFLICT and (times := self._is_behind(part))]
        if behind:
            # The view's next step activates the key; the time is for a step that never comes.
            return RetryAt(now + backoff(max(behind), lambda: 0.0))
        return Conflict() if any(part.verdict is CycleStatus.CONFLICT for part in parts) else Left()

    def _is_behind(self, part: Attempt) -> int:
        """Return how often in a row a member was refused because the view of it is old; 0: it is not."""
        item = self._core.state.items.get(part.uid)
        if item is None or item.version > part.refused:
            self._behind.forget(part.uid)
            return 0
        return self._behind.refused(part.uid, part.refused)


def give_back(core: Core, attempt: Attempt) -> None:
    """Drop what an attempt, or any part of it, holds and has not bound."""
    for each in attempt.parts.values() if attempt.is_group else (attempt,):
        held = core.reservations.of_item(each.uid)
        if held is not None and held.state is State.HELD and held.attempt_id == each.id:
            core.reservations.drop(held, End.LEASE_ENDED)
    core.ingest.flush_events()
