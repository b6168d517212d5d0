"""Keeps one `Group` in the state for each execution of a declared gang, for `DeclaredGroups`.

Several executions can share one gang name, such as two Jobs of a CronJob. `groups.model.executions` decides which Pods
form an execution. Each execution is a group of its own, which exists while it has a member:

- The group's UID is derived from the workload that founded the execution. The UID never changes, and no later
  gang gets it.
- The latest execution has the gang's name. When a newer one appears, the earlier one is renamed, and so is the `group`
  of its members in the state.
- If a PodGroup of the Workload API has the gang's name, no group is derived, and all members belong to that PodGroup.

An update has two steps. The caller stores the result of `find_executions` in `GangMembers.executions`, and calls
`store_groups`.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING

from berth_server.groups.model.declared import declared_group, earlier_execution_name, execution_uid
from berth_server.groups.model.executions import by_founder, executions_of
from berth_server.groups.model.foreign_groups import stored_key, stored_minimum
from berth_server.groups.model.gang_execution import GangExecution, Membership
from berth_server.objects.gang_owners import WorkloadStart
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.placement.context.updates import UpdatePublisher
from berth_server.state.cluster import ClusterState

if TYPE_CHECKING:
    from berth_server.objects.gang_owners import GangOwner


_Runs = Mapping[WorkloadStart, GangExecution]
"""The executions of a gang by their founders, the oldest first."""


class ExecutionGroups:
    """Derives the executions of one gang from its members, and stores their groups."""

    def __init__(
        self, state: ClusterState, publisher: UpdatePublisher, namespace: str, gang: str, members: "GangMembers"
    ) -> None:
        self._state = state
        self._publisher = publisher
        self._namespace = namespace
        self._gang = gang
        self._members = members

    def find_executions(
        self, previous_executions: dict[WorkloadStart, GangExecution]
    ) -> dict[WorkloadStart, GangExecution]:
        """Divide the members into executions, and return those by their founders.

        The executions depend only on the oldest and the newest of each set of members that are alike (see
        `GangMembers`).
        """
        sample = self._members.take_sample()  # also resets `has_new_sample`, by which the caller sees an update is due
        return by_founder(self._divide_into_executions(sample), previous_executions, self._first_pod_of)

    def _first_pod_of(self, execution: GangExecution) -> str:
        pods = self._pods_of(execution)
        return min(pods, key=lambda pod: (not Membership.of(pod).is_live, pod.arrival, pod.uid)).uid

    def _pods_of(self, execution: GangExecution) -> list[Item]:
        uids = chain.from_iterable(self._members.uids_by_owner[owner] for owner in execution.owners)
        return [self._state.items[uid] for uid in uids]

    def _divide_into_executions(self, sample: list[Membership]) -> list[GangExecution]:
        if not sample or _is_of_workload_api(self._group_named(self._gang)):
            return []

        minimum = stored_minimum(self._state.related, self._namespace, self._gang, sample)
        topology_key = stored_key(self._state.related, self._namespace, self._gang, sample)
        return executions_of(
            self._state,
            self._namespace,
            self._gang,
            sample,
            minimum,
            live_pods=self._members.live_count_by_owner,
            placed=self._members.placed_uids_by_owner,
            key=topology_key,
        )

    def store_groups(self, previous_executions: _Runs, *, only_changed: bool) -> None:
        """Make the state's groups match `GangMembers.executions`, which have just replaced `previous_executions`.

        With `only_changed`, do not rebuild the group of an unchanged execution.
        """
        executions = self._members.executions
        group_names = self._name_executions()

        # Groups are removed first, so that the gang's name is free by the time that the latest execution takes it.
        vanished_founders = previous_executions.keys() - group_names.keys()
        for founder in sorted(vanished_founders):
            self._remove_group(self._uid_of_execution(founder))
        for founder, name in group_names.items():
            self._rename_group(self._uid_of_execution(founder), name)
        self._move_members(group_names)

        for founder, execution in executions.items():
            stored = self._group_named(group_names[founder])
            if _is_of_workload_api(stored):
                continue
            if stored is not None and only_changed and execution == previous_executions.get(founder):
                continue
            self._put_group(founder, execution, group_names[founder], stored)

    def _name_executions(self) -> dict[WorkloadStart, str]:
        """Return the name of each execution's group, by the execution's founder."""
        founders = list(self._members.executions)
        names = {founder: earlier_execution_name(self._gang, founder) for founder in founders}
        if founders:
            latest_founder = founders[-1]
            names[latest_founder] = self._gang
        return names

    def _remove_group(self, uid: str) -> None:
        if self._state.groups.get(uid) is not None:
            self._state.remove_group(uid)
            self._publisher.publish(group=uid)

    def _rename_group(self, uid: str, name: str) -> None:
        """Rename a group, which keeps its holds and conditions. If another group has the name, remove this one."""
        group = self._state.groups.get(uid)
        if group is None or group.name == name:
            return
        is_name_taken = self._group_named(name) is not None
        if is_name_taken:
            self._state.remove_group(uid)  # storing it under that name would replace the other group
        else:
            self._state.put_group(replace(group, name=name))
        self._publisher.publish(group=uid)

    def _move_members(self, group_names: Mapping[WorkloadStart, str]) -> None:
        """Put each member into the group of its execution. A member without an execution has the gang's name."""
        members = self._members
        old_names = members.group_name_by_owner
        new_names = {}
        for founder, execution in members.executions.items():
            for owner in execution.owners:
                new_names[owner] = group_names[founder]
        members.group_name_by_owner = new_names

        for owner, uids in members.uids_by_owner.items():
            new_name = new_names.get(owner, self._gang)
            if new_name == old_names.get(owner, self._gang):
                continue
            for uid in sorted(uids):
                before = self._state.items[uid]
                self._state.put_item(replace(before, group=new_name))
                self._publisher.publish(before, self._state.items[uid])

    def _put_group(self, founder: WorkloadStart, execution: GangExecution, name: str, stored: Group | None) -> None:
        """Build an execution's group, and store it if it differs from the `stored` one, whose conditions it keeps."""
        group_without_uid = declared_group(self._state.related, self._namespace, name, execution)
        conditions = b"" if stored is None else stored.conditions
        group = replace(group_without_uid, uid=self._uid_of_execution(founder), conditions=conditions)
        if group != stored:
            self._state.put_group(group)
            self._publisher.publish(group=group.uid)

    def current_uid(self, uid: str) -> str:
        """Return the UID of the execution that has had this UID on any replica, or "" if there is none."""
        # The previous leader may have stored the execution's hold under a UID that differs from the one here.
        own_uid = self._members.aliases.get(uid)
        if own_uid is not None and self._state.groups.get(own_uid):
            return own_uid

        # Another replica may have seen the workloads in another order, and so have chosen another founder.
        for founder, execution in self._members.executions.items():
            possible_founders = chain([founder], self._possible_founders(execution))
            if any(uid == self._uid_of_execution(start) for start in possible_founders):
                return self._uid_of_execution(founder)
        return ""

    def _possible_founders(self, execution: GangExecution) -> Iterator[WorkloadStart]:
        for start in execution.starts:
            if not start.is_only_a_name:
                yield start
                continue
            # A Pod that has ended may be left from an earlier gang.
            live_pods = (pod for pod in self._pods_of(execution) if Membership.of(pod).is_live)
            yield from (start._replace(token=pod.uid) for pod in live_pods)

    def _uid_of_execution(self, founder: WorkloadStart) -> str:
        return execution_uid(self._namespace, self._gang, founder)

    def _group_named(self, name: str) -> Group | None:
        return self._state.groups.named(POD_GROUP, self._namespace, name)


def _is_of_workload_api(group: Group | None) -> bool:
    """Whether the group is a real PodGroup of Kubernetes. Only a group that Berth has derived has a `source`."""
    return group is not None and not group.is_declared_gang


class GangMembers:
    """Summarizes the members of one declared gang, so that an event does not cost a pass over thousands of Pods.

    Berth divides a gang's members into executions, and must check that division whenever a member changes. But most
    members are alike: the 1,000 pending Pods of a Job differ only in when they arrived. Such members form a *cohort*.
    The executions depend only on the oldest and the newest member of each cohort, and those members together are the
    *sample*. If an event leaves the sample as it is, the executions stay as they are.
    """

    def __init__(self) -> None:
        # `add` and `remove` keep these fields up to date. A cohort is identified by what `_cohort_of` returns.
        self._arrivals_by_cohort: dict[Membership, list[int]] = {}
        """The arrival times of each cohort's members, sorted."""
        self._sample_by_cohort: dict[Membership, list[Membership]] = {}
        self.has_new_sample = False
        """Whether the executions may have changed since the last `take_sample`."""
        self.uids_by_owner: dict[GangOwner, set[str]] = {}
        self.live_count_by_owner: Counter[GangOwner] = Counter()
        self.placed_uids_by_owner: dict[GangOwner, set[str]] = {}
        """The live members that have a Node."""

        # These fields are set when the gang's groups are derived.
        self.executions: dict[WorkloadStart, GangExecution] = {}
        """Each execution by the workload that started it, the oldest first."""
        self.group_name_by_owner: dict[GangOwner, str] = {}
        """The name of the group of each controller's execution."""

        self.aliases: dict[str, str] = {}
        """The UID under which the previous leader has stored an execution's hold -> its UID on this replica."""

    @property
    def is_empty(self) -> bool:
        """Whether the gang has no member left."""
        return not self._arrivals_by_cohort

    def add(self, member: Membership, uid: str) -> None:
        """Add the Pod with this UID."""
        owner = member.owner
        self.uids_by_owner.setdefault(owner, set()).add(uid)
        self.live_count_by_owner[owner] += 1 if member.is_live else 0
        if member.is_placed:
            self.placed_uids_by_owner.setdefault(owner, set()).add(uid)

        cohort = _cohort_of(member)
        arrivals = self._arrivals_by_cohort.setdefault(cohort, [])
        insort(arrivals, member.arrival)
        self._update_sample(cohort)

    def remove(self, member: Membership, uid: str) -> None:
        """Remove the Pod with this UID. `member` must be what it was added with."""
        owner = member.owner
        self.uids_by_owner[owner].remove(uid)
        self.live_count_by_owner[owner] -= 1 if member.is_live else 0
        if member.is_placed:
            self.placed_uids_by_owner[owner].remove(uid)
            if not self.placed_uids_by_owner[owner]:
                del self.placed_uids_by_owner[owner]
        if not self.uids_by_owner[owner]:
            del self.uids_by_owner[owner]
            del self.live_count_by_owner[owner]

        cohort = _cohort_of(member)
        arrivals = self._arrivals_by_cohort[cohort]
        del arrivals[bisect_left(arrivals, member.arrival)]
        self._update_sample(cohort)

    def take_sample(self) -> list[Membership]:
        """Return the oldest and the newest member of each cohort, and reset `has_new_sample`."""
        self.has_new_sample = False
        return list(chain.from_iterable(self._sample_by_cohort.values()))

    def _update_sample(self, cohort: Membership) -> None:
        old_sample = self._sample_by_cohort.get(cohort)
        arrivals = self._arrivals_by_cohort[cohort]
        if arrivals:
            first_and_last = {arrivals[0], arrivals[-1]}
            self._sample_by_cohort[cohort] = [cohort._replace(arrival=arrival) for arrival in first_and_last]
        else:
            del self._arrivals_by_cohort[cohort]
            del self._sample_by_cohort[cohort]

        if self._sample_by_cohort.get(cohort) != old_sample:
            self.has_new_sample = True
        # With several controllers, every Pod of a custom workload matters. For example, the number of Pods decides
        # whether a second RayCluster has a minimum of its own.
        if cohort.owner.shows_pods_before_size and len(self.uids_by_owner) > 1:
            self.has_new_sample = True


def _cohort_of(member: Membership) -> Membership:
    """Return what the members of a cohort have in common, which is everything but the arrival."""
    return member._replace(arrival=0)
