"""Remembers which groups the Pods of each controller name, and what was last seen of each controller.

A gang depends on the controllers of its Pods. For example, a Job's progress tells how many
members are still to come. But most updates of a controller change nothing that matters to a gang. `DeclaredGroups` uses
this table to find the gangs of an updated controller, and to skip those updates.
"""

from collections import Counter
from typing import NamedTuple

from berth_server.objects.gang_owners import JOB, JobProgress, progress_of
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.objects.resources import BasePod
from berth_server.objects.workload import direct_owner
from berth_server.placement.context.resource_view import Named
from berth_server.state.cluster import ClusterState


class JobChange(NamedTuple):
    """A Job's progress before and after an update. None means that the Job is not known."""

    before: JobProgress | None
    after: JobProgress | None

    def template_gangs(self) -> set[str]:
        """Return the names of the groups that the Job's Pod template names, before or after the update."""
        gangs = set()
        for job in (self.before, self.after):
            if job and job.referred_name:
                _namespace, _, gang = job.referred_name.partition("/")  # the group's `namespace/name`
                gangs.add(gang)
        return gangs


class GangControllers:
    """The controllers of all Pods that name a group: a declared gang, or a PodGroup of the Workload API."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._pod_counts: dict[Named, Counter[str]] = {}
        """By (namespace, `Kind/name`) of a controller: how many of its Pods name each gang."""
        self._last_job_progress: dict[Named, JobProgress] = {}
        self._last_summaries: dict[RelatedKey, object] = {}
        """The last (UID, parent, replicas) of each controller that is no Job, and whose Pods name a gang."""

    def item_changed(self, before: Item | None, after: Item | None) -> None:
        """Count an added, updated or deleted item for its controller."""
        self._add_to_count(after, 1)
        self._add_to_count(before, -1)

    def _add_to_count(self, item: Item | None, change: int) -> None:
        if item is None or not item.group or not item.owners:
            return
        controller = item.namespace, direct_owner(item.owners)
        gang = item.declaration.name if item.declaration else item.group

        counts = self._pod_counts.setdefault(controller, Counter())
        counts[gang] += change
        if counts[gang] <= 0:
            del counts[gang]
        if not counts:
            del self._pod_counts[controller]

    def gangs_of(self, resource: str, name: Named) -> set[str]:
        """Return the gangs that the Pods of a controller name. `resource` is its kind, such as "Job"."""
        namespace, controller = name
        return set(self._pod_counts.get((namespace, f"{resource}/{controller}"), ()))

    def observe_job(self, name: Named) -> JobChange:
        """Read a Job's progress from the state, and return it with the progress at the last call."""
        before = self._last_job_progress.pop(name, None)
        after = progress_of(self._state.related.get(_key_in_state(JOB, name)))
        if after is not None:
            self._last_job_progress[name] = after
        return JobChange(before, after)

    def observe_controller(self, resource: str, name: Named, *, has_gangs: bool) -> bool:
        """Read a controller other than a Job. Return whether it was created, deleted, adopted or scaled.

        `has_gangs` says whether any of its Pods names a gang. Only such a controller is remembered and compared.
        """
        key = _key_in_state(resource, name)
        last_summary = self._last_summaries.pop(key, None)
        controller = self._state.related.get(key)
        if controller is None:
            return True  # it was deleted
        if not has_gangs:
            return False  # there is no gang that a change could affect

        summary = controller.uid, controller.parent, controller.replicas
        self._last_summaries[key] = summary
        return summary != last_summary


def _key_in_state(resource: str, name: Named) -> RelatedKey:
    """Return the key of a controller in the state, which stores controllers as related objects of Pods."""
    return BasePod.kind, resource, *name
