"""Translates a PersistentWorkspace to the fields that the filter in `plugins.workspace_placement` reads.

A workspace is storage on one Runtime Pod. While the workspace is bound, the Runs that use it must go to that Pod.
"""

from berth_server.kinds.run.objects import RUN, PersistentWorkspace, WorkspaceStatus
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.related import Related


class Workspace(Frozen):
    """A PersistentWorkspace as last observed."""

    name: str
    runtime: str
    phase: str
    bound_pod: str
    bound_pod_uid: str


def workspace_of(workspace: PersistentWorkspace) -> Related:
    """Translate a PersistentWorkspace."""
    metadata = workspace.metadata
    status = workspace.status or WorkspaceStatus()
    runtime = "" if workspace.spec is None else workspace.spec.runtime or ""
    value = Workspace(
        name=metadata.name,
        runtime=runtime,
        phase=status.phase or "",
        bound_pod=status.bound_pod or "",
        bound_pod_uid=status.bound_pod_uid or "",
    )
    # A change may affect the Runs of every runtime in the namespace, so the pool has no name.
    affected = PoolKey(RUN, metadata.namespace, name="")
    return Related(affected, workspace.kind, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)
