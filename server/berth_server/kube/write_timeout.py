"""Chooses the timeout of each write: short by default, and longer where admission webhooks are slow.

The Lease must outlast every write, so a long timeout delays a failover. Only a write that is likely to be slow
therefore gets *extra* seconds, beyond the short timeout of 5 s. For example:

1. A webhook makes the bind of a Pod time out after 5 s.
2. For two minutes, the binds in that namespace get 29 extra seconds, or less once a slow answer shows what is enough.
   A quick bind changes nothing, because the webhook may delay only some Pods.
3. Each other namespace gets as much, until a bind there is quick.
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
    def whole_cluster(self) -> "WriteScope":
        """The same writes in all namespaces."""
        return WriteScope(self.kind, self.subresource)


class _Need(NamedTuple):
    timeout: int
    is_measured: bool = True


_UNKNOWN_NEED: Final = _Need(LONGEST_WRITE_SECONDS, is_measured=False)
"""A write that has run out of time gets 34 s, the most that the API server allows."""


class WriteTimeout:
    """Learns the timeouts from the durations of writes. Each `target` is the scope of a single object."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._needs: OrderedDict[WriteScope, dict[_Need, float]] = OrderedDict()
        """Until when each scope has each need. The scopes are in the order in which their last need expires."""

    def seconds(self, target: WriteScope) -> int:
        """Return the timeout that a write should get now."""
        self._forget_expired()
        if not self._needs:
            return SHORT_SECONDS
        wider = target.whole_namespace if target.whole_namespace in self._needs else target.whole_cluster
        needs = [*self._needs.get(target, {}).items(), *self._needs.get(wider, {}).items()]
        now = self._monotonic()
        return max((need.timeout for need, until in needs if until > now), default=SHORT_SECONDS)

    def record_write(self, target: WriteScope, timeout: int, took: float, *, failed: bool) -> bool:
        """Record that a write with that `timeout` ended after `took` seconds.

        `failed` means a 5xx or a closed connection. Return True if the write ran out of time and a retry can get a
        longer timeout.
        """
        ran_out_of_time = failed and took >= timeout - _TOLERANCE_SECONDS
        if ran_out_of_time:
            self._raise_timeout(target, _UNKNOWN_NEED)
            return timeout < LONGEST_WRITE_SECONDS
        if timeout == SHORT_SECONDS:
            return False  # however slow it seemed: this process may just have been paused

        if took >= SHORT_SECONDS - _TOLERANCE_SECONDS:
            duration_with_margin = ceil(took) + SHORT_SECONDS
            self._raise_timeout(target, _Need(min(duration_with_margin, LONGEST_WRITE_SECONDS)))
        elif target.whole_namespace not in self._needs:
            self._remember(target.whole_namespace, _Need(SHORT_SECONDS))
        return False

    def _raise_timeout(self, target: WriteScope, need: _Need) -> None:
        for scope in (target, target.whole_namespace, target.whole_cluster):
            self._remember(scope, need)

    def _remember(self, scope: WriteScope, need: _Need) -> None:
        needs = self._needs.setdefault(scope, {})
        needs.pop(_UNKNOWN_NEED, None)  # a measured need replaces the guess, but no other measured need
        needs[need] = self._monotonic() + MEMORY_SECONDS
        self._needs.move_to_end(scope)

    def _forget_expired(self) -> None:
        while self._needs:
            oldest = next(iter(self._needs.values()))
            if max(oldest.values()) > self._monotonic():
                return
            self._needs.popitem(last=False)
