"""One way in which things can go: controllers, schedulers and kubelets act on a fork until none has anything to do."""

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

_CYCLES_OF_PREEMPTION: Final = 10
"""About what a search for victims costs."""


@dataclass(eq=False)
class Participant:
    """A workload in a rehearsal."""

    census: Census
    model: ControllerModel
    factory: PodFactory
    result: StepResult
    """Identifies it in the summaries of preemptions."""
    is_asked_about: bool = False
    refusal: Verdict | None = None
    """Why its last sync could not create a Pod."""
    created: int = 0
    evicted: list[Item] = field(default_factory=list)
    """Their replacements take over their UIDs, so that later steps find them."""

    def row_of(self, pod: OwnedPod) -> int | None:
        """Return the row of the only Node that the Pod is for, if there is one."""
        return pod.slot if self.census.key.kind == "DaemonSet" else None


class Rehearsal:
    """Its methods raise LimitReachedError, CustomPluginError, and PlacementError for the manifest of a step."""

    def __init__(self, survey: Survey, chance: Chance) -> None:
        self.survey = survey
        self.chance = chance
        self.scheduler = RehearsedScheduler(survey, chance)
        self.dead = {name for name, node in survey.unwell.items() if kubelet.is_dead(node, chance)}
        self.owners: dict[OwnedPod, Participant] = {}
        self.unattached: dict[OwnedPod, kubelet.VolumeUse] = {}
        """The bound Pods that wait for a volume, which another Node has."""
        self.cycles = 0
        self.was_tight = False
        """Whether a Pod that the request asks about had to wait or to preempt."""
        self._fork = survey.fork
        self._participants: dict[OwnerKey, Participant] = {}
        self._uids: dict[OwnedPod, str] = {}
        self._by_uid: dict[str, OwnedPod] = {}
        self._mounted: dict[kubelet.VolumeUse, set[str]] = {}
        self._retried: set[OwnedPod] = set()
        self._serial = count()
        self._may_evict: Callable[[OwnedPod], bool] = lambda _: True
        # What each actor has to do next. They are ordered sets.
        self._to_evict: dict[OwnedPod, None] = {}
        self._to_sync: dict[Participant, None] = {}
        self._to_stop: dict[OwnedPod, None] = {}
        self._to_schedule: dict[OwnedPod, None] = {}
        self._to_start: dict[OwnedPod, None] = {}
        self._backing_off: dict[Participant, None] = {}
        # What waits for a change.
        self._protected: dict[OwnedPod, None] = {}
        self._refused: dict[Participant, None] = {}
        self._unschedulable: dict[Hashable, list[OwnedPod]] = {}
        """Pods that the filters treat alike share an entry, and so one cycle."""

    async def join(self, key: OwnerKey) -> Participant:
        """Return a workload, which takes part from now on. One that the cluster does not have wants no Pods yet."""
        if key not in self._participants:
            census = self.survey.workloads.get(key) or Census(key)
            result = StepResult(Step("", ExistingItem(POD, key.namespace, key.name)), StepName(""))
            owner = Participant(census, census.model(self._fork), PodFactory(self.survey, census, self.chance), result)
            self._participants[key] = owner
            if census.live or any(stored.spec.template for stored in census.stored.values()):
                self.wake(owner)
            async for pod in self.survey.limits.pause.each(owner.model.pods):
                self._adopt(owner, pod)
        return self._participants[key]

    def wake(self, owner: Participant) -> None:
        """Have a controller look at its Pods again."""
        self._to_sync[owner] = None

    def evict(self, pods: Iterable[OwnedPod], may_evict: Callable[[OwnedPod], bool]) -> None:
        """Ask for evictions, and again whenever a Pod has become ready."""
        self._may_evict = may_evict
        self._to_evict |= dict.fromkeys(self.chance.ranked(pods))

    async def remove(self, pods: Iterable[OwnedPod]) -> None:
        """Delete Pods by force."""
        async for pod in self.survey.limits.pause.each(list(pods)):
            if not pod.is_gone:
                await self._remove(pod)

    async def settle(self) -> None:
        """Go on until nothing changes any more, not even after the minutes for which Pods tolerate a dead Node."""
        await self._run()
        if not self.dead:
            return
        async for pod in self.survey.limits.pause.each(list(self.owners)):
            stored = self.owners[pod].census.stored.get(pod.revision)
            if pod.node in self.dead and kubelet.leaves_dead_node(pod.item, stored):
                await self._delete(pod)
        await self._run()

    async def _run(self) -> None:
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
                batch.sort(key=lambda pod: -pod.item.priority)
            for subject in batch[: self.chance.portion(len(batch))]:
                await self.survey.limits.check()
                del queue[subject]
                await act(subject)

    def _adopt(self, owner: Participant, pod: OwnedPod) -> None:
        self.owners[pod] = owner
        self._identify(pod, pod.item.uid)
        if pod.node in self.dead:
            pod.is_ready = False
            owner.model.observe(pod)
        elif pod.is_terminating:
            is_overdue = pod.item.uid in self.survey.overdue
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
        if item.uid in self.survey.named or item.gates or self.survey.reader.kind(item).eligibility.settled(item):
            return False
        return not item.group or not self.chance.assumes("whether a waiting gang takes the capacity")

    # --- controllers ----------------------------------------------------------------------------------------------

    async def _sync(self, owner: Participant) -> None:
        step = owner.model.sync(self.chance)
        each = self.survey.limits.pause.each
        owner.refusal = None
        refused = set()
        async for new in each(step.create):
            if new.revision not in refused and (refusal := await self._create(owner, new)):
                refused.add(new.revision)
                owner.refusal = refusal
                self._refused[owner] = None
                self.was_tight |= owner.is_asked_about
        async for pod in each(step.delete):
            await self._delete(pod)
        if step.goes_on:
            self.wake(owner)

    async def _create(self, owner: Participant, new: NewPod) -> Verdict | None:
        await self.survey.limits.check()
        is_ordinal = owner.census.key.kind == "StatefulSet"
        item = await owner.factory.make(
            new, new.slot - owner.model.policy.first_ordinal if is_ordinal else owner.created
        )
        if refusal := self.survey.placer.evaluation(item).obstacle():
            return refusal
        if not owner.created:
            await self.survey.reader.warm_up(item)
        self.survey.creator.admission.charge([item])
        owner.created += 1
        pod = OwnedPod(item, *new)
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
        if pod.is_terminating:
            return
        if not pod.node:
            await self._remove(pod)
            return
        pod.is_terminating = True
        self._to_stop[pod] = None
        self._fork.terminate(self._uids[pod])
        self._changed(pod)
        await self._retry()

    def _changed(self, pod: OwnedPod) -> None:
        self.owners[pod].model.observe(pod)
        self.wake(self.owners[pod])

    # --- schedulers -----------------------------------------------------------------------------------------------

    async def _schedule(self, pod: OwnedPod) -> None:
        if pod.is_terminating:
            return
        owner = self.owners[pod]
        item = pod.item
        likeness = item.template, item.nominated, owner.row_of(pod)
        placed = None if likeness in self._unschedulable else await self._place(owner, pod)
        if placed is None:
            self._unschedulable.setdefault(likeness, []).append(pod)
            return
        self._bind(owner, pod, placed)
        if pod.node not in self.dead and self._attach(pod):
            self._to_start[pod] = None
        await self._retry()

    async def _place(self, owner: Participant, pod: OwnedPod) -> Placed | None:
        is_bystander = bool(pod.item.uid) and not owner.is_asked_about
        # Any other scheduler may not run. It shows that it does by reporting why the Pod waits.
        is_served = pod.item.scheduler == DEFAULT_SCHEDULER or pod.item.message
        if is_bystander and not is_served and self.chance.assumes("whether other Pending Pods get scheduled"):
            return None
        self.cycles += 1
        if pod.item.uid:
            await self.survey.reader.warm_up(pod.item)
        if placed := self.scheduler.place(pod.item, owner.row_of(pod)):
            return placed
        self.was_tight |= owner.is_asked_about
        # Its scheduler has looked for victims already, so only a change can bring some up.
        has_tried = is_bystander and pod not in self._retried
        if has_tried or not self.scheduler.preempts(pod.item):
            return None
        self.cycles += _CYCLES_OF_PREEMPTION
        placed, victims = await self.scheduler.preempt(owner.result, pod.item, owner.row_of(pod)) or (None, [])
        for victim in victims:
            if victim.uid not in self._by_uid and victim.owners:
                await self.join(OwnerKey.of_item(victim))
        await self.remove(self._by_uid[victim.uid] for victim in victims if victim.uid in self._by_uid)
        return placed

    def _bind(self, owner: Participant, pod: OwnedPod, placed: Placed) -> None:
        item = pod.item
        bound = replace(item, uid=item.uid or f"rehearsed:{next(self._serial)}", phase="Running")
        gone = [] if item.uid else [old for old in owner.evicted if old.uid not in self._fork.items]
        if gone:
            old = next((old for old in gone if old.name == item.name), gone[0])
            owner.evicted.remove(old)
            bound = replace(bound, uid=old.uid, name=old.name, phase=old.phase, assigned_uid=old.assigned_uid)
        self._fork.move(
            replace(bound, stage=Stage.ACTIVE, admitted=None, nominated=""), placed.candidate, placed.assumed
        )
        self.survey.limits.placed += 1
        pod.node = self._fork.candidates[placed.candidate].name
        self._identify(pod, bound.uid)
        self._changed(pod)

    def _identify(self, pod: OwnedPod, uid: str) -> None:
        self._uids[pod] = uid
        self._by_uid[uid] = pod

    async def _retry(self, freed: str = "") -> None:
        """Queue the Pods that a change may help. A busy cluster has many that wait, so each gets a cheap check."""
        async for likeness, pods in self.survey.limits.pause.each(list(self._unschedulable.items())):
            pod = pods[0]
            if self.owners[pod].is_asked_about:
                may_fit = bool(freed) or depends_on_others(pod.item)
            else:
                may_fit = bool(freed) and self.scheduler.could_use(pod.item, freed)
            if may_fit:
                self._retried.update(pods)
                self._to_schedule |= dict.fromkeys(self._unschedulable.pop(likeness))

    # --- kubelets -------------------------------------------------------------------------------------------------

    def _attach(self, pod: OwnedPod) -> bool:
        """Attach the Pod's volumes to its Node, or else let it wait. Return whether it has them."""
        items = self._fork.items
        volumes = list(kubelet.exclusive_volumes(pod.item, self._fork.view(pod.item)))
        for use in volumes:
            users = self._mounted.setdefault(use, set(self.survey.mounted.get(use, ())))
            users.discard(self._uids[pod])  # that was the Pod which it replaces
            nodes = {items[uid].assigned_name for uid in users if uid in items}
            if nodes and (pod.node not in nodes or self._strays(pod, use)):
                self.unattached[pod] = use
                self.was_tight |= self.owners[pod].is_asked_about
                return False
        for use in volumes:
            self._mounted[use].add(self._uids[pod])
        self.unattached.pop(pod, None)
        return True

    def _strays(self, pod: OwnedPod, use: kubelet.VolumeUse) -> bool:
        """A new claim ties its Pods to one Node only until it is bound, which never happens on a fork."""
        view = self._fork.view(pod.item)
        needs = needs_of(pod.item)
        if not kubelet.is_unbound(use, view) or needs.affinities.required or selected(view, needs).sum() <= 1:
            return False
        return not self.chance.assumes("whether the Pods that share a new volume go to the same Node")

    async def _start(self, pod: OwnedPod) -> None:
        if pod.is_terminating:
            return
        pod.is_ready = self._gets_ready(pod)
        pod.has_started = True
        self._changed(pod)
        self._to_evict |= dict.fromkeys(self.chance.ranked(self._protected))
        self._protected.clear()

    def _gets_ready(self, pod: OwnedPod) -> bool:
        """A template counts as sound, unless Pods of it fail and none works."""
        census = self.owners[pod].census
        siblings = census.by_revision.get(pod.revision, ())
        if any(item.phase == "Running" and not item.unready for item in siblings):
            return True
        if any(images.issubset(needs_of(pod.item).images) for images in census.unpulled):
            return self.chance.assumes("whether its images can be pulled, which fails now")
        is_suspect = any(kubelet.is_failing(item) and item.assigned_name not in self.dead for item in siblings)
        return not is_suspect or self.chance.assumes("whether a new Pod becomes ready, as none of its template is")

    async def _stop(self, pod: OwnedPod) -> None:
        if pod.is_gone:
            return
        if pod.node in self.dead:
            self._release(pod)  # it stays, but a quota does not count it after its grace period
        else:
            await self._remove(pod)

    async def _remove(self, pod: OwnedPod) -> None:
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
        await self._retry(pod.node or pod.item.nominated)

    def _release(self, pod: OwnedPod) -> None:
        self.owners[pod].factory.release(pod)
        self._backing_off |= self._refused
        self._refused.clear()
