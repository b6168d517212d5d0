"""Translates a PersistentWorkspace to the fields that placement uses."""

from berth_server.kinds.run.objects import RUN, PersistentWorkspace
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
    status = workspace.status
    value = Workspace(
        name=metadata.name,
        runtime=((workspace.spec.runtime if workspace.spec is not None else None) or ""),
        phase=(status.phase if status is not None else None) or "",
        bound_pod=(status.bound_pod if status is not None else None) or "",
        bound_pod_uid=(status.bound_pod_uid if status is not None else None) or "",
    )
    near = PoolKey(RUN, metadata.namespace, "")
    return Related(near, workspace.kind, metadata.namespace, metadata.name, metadata.uid, metadata.version, value)
