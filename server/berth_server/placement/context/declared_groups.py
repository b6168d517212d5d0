"""Makes groups for the gangs that Pods declare outside the Workload API, and keeps them current in the state.

Such a gang has only a name, which a Pod gives in a label or an annotation, for example for another scheduler's
PodGroup. The rest of Berth places `Group` objects, so this module derives them. `Ingest` reports every change that can
affect them: of a member, of its controller, of such a PodGroup, or of a Node.

A gang has one group for each of its executions. This module decides when those groups must be derived again, and
`ExecutionGroups` derives them. For example, two Jobs of a CronJob name the gang "train". The Pods of each Job form an
execution. The newer one's group is called "train", and the older one's is renamed. So the `group` of a stored Pod can
differ from the name that the Pod has given.

A change of a controller can complete a group without changing it, for example if a Job will create no more Pods. This
module then publishes an update that wakes the group in the queue, also if it is a PodGroup of the Workload API.

A derived group has a `Group.source`. A group of the Workload API has none.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import chain
from typing import NamedTuple

import msgspec

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.declared import EXECUTION_INFIX, membership_of
from berth_server.objects.conditions import OwnCondition, with_own_conditions
from berth_server.objects.foreign_podgroups import FOREIGN_KINDS
from berth_server.objects.gang_owners import JOB, WATCHED_KINDS, JobProgress, progress_of
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.related import RelatedKey
from berth_server.objects.resources import BaseNode, BasePod
from berth_server.objects.workload import direct_owner, owner_of
from berth_server.placement.context.execution_groups import ExecutionGroups, GangMembers
from berth_server.placement.context.updates import UpdatePublisher
from berth_server.placement.context.watch_cache import Named
from berth_server.state.cluster import ClusterState


class DeclaredGroups:
    """Derives a gang's groups again whenever a member, a controller or its PodGroup changes.

    A `gang_key` is the namespace and the name of a gang.
    """

    def __init__(self, state: ClusterState, kinds: Kinds, publisher: UpdatePublisher) -> None:
        self._kinds = kinds
        self._state = state
        self._publisher = publisher
        self._controllers = GangControllers(state)
        self._members_by_gang: dict[Named, GangMembers] = {}
        self._nodes_by_gang: dict[Named, set[str]] = {}
        """For each gang whose executions depend on topology domains: the Nodes whose labels were read."""
        self.is_deferring = False
        """Set while an object of a first list is applied. Gangs are then only noted, for `derive_deferred`.

        Deriving at once would cost a pass over all controllers of the gang for each listed object.
        """
        self._deferred_gangs: dict[Named, None] = {}
        """A set that keeps its order."""
        self._pods_before_list: dict[Named, list[str]] = {}
        """While Pods are listed: the UIDs of the members that each gang had before."""

    # --- members --------------------------------------------------------------------------------------------------

    def with_group_of_execution(self, observed: Item) -> Item:
        """Return the item with the name of its execution's group in `group`, in place of the gang's name."""
        if not observed.group:
            return observed
        item = self._with_gang_of_job(observed)
        if not item.group or not item.declaration:
            return item

        members = self._members_by_gang.get((item.namespace, item.group))
        if members is None:
            return item
        group_name = members.group_name_by_owner.get(owner_of(item), item.group)
        if group_name == item.group:
            return item
        return replace(item, group=group_name)

    def _with_gang_of_job(self, item: Item) -> Item:
        """Return the Pod as a member of the gang that its Job's template declares, if its PodGroup hides that gang.

        For example, a Job's template has the gang label "train", and the Job does not use the Workload API. With the
        feature gate WorkloadWithJob, Kubernetes still puts its Pods into a PodGroup, which has the basic policy. The
        Pods then name that PodGroup, and not "train".
        """
        if item.declaration is not None or not item.owner_uid:
            return item
        job = progress_of(owner_of(item).stored(self._state.related, item.namespace))
        if not job or not job.referred_name:
            return item  # the Pod has no Job, or the template names neither a gang nor a PodGroup
        if not self._kinds.of(item).eligibility.is_ours(item):
            return item
        gang_of_template = job.declaration
        if not gang_of_template:
            return item  # the template itself names the PodGroup
        return replace(item, declaration=gang_of_template, group=gang_of_template.name)

    def member_changed(self, before: Item | None, after: Item | None) -> None:
        """Handle an added, updated or deleted item."""
        self._controllers.item_changed(before, after)
        old_membership = membership_of(before)
        new_membership = membership_of(after)
        if old_membership == new_membership:
            return

        changed_gangs: list[Named] = []
        if before is not None and old_membership is not None:
            old_gang_key = (before.namespace, old_membership.declaration.name)
            self._members_by_gang.setdefault(old_gang_key, GangMembers()).remove(old_membership, before.uid)
            changed_gangs.append(old_gang_key)
        if after is not None and new_membership is not None:
            new_gang_key = (after.namespace, new_membership.declaration.name)
            self._members_by_gang.setdefault(new_gang_key, GangMembers()).add(new_membership, after.uid)
            if new_gang_key not in changed_gangs:
                changed_gangs.append(new_gang_key)

        for gang_key in changed_gangs:
            # Of a Job's 1,000 pending Pods, only the oldest and the newest affect the executions (see `GangMembers`).
            may_executions_have_changed = self._members_by_gang[gang_key].has_new_sample
            if may_executions_have_changed:
                self._derive(gang_key, only_changed=True)

    def list_began(self, resource: str) -> None:
        """Note the members of each gang, for `list_ended`."""
        if resource == BasePod.kind:
            self._pods_before_list = {
                gang_key: list(chain.from_iterable(members.uids_by_owner.values()))
                for gang_key, members in self._members_by_gang.items()
            }

    def list_ended(self, resource: str) -> None:
        """Give a new UID to each gang that is known only by name, and whose Pods the list has all replaced.

        A list adds the new Pods before it removes the old ones, so the gang never seemed to end.
        """
        if resource != BasePod.kind:
            return
        before = self._pods_before_list
        self._pods_before_list = {}
        for gang_key, uids in before.items():
            members = self._members_by_gang.get(gang_key)
            memberships = (membership_of(self._state.items.get(uid)) for uid in uids)
            if members is not None and not any(each and each.is_live for each in memberships):
                for execution in members.executions.values():
                    execution.members = []  # so `by_founder` takes the execution to have ended
                self._derive(gang_key)

    # --- other objects --------------------------------------------------------------------------------------------

    def object_changed(self, resource: str, name: Named) -> None:
        """Handle an added, updated or deleted object of any resource."""
        if resource in FOREIGN_KINDS or resource == POD_GROUP:  # a PodGroup of another project, or of Kubernetes
            self._derive(name)
        elif resource == BaseNode.kind:
            self._node_changed(name)
        elif resource == JOB:
            self._job_changed(name)
        elif resource in WATCHED_KINDS:
            self._controller_changed(resource, name)

    def _node_changed(self, name: Named) -> None:
        """Update the gangs whose executions depend on a Node's labels. After a restart, Pods may arrive first."""
        _, node = name
        gang_keys = [gang_key for gang_key, nodes in self._nodes_by_gang.items() if node in nodes]
        for gang_key in gang_keys:
            self._derive(gang_key, only_changed=True)

    def _job_changed(self, name: Named) -> None:
        """Update and wake the groups of a Job, also those of the Workload API.

        The Pods that the Job has yet to create decide whether a group is complete.
        """
        namespace, job_name = name
        named_by_pods = self._controllers.gangs_of(JOB, name)  # declared gangs, and PodGroups of the Workload API
        change = self._controllers.observe_job(name)
        if change.before == change.after:
            return

        named_by_template = change.template_gangs()  # the only source while the Job has no Pod
        is_new_job = change.before is None
        if is_new_job:
            self._move_early_pods_into_gang(namespace, named_by_pods)

        for gang in sorted(named_by_pods | named_by_template):
            self._derive((namespace, gang), only_changed=True)
            for group in self._groups_of_gang(namespace, gang):
                # Of the derived groups, wake only the execution that this Job belongs to.
                if not group.is_declared_gang or job_name in group.jobs:
                    self._wake(group)

    def _move_early_pods_into_gang(self, namespace: str, group_names: set[str]) -> None:
        """Apply `_with_gang_of_job` to the members of these groups, which were seen before their Job."""
        uids: list[str] = []
        for group_name in group_names:
            uids.extend(self._state.groups.naming(namespace, group_name))

        for uid in sorted(uids):
            before = self._state.items[uid]
            if before.declaration is not None:
                continue
            after = self.with_group_of_execution(before)
            if after is not before:
                self._state.put_item(after)
                self._publisher.publish(before, after)
                self.member_changed(before, after)

    def _controller_changed(self, resource: str, name: Named) -> None:
        """Update the groups of a controller other than a Job after any change. Only some changes also wake them."""
        namespace, _ = name
        gangs = sorted(self._controllers.gangs_of(resource, name))
        for gang in gangs:
            self._derive((namespace, gang))

        # To be created, deleted, adopted or scaled decides whether its Pods are members, and how many more will come.
        affects_members = self._controllers.observe_controller(resource, name, has_gangs=bool(gangs))
        if affects_members:
            for gang in gangs:
                for group in self._groups_of_gang(namespace, gang):
                    self._wake(group)

    def _wake(self, group: Group) -> None:
        """Tell the queue that a controller of the group has changed, so that the group may be complete now."""
        self._publisher.publish(group=group.uid, by_controller=True)

    def _groups_of_gang(self, namespace: str, gang: str) -> list[Group]:
        """Return the groups of all executions of a gang, or the PodGroup of the Workload API that has its name."""
        members = self._members_by_gang.get((namespace, gang), GangMembers())
        names = {gang, *members.group_name_by_owner.values()}
        groups = [self._state.groups.named(POD_GROUP, namespace, name) for name in sorted(names)]
        return [group for group in groups if group is not None]

    def absence_changed(self, resource: str) -> None:
        """Derive all gangs again if Berth has gained or lost the list of Jobs, or of another project's PodGroups."""
        if resource in FOREIGN_KINDS or resource == JOB:
            for gang_key in list(self._members_by_gang):
                self._derive(gang_key)

    def remove_derived_group(self, name: Named) -> None:
        """Remove the derived group with this name, if there is one, because a real PodGroup takes the name."""
        group = self._state.groups.named(POD_GROUP, *name)
        if group is not None and group.is_declared_gang:
            self._state.remove_group(group.uid)
            self._publisher.publish(group=group.uid)

    # --- deriving -------------------------------------------------------------------------------------------------

    def derive_deferred(self) -> Iterator[None]:
        """Catch up with what has changed while `is_deferring` was set. Yield after each gang."""
        for gang_key in list(self._deferred_gangs):
            self._deferred_gangs.pop(gang_key, None)
            self._derive(gang_key)
            yield

    def _derive(self, gang_key: Named, *, only_changed: bool = False) -> None:
        """Bring the groups of a gang up to date.

        With `only_changed`, a group is built again only if its execution has changed. That is enough after a change of
        a member, a Job or a Node.
        """
        members = self._members_by_gang.get(gang_key)
        if members is None:
            return
        if self.is_deferring:
            self._deferred_gangs[gang_key] = None
            return

        namespace, gang = gang_key
        execution_groups = ExecutionGroups(self._state, self._publisher, namespace, gang, members)
        previous_executions = members.executions
        members.executions = execution_groups.find_executions(previous_executions)
        self._remember_nodes(gang_key, members)
        execution_groups.store_groups(previous_executions, only_changed=only_changed)

        if members.is_empty:
            del self._members_by_gang[gang_key]

    def _remember_nodes(self, gang_key: Named, members: GangMembers) -> None:
        nodes: set[str] = set()
        for execution in members.executions.values():
            nodes.update(execution.nodes)
        if nodes:
            self._nodes_by_gang[gang_key] = nodes
        else:
            self._nodes_by_gang.pop(gang_key, None)

    # --- for the other packages -----------------------------------------------------------------------------------

    def add_alias(self, member: Item, alias: str, uid: str) -> None:
        """Let callers go on naming a member's execution by `alias`, its UID at the previous leader. Here it has `uid`.

        The two can differ, because the UID is derived from the execution's first workload, and each replica may have
        seen the workloads in another order.
        """
        if not member.declaration:
            return
        members = self._members_by_gang.get((member.namespace, member.declaration.name))
        if members is not None:
            members.aliases[alias] = uid

    def current_uid(self, namespace: str, name: str, uid: str) -> str:
        """Return the UID of the execution that has had this name and UID on any replica, or "" if there is none."""
        if (namespace, name) in self._members_by_gang:
            gang = name
        else:
            # The name of an earlier execution is the gang's name, followed by EXECUTION_INFIX and a suffix.
            gang, _, _suffix = name.rpartition(EXECUTION_INFIX)
        members = self._members_by_gang.get((namespace, gang), GangMembers())
        return ExecutionGroups(self._state, self._publisher, namespace, gang, members).current_uid(uid)

    def keep_conditions(self, uid: str, conditions: Sequence[OwnCondition], now: datetime) -> None:
        """Set the conditions of a derived group. No object can store them, so they are lost with this process."""
        group = self._state.groups.get(uid)
        if group is None:
            return
        encoded = msgspec.json.encode(with_own_conditions(group.conditions, conditions, now))
        self._state.put_group(replace(group, conditions=encoded))
        self._publisher.publish(group=uid)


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
    """The controllers of all Pods that name a group: a declared gang, or a PodGroup of the Workload API.

    A gang depends on the controllers of its Pods. For example, a Job's progress tells how many members are still to
    come. But most updates of a controller change nothing that matters to a gang. `DeclaredGroups` uses this table to
    find the gangs of an updated controller, and to skip those updates.
    """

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
