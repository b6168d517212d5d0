"""Plays what controllers, schedulers and kubelets would do on a fork, which is a private copy of the cluster state.

`drain`, `upgrade` and `remedies/rollouts.py` make a change, call `Rehearsal.settle`, and look at the Pods afterwards.
There is no clock. Each actor has a to-do list, and the actors take turns until all lists are empty:

- evict: asks the Eviction API to delete a Pod.
- sync: a controller creates and deletes Pods.
- stop: a kubelet ends a terminating Pod, which frees its capacity.
- schedule: a scheduler binds a Pending Pod, and may preempt for it.
- start: a kubelet starts a bound Pod, which usually becomes ready.

For example, a Deployment with one Pod of 2 cpu gets a new template, with maxSurge 1 and maxUnavailable 0. On a Node
with 4 cpu, sync creates the new Pod, schedule binds it, start makes it ready, sync deletes the old Pod, and stop
removes it. On a Node with 3 cpu, schedule finds no place. Then all lists are empty, and the rollout is stuck.

`Chance` decides what the state leaves open, so one rehearsal shows only one of the possible ends. For a fact that Berth
cannot know, `chance.assumes(question)` is True if the matter ends well for the user, however the question is worded.

`pod.item.uid` is set for a Pod of the real cluster, and empty for a Pod that the rehearsal has created.
"""

from collections.abc import Awaitable, Callable, Hashable, Iterable
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, Final

from berth_server.api.requests import ExistingItem
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.simulate.forecast.scheduler import RehearsedScheduler, depends_on_others
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import PodFactory
from berth_server.kinds.pod.controllers import kubelet
from berth_server.kinds.pod.controllers.base import ControllerModel, NewPod, OwnedPod
from berth_server.kinds.pod.controllers.census import Census, OwnerKey
from berth_server.kinds.pod.controllers.chance import Chance
from berth_server.kinds.pod.model.objects import POD
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER, needs_of
from berth_server.kinds.pod.plugins.nodes import selected
from berth_server.objects.item import Item, Stage

UNKNOWN_ROW: Final = -1
"""The `slot` of a DaemonSet's Pod whose Node is not known."""
_CYCLES_OF_PREEMPTION: Final = 10
"""A search for victims costs about as much as this many scheduling cycles."""


@dataclass(eq=False)
class Participant:
    """A workload that takes part in a rehearsal, with the model of its controller."""

    census: Census
    """The workload's Pods and stored templates before the rehearsal."""
    model: ControllerModel
    factory: PodFactory
    result: StepResult
    """Names the workload. The victims of its preemptions are reported under this result."""
    is_asked_about: bool = False
    """True if the request updates or drains this workload. Any other is a bystander, which competes for capacity."""
    refusal: Verdict | None = None
    """Why the API server refused a Pod in the controller's last sync, such as a full quota."""
    created: int = 0
    """The number of Pods that the controller has created in this rehearsal."""
    evicted: list[Item] = field(default_factory=list)
    """The Pods that a drain evicts. Their replacements take over their UIDs, so that later steps find them."""

    def daemon_row(self, pod: OwnedPod) -> int | None:
        """For a DaemonSet's Pod, return the index of its Node in the pool, or UNKNOWN_ROW. Otherwise return None."""
        return pod.slot if self.census.key.kind == "DaemonSet" else None


class Rehearsal:
    """The state of one rehearsal: the workloads that take part, and what each actor has yet to do.

    Work that cannot be done now is parked until a change may help, so that the to-do lists can become empty:

    - An eviction that a budget refuses waits in `_protected` until a Pod starts.
    - A controller whose Pod the API server refuses waits in `_refused` until a Pod leaves its quotas.
    - A Pod that fits nowhere waits in `_unschedulable` until another Pod is bound, deleted or gone.
    - A Pod whose volume is attached to another Node waits in `unattached` until a Pod is gone.

    The methods raise LimitReachedError, CustomPluginError, and PlacementError for the manifest of a step.
    """

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self.survey = survey
        self.chance = chance
        self.scheduler = RehearsedScheduler(survey, chance)
        self.dead = {name for name, node in survey.maybe_dead.items() if kubelet.is_dead(node, chance)}
        """The names of the Nodes on which no Pod starts or stops."""
        self.owners: dict[OwnedPod, Participant] = {}
        self.unattached: dict[OwnedPod, kubelet.VolumeUse] = {}
        """The bound Pods that cannot start, each with its volume that is attached to another Node."""
        self.cycles = 0
        """The work done so far, in scheduling cycles. It bounds the number of further rehearsals."""
        self.was_tight = False
        """Whether a Pod that the request asks about had to wait or to preempt. Another order may then get stuck."""
        self._fork = survey.fork
        self._participants: dict[OwnerKey, Participant] = {}
        self._uids: dict[OwnedPod, str] = {}
        """The UID under which the fork has each Pod. A new Pod gets one when it is bound."""
        self._by_uid: dict[str, OwnedPod] = {}
        self._mounted: dict[kubelet.VolumeUse, set[str]] = {}
        """The UIDs of the Pods that have attached each volume. Some of those Pods may be gone."""
        self._retried: set[OwnedPod] = set()
        """The Pods that went back to the scheduler after a change."""
        self._serial = count()
        self._may_evict: Callable[[OwnedPod], bool] = lambda _: True
        # The to-do lists. A dict without values serves as an ordered set.
        self._to_evict: dict[OwnedPod, None] = {}
        self._to_sync: dict[Participant, None] = {}
        self._to_stop: dict[OwnedPod, None] = {}
        self._to_schedule: dict[OwnedPod, None] = {}
        self._to_start: dict[OwnedPod, None] = {}
        self._backing_off: dict[Participant, None] = {}
        """The controllers that try again after a refusal. By default they act last."""
        # The parked work.
        self._protected: dict[OwnedPod, None] = {}
        self._refused: dict[Participant, None] = {}
        self._unschedulable: dict[Hashable, list[OwnedPod]] = {}
        """Pods that the filters treat alike share an entry, so one failed cycle answers for all of them."""

    async def join(self, key: OwnerKey) -> Participant:
        """Let a workload take part from now on, and return it. A workload that the cluster lacks wants no Pods yet."""
        if key in self._participants:
            return self._participants[key]
        census = self.survey.workloads.get(key) or Census(key)
        # A placeholder without a path in the request and without a name. `drain` and `upgrade` fill it in.
        result = StepResult(Step("", ExistingItem(POD, key.namespace, key.name)), StepName(""))
        owner = Participant(census, census.model(self._fork), PodFactory(self.survey, census, self.chance), result)
        self._participants[key] = owner
        # Without a Pod to copy or a stored template, the controller has nothing to make a Pod from.
        if census.live or any(stored.spec.template for stored in census.stored.values()):
            self.wake(owner)
        async for pod in self.survey.limits.pause.each(owner.model.pods):
            self._adopt(owner, pod)
        return owner

    def wake(self, owner: Participant) -> None:
        """Have a controller look at its Pods again."""
        self._to_sync[owner] = None

    def evict(self, pods: Iterable[OwnedPod], may_evict: Callable[[OwnedPod], bool]) -> None:
        """Queue the eviction of Pods. An eviction that `may_evict` refuses is tried again whenever a Pod starts."""
        self._may_evict = may_evict
        self._to_evict |= dict.fromkeys(self.chance.ranked(pods))

    async def remove(self, pods: Iterable[OwnedPod]) -> None:
        """Delete Pods by force: they are gone at once, without a terminating phase."""
        async for pod in self.survey.limits.pause.each(list(pods)):
            if not pod.is_gone:
                await self._remove(pod)

    async def settle(self) -> None:
        """Let the actors work until nothing changes any more.

        Kubernetes deletes most Pods of a dead Node after some minutes. That happens here once all else has come to
        rest, and then the actors work again.
        """
        await self._take_turns()
        if not self.dead:
            return
        async for pod in self.survey.limits.pause.each(list(self.owners)):
            stored = self.owners[pod].census.stored.get(pod.revision)
            if pod.node in self.dead and kubelet.leaves_dead_node(pod.item, stored):
                await self._delete(pod)
        await self._take_turns()

    async def _take_turns(self) -> None:
        """Run turns until all to-do lists are empty. In a turn, one actor does a part of its list.

        Chance makes three choices: `fastest` picks the actor, `raced` orders its list, and `portion` says how much of
        the list is done before the next turn. Unless the timing varies, the first busy actor below does its whole list,
        in order.
        """
        actors: dict[str, tuple[dict[Any, None], Callable[[Any], Awaitable[None]]]] = {
            "evict": (self._to_evict, self._evict),
            "sync": (self._to_sync, self._sync),
            "stop": (self._to_stop, self._stop),
            "schedule": (self._to_schedule, self._schedule),
            "start": (self._to_start, self._start),
            "sync after a refusal": (self._backing_off, self._sync),
        }
        while busy := [name for name, (queue, _) in actors.items() if queue]:
            queue, act = actors[self.chance.fastest(busy)]
            batch = self.chance.raced(queue)
            if queue is self._to_schedule:
                # A scheduler's queue has the highest priority first.
                batch.sort(key=lambda pod: -pod.item.priority)
            for subject in batch[: self.chance.portion(len(batch))]:
                await self.survey.limits.check()
                del queue[subject]
                await act(subject)

    def _adopt(self, owner: Participant, pod: OwnedPod) -> None:
        """Take over a Pod of the real cluster, and put it on the list of the actor that it waits for, if any."""
        self.owners[pod] = owner
        self._identify(pod, pod.item.uid)
        if pod.node in self.dead:
            pod.is_ready = False
            owner.model.observe(pod)
        elif pod.is_terminating:
            is_overdue = pod.item.uid in self.survey.stuck_terminating
            if not is_overdue or self.chance.assumes("whether the Pods that are stuck terminating go away"):
                self._to_stop[pod] = None
        elif not pod.node:
            if self._competes(pod.item):
                self._to_schedule[pod] = None
        elif not pod.has_started:
            can_start = self._attach(pod) and not kubelet.is_failing(pod.item)
            if can_start and self.chance.assumes("whether the Pods that are starting become ready"):
                self._to_start[pod] = None

    def _competes(self, item: Item) -> bool:
        """Whether a Pending Pod of the real cluster takes capacity that is freed in the rehearsal."""
        is_placed_by_step = item.uid in self.survey.placed_by_steps
        if is_placed_by_step or item.gates:
            return False
        if self.survey.reader.kind(item).eligibility.settled(item):
            return False  # it cannot be scheduled until it changes, for example because it is invalid
        # The good end is that the gang leaves the capacity to the workloads that are asked about.
        return not item.group or not self.chance.assumes("whether a waiting gang takes the capacity")

    # --- controllers ----------------------------------------------------------------------------------------------

    async def _sync(self, owner: Participant) -> None:
        """Create and delete the Pods that a controller asks for. After a refusal, skip the rest of that revision."""
        step = owner.model.sync(self.chance)
        each = self.survey.limits.pause.each
        owner.refusal = None
        refused_revisions = set()
        async for new in each(step.create):
            if new.revision not in refused_revisions and (refusal := await self._create(owner, new)):
                refused_revisions.add(new.revision)
                owner.refusal = refusal
                self._refused[owner] = None
                self.was_tight |= owner.is_asked_about
        async for pod in each(step.delete):
            await self._delete(pod)
        if step.goes_on:  # the next sync may do more, even if no Pod changes
            self.wake(owner)

    async def _create(self, owner: Participant, new: NewPod) -> Verdict | None:
        """Create a Pending Pod and return None, or return why the API server would refuse the Pod."""
        await self.survey.limits.check()
        is_stateful_set = owner.census.key.kind == "StatefulSet"
        # The number of the replica, from 0. For a StatefulSet, the slot is the ordinal.
        index = new.slot - owner.model.policy.first_ordinal if is_stateful_set else owner.created
        item = await owner.factory.make(new, index)
        # For a new Pod, an obstacle is what rules it out whatever the Node, such as a full quota.
        if refusal := self.survey.placer.evaluation(item).obstacle():
            return refusal
        if not owner.created:
            await self.survey.reader.warm_up(item)  # the plugins' slow preparations, done for the first Pod only
        self.survey.creator.admission.charge([item])
        owner.created += 1
        pod = OwnedPod(item, new.revision, new.slot)
        self.owners[pod] = owner
        self._to_schedule[pod] = None
        self._changed(pod)
        return None

    async def _evict(self, pod: OwnedPod) -> None:
        if self._may_evict(pod):
            await self._delete(pod)
        else:
            self._protected[pod] = None

    async def _delete(self, pod: OwnedPod) -> None:
        """Delete a Pod gracefully. A bound Pod keeps its capacity until its kubelet stops it."""
        if pod.is_terminating:
            return
        if not pod.node:
            await self._remove(pod)
            return
        pod.is_terminating = True
        self._to_stop[pod] = None
        self._fork.terminate(self._uids[pod])
        self._changed(pod)
        # No capacity is free yet, but topology spread no longer counts a terminating Pod.
        await self._retry_unschedulable()

    def _changed(self, pod: OwnedPod) -> None:
        """Show the Pod's new state to its controller, and queue a sync."""
        self.owners[pod].model.observe(pod)
        self.wake(self.owners[pod])

    # --- schedulers -----------------------------------------------------------------------------------------------

    async def _schedule(self, pod: OwnedPod) -> None:
        """Bind a Pending Pod, or park it. No cycle runs if an equal Pod is parked already."""
        if pod.is_terminating:
            return
        owner = self.owners[pod]
        item = pod.item
        class_key = item.template, item.nominated, owner.daemon_row(pod)
        placed = None if class_key in self._unschedulable else await self._place(owner, pod)
        if placed is None:
            self._unschedulable.setdefault(class_key, []).append(pod)
            return
        self._bind(owner, pod, placed)
        if pod.node not in self.dead and self._attach(pod):
            self._to_start[pod] = None
        await self._retry_unschedulable()

    async def _place(self, owner: Participant, pod: OwnedPod) -> Placed | None:
        """Return a place for the Pod, by preemption if need be, or None if the Pod stays Pending."""
        is_bystander = bool(pod.item.uid) and not owner.is_asked_about
        # A scheduler other than the default one may not be running. A message in the Pod's status shows that it is.
        is_served = pod.item.scheduler == DEFAULT_SCHEDULER or pod.item.message
        if is_bystander and not is_served and self.chance.assumes("whether other Pending Pods get scheduled"):
            return None
        self.cycles += 1
        if pod.item.uid:
            await self.survey.reader.warm_up(pod.item)
        if placed := self.scheduler.place(pod.item, owner.daemon_row(pod)):
            return placed
        self.was_tight |= owner.is_asked_about
        # The real scheduler has found no victims for a Pod that is still Pending. Only a change can bring some up.
        has_tried_preemption = is_bystander and pod not in self._retried
        if has_tried_preemption or not self.scheduler.preempts(pod.item):
            return None
        return await self._preempt(owner, pod)

    async def _preempt(self, owner: Participant, pod: OwnedPod) -> Placed | None:
        """Remove victims for the Pod and return its place, or return None if no preemption helps."""
        self.cycles += _CYCLES_OF_PREEMPTION
        preemption = await self.scheduler.preempt(owner.result, pod.item, owner.daemon_row(pod))
        placed, victims = preemption or (None, [])
        # A victim's controller creates a replacement, which competes for capacity too.
        for victim in victims:
            if victim.uid not in self._by_uid and victim.owners:
                await self.join(OwnerKey.of_item(victim))
        await self.remove(self._by_uid[victim.uid] for victim in victims if victim.uid in self._by_uid)
        return placed

    def _bind(self, owner: Participant, pod: OwnedPod, placed: Placed) -> None:
        """Put the Pod on its Node in the fork. A new Pod takes over the identity of an evicted Pod that is gone."""
        item = pod.item
        bound = replace(item, uid=item.uid or f"rehearsed:{next(self._serial)}", phase="Running")
        gone = [] if item.uid else [old for old in owner.evicted if old.uid not in self._fork.items]
        if gone:
            # A StatefulSet's replacement has the name of the Pod that it replaces. Otherwise any evicted Pod will do.
            old = next((old for old in gone if old.name == item.name), gone[0])
            owner.evicted.remove(old)
            bound = replace(bound, uid=old.uid, name=old.name, phase=old.phase, assigned_uid=old.assigned_uid)
        # From now on it is like a Pod of the cluster. Only a Pod that is yet to be created has `admitted`.
        running = replace(bound, stage=Stage.ACTIVE, admitted=None, nominated="")
        self._fork.move(running, placed.candidate, placed.assumed)
        self.survey.limits.placed += 1
        pod.node = self._fork.candidates[placed.candidate].name
        self._identify(pod, bound.uid)
        self._changed(pod)

    def _identify(self, pod: OwnedPod, uid: str) -> None:
        self._uids[pod] = uid
        self._by_uid[uid] = pod

    async def _retry_unschedulable(self, freed_node: str = "") -> None:
        """Give the scheduler the parked Pods that a change may help. `freed_node` names a Node with new free capacity.

        A busy cluster has many Pending bystanders, so these come back only if a cheap check of that Node passes.
        """
        async for class_key, pods in self.survey.limits.pause.each(list(self._unschedulable.items())):
            pod = pods[0]
            if self.owners[pod].is_asked_about:
                may_fit = bool(freed_node) or depends_on_others(pod.item)
            else:
                may_fit = bool(freed_node) and self.scheduler.could_use(pod.item, freed_node)
            if may_fit:
                self._retried.update(pods)
                self._to_schedule |= dict.fromkeys(self._unschedulable.pop(class_key))

    # --- kubelets -------------------------------------------------------------------------------------------------

    def _attach(self, pod: OwnedPod) -> bool:
        """Attach the Pod's single-Node volumes and return True, or park the Pod if another Node has one of them."""
        items = self._fork.items
        volumes = list(kubelet.exclusive_volumes(pod.item, self._fork.view(pod.item)))
        for use in volumes:
            users = self._mounted.setdefault(use, set(self.survey.mounted.get(use, ())))
            users.discard(self._uids[pod])  # a replacement may have the UID of the evicted Pod
            nodes = {items[uid].assigned_name for uid in users if uid in items}
            if nodes and (pod.node not in nodes or self._may_be_on_other_node(pod, use)):
                self.unattached[pod] = use
                self.was_tight |= self.owners[pod].is_asked_about
                return False
        for use in volumes:
            self._mounted[use].add(self._uids[pod])
        self.unattached.pop(pod, None)
        return True

    def _may_be_on_other_node(self, pod: OwnedPod, use: kubelet.VolumeUse) -> bool:
        """Whether a Pod that shares a new claim is taken to be on another Node than the claim's first Pod.

        A new claim ties its Pods to one Node only until the claim is bound, which never happens on a fork. So the fork
        keeps two replicas with one ReadWriteOnce claim together, while a real scheduler may separate them.
        """
        view = self._fork.view(pod.item)
        needs = needs_of(pod.item)
        if not kubelet.is_unbound(use, view):
            return False
        # Pod affinity may keep the Pods together, and so does a selector that matches a single Node.
        if needs.affinities.required or selected(view, needs).sum() <= 1:
            return False
        return not self.chance.assumes("whether the Pods that share a new volume go to the same Node")

    async def _start(self, pod: OwnedPod) -> None:
        if pod.is_terminating:
            return
        pod.is_ready = self._gets_ready(pod)
        pod.has_started = True
        self._changed(pod)
        # One more ready Pod may let a budget allow an eviction that it has refused.
        self._to_evict |= dict.fromkeys(self.chance.ranked(self._protected))
        self._protected.clear()

    def _gets_ready(self, pod: OwnedPod) -> bool:
        """Whether a starting Pod becomes ready, judging by the real Pods of its workload.

        It does if a Pod of the same revision is ready, or if nothing speaks against it. Chance decides if it needs
        images that cannot be pulled now, or if Pods of its revision fail and none works.
        """
        census = self.owners[pod].census
        siblings = census.by_revision.get(pod.revision, ())
        if any(item.phase == "Running" and not item.unready for item in siblings):
            return True
        # `unpulled` has, for each real Pod that fails to pull, its images that no running Pod has.
        if any(images.issubset(needs_of(pod.item).images) for images in census.unpulled):
            return self.chance.assumes("whether its images can be pulled, which fails now")
        is_suspect = any(kubelet.is_failing(item) and item.assigned_name not in self.dead for item in siblings)
        return not is_suspect or self.chance.assumes("whether a new Pod becomes ready, as none of its template is")

    async def _stop(self, pod: OwnedPod) -> None:
        if pod.is_gone:
            return
        if pod.node in self.dead:
            self._release(pod)  # the Pod stays, but a quota does not count it after its grace period
        else:
            await self._remove(pod)

    async def _remove(self, pod: OwnedPod) -> None:
        """Take a Pod out of the fork, and retry all that waited for its quota, its volumes or its capacity."""
        # For a Pod on a dead Node, `_stop` may have released the quota already.
        is_released = pod.is_terminating and pod.node in self.dead and pod not in self._to_stop
        if not is_released:
            self._release(pod)
        if uid := self._uids.get(pod):
            self._fork.delete(uid)
        pod.is_terminating = pod.is_gone = True
        self._changed(pod)
        self.unattached.pop(pod, None)
        async for waiting in self.survey.limits.pause.each(self.chance.ranked(self.unattached)):
            if self._attach(waiting):
                self._to_start[waiting] = None
        # A Pending Pod frees the capacity that was held for it on its nominated Node.
        await self._retry_unschedulable(pod.node or pod.item.nominated)

    def _release(self, pod: OwnedPod) -> None:
        """Take a Pod out of its quotas, and let the controllers with a refused Pod try again."""
        self.owners[pod].factory.release(pod)
        self._backing_off |= self._refused
        self._refused.clear()
