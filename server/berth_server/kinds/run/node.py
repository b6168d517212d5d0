"""Translates a Node for Runs. Its labels define the topology domains of the Runtime Pods on it."""

from berth_server.kinds.run.objects import RUN
from berth_server.objects.candidate import PoolKey
from berth_server.objects.related import Related
from berth_server.objects.resources import BaseNode


def node_of(node: BaseNode) -> Related:
    """Translate a Node.

    Nodes affect only the placement of groups. The pool key `near` therefore has no namespace, so a change to a Node
    does not requeue Runs that are outside a group.
    """
    metadata = node.metadata
    near = PoolKey(RUN, "", "")
    return Related(near, node.kind, "", metadata.name, metadata.uid, metadata.version, metadata.labels or {})
