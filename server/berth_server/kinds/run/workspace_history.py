"""Remembers what the watches have shown of each workspace, which the objects themselves may no longer say.

The record is a related object, so dumps and simulations have it. It goes with its workspace. A standby keeps it
too, because it has the same watches.
"""

from dataclasses import replace
from typing import Final

from typing_extensions import override

from berth_server.framework.kind import KindHistory
from berth_server.kinds.run.item import former_pods
from berth_server.kinds.run.objects import RUN, PersistentWorkspace
from berth_server.kinds.run.spec import parsed
from berth_server.objects.candidate import PoolKey
from berth_server.objects.frozen import Frozen
from berth_server.objects.item import Item, Stage
from berth_server.objects.related import Related, RelatedKey
from berth_server.state.cluster import ClusterState

USE: Final = "WorkspaceUse"
"""The kind of the record whose value is a `Use`."""


class Use(Frozen):
    """A Run of the workspace was assigned, by whichever scheduler. This record outlasts that Run."""

    pod: str
    """Where the files are, or "" if only a later attempt of the Run was seen."""
    pod_uid: str
    run_created: int
    only_run_uid: str
    """The Run's UID, or "" once another Run was assigned too."""
    deleted_step: str = ""
    """The name of a step's Run that was deleted before it had succeeded."""


class WorkspaceHistory(KindHistory):
    """Keeps the record USE."""

    @override
    def item_stored(self, state: ClusterState, item: Item) -> None:
        name = parsed(item).workspace_name
        if name is None:
            return
        record = state.related.get((RUN, USE, item.namespace, name))
        known: Use | None = None if record is None else record.value
        is_recreated = known is not None and known.deleted_step == item.name
        use = _use_after(replace(known, deleted_step="") if known and is_recreated else known, item)
        if use is None:
            state.remove_related((RUN, USE, item.namespace, name))
        elif use != known:
            state.put_related(_record(USE, item.namespace, name, use))

    @override
    def item_removed(self, state: ClusterState, item: Item) -> None:
        name = parsed(item).workspace_name
        record = None if name is None else state.related.get((RUN, USE, item.namespace, name))
        if record is None:
            return
        if (RUN, PersistentWorkspace.kind, item.namespace, record.name) not in state.related:
            state.remove_related(record.key)  # the Run has outlived its workspace, and its use was recorded anew
        elif item.job and not item.succeeded:
            state.put_related(replace(record, value=replace(record.value, deleted_step=item.name)))

    @override
    def related_removed(self, state: ClusterState, key: RelatedKey) -> None:
        _item_kind, kind, namespace, name = key
        if kind == PersistentWorkspace.kind:
            state.remove_related((RUN, USE, namespace, name))


def _use_after(known: Use | None, run: Item) -> Use | None:
    """Return the workspace's use after this version of one of its Runs."""
    is_only_run = known is None or known.only_run_uid == run.uid
    if run.assigned_name:
        use = Use(run.assigned_name, run.assigned_uid, run.arrival, run.uid if is_only_run else "")
        # An older Run may have used an earlier workspace of this name, on another Pod.
        stays = known is not None and known.pod and (known.pod_uid == use.pod_uid or known.run_created > run.arrival)
        return replace(known, only_run_uid=use.only_run_uid) if known is not None and stays else use
    if run.attempt > 1:
        return known or Use("", "", run.arrival, "")
    was_taken_back_unstarted = run.stage is Stage.PENDING and former_pods(run)
    return None if is_only_run and was_taken_back_unstarted else known


def _record(kind: str, namespace: str, name: str, value: object) -> Related:
    """Return a record that wakes no Run: it changes only together with a Run or a workspace."""
    return Related(PoolKey(RUN, "", ""), kind, namespace, name, uid="", version=0, value=value)
