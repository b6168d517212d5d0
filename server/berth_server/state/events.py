"""What changed in the state, in the words of those who wait for it. The queue turns facts into activations.

A fact says only what may help or concern somebody; an observation that changes nothing of use makes none.
"""

from msgspec import Struct

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind


class StateEvent(Struct, frozen=True):
    """One change. A `pool` without a name: all of that kind in the namespace. `subject`: the UID of what changed."""

    change: ChangeKind
    pool: PoolKey
    subject: str = ""

    @staticmethod
    def of_namespace(change: ChangeKind, pool: PoolKey, subject: str) -> "StateEvent":
        """Return a fact about everything that is near to a pool."""
        return StateEvent(change, PoolKey(pool.kind, pool.namespace, ""), subject)
