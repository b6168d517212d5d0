"""Extends the judge of `gangs` to a whole set-up, in which members and Nodes fail, and lost Pods are replaced.

| name | what holds, besides the rules of `gangs` |
|---|---|
| STILL | No gang stands still for room that is kept at its priority, or for work that waits for that gang. |
| FREED | A preemptor gets what it has freed, unless a higher priority takes it, or a Node or a member fails. |
| BOUNDED | A preemptor evicts once for each such event, and needs few attempts while its victims stop. |
| GATHERED | A waiting gang loses no more gathered GPUs than others really take. |
| INHERITED | A new leader keeps at least as many gathered GPUs for the first waiting job as the old leader. |
| OWN | No reservation needs a place that a member of its own gang uses. |
"""

from collections import Counter
from dataclasses import replace
from functools import cache
from random import Random

from berth_server.state.reservation_records import End
from testkit.busy.gangs import NODES, World, domains, take
from testkit.chart.values import config_of
from testkit.groups.training import GPUS_A_NODE
from testkit.paths import ROOT

SETUPS = {"all-pods": ["all-pods.yaml"], "training": ["all-pods.yaml", "training.yaml"]}
TICKS_TO_REPLACE = 3
"""A gang whose attempt has failed may back off for this long."""
SHORT_RESERVE_AFTER = 45
MOST_ATTEMPTS = 3
"""Of a nominated gang in one tick."""


async def play(seed, setup) -> Counter:
    """Play one cluster, and count what has happened. Each fourth seed has GPUs by claim."""
    config = config_of_setup(setup)
    if seed % 3 == 0:  # the default outlasts a play, so no replacement would get a reservation that blocks
        config = replace(config, queue=replace(config.queue, reserve_after=SHORT_RESERVE_AFTER))
    return await SetUp(Random(seed), config, claims=seed % 4 == 3).play()


@cache
def config_of_setup(setup):
    return config_of(*(ROOT / "examples/helm" / name for name in SETUPS[setup]))


class SetUp(World):
    TICKS = 30
    FAILOVERS = 4
    WAITING = 6
    FIRST_AGE = 600
    GPUS = (2, 4, 8, 8)
    CHANCE_TO_END = 0.04

    def __init__(self, rng, config, *, claims):
        super().__init__(rng, config, claims=claims)
        self.jobs.on_loss = self.note_loss
        self.jobs.on_failure = self.note_failure
        self.ticks_still = Counter()
        self.freed = {}
        """The Nodes that each preemptor has freed, until it starts or has an excuse."""
        self.evictions_seen = 0
        self.gathered = {}
        """The GPUs that each waiting gang has gathered, by Node."""
        self.taken = Counter()
        """By job: how many of those others have rightly taken since."""
        self.started = set()
        """The jobs that have started since, with a blocking reservation. They may have had it only for a moment."""
        self.lasting = set()
        """The Nodes that had a Pod of a service at the last look. Berth may not have seen its end yet."""

    async def start(self):
        self.evictions_seen = 0
        self.attempts.clear()  # a new leader tries every entry
        await super().start()
        self.check_inherited()
        reservations = self.harness.service.reservations
        drop_all = reservations.drop_all

        def noted_drop_all(dropped, end):
            dropped = list(dropped)
            for reservation in dropped if end is End.YIELDED else ():
                self.jobs.pods[reservation.item.name].node = ""
            drop_all(dropped, end)

        reservations.drop_all = noted_drop_all

    def draw_job(self):
        job = replace(super().draw_job(), mode=self.rng.choice(("single", "all")), has_service=self.rng.random() < 0.5)
        return job if job.controller == "LeaderWorkerSet" else replace(job, backoff_limit=self.rng.choice((1, 6, None)))

    async def upset(self):
        rng = self.rng
        self.attempts.clear()
        if rng.random() < 0.25:
            self.jobs.submit(replace(self.draw_job(), priority=rng.choice((100, 1000))))
        running = [pod for job in self.running() for pod in self.jobs.placed(job) if len(job.gpus) > 1]
        if running and rng.random() < 0.3:
            await self.jobs.lose(rng.choice(running))
        if rng.random() < 0.04:
            node = rng.choice(sorted(NODES.keys() - self.jobs.failed_nodes))
            self.counts["failed Nodes"] += 1
            self.freed = {job: nodes for job, nodes in self.freed.items() if node not in nodes}
            await self.jobs.fail_node(node, seconds=90)
        await self.drive()

    def note_loss(self, pod, cause):
        self.counts[f"Pods {cause}"] += 1
        self.freed.pop(pod.job, None)
        # The gang is no longer complete, so Berth has rightly dropped a reservation that it had not bound yet.
        for member in self.jobs.placed(pod.job):
            item = self.state.items.get(f"ns/{member.name}")
            if not member.has_started and not item.assigned and item.uid not in self.state.reserved:
                member.node = ""

    def note_failure(self, job):
        self.counts["failed Jobs"] += 1
        self.freed.pop(job, None)

    async def drive(self):
        await super().drive()
        self.check_own_places()
        self.check_preemptors()
        self.check_gathered()

    def judge(self, pod, node):
        job = pod.job
        is_replacement = any(each.has_started for each in self.jobs.placed(job))
        self.counts["replacements"] += is_replacement
        self.freed.pop(job, None)
        if not is_replacement and self.state.kept_places.standing(self.uid_of(job)) in self.state.kept_places.standings:
            self.started.add(job)
        self.excuse_lower_preemptors(job, node)
        for other, gathered in self.gathered.items():
            if is_replacement or job.priority > other.priority:
                self.taken[other] += pod.gpus
                if self.claims and gathered.get(node):
                    # Berth counts whole places, so the rest of this one is gone too.
                    self.taken[other] -= min(pod.gpus, gathered[node])
                    gathered[node] = 0
                self.counts["replacements on kept room"] += is_replacement and node in gathered
            elif self.claims and self.state.items[f"ns/{pod.name}"].nominated == node:
                # A preemptor takes the devices that are free now, and leaves those of its victims to the reservation.
                leaving = sum(each.gpus for each in self.jobs.pods.values() if each.node == node and each.is_leaving)
                self.taken[other] += min(pod.gpus, leaving, gathered.get(node, 0))
        super().judge(pod, node)

    def is_quiet(self):
        return super().is_quiet() and not any(map(self.may_want_cpu_node, self.jobs.members))

    def may_want_cpu_node(self, job):
        """A launcher does, and a member that is yet to come might. No count rules out a woken or partly placed gang."""
        pending = self.jobs.pending(job)
        is_woken = pending and not self.harness.service.queue.waits_for_event(self.uid_of(job))
        if len(self.jobs.members[job]) < len(job.gpus):
            return is_woken
        return any(not pod.gpus for pod in pending) and (is_woken or self.jobs.placed(job))

    # --- FREED and BOUNDED ------------------------------------------------------------------------------------------

    def check_preemptors(self):
        nominated = {job: self.nominated(job) for job in self.jobs.members}
        for job, nodes in nominated.items():
            for node in nodes:
                self.excuse_lower_preemptors(job, node)
        for job, nodes in self.freed.items():
            assert nodes == nominated[job], f"FREED at {self.now}: {job} has freed {nodes}, and has {nominated[job]}"

        events = self.harness.events.preempted[self.evictions_seen :]
        self.evictions_seen += len(events)
        preemptors = {note.split()[3] for _victim, note, _related in events}
        for job, nodes in nominated.items():
            if nodes and self.uid_of(job) in preemptors:
                assert job not in self.freed, f"BOUNDED at {self.now}: {job} evicts again"
                self.freed[job] = nodes
                self.attempts[job.uid] = 0
                self.counts["preemptions"] += 1
        for job in self.freed:
            assert self.attempts[job.uid] <= MOST_ATTEMPTS, f"BOUNDED at {self.now}: the attempts of {job}"

    def excuse_lower_preemptors(self, job, node):
        for other, nodes in list(self.freed.items()):
            if other.priority < job.priority and node in nodes:
                del self.freed[other]

    # --- GATHERED ---------------------------------------------------------------------------------------------------

    def check_gathered(self):
        free = self.free()
        standings = {standing.uid: standing for standing in self.state.kept_places.standings}
        waiting = self.waiting()
        kept = {job: self.kept_by(standings[self.uid_of(job)]) for job in waiting if self.uid_of(job) in standings}
        now = {job: self.usable(kept[job], free, self.gathered.get(job, {})) for job in kept}
        # Such a Node may cost the gang its rack. The Pods of a LeaderWorkerSet never end.
        lasting = {pod.node for pod in self.jobs.pods.values() if pod.job.controller == "LeaderWorkerSet"}
        lost_for_good = self.jobs.failed_nodes | lasting | self.lasting
        self.lasting = lasting
        for job, before in self.gathered.items():
            # A higher priority has taken the Nodes that it is nominated to.
            higher = (other for other in self.jobs.members if other.priority > job.priority)
            before.update((node, 0) for other in higher for node in self.nominated(other) & before.keys())
            # An earlier entry may take its room, or the only reservation.
            is_outranked = any(self.may_outrank(other, job) for other in {*kept, *self.gathered, *self.started} - {job})
            is_excused = is_outranked or before.keys() & lost_for_good
            if job in waiting and len(job.gpus) > 1 and not is_excused and not self.is_preempting(job):
                lost = sum(before.values()) - sum(now.get(job, {}).values())
                assert lost <= self.taken[job], f"GATHERED at {self.now}: {job} had {before}, and has {now.get(job)}"
        self.gathered = now
        self.taken.clear()
        self.started.clear()

    def may_outrank(self, other, job):
        """The reservation of a restarted gang may rank by the age of its new members."""
        created = min((pod.created for pod in self.jobs.members.get(job, {}).values()), default=-job.age)
        return self.order_of(other) <= (-job.priority, created)

    def usable(self, kept, free, before):
        """With claims, Berth counts the members that fit. So an incomplete place counts only what it had before."""
        usable = {node: min(gpus, free.get(node, 0)) for node, gpus in kept.items()}
        for node, gpus in usable.items():
            if self.claims and gpus < kept[node]:
                usable[node] = min(gpus, before.get(node, 0))
        return usable

    def kept_by(self, standing):
        kept = Counter()
        for member, node in standing.assignments:
            pod = self.jobs.pods.get(member.removeprefix("ns/"))
            kept[node.removeprefix("node/")] += pod.gpus if pod else GPUS_A_NODE
        return kept

    # --- INHERITED and OWN ------------------------------------------------------------------------------------------

    def check_inherited(self):
        free = self.free()
        for job, before in self.gathered.items():
            # A higher priority has taken the Nodes that it is nominated to.
            before.update((node, 0) for other in self.jobs.members for node in self.nominated(other) & before.keys())
            # Free GPUs are of no use beside a Pod that has the job's host port.
            with_port = {pod.node for pod in self.jobs.pods.values() if job.rule == pod.job.rule == "port"}
            before.update(dict.fromkeys(with_port & before.keys(), 0))
            if job not in self.waiting() or self.is_preempting(job) or not any(before.values()):
                continue
            standing = self.state.kept_places.standing(self.uid_of(job))
            now = self.usable(self.kept_by(standing), free, before) if standing and not standing.only_steers else {}
            self.counts["jobs with gathered GPUs at a failover"] += 1
            if sum(now.values()) < sum(before.values()):
                excuse = self.excuse_for_loss(job, before)
                assert excuse, f"INHERITED at {self.now}: {job} had {before}, and has {now}"
                self.counts[f"jobs that lost gathered GPUs at a failover: {excuse}"] += 1
        self.gathered.clear()

    def excuse_for_loss(self, job, before):
        """A new leader cannot tell for whom a Node was drained, so the earlier job chooses first."""
        recipients = {standing.uid for standing in self.state.kept_places.standings}
        others = [other for other in self.jobs.members if other is not job]
        if any(self.uid_of(other) in recipients and self.may_outrank(other, job) for other in others):
            return "an earlier job has a reservation"
        services = [other for other in others if other.controller == "LeaderWorkerSet"]
        lost_for_good = self.jobs.failed_nodes.union(self.lasting, *map(self.nominated, services))
        return "a kept Node has failed, or has a service" if before.keys() & lost_for_good else ""

    def check_own_places(self):
        for job in self.jobs.members:
            standing = self.state.kept_places.standing(self.uid_of(job))
            if standing is None or not self.jobs.placed(job):
                continue
            self.counts["reservations of running gangs"] += bool(standing.assignments)
            needed = self.kept_by(standing)
            for pod in self.jobs.placed(job):
                if pod.has_started and pod.node in needed:
                    needed[pod.node] += pod.gpus
                    is_in_the_way = needed[pod.node] > GPUS_A_NODE or job.rule in ("apart", "port")
                    assert not is_in_the_way, f"OWN at {self.now}: {job} waits for the end of {pod.name}"

    # --- STILL ------------------------------------------------------------------------------------------------------

    def check_rest(self):
        super().check_rest()
        for job, members in self.jobs.members.items():
            has_replacements = len(members) == len(job.gpus) and self.jobs.placed(job) and self.jobs.pending(job)
            is_still = has_replacements and not self.is_preempting(job) and self.could_go_on(job)
            self.ticks_still[job] = self.ticks_still[job] + 1 if is_still else 0
            assert self.ticks_still[job] <= TICKS_TO_REPLACE, f"STILL at {self.now}: {job}"

    def could_go_on(self, job):
        passed = [standing for standing in self.state.kept_places.standings if self.must_give_way(standing, job)]
        room = self.room_for(job, passed=passed)
        for nodes in domains(_beside(self.jobs.placed(job), room, job.tree_key), job.tree_key):
            if all(self.take_for(job, group, nodes) for group in job.group_names):
                return True
        return False

    def take_for(self, job, group, room):
        pods = [pod for pod in self.jobs.members[job].values() if pod.role.rpartition("-")[0] == group]
        lacking = [pod.gpus for pod in pods if not pod.node]
        left = _beside([pod for pod in pods if pod.node], room, job.key)
        has_room = not lacking or take(lacking, left, job)
        room.update(left)
        return has_room

    def must_give_way(self, standing, job):
        if not standing.members:
            return standing.name == job.name  # the place of a lost member
        kept = self.kept_by(standing)
        needed = kept.copy()
        for pod in self.jobs.placed(job):
            needed[pod.node] += pod.gpus
        awaits_own_place = any(
            pod.job is job and pod.is_leaving and pod.node not in kept for pod in self.jobs.pods.values()
        )
        return (standing.priority <= job.priority and not awaits_own_place) or max(needed.values()) > GPUS_A_NODE


def _beside(placed, room, key):
    """Return the part of the room that is in the domain of the placed Pods."""
    used = {NODES[pod.node][key] for pod in placed if key}
    return {node: gpus for node, gpus in room.items() if used <= {NODES[node][key]}}
