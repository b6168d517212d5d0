"""Sets Volcano's PodGroups to the phase Inqueue, because some operators create no Pods before that.

Volcano's scheduler normally sets that phase, which admits the PodGroup. If Berth did so beside a running Volcano, it
would bypass Volcano's queues. So the rules are:

- While Volcano's scheduler has a Pod in the cluster, Berth writes nothing.
- Otherwise Berth admits every PodGroup that its own Pods name.
- A PodGroup without Pods names no scheduler, and Volcano may run outside the cluster. So Berth admits such a PodGroup
  only after UNCLAIMED_SECONDS, and only if no object shows a trace of Volcano's work.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from berth.manifests.gangs import VOLCANO
from berth_server.groups.model.foreign_groups import stored_group
from berth_server.kinds.pod.model.neighbours import VOLCANO_SCHEDULER, runs_program
from berth_server.objects.foreign_podgroups import VolcanoGroup
from berth_server.objects.group import POD_GROUP
from berth_server.objects.related import Related
from berth_server.objects.resources import Identity
from berth_server.objects.writes import PatchObject
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader
from berth_server.placement.writes.dispatcher import Lane
from berth_server.placement.writes.reconciler import Reconciler
from berth_server.placement.writes.requests import WriteRequest, patch_custom_status

UNCLAIMED_SECONDS: Final = 5.0
"""The time for a Volcano that Berth cannot see to act first, and for a deleted Pod of its scheduler to be replaced."""


@dataclass(eq=False)
class VolcanoPhases:
    """Looks for PodGroups to admit when `check` is called, every few seconds. Only the leader writes."""

    _reader: Reader
    _ingest: Ingest
    _reconciler: Reconciler
    _pending_since: dict[str, float] = field(default_factory=dict)
    """When each pending PodGroup was first seen, by UID."""
    _left_alone: set[str] = field(default_factory=set)
    """The UIDs of the PodGroups that another scheduler's Pods name, and of those that Berth has admitted.

    Each is written only once, so that Berth never fights with Volcano.
    """
    _due: dict[str, Related] = field(default_factory=dict)
    """The PodGroups to admit, as of the last check."""
    _scheduler_pod_uid: str = ""
    """The UID of the last Pod of Volcano's scheduler. It saves a pass over all Pods."""

    def check(self) -> None:
        """Start the writes that are due."""
        followed = self._reader.kinds.followed.get(VolcanoGroup.kind)
        if followed is None or not followed.writes:
            return  # Berth does not watch Volcano's PodGroups, or does not write to them
        if not self._reader.replica.leader:
            return

        now = self._reader.clock.monotonic()
        watched_names = self._ingest.watch_caches[followed.kind].known.keys()
        groups = self._stored_groups(watched_names)
        self._track(groups, now)

        unhandled = [group for group in groups if _is_pending(group) and group.uid not in self._left_alone]
        if unhandled and self._has_volcano_scheduler():
            self._pending_since = {}  # if that scheduler's Pod is deleted, UNCLAIMED_SECONDS start again
            self._due = {}
            return

        ours = [group for group in unhandled if self._is_ours(group)]
        overdue = self._find_overdue_of_others(unhandled, groups, now)
        uids_of_other_schedulers = self._uids_named_by_pods(overdue)
        self._left_alone |= uids_of_other_schedulers
        without_pods = [group for group in overdue if group.uid not in uids_of_other_schedulers]
        self._admit(ours + without_pods)

    def _track(self, groups: list[Related], now: float) -> None:
        """Note since when each PodGroup is pending, and forget the deleted ones."""
        self._pending_since = {
            group.uid: self._pending_since.get(group.uid, now) for group in groups if _is_pending(group)
        }
        self._left_alone &= {group.uid for group in groups}

    def _admit(self, groups: list[Related]) -> None:
        """Have the phase written to these PodGroups, and no longer to those of an earlier check."""
        self._due = {group.uid: group for group in groups}
        for uid in self._due:
            self._reconciler.reconcile(("the phase of a PodGroup", uid), partial(self._needed_write, uid), Lane.URGENT)

    def _stored_groups(self, names: Iterable[tuple[str, str]]) -> list[Related]:
        """Return Volcano's PodGroups, given the namespace and the name of each."""
        groups = []
        for namespace, name in names:
            group = stored_group(self._reader.state.related, VOLCANO, namespace, name)
            if group is not None:
                groups.append(group)
        return groups

    def _find_overdue_of_others(self, unhandled: list[Related], all_groups: list[Related], now: float) -> list[Related]:
        """Return the PodGroups that are not Berth's, and that no Volcano has admitted within UNCLAIMED_SECONDS.

        Return none if any object shows a trace of Volcano's work.
        """
        others = [group for group in unhandled if not self._is_ours(group)]
        if not others or self._has_traces_of_volcano(all_groups):
            return []
        return [group for group in others if now >= self._pending_since[group.uid] + UNCLAIMED_SECONDS]

    def _has_volcano_scheduler(self) -> bool:
        """Whether a Pod runs Volcano's scheduler."""
        items = self._reader.state.items
        last_known = items.get(self._scheduler_pod_uid)
        if last_known is not None and runs_program(last_known, VOLCANO_SCHEDULER):
            return True
        for item in items.values():
            if runs_program(item, VOLCANO_SCHEDULER):
                self._scheduler_pod_uid = item.uid
                return True
        return False

    def _has_traces_of_volcano(self, groups: list[Related]) -> bool:
        """Whether a PodGroup has a status that only Volcano writes, or a Pod runs that Volcano has placed."""
        if any(group.value.has_conditions or group.value.phase == "Running" for group in groups):
            return True
        # Berth may serve the scheduler name `volcano` itself. It then gives a `group` to each Pod that declares a gang,
        # so such a Pod without one was placed by Volcano.
        running = (item for item in self._reader.state.items.values() if item.declaration and item.uses_capacity)
        return any(item.scheduler == "volcano" and not item.group for item in running)

    def _is_ours(self, group: Related) -> bool:
        """Whether Berth has derived a gang from this PodGroup, which it does when its own Pods name the PodGroup."""
        declared = self._reader.state.groups.named(POD_GROUP, group.namespace, group.name)
        return declared is not None and declared.source == VOLCANO

    def _uids_named_by_pods(self, groups: list[Related]) -> set[str]:
        """Return the UIDs of those of the PodGroups that any Pod names."""
        if not groups:
            return set()
        items = self._reader.state.items.values()
        named_by_pods = {(item.namespace, item.declaration.name) for item in items if item.declaration is not None}
        return {group.uid for group in groups if (group.namespace, group.name) in named_by_pods}

    def _needed_write(self, uid: str) -> WriteRequest[Identity] | None:
        """Return the write that admits a PodGroup, or None if it is no longer due. The reconciler calls this."""
        group = self._due.get(uid)
        if group is None or uid in self._left_alone:
            return None
        body = {"status": {"phase": "Inqueue"}}
        patch = PatchObject(group.kind, group.namespace, group.name, uid, group.version, body)
        return patch_custom_status(patch).then(lambda _: self._left_alone.add(uid))


def _is_pending(group: Related) -> bool:
    return group.value.phase in ("", "Pending")
