"""The events that the state emits. `placement` passes them to the queue, which activates waiting Pods and Runs.

An event names the affected pool, which is a set of Nodes or Runtime Pods. An update that cannot affect any decision
emits no event.
"""

from msgspec import Struct

from berth_server.objects.candidate import PoolKey
from berth_server.objects.changes import ChangeKind


class StateEvent(Struct, frozen=True):
    """One change. `subject` is the UID of the object that changed.

    If `pool` has no name, the change affects all pools of that kind in the namespace.
    """

    change: ChangeKind
    pool: PoolKey
    subject: str = ""

    @staticmethod
    def of_namespace(change: ChangeKind, pool: PoolKey, subject: str) -> "StateEvent":
        """Return an event that affects every pool with the kind and namespace of `pool`."""
        return StateEvent(change, PoolKey(pool.kind, pool.namespace, ""), subject)
