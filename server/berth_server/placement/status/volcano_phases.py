"""Sets Volcano's PodGroups to the phase Inqueue, because some operators create no Pods before that.

Berth has no queues, so it admits every PodGroup that its Pods name. A PodGroup without Pods names no scheduler. Berth
admits it only if there is no sign of Volcano's scheduler, whose queues that would bypass.
"""

from dataclasses import dataclass, field, replace
from typing import Final

from berth.manifests.gangs import VOLCANO
from berth_server.api.ports import ConflictError, KubeError, NotFoundError
from berth_server.groups.model.declared import stored_group
from berth_server.objects.declarations import VolcanoGroup
from berth_server.objects.group import POD_GROUP
from berth_server.objects.related import Related
from berth_server.objects.tasks import Tasks
from berth_server.objects.writes import PatchObject
from berth_server.observability.logging import Log
from berth_server.placement.context.api_client import ApiClient
from berth_server.placement.context.ingest import Ingest
from berth_server.placement.context.reader import Reader

UNCLAIMED_SECONDS: Final = 5.0
"""Volcano's scheduler runs every second, and writes a condition to each PodGroup that it cannot place."""
RETRY_SECONDS: Final = 30.0


@dataclass(eq=False)
class VolcanoPhases:
    """Looks for PodGroups to admit when `check` is called, every few seconds. Only the leader writes."""

    _reader: Reader
    _ingest: Ingest
    _api: ApiClient
    _log: Log
    _tasks: Tasks = field(default_factory=Tasks)
    _since: dict[str, float] = field(default_factory=dict)
    """When each pending PodGroup was first seen, by UID."""
    _decided: set[str] = field(default_factory=set)
    """The UIDs of pending PodGroups to leave alone. Each is written once, so that Berth never fights with Volcano."""
    _not_before: float = 0.0

    def check(self) -> None:
        """Start the writes that are due."""
        followed, now = self._reader.kinds.followed.get(VolcanoGroup.kind), self._reader.clock.monotonic()
        if followed is None or not followed.writes or not self._reader.replica.leader:
            return
        related, names = self._reader.state.related, self._ingest.views[followed.kind].held
        groups = [group for name in names if (group := stored_group(related, VOLCANO, *name))]
        pending = [group for group in groups if group.value.phase in ("", "Pending")]
        self._since = {group.uid: self._since.get(group.uid, now) for group in pending}
        self._decided &= {group.uid for group in groups}
        if self._tasks or now < self._not_before:
            return
        undecided = [group for group in pending if group.uid not in self._decided]
        due = [group for group in undecided if self._is_ours(group)]
        if not any(group.value.has_conditions for group in groups):
            old = [group for group in undecided if now >= self._since[group.uid] + UNCLAIMED_SECONDS]
            due += self._without_pods([group for group in old if not self._is_ours(group)])
        if due:
            self._tasks.start(self._admit_all(due), "phases of Volcano's PodGroups")

    async def drain(self) -> None:
        """Wait until no write is in flight."""
        await self._tasks.drain()

    def _is_ours(self, group: Related) -> bool:
        declared = self._reader.state.groups.named(POD_GROUP, group.namespace, group.name)
        return declared is not None and declared.source == VOLCANO

    def _without_pods(self, groups: list[Related]) -> list[Related]:
        """Return the groups that no Pod names. The others belong to another scheduler."""
        items = self._reader.state.items.values() if groups else ()
        named = {(item.namespace, item.declaration.name) for item in items if item.declaration is not None}
        self._decided.update(group.uid for group in groups if (group.namespace, group.name) in named)
        return [group for group in groups if group.uid not in self._decided]

    async def _admit_all(self, groups: list[Related]) -> None:
        for group in groups:
            try:
                await self._admit(group)
            except (ConflictError, NotFoundError):
                continue  # the watch will show the change
            except KubeError as error:
                name = f"{group.namespace}/{group.name}"
                self._log.warning("failed to write the phase of a PodGroup; retrying", group=name, reason=str(error))
                self._not_before = self._reader.clock.monotonic() + RETRY_SECONDS
            else:
                self._decided.add(group.uid)

    async def _admit(self, group: Related) -> None:
        body = {"status": {"phase": "Inqueue"}}
        patch = PatchObject(group.kind, group.namespace, group.name, group.uid, group.version, body, "status")
        try:
            await self._api.store.apply(patch)
        except NotFoundError:
            # The CRD may have no status subresource. If it has one, a patch of the object would silently do nothing.
            await self._api.store.apply(replace(patch, subresource=""))
