"""The queue's mutable state of one entry, which is a Pod, a Run or a tree of groups.

The wait with which an attempt ends decides where `begin_wait` sends the entry:

- After an error, to BACKOFF.
- After a rejection, to UNSCHEDULABLE. A backoff starts too, which an activation must still wait for.
- After a conflict, a postponement or the binds of some members, straight back to ACTIVE.
- After any other wait, to RETRY_DELAY if the wait has a time limit, and otherwise to UNSCHEDULABLE without a new
  backoff.
"""

from dataclasses import replace
from math import inf
from typing import Final

from berth_server.objects.frozen import Mutable
from berth_server.queue.backoff import PREEMPTOR_BACKOFF, Jitter, backoff, limit_of
from berth_server.queue.entry import EntryState, QueueEntry
from berth_server.queue.pre_check import UsableCandidates
from berth_server.queue.unschedulable import ClassId, Signature
from berth_server.queue.wait import BACKS_OFF, IMMEDIATE, NOT_TRIED, REJECTED, Wait, WaitReason

DRIVER_RESPONSE_SECONDS: Final = 1.0
"""How long an attempt's class, later entries and other drivers wait for a driver that may be frozen."""


class QueuedEntryInfo(Mutable, eq=False):
    """Only `SchedulingQueue` and its parts change this. Times are monotonic seconds."""

    entry: QueueEntry
    signature: Signature = None
    """The signature of the entry's class as of its last attempt, or None for a class of its own."""
    state: EntryState = EntryState.ACTIVE

    # The backoff, which grows with each failure in a row.
    unschedulable_count: int = 0
    """The number of consecutive unschedulable outcomes."""
    consecutive_errors: int = 0
    """The number of consecutive errors. Any other outcome resets it to 0."""
    backoff_until: float = -inf
    """When the backoff ends. It is kept in every state, because a later activation must still wait for it."""

    # The attempt in flight.
    attempt_number: int = 0
    """The ID of the attempt in flight."""
    is_non_competing: bool = False
    """Whether the attempt has passed earlier entries, which it cannot affect."""
    has_reserved: bool = False
    done_expected_by: float = inf
    """If the attempt has placed nothing: until when later entries may be postponed while its Done is missing."""
    has_inverted_priority: bool = False
    """Whether the attempt was counted as a priority inversion. Filter and Reserve both check, but it counts once."""
    was_activated_in_flight: bool = False
    """Whether the entry was activated while in flight. This takes effect when the attempt is done."""
    must_reset_at_done: bool = False
    """Whether that activation also resets the failure counts and the backoff."""

    # The entry's relation to other entries.
    in_own_class: bool = False
    """Whether the entry waits in a class of its own, because its last outcome does not apply to equivalent entries."""
    must_be_tried: bool = False
    """Whether this very entry was activated, as by a change of its item. It is tried even if its class waits."""
    was_ever_unschedulable: bool = False
    """Whether the entry has ever been unschedulable, or is a postponed Run. Only such an entry counts as woken."""
    usable_candidates: UsableCandidates | None = None
    """Set by `queue.non_competing` on first use, until the entry changes."""
    competes_with_earlier: bool = False
    """Whether the entry could use a candidate that an earlier entry needs. It is not examined again."""

    # The latest attempt, which may have ended.
    started_at: float = 0.0
    """When the latest attempt started."""
    work: int = 0
    """The number of steps that the latest attempt has evaluated. See `queue.woken_entries`."""
    has_cut_backoff: bool = False
    """Whether the latest attempt started during the backoff, so that no later entry could take the capacity first."""
    wait: Wait = NOT_TRIED
    """The latest wait. It stays after it has ended, so that listings can show the last rejection."""

    @property
    def class_id(self) -> ClassId:
        """The ID of the entry's class."""
        if self.signature is None or self.in_own_class:
            return self.entry.pool, self.entry.uid
        return self.entry.pool, self.signature

    def begin_wait(self, wait: Wait, now: float, jitter: Jitter) -> EntryState:
        """Record the wait with which an attempt ended, update the counts and the backoff, and return the next state."""
        if wait.reason in BACKS_OFF:
            self._back_off_after_error(wait, now, jitter)
            return EntryState.BACKOFF
        self.consecutive_errors = 0

        if wait.reason in REJECTED:
            self._back_off_after_rejection(wait, now, jitter)
            return EntryState.UNSCHEDULABLE

        if wait.reason is WaitReason.MORE_MEMBERS:
            # The group has made progress, so its earlier rejections no longer count.
            self.reset_failures()
            self.wait = NOT_TRIED
        if wait.reason is WaitReason.POSTPONED and self.entry.pool.is_of_runs:
            self.was_ever_unschedulable = True  # the Runs that were popped after it must not pass it now
        if wait.reason in IMMEDIATE:  # such as a conflict, after which the entry is tried again at once
            return EntryState.ACTIVE

        self.wait = wait
        return EntryState.UNSCHEDULABLE if wait.until is None else EntryState.RETRY_DELAY

    def _back_off_after_error(self, wait: Wait, now: float, jitter: Jitter) -> None:
        self.wait = wait
        self.consecutive_errors += 1
        backoff_ends = now + self._backoff_seconds(self.consecutive_errors, jitter)
        # The wait can end later than the backoff, for example if the API server sent a Retry-After.
        self.backoff_until = max(backoff_ends, wait.until or now)

    def _back_off_after_rejection(self, wait: Wait, now: float, jitter: Jitter) -> None:
        self.wait = wait
        self.unschedulable_count += 1
        if self.is_preempting:
            self.backoff_until = now + PREEMPTOR_BACKOFF
        else:
            self.backoff_until = now + self._backoff_seconds(self.unschedulable_count, jitter)

    def _backoff_seconds(self, failures: int, jitter: Jitter) -> float:
        """Return the backoff after this many failures in a row. Its limit grows with the entry's number of items."""
        return backoff(failures, jitter, limit_of(self.wait.size))

    def end_preemptor_backoff(self, jitter: Jitter) -> None:
        """Replace the long backoff of a preemptor with the one that an ordinary rejection would have caused."""
        self.wait = replace(self.wait, reason=WaitReason.UNSCHEDULABLE)
        self.backoff_until = self.started_at + self._backoff_seconds(self.unschedulable_count, jitter)

    def reset_failures(self) -> None:
        """Forget all rejections and errors, and end the backoff."""
        self.unschedulable_count = 0
        self.consecutive_errors = 0
        self.backoff_until = -inf

    @property
    def is_preempting(self) -> bool:
        """Whether the entry waits for its victims to terminate.

        Every victim that goes is an event that wakes all preemptors, so they get a long backoff. A preemptor's backoff
        is cut short when its own last victim has gone.
        """
        return self.wait.reason is WaitReason.PREEMPTING

    @property
    def not_before(self) -> float | None:
        """The end of the backoff or retry delay, or None in other states."""
        match self.state:
            case EntryState.BACKOFF:
                return self.backoff_until
            case EntryState.RETRY_DELAY:
                return self.wait.until
            case _:
                return None

    @property
    def order(self) -> tuple[float, int, int, str]:
        """The sort key in states other than ACTIVE: the end of the timer, if any, then queue order."""
        timer_ends = self.not_before or 0.0
        return timer_ends, *self.entry.order
