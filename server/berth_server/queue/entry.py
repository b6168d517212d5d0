"""What the queue keeps of one key, changed by `PendingQueue` alone."""

from dataclasses import dataclass
from math import inf

from berth_server.queue.key import PendingState, QueueKey
from berth_server.queue.unschedulable import ClassId, Signature


@dataclass(slots=True, eq=False)
class Entry:
    """One key. Times are monotonic seconds.

    `attempts` and `errors`: failures in a row, each with its own counter; `errors` is 0 unless the last outcome was
    one. `backoff_until` outlives the state BACKOFF: an activation looks at it whenever it comes. `attempt`: the one in
    flight. `activated` and `reset` came while it was, and take effect when it is done.

    `signature`: what its class has in common, as of its last attempt; None: nobody is like it. `alone`: its last
    outcome says nothing of others.
    `own_turn`: it is tried whatever its class came to, because something happened to itself.
    """

    key: QueueKey
    signature: Signature = None
    state: PendingState = PendingState.ACTIVE
    attempts: int = 0
    errors: int = 0
    backoff_until: float = -inf
    retry_at: float = -inf
    attempt: int = 0
    activated: bool = False
    reset: bool = False
    alone: bool = False
    own_turn: bool = False
    reasons: tuple[str, ...] = ()
    message: str = ""

    @property
    def class_id(self) -> ClassId:
        """The class that it belongs to."""
        if self.signature is None or self.alone:
            return self.key.pool, self.key.uid
        return self.key.pool, self.signature

    def said(self, state: PendingState, reasons: tuple[str, ...] = (), message: str = "") -> PendingState:
        """Keep the words of an outcome, and return the state that it leads to."""
        self.reasons = reasons
        self.message = message
        return state

    @property
    def not_before(self) -> float | None:
        """When its timer ends; None if it has none."""
        match self.state:
            case PendingState.BACKOFF:
                return self.backoff_until
            case PendingState.RETRY_DELAY:
                return self.retry_at
            case _:
                return None

    @property
    def order(self) -> tuple[float, int, int, str]:
        """The order within a state other than ACTIVE: by timer if there is one, then as keys go."""
        return self.not_before or 0.0, *self.key.order
