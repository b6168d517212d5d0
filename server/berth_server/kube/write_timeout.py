"""Chooses the timeout of each write: short by default, and longer where admission webhooks are slow.

The Lease must outlast every write, so a long timeout delays a failover. Only a write that is likely to be slow
therefore gets *extra* seconds, beyond the short timeout of 5 s. For example:

1. A webhook makes the bind of a Pod time out after 5 s.
2. For two minutes, the binds of that Pod get 29 extra seconds.
3. So do the other binds, until one of them is quick. In the Pod's namespace, only a quick bind there ends that.
"""

from collections import OrderedDict
from collections.abc import Callable
from math import ceil
from typing import Final, NamedTuple

from berth_server.api.ports import LONGEST_WRITE_SECONDS

SHORT_SECONDS: Final = 5
MEMORY_SECONDS: Final = 120.0
"""How long a slow write keeps the timeout raised. This exceeds the pause before any timed-out write is tried again."""
_TOLERANCE_SECONDS: Final = 0.5
"""A failure that comes within this many seconds of the timeout counts as caused by the timeout."""


class WriteScope(NamedTuple):
    """The writes that a webhook may apply to. "*" stands for every namespace, or every name."""

    kind: str
    subresource: str
    namespace: str = "*"
    name: str = "*"

    @property
    def whole_namespace(self) -> "WriteScope":
        """The same writes to all objects of the namespace."""
        return WriteScope(self.kind, self.subresource, self.namespace)

    @property
    def wider(self) -> tuple["WriteScope", "WriteScope"]:
        """The same writes in the whole namespace, and in the whole cluster."""
        return self.whole_namespace, WriteScope(self.kind, self.subresource)


class _Raised(NamedTuple):
    timeout: int
    until: float


class WriteTimeout:
    """Learns the timeouts from the durations of writes. Each `target` is the scope of a single object."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._raised: OrderedDict[WriteScope, _Raised] = OrderedDict()
        """In the order in which they expire."""

    def seconds(self, target: WriteScope) -> int:
        """Return the timeout that a write should get now."""
        self._forget_expired()
        if not self._raised:
            return SHORT_SECONDS
        timeouts = [self._raised[scope].timeout for scope in (target, *target.wider) if scope in self._raised]
        return max(timeouts, default=SHORT_SECONDS)

    def record_write(self, target: WriteScope, timeout: int, took: float, *, failed: bool) -> bool:
        """Record that a write with that `timeout` ended after `took` seconds.

        `failed` means a 5xx or a closed connection. Return True if the write ran out of time and a retry can get a
        longer timeout.
        """
        ran_out_of_time = failed and took >= timeout - _TOLERANCE_SECONDS
        if ran_out_of_time:
            self._raise_timeout(target, LONGEST_WRITE_SECONDS)  # 34 s, the most that the API server allows a write
            return timeout < LONGEST_WRITE_SECONDS
        if timeout == SHORT_SECONDS:
            return False  # however slow it seemed: this process may just have been paused

        if took >= SHORT_SECONDS - _TOLERANCE_SECONDS:
            duration_with_margin = ceil(took) + SHORT_SECONDS
            self._raise_timeout(target, min(duration_with_margin, LONGEST_WRITE_SECONDS))
        else:
            # The object keeps its own timeout, because a webhook may delay a Run's assignment but not its messages.
            for scope in target.wider:
                self._raised.pop(scope, None)
        return False

    def _raise_timeout(self, target: WriteScope, timeout: int) -> None:
        for scope in (target, *target.wider):
            self._raised[scope] = _Raised(timeout, self._monotonic() + MEMORY_SECONDS)
            self._raised.move_to_end(scope)

    def _forget_expired(self) -> None:
        while self._raised and next(iter(self._raised.values())).until <= self._monotonic():
            self._raised.popitem(last=False)
