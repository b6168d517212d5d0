"""Makes groups for the gangs that Pods declare outside the Workload API, and keeps them current in the state.

Such a gang has only a name, which a Pod gives in a label or an annotation, for example for another scheduler's
PodGroup. The rest of Berth places `Group` objects, so this module derives them. `Ingest` reports every change that can
affect them: of a member, of its controller, of such a PodGroup, or of a Node.

Several *runs* can share one gang name, such as two Jobs of a CronJob. `groups.model.runs` decides which Pods form a
run. Each run is a group of its own, which exists while it has a member:

- The group's UID is derived from the run's *founder*, the workload that started the run. The UID never changes.
- The latest run has the gang's name. When a newer run appears, the earlier one is renamed, and so is the `group` of its
  members in the state.
- If a PodGroup of the Workload API has the gang's name, no group is derived, and all members belong to that PodGroup.

A derived group has a `Group.source`. A group of the Workload API has none.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import chain
from typing import Protocol

import msgspec

from berth_server.framework.kinds import Kinds
from berth_server.groups.model.declared import (
    RUN_INFIX,
    declared_group,
    earlier_run_name,
    membership_of,
    run_uid,
    stored_key,
    stored_minimum,
    uid_of,
)
from berth_server.groups.model.runs import GangRun, Membership, by_founder, runs_of
from berth_server.objects.conditions import OwnCondition, with_own
from berth_server.objects.declarations import FOREIGN_KINDS, Declaration
from berth_server.objects.gang_owners import JOB, WATCHED_KINDS, GangOwner, JobProgress, WorkloadStart, progress_of
from berth_server.objects.group import POD_GROUP, Group
from berth_server.objects.item import Item
from berth_server.objects.resources import BaseNode, BasePod
from berth_server.objects.workload import owner_of, revision_name
from berth_server.placement.context.listings import Named
from berth_server.state.cluster import ClusterState


class _Publish(Protocol):
    """Tells the subscribers of `Ingest` about a change of an item, or of the group with the UID `group`.

    `by_job` says that a controller of the group has changed, and not the group itself.
    """

    def __call__(self, before: Item | None, after: Item | None, group: str = "", *, by_job: bool = False) -> None: ...


class _Members:
    """A summary of the members of one gang, so that an event does not cost a pass over thousands of Pods.

    Members whose `Membership` differs only in the arrival are of one *sort*. The runs depend only on the oldest and the
    newest member of each sort, which together are the *sample*. If an event leaves the sample as it is, the groups need
    not be derived again.
    """

    def __init__(self) -> None:
        self.arrivals: dict[Membership, list[int]] = {}
        """A sort (a Membership with arrival 0) -> the sorted arrivals of its members."""
        self._samples: dict[Membership, list[Membership]] = {}
        """A sort -> its oldest and its newest member."""
        self.has_new_sample = False
        """Whether the runs may differ from those of the last `sample`."""
        self.uids: dict[GangOwner, set[str]] = {}
        """A controller -> the UIDs of its members."""
        self.live_pods: Counter[GangOwner] = Counter()
        """A controller -> the number of its live members."""
        self.placed: dict[GangOwner, set[str]] = {}
        """A controller -> the UIDs of its live members that have a Node."""
        self.group_names: dict[GangOwner, str] = {}
        """A controller -> the name of the group of its run."""
        self.runs: dict[WorkloadStart, GangRun] = {}
        """The runs from which the groups were last derived, by founder."""
        self.aliases: dict[str, str] = {}
        """The UID under which the previous leader has stored a run's hold -> the run's UID on this replica."""

    def add(self, member: Membership, uid: str) -> None:
        self.uids.setdefault(member.owner, set()).add(uid)
        self.live_pods[member.owner] += member.is_live
        if member.is_placed:
            self.placed.setdefault(member.owner, set()).add(uid)
        sort = member._replace(arrival=0)
        insort(self.arrivals.setdefault(sort, []), member.arrival)
        self._resample(sort)

    def remove(self, member: Membership, uid: str) -> None:
        self.uids[member.owner].remove(uid)
        self.live_pods[member.owner] -= member.is_live
        if member.is_placed:
            self.placed[member.owner].remove(uid)
            if not self.placed[member.owner]:
                del self.placed[member.owner]
        if not self.uids[member.owner]:
            del self.uids[member.owner]
            del self.live_pods[member.owner]
        sort = member._replace(arrival=0)
        arrivals = self.arrivals[sort]
        del arrivals[bisect_left(arrivals, member.arrival)]
        self._resample(sort)

    def _resample(self, sort: Membership) -> None:
        before = self._samples.get(sort)
        if arrivals := self.arrivals[sort]:
            self._samples[sort] = [sort._replace(arrival=arrival) for arrival in {arrivals[0], arrivals[-1]}]
        else:
            del self.arrivals[sort], self._samples[sort]
        self.has_new_sample |= self._samples.get(sort) != before
        # The number of Pods decides whether a second RayCluster has a minimum of its own.
        self.has_new_sample |= sort.owner.is_custom and len(self.uids) > 1

    def sample(self) -> list[Membership]:
        """Return the oldest and the newest member of each sort, and reset `has_new_sample`."""
        self.has_new_sample = False
        return list(chain.from_iterable(self._samples.values()))


class DeclaredGroups:
    """Derives a gang's groups again whenever a member, a controller or its PodGroup changes."""

    def __init__(self, state: ClusterState, kinds: Kinds, publish: _Publish) -> None:
        self._kinds = kinds
        self._state = state
        self._publish = publish
        self._members: dict[Named, _Members] = {}
        """By the namespace and name of the gang."""
        self._named_by: dict[Named, Counter[str]] = {}
        """(namespace, `Kind/name` of a controller) -> the name of a gang or PodGroup -> how many of its Pods name it.
        """
        self._jobs: dict[Named, JobProgress] = {}
        """The last progress of each Job. Most updates of a Job do not change it."""
        self._controllers: dict[tuple[str, ...], object] = {}
        """For each controller of members that is no Job: its last (UID, parent, replicas), by its key in the state."""
        self._nodes: dict[Named, set[str]] = {}
        """For each gang whose runs depend on topology domains: the Nodes whose labels were read."""
        self.is_deferring = False
        """Set while `Ingest` applies an object of a first list. Gangs are then only noted, for `derive_deferred`.

        Deriving at once would cost a pass over all controllers of the gang for each listed object.
        """
        self._deferred: dict[Named, None] = {}

    def derive_deferred(self) -> Iterator[None]:
        """Catch up with what has changed while `is_deferring` was set. Yield after each gang."""
        for name in list(self._deferred):
            self._deferred.pop(name, None)
            self._derive(name)
            yield

    def in_its_run(self, item: Item) -> Item:
        """Return the item with the name of its run's group in `group`. As observed, that field has the gang's name."""
        if not item.group:
            return item
        if item.declaration is None and (declaration := self._hidden_gang(item)):
            item = replace(item, declaration=declaration, group=declaration.name)
        members = self._members.get((item.namespace, item.group)) if item.group and item.declaration else None
        group = item.group if members is None else members.group_names.get(owner_of(item), item.group)
        return item if group == item.group else replace(item, group=group)

    def member_changed(self, before: Item | None, after: Item | None) -> None:
        """Handle an added, updated or deleted item."""
        self._count(after, change=1)
        self._count(before, change=-1)
        old_membership = membership_of(before)
        new_membership = membership_of(after)
        if old_membership == new_membership:
            return
        changed: dict[Named, None] = {}
        if before is not None and old_membership is not None:
            name = (before.namespace, old_membership.declaration.name)
            self._members.setdefault(name, _Members()).remove(old_membership, before.uid)
            changed[name] = None
        if after is not None and new_membership is not None:
            name = (after.namespace, new_membership.declaration.name)
            self._members.setdefault(name, _Members()).add(new_membership, after.uid)
            changed[name] = None
        for name in changed:
            if self._members[name].has_new_sample:
                self._derive(name, only_changed=True)

    def object_changed(self, resource: str, name: Named) -> None:
        """Handle an added, updated or deleted object of any resource."""
        if resource in FOREIGN_KINDS or resource == POD_GROUP:  # a PodGroup of another project, or of Kubernetes
            self._derive(name)
        elif resource == BaseNode.kind:
            # After a restart, the Pods may be listed before their Nodes.
            _, node = name
            for gang_name in [gang_name for gang_name, nodes in self._nodes.items() if node in nodes]:
                self._derive(gang_name, only_changed=True)
        elif resource in WATCHED_KINDS:  # a Job, a ReplicaSet or a StatefulSet
            namespace, controller = name
            gangs = set(self._named_by.get((namespace, f"{resource}/{controller}"), ()))
            if resource == JOB:
                self._job_changed(name, gangs)
            else:
                for gang in sorted(gangs):
                    self._derive((namespace, gang))
                self._controller_changed(resource, name, gangs)

    def absence_changed(self, resource: str) -> None:
        """Derive all gangs again if Berth has gained or lost the list of Jobs, or of another project's PodGroups."""
        if resource not in FOREIGN_KINDS and resource != JOB:
            return
        for name in list(self._members):
            self._derive(name)

    def add_alias(self, member: Item, alias: str, uid: str) -> None:
        """Let callers go on naming a member's run by `alias`, its UID at the previous leader. Here it has `uid`."""
        if member.declaration and (members := self._members.get((member.namespace, member.declaration.name))):
            members.aliases[alias] = uid

    def current_uid(self, namespace: str, name: str, uid: str) -> str:
        """Return the UID of the run that has had this name and UID on any replica, or ""."""
        # The name of an earlier run is the gang's name, followed by RUN_INFIX and a suffix.
        gang = name if (namespace, name) in self._members else name.rpartition(RUN_INFIX)[0]
        members = self._members.get((namespace, gang), _Members())
        if self._state.groups.get(members.aliases.get(uid, "")):
            return members.aliases[uid]
        for founder, run in members.runs.items():
            # Another replica may have seen the workloads of a run in another order.
            if any(uid == run_uid(namespace, gang, start) for start in (founder, *run.starts)):
                return run_uid(namespace, gang, founder)
        # Callers may also have a UID from an earlier release of Berth, which was derived from the name alone.
        named = self._state.groups.named(POD_GROUP, namespace, name)
        return named.uid if named and named.source and uid == uid_of(namespace, name) else ""

    def give_way(self, name: Named) -> None:
        """Remove the derived group with this name, if there is one, because a real PodGroup takes the name."""
        known = self._state.groups.named(POD_GROUP, *name)
        if known is not None and known.source:
            self._state.remove_group(known.uid)
            self._publish(None, None, known.uid)

    def keep_conditions(self, uid: str, conditions: Sequence[OwnCondition], now: datetime) -> None:
        """Set the conditions of a derived group. No object can store them, so they are lost with this process."""
        if group := self._state.groups.get(uid):
            raw = msgspec.json.encode(with_own(group.conditions, conditions, now))
            self._state.put_group(replace(group, conditions=raw))
            self._publish(None, None, uid)

    def _hidden_gang(self, item: Item) -> Declaration | None:
        """Return the gang that the Job of a Pod declares, although the Pod names a PodGroup of the Workload API.

        With the feature gate WorkloadWithJob, a Job that asks for no such PodGroup gets one with the basic policy.
        """
        job = progress_of(owner_of(item).stored(self._state.related, item.namespace)) if item.owner_uid else None
        # `target` is the group that the Job's template names, or "".
        return job.declaration if job and job.target and self._kinds.of(item).eligibility.is_ours(item) else None

    def _reveal_gang(self, namespace: str, groups: set[str]) -> None:
        """Apply `_hidden_gang` to the members of these groups, which were seen before their Job."""
        for uid in sorted(uid for group in groups for uid in self._state.groups.naming(namespace, group)):
            before = self._state.items[uid]
            if before.declaration is None and (after := self.in_its_run(before)) is not before:
                self._state.put_item(after)
                self._publish(before, after)
                self.member_changed(before, after)

    def _count(self, item: Item | None, change: int) -> None:
        """Add `change`, 1 or -1, to the count in `_named_by` for the item's controller and group."""
        if item is None or not item.group or not item.owners:
            return
        controller = item.namespace, revision_name(item)
        gangs = self._named_by.setdefault(controller, Counter())
        gang = item.declaration.name if item.declaration else item.group
        gangs += Counter({gang: change})  # changes the stored Counter, and drops a count of 0
        if not gangs:
            del self._named_by[controller]

    def _job_changed(self, name: Named, gangs: set[str]) -> None:
        """Update and wake the groups of a Job, also those of the Workload API.

        The Pods that the Job has yet to create decide whether a group is complete. `gangs` are those that its Pods
        name.
        """
        before = self._jobs.pop(name, None)
        after = progress_of(self._state.related.get((BasePod.kind, JOB, *name)))
        if after is not None:
            self._jobs[name] = after
        if before == after:
            return
        namespace, job_name = name
        if before is None:
            self._reveal_gang(namespace, gangs)
        # Without any Pod yet, only the Job's template names the group. `target` has it as `namespace/name`.
        targets = {job.target.partition("/")[2] for job in (before, after) if job and job.target}
        for gang in sorted(gangs | targets):
            self._derive((namespace, gang), only_changed=True)
            for group in self._groups_of(namespace, gang):
                # Of the derived groups, wake only the run that this Job belongs to.
                if not group.source or job_name in group.jobs:
                    self._publish(None, None, group.uid, by_job=True)

    def _controller_changed(self, resource: str, name: Named, gangs: set[str]) -> None:
        """Wake the groups of a controller that was created, deleted, adopted or scaled.

        Such a change decides whether the controller's Pods count as members, and how many more are to come.
        """
        # The state stores a controller as a related object of Pods.
        key = (BasePod.kind, resource, *name)
        (namespace, _) = name
        before = self._controllers.pop(key, None)
        stored = self._state.related.get(key)
        if stored is not None and gangs:
            self._controllers[key] = stored.uid, stored.parent, stored.replicas
        if stored is None or self._controllers.get(key) != before:
            for gang in sorted(gangs):
                for group in self._groups_of(namespace, gang):
                    self._publish(None, None, group.uid, by_job=True)

    def _groups_of(self, namespace: str, gang: str) -> list[Group]:
        """Return the groups of all runs of a gang, or the PodGroup of the Workload API that has its name."""
        members = self._members.get((namespace, gang), _Members())
        names = sorted({gang, *members.group_names.values()})
        return list(filter(None, (self._state.groups.named(POD_GROUP, namespace, name) for name in names)))

    def _derive(self, name: Named, *, only_changed: bool = False) -> None:
        """Bring the groups of the gang `name` up to date.

        With `only_changed`, a group is built again only if its run has changed. That is enough after a change of a
        member, a Job or a Node.
        """
        members = self._members.get(name)
        (namespace, gang) = name
        if members is None:
            return
        if self.is_deferring:
            self._deferred[name] = None
            return
        # 1. Sort the members into runs, the oldest first.
        before = members.runs
        members.runs = by_founder(self._runs(namespace, gang, members), before)
        self._watch_nodes(name, members)
        # 2. Name the runs. The latest gets the gang's name.
        names = {founder: earlier_run_name(gang, founder) for founder in members.runs}
        if names:
            names[next(reversed(names))] = gang
        # 3. Remove the groups of vanished runs, and then rename the others. In this order, the gang's name is free by
        # the time that the latest run takes it.
        for founder in (*sorted(before.keys() - names.keys()), *names):
            self._rename(run_uid(namespace, gang, founder), names.get(founder))
        self._move_members(members, gang, names)
        # 4. Store the group of each run, unless a PodGroup of the Workload API has its name.
        for founder, run in members.runs.items():
            known = self._state.groups.named(POD_GROUP, namespace, names[founder])
            if known is not None and not known.source:
                continue
            if known is not None and only_changed and run == before.get(founder):
                continue
            group = declared_group(self._state.related, namespace, names[founder], run)
            group = replace(group, uid=run_uid(namespace, gang, founder))
            if group != known:
                self._state.put_group(replace(group, conditions=b"" if known is None else known.conditions))
                self._publish(None, None, group.uid)
        if not members.arrivals:
            del self._members[name]

    def _watch_nodes(self, name: Named, members: _Members) -> None:
        if nodes := {node for run in members.runs.values() for node in run.nodes}:
            self._nodes[name] = nodes
        else:
            self._nodes.pop(name, None)

    def _runs(self, namespace: str, gang: str, members: _Members) -> list[GangRun]:
        """Return the runs of a gang. It has none without members, or if a real PodGroup has its name."""
        sample = members.sample()
        known = self._state.groups.named(POD_GROUP, namespace, gang)
        if not sample or (known is not None and not known.source):
            return []
        minimum = stored_minimum(self._state.related, namespace, gang, sample)
        key = stored_key(self._state.related, namespace, gang, sample)
        return runs_of(
            self._state, namespace, gang, sample, minimum, live_pods=members.live_pods, placed=members.placed, key=key
        )

    def _rename(self, uid: str, name: str | None) -> None:
        """Rename a run's group, which keeps its holds and conditions. Remove it if `name` is None or is taken."""
        group = self._state.groups.get(uid)
        if group is None or group.name == name:
            return
        if name is None or self._state.groups.named(POD_GROUP, group.namespace, name):
            self._state.remove_group(uid)
        else:
            self._state.put_group(replace(group, name=name))
        self._publish(None, None, uid)

    def _move_members(self, members: _Members, gang: str, names: dict[WorkloadStart, str]) -> None:
        """Put each member into the group of its run."""
        before = members.group_names
        members.group_names = {owner: names[founder] for founder, run in members.runs.items() for owner in run.owners}
        for owner, uids in members.uids.items():
            group_name = members.group_names.get(owner, gang)
            if group_name == before.get(owner, gang):
                continue
            for uid in sorted(uids):
                item = self._state.items[uid]
                self._state.put_item(replace(item, group=group_name))
                self._publish(item, self._state.items[uid])
