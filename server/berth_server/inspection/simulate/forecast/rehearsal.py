"""Plays what controllers, schedulers and kubelets would do on a fork, which is a private copy of the cluster state.

`drain`, `upgrade` and `remedies/rehearsals.py` make a change, call `Rehearsal.run_until_idle`, and look at the Pods
afterwards. There is no clock. Each actor has a to-do list, and the actors alternate until all lists are empty:

- evict: asks the Eviction API to delete a Pod.
- sync: a controller creates and deletes Pods.
- stop: a kubelet ends a terminating Pod, which frees its capacity.
- schedule: a scheduler binds a Pending Pod, and may preempt for it.
- start: a kubelet starts a bound Pod, which usually becomes ready.

For example, a Deployment with one Pod of 2 cpu gets a new template, with maxSurge 1 and maxUnavailable 0. On a Node
with 4 cpu, sync creates the new Pod, schedule binds it, start makes it ready, sync deletes the old Pod, and stop
removes it. On a Node with 3 cpu, schedule finds no place. Then all lists are empty, and the rollout is stuck.

Only the workloads that have joined take part, and the other Pods just use capacity. Some join in the middle, such as
the workload of a preemption's victim. Work that cannot be done now, such as a Pod that fits nowhere, is parked on the
`Agenda`. `RehearsedPods` applies each change of a Pod, and puts the parked work that it may help back on its list.

`Chance` decides what the state leaves open, so one rehearsal shows only one of the possible ends. For a fact that Berth
cannot know, `chance.assumes(question)` is True if the matter ends well for the user, however the question is worded.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from berth_server.api.requests import ExistingItem
from berth_server.api.simulation import Step, StepName, StepResult
from berth_server.api.verdict import Verdict
from berth_server.groups.model.outcome import Placed
from berth_server.inspection.controllers import kubelet
from berth_server.inspection.controllers.base import NewPod, OwnedPod
from berth_server.inspection.controllers.census import Census, OwnerKey
from berth_server.inspection.controllers.chance import Chance
from berth_server.inspection.simulate.forecast.agenda import Agenda
from berth_server.inspection.simulate.forecast.participant import Participant, exists_in_cluster
from berth_server.inspection.simulate.forecast.pods import RehearsedPods
from berth_server.inspection.simulate.forecast.scheduler import RehearsedScheduler
from berth_server.inspection.simulate.forecast.survey import Survey
from berth_server.inspection.simulate.forecast.templates import PodFactory
from berth_server.kinds.pod.model.spec import DEFAULT_SCHEDULER
from berth_server.objects.candidate import POD
from berth_server.objects.item import Item

_CYCLES_OF_PREEMPTION: Final = 10
"""A search for victims costs about as much as this many scheduling cycles."""


class _Actor(NamedTuple):
    """A to-do list of Pods or of controllers, and the function that deals with one entry."""

    to_do: dict[Any, None]
    handle: Callable[[Any], Awaitable[None]]


class Rehearsal:
    """One rehearsal: the workloads that take part, and the actors that work on their Pods.

    The methods raise LimitReachedError, CustomPluginError, and PlacementError for the manifest of a step.
    """

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self.survey = survey
        self.chance = chance
        self.scheduler = RehearsedScheduler(survey, chance)
        self.dead_nodes = {name for name, node in survey.maybe_dead_nodes.items() if kubelet.is_dead(node, chance)}
        """The names of the Nodes on which no Pod starts or stops."""
        self.cycles = 0
        """The work done so far, in scheduling cycles. It bounds the number of further rehearsals."""
        self._participants: dict[OwnerKey, Participant] = {}
        self._agenda = Agenda()
        self._pods = RehearsedPods(survey, chance, self._agenda, self.dead_nodes)
        self._may_evict: Callable[[OwnedPod], bool] = lambda _: True
        """Stands in for the Eviction API's check of the budgets. `queue_evictions` sets it."""

    @property
    def was_tight(self) -> bool:
        """Whether a Pod that the request asks about had to wait or to preempt. Another order may then get stuck."""
        return any(owner.has_lacked_capacity for owner in self._participants.values())

    @property
    def pods_awaiting_volume(self) -> Mapping[OwnedPod, kubelet.VolumeUse]:
        """The bound Pods that cannot start, each with its volume that is attached to another Node."""
        return self._pods.volumes.waiting_pods

    def owner_of(self, pod: OwnedPod) -> Participant:
        """Return the workload that the Pod belongs to."""
        return self._pods.owners[pod]

    # --- how a workload joins -------------------------------------------------------------------------------------

    async def join(self, key: OwnerKey) -> Participant:
        """Let a workload take part from now on, and return it. A workload that the cluster lacks wants no Pods yet."""
        if key in self._participants:
            return self._participants[key]
        owner = self._new_participant(key)
        self._participants[key] = owner
        if _can_make_pods(owner.census):
            self.queue_sync(owner)
        async for pod in self.survey.limits.pause.each(owner.model.pods):
            self._adopt(owner, pod)
        return owner

    def _new_participant(self, key: OwnerKey) -> Participant:
        census = self.survey.workloads.get(key) or Census(key)
        model = census.model(self.survey.fork)
        factory = PodFactory(self.survey, census, self.chance)
        # The result has no path in the request and no name yet. `drain` and `upgrade` fill those in.
        placeholder = StepResult(Step("", ExistingItem(POD, key.namespace, key.name)), StepName(""))
        return Participant(census, model, factory, placeholder)

    def _adopt(self, owner: Participant, pod: OwnedPod) -> None:
        """Take over a Pod of the real cluster, and put it on the list of the actor that it waits for, if any."""
        self._pods.add_existing(pod, owner)
        if pod.node in self.dead_nodes:
            pod.is_ready = False
            owner.model.observe(pod)
        elif pod.is_terminating:
            if self._will_stop(pod):
                self._agenda.to_stop[pod] = None
        elif not pod.node:
            if self._competes_for_capacity(pod.item):
                self._agenda.to_schedule[pod] = None
        elif not pod.has_started:
            has_volumes = self._pods.attach_volumes(pod)
            if has_volumes and self._will_start(pod):
                self._agenda.to_start[pod] = None

    def _will_stop(self, pod: OwnedPod) -> bool:
        if pod.item.uid in self.survey.stuck_terminating:
            return self.chance.assumes("whether the Pods that are stuck terminating go away")
        return True

    def _competes_for_capacity(self, item: Item) -> bool:
        """Whether a Pending Pod of the real cluster takes capacity that is freed in the rehearsal."""
        if item.uid in self.survey.placed_by_steps or item.gates:
            return False
        if self.survey.reader.kind(item).eligibility.lasting_ineligibility(item):
            return False  # it cannot be scheduled until it changes, for example because it is invalid
        if item.group:
            gang_leaves_capacity = self.chance.assumes("whether a waiting gang takes the capacity")
            return not gang_leaves_capacity
        return True

    def _will_start(self, pod: OwnedPod) -> bool:
        if kubelet.is_failing(pod.item):
            return False
        return self.chance.assumes("whether the Pods that are starting become ready")

    # --- changes from outside -------------------------------------------------------------------------------------

    def queue_sync(self, owner: Participant) -> None:
        """Have a controller look at its Pods again."""
        self._agenda.to_sync[owner] = None

    def queue_evictions(self, pods: Iterable[OwnedPod], may_evict: Callable[[OwnedPod], bool]) -> None:
        """Queue the eviction of Pods. An eviction that `may_evict` refuses is tried again whenever a Pod starts."""
        self._may_evict = may_evict
        self._agenda.queue_evictions(pods, self.chance)

    async def force_delete(self, pods: Iterable[OwnedPod]) -> None:
        """Delete Pods by force: they are gone at once, without a terminating phase."""
        async for pod in self.survey.limits.pause.each(list(pods)):
            if not pod.is_gone:
                await self._pods.remove(pod)

    # --- the actors -----------------------------------------------------------------------------------------------

    async def run_until_idle(self) -> None:
        """Let the actors work until nothing changes any more."""
        await self._run_actors()
        if self.dead_nodes:
            # Kubernetes deletes most Pods of a dead Node after some minutes, so here that happens after all else.
            await self._delete_pods_of_dead_nodes()
            await self._run_actors()

    async def _run_actors(self) -> None:
        """Run actors until all to-do lists are empty. Unless the timing varies, the first busy one below goes next."""
        agenda = self._agenda
        actors = {
            "evict": _Actor(agenda.to_evict, self._evict),
            "sync": _Actor(agenda.to_sync, self._sync),
            "stop": _Actor(agenda.to_stop, self._pods.stop),
            "schedule": _Actor(agenda.to_schedule, self._schedule),
            "start": _Actor(agenda.to_start, self._pods.start),
            "sync after a refusal": _Actor(agenda.to_sync_after_refusal, self._sync),
        }
        while True:
            busy_names = [name for name, actor in actors.items() if actor.to_do]
            if not busy_names:
                return
            await self._run_actor(actors[self.chance.fastest(busy_names)])

    async def _run_actor(self, actor: _Actor) -> None:
        """Let an actor do its list in order. If the timing varies, it does only a part, and maybe in another order."""
        entries = self.chance.raced(actor.to_do)
        if actor.to_do is self._agenda.to_schedule:
            # A scheduler's queue has the highest priority first.
            entries.sort(key=lambda pod: -pod.item.priority)
        portion = self.chance.portion(len(entries))
        for entry in entries[:portion]:
            await self.survey.limits.check()
            del actor.to_do[entry]
            await actor.handle(entry)

    async def _delete_pods_of_dead_nodes(self) -> None:
        async for pod in self.survey.limits.pause.each(list(self._pods.owners)):
            stored_revision = self.owner_of(pod).census.stored.get(pod.revision)
            if pod.node in self.dead_nodes and kubelet.leaves_dead_node(pod.item, stored_revision):
                await self._pods.delete(pod)

    async def _evict(self, pod: OwnedPod) -> None:
        if self._may_evict(pod):
            await self._pods.delete(pod)
        else:
            self._agenda.refused_evictions[pod] = None

    # --- controllers ----------------------------------------------------------------------------------------------

    async def _sync(self, owner: Participant) -> None:
        """Create and delete the Pods that a controller asks for."""
        step = owner.model.sync(self.chance)
        await self._create_pods(owner, step.create)
        async for pod in self.survey.limits.pause.each(step.delete):
            await self._pods.delete(pod)
        if step.may_do_more:  # the next sync may do more, even if no Pod changes
            self.queue_sync(owner)

    async def _create_pods(self, owner: Participant, new_pods: Iterable[NewPod]) -> None:
        """Create Pods for a controller. After a refusal, skip the other Pods of that revision."""
        owner.refusal = None
        refused_revisions = set()
        async for new in self.survey.limits.pause.each(new_pods):
            if new.revision in refused_revisions:
                continue
            if refusal := await self._try_create_pod(owner, new):
                refused_revisions.add(new.revision)
                owner.refusal = refusal
                owner.note_lack_of_capacity()
                self._agenda.refused_controllers[owner] = None

    async def _try_create_pod(self, owner: Participant, new: NewPod) -> Verdict | None:
        """Create a Pending Pod and return None, or return why the API server would refuse it, such as a full quota."""
        await self.survey.limits.check()
        item = await owner.factory.make(new, owner.replica_index(new))
        if refusal := self.survey.placer.evaluation(item).obstacle():
            return refusal

        if owner.created == 0:
            await self.survey.reader.warm_up(item)  # the plugins' slow preparations, done for the first Pod only
        self.survey.creator.admission.charge([item])
        owner.created += 1
        self._pods.add_pending(OwnedPod(item, new.revision, new.pod_index), owner)
        return None

    # --- schedulers -----------------------------------------------------------------------------------------------

    async def _schedule(self, pod: OwnedPod) -> None:
        """Bind a Pending Pod, or park it as unschedulable."""
        if pod.is_terminating:
            return
        owner = self.owner_of(pod)
        unschedulable = self._agenda.unschedulable
        # The filters treat the Pods of a class alike, so one failed cycle answers for all of them.
        pod_class = (pod.item.template, pod.item.nominated, owner.daemon_row(pod))
        if pod_class in unschedulable:
            unschedulable[pod_class].append(pod)
            return

        placed = await self._find_place(owner, pod)
        if placed is None:
            unschedulable.setdefault(pod_class, []).append(pod)
        else:
            await self._pods.bind(pod, placed)

    async def _find_place(self, owner: Participant, pod: OwnedPod) -> Placed | None:
        """Return a place for the Pod, by preemption if need be, or None if the Pod stays Pending."""
        is_real_bystander = exists_in_cluster(pod) and not owner.is_asked_about
        if is_real_bystander and self._lacks_scheduler(pod.item):
            return None

        self.cycles += 1
        if exists_in_cluster(pod):
            await self.survey.reader.warm_up(pod.item)
        if placed := self.scheduler.place(pod.item, owner.daemon_row(pod)):
            return placed
        owner.note_lack_of_capacity()

        # The real scheduler has found no victims for a Pod that is still Pending. Only a change can bring some up.
        if is_real_bystander and pod not in self._agenda.retried_pods:
            return None
        if not self.scheduler.preempts(pod.item):
            return None
        return await self._preempt(owner, pod)

    def _lacks_scheduler(self, item: Item) -> bool:
        """Whether the Pod's scheduler is taken not to run. A message in the Pod's status shows that it does run."""
        if item.scheduler == DEFAULT_SCHEDULER or item.message:
            return False
        # The good end for the user is that the Pod stays Pending, and takes no capacity.
        return self.chance.assumes("whether other Pending Pods get scheduled")

    async def _preempt(self, owner: Participant, pod: OwnedPod) -> Placed | None:
        """Remove victims for the Pod and return its place, or return None if no preemption helps."""
        self.cycles += _CYCLES_OF_PREEMPTION
        preemption = await self.scheduler.preempt(owner.result, pod.item, owner.daemon_row(pod))
        if preemption is None:
            return None

        # A victim's controller creates a replacement, which competes for capacity too.
        pods_by_uid = self._pods.by_uid
        for victim in preemption.removed_items:
            if victim.uid not in pods_by_uid and victim.owners:
                await self.join(OwnerKey.of_item(victim))
        await self.force_delete(
            pods_by_uid[victim.uid] for victim in preemption.removed_items if victim.uid in pods_by_uid
        )
        return preemption.placed


def _can_make_pods(census: Census) -> bool:
    """Whether a workload has a Pod to copy or a stored template."""
    return bool(census.live) or any(stored.spec.template for stored in census.stored.values())
